/** The web UI's search, in a real browser. */
import "../support/real/private-network.ts";
import t from "tap";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { createMust, createShell } from "../support/web/shell.ts";
import { findA11yProblems, serveSite } from "../support/web/browser.ts";

t.setTimeout(300_000);
const cluster = await autoCluster(2, 8 * 1024);
const shell = await createShell(t, cluster);
const web = await serveSite(t, cluster);

const must = createMust(shell, cluster);

await must("roost vm create job --count 20 --memory 128MiB --disk 1GiB --stopped");
await must("roost vm create old --memory 128MiB --disk 1GiB --ip 10.200.77.5 --label tier=front");
await must("roost vm set old --name shop");
await must("roost network create back --subnet 10.66.0.0/24");
const { page, complaints } = await web.open({ width: 390, dark: true });

/** Returns the rows, with `|` between their cells. */
async function search(text: string): Promise<string[]> {
  await page.keyboard.press("Escape");
  await page.keyboard.press("Control+k");
  await page.keyboard.insertText(text);
  await page.waitForSelector("dialog[open] [role=status]:not(:has-text('Searching'))", { state: "attached" });
  return await listRows();
}

async function listRows(): Promise<string[]> {
  return (await page.locator("dialog[open] tr").allInnerTexts()).map((row) => row.trim().replaceAll(/\s*\t/g, "|"));
}

t.test("it finds parts of addresses, former names, labels, settings and docs", async (t) => {
  for (const [text, row] of Object.entries({
    "200.77": "shop 10.200.77.5|VM, running",
    "10.66": "back 10.66.0.0/24|Network",
    "formerly old": "shop formerly old|VM, running",
    "tier=": "tier=front|VM label",
    "ha.tolerate": "ha.tolerate|Setting",
    "restrict outbound": "How to configure firewalls › Restrict outbound traffic|Documentation",
  }))
    t.match((await search(text)).join("\n"), row);
  const [popup] = await Promise.all([page.waitForEvent("popup"), page.click("dialog a:has-text('Restrict outbound traffic')")]);
  await popup.waitForSelector("h2:target");
  await popup.close();
});

t.test("it says how many more there are, and shows them", async (t) => {
  t.equal((await search("job-"))[5], "15 more VMs");
  t.same(await findA11yProblems(page), []);
  for (const key of [...Array<string>(5).fill("ArrowDown"), "Enter"]) await page.keyboard.press(key);
  t.equal((await listRows()).filter((row) => row.includes("|VM,")).length, 20);
});

t.test("it opens the form of an action on a VM", async (t) => {
  await search("stop shop");
  await page.keyboard.press("Enter");
  await page.waitForSelector("dialog[open] h2:text-is('Stop shop')");
  t.same(complaints, []);
});

t.test("it names a source that has failed, and shows the others", async (t) => {
  await page.route("**/v1/networks?*", (route) => route.abort());
  t.match(await search("shop"), ["shop|VM, running"]);
  t.match(await page.innerText("dialog[open]"), "Could not search networks.");
});
