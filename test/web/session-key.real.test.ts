/** In a browser, the key of the session stays with the origin, and links to the API still download. */
import "../support/real/private-network.ts";
import { readFile } from "node:fs/promises";
import t from "tap";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { serveSite } from "../support/web/browser.ts";

t.setTimeout(120_000);
t.test("a download gets a ticket, and the cookie alone gets nothing", async (t) => {
  const site = await serveSite(t, await autoCluster(1, 2_048));
  const { page } = await site.open();
  await page.evaluate(`document.body.insertAdjacentHTML("afterbegin", '<a id="file" href="/v1/caller" download="caller.json">file</a>')`);
  const [download] = await Promise.all([page.waitForEvent("download"), page.dispatchEvent("#file", "click")]);
  t.match(await readFile(await download.path(), "utf8"), "root@n1");
  t.notMatch(download.url(), await page.evaluate<string>('localStorage["roost-session-key"]'));
  t.equal((await page.request.get(`${site.origin}/v1/caller`)).status(), 401, "with the browser's cookies");
});
