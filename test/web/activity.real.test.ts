/** The Activity page, and pages whose data cannot be loaded, in a real browser. */
import "../support/real/private-network.ts";
import t from "tap";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { navigate, saveScreenshots, serveSite } from "../support/web/browser.ts";
import { createMust, createShell } from "../support/web/shell.ts";

t.setTimeout(300_000);
const cluster = await autoCluster(1, 32 * 1024);
await cluster.create({ web: 128 });
const web = await serveSite(t, cluster);
const { page } = await web.open({ width: 1440, dark: false });

await t.test("the timeline follows the cluster, and is paged and filtered", async (t) => {
  await page.goto(`${web.origin}/activity`);
  await page.waitForSelector("td :text('Started web')");
  await cluster.create(Object.fromEntries(Array.from({ length: 40 }, (_, i) => [`batch${i}`, 128])));
  await page.waitForSelector("td :text('Started web')", { state: "detached" });
  await page.getByRole("button", { name: "Show older" }).click();
  await page.waitForSelector("td :text('Started web')");
  await page.getByLabel("Filter").fill("task.deploy batch39");
  await t.resolves(page.waitForSelector("tbody tr:only-child:has-text('Started batch39')"));
});

await t.test("a service's page has its own history, which follows the cluster", async (t) => {
  const must = createMust(await createShell(t, cluster), cluster);
  for (const name of ["blog", "shop"])
    await must(`roost service apply --file - <<END\n{ name: ${name}, roles: { web: { vm: { cpus: 1, memory: 128MiB }, count: 1 } } }\nEND`);
  await navigate(page, "/services/blog");
  const history = page.locator("section:has(h2:text-is('History')) tbody");
  await history
    .getByText(/created/i)
    .first()
    .waitFor();
  await must("roost service scale blog web=2");
  await history.getByText(/from 1 to 2/).waitFor();
  t.notMatch(await history.innerText(), "shop");
  await history.scrollIntoViewIfNeeded();
  await saveScreenshots(page, "service-history");
});

await t.test("a failed request is reported once, whether or not its page shows the error", async (t) => {
  const cases = { "/": "/v1/activity/summary", "/activity": "/v1/activity", "/alerts": "/v1/alerts" };
  for (const [path, failing] of Object.entries(cases)) {
    await page.route(
      ({ pathname }) => pathname === failing,
      (route) => route.fulfill({ status: 503, json: { detail: "Overloaded" } }),
    );
    await page.goto(web.origin + path);
    await page.waitForSelector("[role=alert]:has-text('Overloaded')");
    t.equal(await page.locator("[role=alert]").count(), 1, path);
    t.notMatch(await page.innerText("main"), /Nothing in this|No backups|No alerts/);
    await page.unrouteAll({ behavior: "wait" });
    await page.waitForSelector("[role=alert]", { state: "detached" });
  }
});
