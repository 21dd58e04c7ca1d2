/** A snapshot only names the files that its VM uses in place, and their lives go on. */
import t from "tap";
import type { DiskDefinition } from "../../../src/model/vm/vm.ts";
import { type CommandLog, diskIn } from "../log.ts";
import { change, cluster, desire, dispatch, request, rollback, run, snapshot, stop, task } from "./copy-steps.ts";

const FILE = { ...diskIn("shared"), target: "vdb", source: "shared/data.raw", clone: false, sizeBytes: null };

/** The VM is running with `now`, and has the snapshot `s` with `before`. */
function afterChange(before: DiskDefinition, now: DiskDefinition[]): CommandLog {
  const log = cluster("shared", { disks: [diskIn("shared"), before] });
  run(log, snapshot("s"));
  stop(log);
  change(log, { disks: [log.vm("v").definition.disks[0]!, ...now] });
  log.ok(desire("start"));
  log.place("v", "n2");
  log.done("v", "power-on");
  return log;
}

t.test("a file that another VM has got since", async (t) => {
  const log = afterChange(FILE, []);
  log.create("other", { vdc: "shop", disks: [FILE] }, "off");
  t.match(log.apply(rollback("s")).outcome, { fault: { code: "volume-in-use" } });
});

t.test("a file that another VM wants to share during the copy", async (t) => {
  const shareable = { ...FILE, shareable: true } as const;
  for (const before of [FILE, shareable]) {
    const log = afterChange(before, [shareable]);
    request(log, rollback("s"));
    const share = (): unknown => log.create("other", { vdc: "shop", disks: [shareable] }, "off");
    if (before === FILE) t.throws(share, /already used/);
    else t.doesNotThrow(share);
  }
});

t.test("a file that the VM has taken over", async (t) => {
  const log = afterChange(FILE, [FILE]);
  stop(log);
  const taskId = request(log, { type: "vm.move-disks", vmId: "v", pool: "shared", disks: ["vdb"] });
  dispatch(log, taskId);
  const { path, attempt, generation } = task(log, taskId).jobs[0]!;
  const report = { outcome: { ok: true as const }, result: { copied: ["vdb"], sizes: { vdb: 512 } } };
  log.ok({ type: "task.answer", taskId, path, attempt, nodeId: "n2", generation, steps: [], ...report }, { origin: "n2" });
  const disk = log.vm("v").definition.disks[1]!;
  const { file } = log.state.volumes.get(disk.volumeId!)!;
  run(log, rollback("s"));
  t.same(log.vm("v").definition.disks[1], disk);
  t.match(log.state.volumes.get(disk.volumeId!), { file, vmId: "v" });
});
