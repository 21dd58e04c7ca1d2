/** A volume that a VM uses in place, beside the tasks and the other VMs that want it. */
import t from "tap";
import { listJobCandidates } from "../../../src/controllers/task/candidates.ts";
import type { DiskDefinition } from "../../../src/model/vm/vm.ts";
import type { Command } from "../../../src/state/commands.ts";
import { CommandLog, diskIn, INFO, pool } from "../log.ts";
import type { Volume } from "../../../src/model/volume/volume.ts";

const IN_PLACE: DiskDefinition = { ...diskIn("san"), target: "vdb", source: "san/data", clone: false, sizeBytes: null };
const ATTACH: Command = { type: "volume.attach", volumeId: "data", vmId: "other", bus: "virtio", readonly: false };

const snapshot = (id: string, kind: "vm" | "volume", sourceId: string): Command => ({
  type: "snapshot.create",
  id,
  name: id,
  kind,
  description: "",
  sourceId,
});
const rollback = (snapshotId: string): Command => ({ type: "snapshot.rollback", snapshotId, start: false });
const setDisks = (log: CommandLog, vmId: string, disks: DiskDefinition[]): Command => ({
  type: "vm.set",
  vmId,
  definition: { ...log.vm(vmId).definition, disks },
});

/** The stopped VM `v` has a finished copy of the standalone volume `data`, which has the snapshot `old`. */
function setUp(): CommandLog {
  const log = CommandLog.withNodes(1, { pools: [{ ...INFO.pools[0]!, poolId: "p-san" }] });
  log.ok(pool("san", true));
  log.state.write({ table: "pools", key: "p-san", row: { ...log.state.pools.get("p-san")!, kind: "lvm" } });
  const place = { id: "data", pool: "san", file: "data", nodeId: null, sizeBytes: 512, format: "raw", vdc: "default", vmId: null } as const;
  const row: Volume = { ...place, role: { kind: "standalone" }, state: "ready", source: "", createdAtMs: 0, revision: 0 };
  log.state.write({ table: "volumes", key: row.id, row });
  log.running("v", "n1", { disks: [{ ...diskIn("san"), source: "san/data" }] });
  dispatch(log, { type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  log.create("other", { disks: [] }, "off");
  copy(log, snapshot("old", "volume", "data"));
  return log;
}

function dispatch(log: CommandLog, command: Command): string {
  const id = log.ok(command).taskIds![0]!;
  const { send } = [...listJobCandidates(log.state, log.nowMs)].find(({ task }) => task.id === id)!;
  log.ok({ type: "task.dispatch", sends: [send] }, { term: log.term, actor: "orchestrator" });
  return id;
}

function copy(log: CommandLog, command: Command): void {
  const taskId = dispatch(log, command);
  const { path, attempt, generation } = log.state.tasks.get(taskId)!.jobs[0]!;
  const report = { outcome: { ok: true as const }, result: { consistency: "crash", sizes: [1] } };
  log.ok({ type: "task.answer", taskId, path, attempt, nodeId: "n1", generation, steps: [], ...report }, { origin: "n1" });
}

t.test("no VM starts to write to a volume that is being copied or rolled back", async (t) => {
  for (const command of [snapshot("new", "volume", "data"), rollback("old")]) {
    const log = setUp();
    log.ok(command);
    t.throws(() => log.ok(setDisks(log, "v", [...log.vm("v").definition.disks, IN_PLACE])), /is using it/, command.type);
  }
});

t.test("an unfinished rollback holds the volumes that its VM will use in place", async (t) => {
  const remove: Command = { type: "volume.delete", volumeId: "data" };
  for (const command of [ATTACH, remove, snapshot("new", "volume", "data"), rollback("old")]) {
    const log = setUp();
    const { disks } = log.vm("v").definition;
    log.ok(setDisks(log, "v", [...disks, IN_PLACE]));
    copy(log, snapshot("s", "vm", "v"));
    log.ok(setDisks(log, "v", disks));
    log.ok(rollback("s"));
    t.throws(() => log.ok(command), /by v\b|v could write/, command.type);
  }
});

t.test("a finished copy does not hold its source, and is not made again while another VM writes to that", async (t) => {
  for (const isAttached of [true, false]) {
    const log = setUp();
    t.doesNotThrow(() => log.ok(isAttached ? ATTACH : setDisks(log, "other", [IN_PLACE])));
    t.throws(() => log.ok({ type: "vm.replace-disks", vmId: "v", targets: ["vda"] }), /already used by VM other/);
  }
});

t.test("one command cannot both attach a volume and use it in place", async (t) => {
  const disks = [IN_PLACE, { ...diskIn("san"), sizeBytes: 512, volumeId: "data" }];
  for (const order of [disks, disks.toReversed()]) {
    const log = setUp();
    const { definition } = log.vm("other");
    const vms = order.map((disk, i) => ({
      id: `w${i}`,
      definition: { ...definition, name: `w${i}`, disks: [disk] },
      hold: false,
      nodeId: null,
      power: "off" as const,
    }));
    t.throws(() => log.ok({ type: "vm.create", vms }), /by (?:VM )?w[01]/);
  }
});
