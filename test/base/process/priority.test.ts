import { readdirSync, readFileSync } from "node:fs";
import { getPriority } from "node:os";
import { join } from "node:path";
import t from "tap";
import { lowerHelperPriority, setOomScore, withoutOomProtection } from "../../../src/base/process/priority.ts";

const LOWEST = 19;

function helpers(): number[] {
  const ids = readdirSync("/proc/self/task").filter((id) => readFileSync(`/proc/self/task/${id}/comm`, "utf8").trim() === "node-V8Worker");
  return ids.map((id) => getPriority(Number(id)));
}

t.test("V8's worker threads get a lower priority than the calling thread", (t) => {
  const own = getPriority(0);
  t.ok(helpers().length > 0, "Node names them so");
  lowerHelperPriority();
  t.same(new Set(helpers()), new Set([Math.min(own + 5, LOWEST)]));
  t.equal(getPriority(0), own);
  t.end();
});

// A file stands in for /proc, because lowering the real score needs CAP_SYS_RESOURCE.
t.test("a process gives up its protection from the OOM killer only while it starts a child", async (t) => {
  const path = join(t.testdir(), "oom_score_adj");
  const read = (): string => readFileSync(path, "utf8");
  setOomScore(-900, path);
  t.strictSame([withoutOomProtection(read, path), read()], ["0", "-900"]);
  t.throws(() => withoutOomProtection(() => JSON.parse("") as unknown, path));
  t.equal(read(), "-900");
  setOomScore(500, path);
  t.equal(withoutOomProtection(read, path), "500");
});
