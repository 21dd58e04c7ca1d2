/** Uptime is derived from a VM's history. */
import t from "tap";
import { findStartTime } from "../../../src/model/vm/lifecycle.ts";
import type { HistoryEntry, VmState } from "../../../src/model/vm/vm.ts";

/** Each state is entered at the time that equals its index. */
function startOf(...states: VmState[]): number | null {
  return findStartTime({ state: states.at(-1)!, history: states.map((state, atMs) => ({ state, atMs }) as HistoryEntry) });
}

t.test("uptime survives pauses and live migrations, but not a stop or a failover", (t) => {
  t.equal(startOf("pending", "boot", "running", "paused", "running", "migrating", "running"), 2);
  t.equal(startOf("boot", "running", "unknown", "running"), 1);
  t.equal(startOf("running", "unknown", "recovering", "boot", "running"), 4);
  t.equal(startOf("running", "shutdown", "stopped"), null);
  t.equal(startOf("running", "unknown"), null);
  t.end();
});
