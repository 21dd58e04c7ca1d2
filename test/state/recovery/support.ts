/** Two histories of one cluster: the one that a restore goes back to, and the future that has left its records in the pools. */
import { DAY_MS } from "../../../src/base/units.ts";
import { rebuild } from "../../../src/cluster/persistence/rebuild.ts";
import { listJobCandidates } from "../../../src/controllers/task/candidates.ts";
import { deriveRecordAt, listSubjects } from "../../../src/model/recovery/derive.ts";
import { listReachablePlaces } from "../../../src/model/recovery/places.ts";
import { type StoredRecord, toRecordName } from "../../../src/model/recovery/records.ts";
import type { Place } from "../../../src/model/recovery/review.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import type { Command } from "../../../src/state/commands.ts";
import { createVdc } from "../../support/cluster/commands.ts";
import { CommandLog, diskIn, INFO, pool } from "../log.ts";

export const POOLS = ["shared", "local"].map((name) => ({
  ...INFO.pools[0]!,
  poolId: `p-${name}`,
  totalBytes: 2 ** 40,
  freeBytes: 2 ** 39,
}));
export const NODE = { pools: POOLS, actions: ["migrate"], tpm: true as const };

/** The VM `v` of a tenant is running on n2, and has the snapshot `s`. */
export function cluster(from: string, changes: Partial<VmDefinition> = {}): CommandLog {
  const log = CommandLog.withNodes(3, NODE);
  for (const name of ["shared", "local"]) log.ok(pool(name, name === "shared"));
  log.ok(createVdc("shop"));
  log.running("v", "n2", { vdc: "shop", disks: [{ ...diskIn(from), sizeBytes: 512 }], ...changes });
  run(log, { type: "snapshot.create", id: "s", name: "s", kind: "vm", description: "", sourceId: "v" });
  return log;
}

export function begin(log: CommandLog, command: Command): string {
  const taskId = log.ok(command).taskIds![0]!;
  const send = [...listJobCandidates(log.state, log.nowMs)].find(({ task }) => task.id === taskId)!.send!;
  log.ok({ type: "task.dispatch", sends: [send] }, { term: log.term, actor: "orchestrator" });
  return taskId;
}

export function run(log: CommandLog, command: Command, result: object = { consistency: "crash", sizes: [512] }): void {
  const taskId = begin(log, command);
  const { path, attempt, nodeId, generation } = log.state.tasks.get(taskId)!.jobs[0]!;
  const answer = { taskId, path, attempt, nodeId: nodeId!, generation, outcome: { ok: true as const }, steps: [], result };
  log.ok({ type: "task.answer", ...answer }, { origin: nodeId! });
}

export function stop(log: CommandLog): CommandLog {
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  return log;
}

export function restore(log: CommandLog, off = ["n2", "n3"], back = ["n1", "n2", "n3"]): CommandLog {
  const command = { generation: 2, keepNodeId: "n1", node: null, off, why: "restore" };
  log.term = rebuild(log.state, command, { lastTerm: 7, nowMs: log.nowMs, actor: "user:root" }).position.term;
  log.nowMs += 365 * DAY_MS;
  for (const nodeId of back) log.hello(nodeId, NODE);
  return log;
}

/** Each gives the disk of `v` another file, and returns the node that has it. */
export const CHANGES: Record<string, (log: CommandLog) => string> = {
  rollback: (log) => (run(stop(log), { type: "snapshot.rollback", snapshotId: "s", start: false }), "n2"),
  move: (log) => (run(stop(log), { type: "vm.move-disks", vmId: "v", pool: "shared" }, { copied: ["vda"] }), "n2"),
  "live move"(log) {
    run(log, { type: "vm.move-disks", vmId: "v", pool: "shared" }, {});
    log.report("v", { kind: "disks-switched", targets: ["vda"] });
    return "n2";
  },
  migration: (log) => (run(stop(log), { type: "vm.rehome", vmId: "v", nodeId: "n3" }, { copied: ["vda"] }), "n3"),
};

export function listRecords({ state }: CommandLog, place: Place): StoredRecord[] {
  const stamp = { clusterId: state.cluster!.id, generation: state.cluster!.generation, revision: state.index };
  const records = listSubjects(state).flatMap((subject) => deriveRecordAt(state, subject, place) ?? []);
  return records.map((record) => ({ stamp, poolName: state.pools.get(place.poolId)!.name, record }));
}

/** Reports what the nodes would find in pools that `future` has used last. */
export function search(log: CommandLog, future: CommandLog, places = listReachablePlaces(log.state)): CommandLog {
  for (const place of places) {
    const found = listRecords(future, place);
    const lacking = listRecords(log, place).filter(({ record }) => found.every((one) => one.record.id !== record.id));
    const missing = lacking.map(({ record }) => ({
      name: toRecordName(record),
      absence: record.kind === "volume" && !future.state.volumes.has(record.id) ? ("gone" as const) : ("left" as const),
    }));
    const { generation } = log.state.cluster!;
    log.ok(
      { type: "recovery.report", poolId: place.poolId, generation, found, missing, isComplete: true },
      { origin: place.nodeId ?? "n1" },
    );
  }
  return log;
}

export function finish(log: CommandLog, options: Partial<Command<"recovery.finish">> = {}): CommandLog {
  const defaults = { seenAt: log.state.index, invalid: [], unsafeHardware: [], skipped: [], discard: false, withoutFirewalls: false };
  log.ok({ type: "recovery.finish", ...defaults, ...options });
  return log;
}
