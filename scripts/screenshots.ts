/**
 * Takes screenshots of the web UI against an in-memory cluster with five nodes and 25 VMs.
 *
 *   node scripts/screenshots.ts DIR                  every page, 1440 px wide and light, 390 px wide and dark
 *   node scripts/screenshots.ts DIR /vms '/vms/db2?tab=where'   only these pages
 *   node scripts/screenshots.ts DIR --swap           wide and dark, narrow and light
 *   node scripts/screenshots.ts DIR --broken         another cluster; also --empty, --large, --roomy, --alone (test/support/web/scenarios.ts)
 *   npm run pictures                                 the screenshots in the README
 */
import "../test/support/real/private-network.ts";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { serveSite } from "../test/support/web/browser.ts";
import { vmNodeId, SCENES } from "../test/support/web/scenarios.ts";

/** Some components render nothing until their data arrives, so they cannot be waited for. */
const DRAWN_MS = 300;
const PAGES = [
  "/",
  "/vms",
  "/vms/db2",
  "/vms/reports?tab=where",
  "/create?name=web4",
  "/nodes",
  "/nodes/n4",
  "/what-if?do=drain n4; add 2 web1",
  "/images",
  "/storage",
  "/volumes",
  "/networks",
  "/alerts",
  "/audit",
  "/trash",
  "/vdcs",
  "/tasks",
  "/events",
  "/policies",
  "/users",
  "/settings",
  "/proof",
  "/failovers",
];

const [folder, ...words] = process.argv.slice(2);
const asked = words.filter((word) => word.startsWith("/"));
const looks = [
  { width: 1440, dark: false },
  { width: 390, dark: true },
]
  .map((look) => (words.includes("--swap") ? { ...look, dark: !look.dark } : look))
  .filter(({ width }) => width === 1440 || !words.includes("--wide"));
if (folder === undefined) throw new Error("usage: node scripts/screenshots.ts DIR [PATH...]");
mkdirSync(folder, { recursive: true });

const ends: (() => unknown)[] = [];
const scene = (Object.keys(SCENES) as (keyof typeof SCENES)[]).find((name) => words.includes(`--${name}`)) ?? "usual";
const cluster = await SCENES[scene]();
let hasDied = false;
const web = await serveSite({ teardown: (end) => void ends.unshift(end as () => unknown) }, cluster);
for (const look of looks) {
  const { page, complaints } = await web.open(look);
  for (const path of asked.length > 0 ? asked : PAGES) {
    // The other pages show a healthy cluster.
    if (path === "/failovers" && !hasDied && scene === "usual") await cluster.failNode(vmNodeId(cluster, "wiki"));
    hasDied ||= path === "/failovers";
    await page.goto(web.origin + path);
    await page.waitForSelector("main h1");
    // The README's screenshots use this font. If it is not installed, the system font is used.
    if (words.includes("--inter")) await page.evaluate("document.documentElement.style.setProperty('--font', 'Inter, system-ui')");
    await page.waitForSelector(scene === "alone" ? "text=s old" : "text=Live");
    await page
      .locator("[aria-busy]")
      .first()
      .waitFor({ state: "detached", timeout: 10_000 })
      .catch(() => complaints.push(`${path} is still loading`));
    const file = join(
      folder,
      `${path.replaceAll(/\W+/g, "-").replaceAll(/^-|-$/g, "") || "overview"}-${look.width === 390 ? "phone" : "wide"}.png`,
    );
    await page.waitForTimeout(DRAWN_MS);
    await page.screenshot({ path: file });
    process.stdout.write(`${file}\n`);
  }
  for (const complaint of complaints) process.stderr.write(`${complaint}\n`);
}
for (const end of ends) await end();
process.exit(0);
