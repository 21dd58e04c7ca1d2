/** Another cluster's lists are limited by their rows, because a page can end early. */
import t from "tap";
import { fetchPages } from "../../src/cloud/roost/client.ts";

t.test("short pages are followed, but not forever", async (t) => {
  const serve = (pages: number, rows: number) => {
    let served = 0;
    return async () => ({ vms: Array.from({ length: rows }, () => ({})), nextPageToken: ++served < pages ? "more" : "" });
  };
  t.equal((await fetchPages(serve(60, 150))).length, 60);
  for (const rows of [0, 500]) await t.rejects(fetchPages(serve(Infinity, rows)), /more than 10000 rows/);
});
