/** The Activity page, and pages whose data cannot be loaded, in a real browser. */
import "../support/real/private-network.ts";
import t from "tap";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { serveSite } from "../support/web/browser.ts";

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
