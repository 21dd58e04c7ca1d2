/**
 * Takes screenshots of the web UI, by default against an in-memory cluster with five nodes and 25 VMs.
 *
 *   node scripts/screenshots.ts DIR                  every page and tab, 1440 px wide and light, 390 px wide and dark
 *   node scripts/screenshots.ts DIR /vms '/vms/db2?tab=where'   only these pages
 *   node scripts/screenshots.ts DIR --dialogs        also the dialog of each page's Create button
 *   node scripts/screenshots.ts DIR --swap           wide and dark, narrow and light
 *   node scripts/screenshots.ts DIR --laptop         1366 × 650 px in place of 1440 × 900
 *   node scripts/screenshots.ts DIR --broken         another cluster; also --empty, --large, --roomy, --alone, --blocked, --ceph, --links (test/support/web/scenarios.ts)
 *   node scripts/screenshots.ts DIR / --link URL     a running cluster, with a login link from `roost ui --print`
 *   npm run pictures -- "$(roost ui --print)"        the screenshots in docs/images; see docs/development/testing.md
 */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { newTab, serveSite, type Site, startBrowser } from "../test/support/web/browser.ts";
import { SCENES } from "../test/support/web/scenarios.ts";

/** Some components render nothing until their data arrives, so they cannot be waited for. */
const DRAWN_MS = 300;
/** Where the crawl starts. All other pages are found by following links. */
const START = ["/", "/create?name=web4", "/what-if?do=drain n1; add 2 web1", "/account"];

const [directory = "", ...words] = process.argv.slice(2);
const asked = words.filter((word) => word.startsWith("/"));
const looks = [
  { width: 1440, height: 900, dark: false },
  { width: 390, height: 900, dark: true },
]
  .map((look) => (words.includes("--swap") ? { ...look, dark: !look.dark } : look))
  .filter(({ width }) => width === 1440 || !words.includes("--wide"))
  .map((look) => (words.includes("--laptop") && look.width === 1440 ? { ...look, width: 1366, height: 650 } : look));
if (directory === "") throw new Error("usage: node scripts/screenshots.ts DIR [PATH...]");
mkdirSync(directory, { recursive: true });

const ends: (() => unknown)[] = [];
const owner = { teardown: (end: unknown) => void ends.unshift(end as () => unknown) };
const scene = (Object.keys(SCENES) as (keyof typeof SCENES)[]).find((name) => words.includes(`--${name}`)) ?? "usual";

type Source = Pick<Site, "origin" | "open">;

async function startInMemoryCluster(): Promise<Source> {
  await import("../test/support/real/private-network.ts");
  return await serveSite(owner, await SCENES[scene]());
}

async function connectToCluster(link: string | undefined): Promise<Source> {
  if (link === undefined) throw new Error("--link needs a login link: create one with `roost ui --print`");
  const { origin } = new URL(link);
  const tab = await newTab(await startBrowser(owner), origin);
  const response = await tab.page.goto(link);
  if (response?.ok() !== true) throw new Error("the login link has expired or was already used: create another with `roost ui --print`");
  return { origin, open: async () => tab };
}

/** Paths that differ only in a resource's name or in a filter show the same page. */
function toPageKey(path: string): string {
  const { pathname, searchParams } = new URL(path, "http://roost");
  return `${pathname.replace(/(?<=.)\/[^/]+$/, "/*")} ${searchParams.get("tab") ?? ""}`;
}

const LIST_LINKS = `[...document.querySelectorAll("a[href]:not([download])")]
  .filter((a) => a.origin === origin && !/^.(v1|docs|licenses)\\b/.test(a.pathname)).map((a) => a.pathname + a.search)`;

const web = words.includes("--link") ? await connectToCluster(words[words.indexOf("--link") + 1]) : await startInMemoryCluster();
const { page, complaints } = await web.open();

async function takeScreenshots(name: string): Promise<void> {
  for (const { width, height, dark } of looks) {
    await page.setViewportSize({ width, height });
    await page.emulateMedia({ colorScheme: dark ? "dark" : "light" });
    await page.waitForTimeout(DRAWN_MS);
    if (await page.evaluate("document.documentElement.scrollWidth > innerWidth")) complaints.push(`${name} is wider than ${width} px`);
    const file = join(directory, `${name}-${width === 390 ? "phone" : "wide"}.png`);
    await page.screenshot({ path: file });
    process.stdout.write(`${file}\n`);
  }
}

const paths = new Map((asked.length > 0 ? asked : START).map((path) => [asked.length > 0 ? path : toPageKey(path), path]));
for (const path of paths.values()) {
  await page.goto(web.origin + path);
  await page.waitForSelector("main h1");
  // The README's screenshots use this font. If it is not installed, the system font is used.
  if (words.includes("--inter")) await page.evaluate("document.documentElement.style.setProperty('--font', 'Inter, system-ui')");
  await page.waitForSelector(scene === "alone" ? "text=s old" : "text=Live");
  await page
    .locator("[aria-busy]")
    .first()
    .waitFor({ state: "detached", timeout: 120_000 })
    .catch(() => complaints.push(`${path} is still loading`));
  const name = path.replaceAll(/\W+/g, "-").replaceAll(/^-|-$/g, "") || "overview";
  await takeScreenshots(name);
  if (asked.length > 0) continue;
  for (const link of await page.evaluate<string[]>(LIST_LINKS)) if (!paths.has(toPageKey(link))) paths.set(toPageKey(link), link);
  const create = page.locator("main .head button:visible:not([aria-disabled=true])", { hasText: /^(Create|Add) / }).last();
  if (!words.includes("--dialogs") || (await create.count()) === 0) continue;
  await create.click();
  await takeScreenshots(`dialog-${name}`);
}
for (const complaint of complaints) process.stderr.write(`${complaint}\n`);
for (const end of ends) await end();
process.exit(0);
