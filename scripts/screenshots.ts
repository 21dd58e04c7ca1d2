/**
 * Takes pictures of the web page, over a cluster in memory with five nodes and 25 VMs. Those for README and docs are made by this, so they never show
 * an old page.
 *
 *   node scripts/screenshots.ts FOLDER                  every page, 1440 px wide and light, 390 px wide and dark
 *   node scripts/screenshots.ts FOLDER /vms '/vms/db2?tab=where'   only these
 *   node scripts/screenshots.ts FOLDER --swap           wide and dark, narrow and light
 *   npm run pictures                                    those of the README
 */
import "../test/support/own-network.ts";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { site } from "../test/support/browser.ts";
import { furnish } from "../test/support/furnished.ts";
import { livingCluster } from "../test/support/living.ts";

const GIB = 1024;
const NODE_GIB = 22.5;
/** Names with GiB. */
const VMS =
  "db1 8, build1 6, metrics 5, git 4, api1 4, queue 3, web1 2, dns2 0.5, api3 4, cache2 4, web3 2, ldap1 1, ldap2 1, " +
  "dns1 0.5, vpn 1, db2 8, build2 6, logs 6, api2 4, cache1 4, mail 4, web2 2, wiki 2";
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
if (folder === undefined) throw new Error("say into which folder: node scripts/screenshots.ts FOLDER");
mkdirSync(folder, { recursive: true });

const ends: (() => unknown)[] = [];
const cluster = await livingCluster(5, NODE_GIB * GIB + 256);
const sizes = VMS.split(", ").map((vm) => vm.split(" ") as [name: string, gib: string]);
await cluster.create(Object.fromEntries(sizes.map(([name, gib]) => [name, Number(gib) * GIB])));
await cluster.create({ reports: 20 * GIB });
await furnish(cluster);
let hasDied = false;
const web = await site({ teardown: (end) => void ends.unshift(end as () => unknown) }, cluster);
for (const look of looks) {
  const { page, complaints } = await web.open(look);
  for (const path of asked.length > 0 ? asked : PAGES) {
    // The other pages show a cluster that is whole.
    if (path === "/failovers" && !hasDied)
      await cluster.die([...cluster.store.state.vms.values()].find((vm) => vm.definition.name === "wiki")!.claim!.nodeId);
    hasDied ||= path === "/failovers";
    await page.goto(web.origin + path);
    await page.waitForSelector("main h1");
    await page.waitForSelector("text=Live");
    await page
      .locator("[aria-busy]")
      .first()
      .waitFor({ state: "detached", timeout: 10_000 })
      .catch(() => complaints.push(`${path} is still loading`));
    const file = join(
      folder,
      `${path.replaceAll(/\W+/g, "-").replaceAll(/^-|-$/g, "") || "overview"}-${look.width === 390 ? "phone" : "wide"}.png`,
    );
    await page.screenshot({ path: file });
    process.stdout.write(`${file}\n`);
  }
  for (const complaint of complaints) process.stderr.write(`${complaint}\n`);
}
for (const end of ends) await end();
process.exit(0);
