/** Disk changes that a running VM's node could not make. */
import t from "tap";
import type { Task } from "../../../src/model/task/task.ts";
import type { RefusedDisk } from "../../../src/model/vm/records.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { CommandLog, diskIn, pool } from "../log.ts";

const VDA = { ...diskIn("shared"), sizeBytes: 2 ** 30 };
const VDB = { ...VDA, target: "vdb" };

/** Returns once the node has the job. */
function changeRunningVm(changes: Partial<VmDefinition>): CommandLog {
  const log = CommandLog.withNodes(1);
  log.ok(pool("shared", true));
  log.running("v", "n1", { disks: [VDA] });
  log.ok({ type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, ...changes } });
  log.sent("v");
  return log;
}

function refuse(log: CommandLog, disk: Omit<RefusedDisk, "reason">, left: string[]): Task {
  const { id: taskId, jobs } = log.head("v");
  const { path, attempt } = jobs.find(({ state }) => state === "sent")!;
  const key = { taskId, path, attempt, nodeId: "n1", generation: log.vm("v").generation };
  const refusedDisks = [{ ...disk, reason: "the pool is full" }];
  log.ok({ type: "task.answer", ...key, outcome: { ok: true }, steps: [], left, refusedDisks }, { origin: "n1" });
  return log.state.tasks.get(taskId)!;
}

function getWanted(log: CommandLog): VmDefinition {
  return log.vm("v").nextDefinition ?? log.vm("v").definition;
}

t.test("a disk stays if its replacement cannot be created", async (t) => {
  const log = changeRunningVm({ disks: [VDB], bootOrder: ["vdb"] });
  t.equal(refuse(log, { target: "vdb", sizeBytes: null }, ["vda", "vdb"]).state, "failed");
  t.same(
    getWanted(log).disks.map(({ target }) => target),
    ["vda"],
  );
  t.same(getWanted(log).bootOrder ?? [], []);
});

t.test("the task fails even if the disk may have data, and cannot be withdrawn", async (t) => {
  const log = changeRunningVm({ disks: [VDA, VDB] });
  t.equal(refuse(log, { target: "vda", sizeBytes: null }, ["vda"]).state, "failed");
  t.equal(getWanted(log).disks.length, 2);
});

t.test("a node cannot give a disk an invalid size", async (t) => {
  const log = changeRunningVm({ disks: [VDA, VDB] });
  refuse(log, { target: "vda", sizeBytes: 1 }, []);
  t.equal(getWanted(log).disks[0]?.sizeBytes, VDA.sizeBytes);
});

t.test("a volume cannot be attached in a way that would fail the next start", async (t) => {
  const log = changeRunningVm({ disks: [VDA, VDB] });
  log.answer("v");
  const volumeId = log.volume("v", "vdb").id;
  log.ok({ type: "volume.detach", volumeId });
  log.done("v", "reconfigure");
  t.match(log.refused({ type: "volume.attach", volumeId, vmId: "v", bus: "sata", readonly: true }), {
    violations: [{ field: "readonly" }],
  });
});
