/** Who keeps one of a node's few file browsers. test/e2e/backup-files.long.test.ts runs real ones. */
import t from "tap";
import { FileBrowser } from "../../../src/agent/backup/file-browser.ts";
import { errorWith } from "../../support/messages.ts";

t.test("a slow download loses its slot to another backup, and a fast one does not", async (t) => {
  let nowMs = 0;
  t.capture(performance, "now", () => nowMs);
  const openFiles = async () => {
    const stop = new AbortController();
    return {
      stopped: stop.signal,
      async *download({ path }: { path: string }) {
        while (!stop.signal.aborted) yield Buffer.alloc(path === "slow" ? 1_000 : 10_000_000);
        throw new Error("stopped");
      },
      [Symbol.asyncDispose]: async () => stop.abort(),
    };
  };
  const view = () => ({ snapshots: new Map(["fast", "slow", "third"].map((id) => [id, {}])) });
  const browser = new FileBrowser({ view, openFiles } as never);
  t.teardown(() => browser.close());
  const download = (id: string) =>
    browser.download({ table: "snapshots", id, vdc: "shop" }, { filesystem: "", path: id }, new AbortController().signal);
  const fast = download("fast");
  const slow = download("slow");
  for (; nowMs <= 300_000; nowMs += 60_000) {
    await Promise.all([fast.next(), slow.next()]);
    await t.rejects(download("third").next(), errorWith("too-many-browsers"));
  }
  await download("third").next();
  await t.rejects(slow.next(), /stopped/);
  await t.resolves(fast.next());
});
