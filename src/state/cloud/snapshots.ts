/** Snapshots that a cloud stores itself. They have ordinary rows, so lists, schedules and the trash treat them like any other. */
import { precondition } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { isInHypervisor, requireOnHost } from "../../model/cloud/cloud.ts";
import { msg } from "../../model/messages/message.ts";
import { nameSnapshot, type Snapshot, trashSnapshotName } from "../../model/snapshot/snapshot.ts";
import { CLOUD_TASKS, getSnapshotParams, type SnapshotParams } from "../../model/task/cloud-tasks.ts";
import { backgroundQueue } from "../../model/task/conflicts.ts";
import { type Task, taskId } from "../../model/task/task.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { Change } from "../settle.ts";
import { abandonTask, enqueue } from "../task/queue.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { setDesired } from "../vm/vm.ts";
import { tryStart } from "../vm/power-requests.ts";

type Named = Pick<Snapshot, "id" | "name" | "description" | "inTrash">;

export function snapshotInstance(tx: Transaction, vm: Vm, named: Named): Task {
  if (!isInHypervisor(tx.state, vm)) requireOnHost(tx.state, vm, "take a snapshot of it");
  requireSettled(vm);
  const cause = nameSnapshot(addSnapshot(tx, vm, named));
  return enqueue(tx, { action: "snapshot-instance", vm, cause, params: { snapshotId: named.id, name: named.name } });
}

/** The VM is stopped first, and its present state goes to the trash as another snapshot. */
export function rollBackInstance(tx: Transaction, snapshot: Snapshot, { start, force }: Command<"snapshot.rollback">): Task {
  const vm = tx.requireVm(snapshot.source.id);
  requireSettled(vm);
  if (vm.claim !== null) setDesired(tx, { type: "vm.desire", vmId: vm.id, action: force ? "force-shutdown" : "shutdown", nodeId: null });
  const action = "roll-back-instance";
  const cause = msg("from-source", { source: nameSnapshot(snapshot) });
  const name = trashSnapshotName(taskId(tx.requireCluster().nextTaskNumber));
  const description = msg("replaced-by-task", { action, cause });
  const { id } = addSnapshot(tx, vm, { id: newVolumeId(tx, `${vm.id}/${name}`), name, description, inTrash: true });
  const params: SnapshotParams = {
    snapshotId: id,
    name,
    rollback: { snapshotId: snapshot.id, inCloud: snapshot.inCloud!, start: start || vm.claim !== null },
  };
  return enqueue(tx, { action, vm, cause, params });
}

function requireSettled(vm: Vm): void {
  if (["running", "stopped", "failed"].includes(vm.state)) return;
  throw precondition("vm-state", `VM ${vm.definition.name} is ${formatVmState(vm.state)}`, "try again when it is running or stopped");
}

function addSnapshot(tx: Transaction, { id, definition }: Vm, named: Named): Snapshot {
  const snapshot: Snapshot = {
    ...named,
    kind: "vm",
    source: { id, name: definition.name },
    vdc: getVdcName(definition),
    config: null,
    disks: [],
    inCloud: {},
    state: "making",
    consistency: null,
    createdAtMs: tx.atMs,
    createdBy: tx.envelope.actor,
    revision: tx.index,
  };
  tx.put("snapshots", snapshot.id, snapshot);
  return snapshot;
}

/** For a snapshot whose row has been deleted. The snapshots of a VM that is being deleted go with its instance. */
export function discardInstanceSnapshot(tx: Transaction, snapshot: Snapshot): string[] {
  const vm = tx.get("vms", snapshot.source.id);
  if (vm?.instance === undefined || vm.desired.deleted) return [];
  const params: SnapshotParams = { snapshotId: snapshot.id, name: snapshot.name, ...(snapshot.state === "ready" && { deleted: snapshot }) };
  // It would change the disks that a move home is copying.
  const uses = [{ kind: "vm", id: backgroundQueue(vm.id), access: "shared" }] as const;
  return [enqueue(tx, { action: "delete-snapshot", vm, cause: nameSnapshot(snapshot), params, uses }).id];
}

/** A snapshot that is still in the cloud must stay listed, because it slows its VM down. In the trash, it expires again. */
export function onInstanceSnapshotDeleted(tx: Transaction, { state, object, jobs }: Task): void {
  const snapshot = getSnapshotParams(jobs[0]!).deleted as Snapshot | undefined;
  const vm = tx.get("vms", object.id);
  if (state === "done" || snapshot === undefined || vm?.instance === undefined) return;
  const isNameTaken = tx.find("snapshots", "byVmOrVolume", vm.id).some(({ name }) => name === snapshot.name);
  const name = isNameTaken ? `kept-${snapshot.id.slice(0, 8)}` : snapshot.name;
  tx.put("snapshots", snapshot.id, { ...snapshot, name, source: { id: vm.id, name: vm.definition.name }, revision: tx.index });
}

export function onInstanceSnapshotEnded(tx: Transaction, task: Task): void {
  const vm = tx.get("vms", task.object.id);
  if (vm?.instance === undefined) return;
  const { snapshotId, rollback } = getSnapshotParams(task.jobs[0]!);
  const { size, ...instance } = vm.instance;
  const snapshot = tx.get("snapshots", snapshotId);
  // A rollback that has failed may have taken effect all the same, so the snapshot that undoes it is kept.
  const mayBeReverted = (task.jobs[1]?.attempt ?? 0) > 0;
  if (snapshot !== undefined && (task.state === "done" || mayBeReverted)) {
    const captured = { consistency: vm.state === "stopped" ? "stopped" : "crash", capturedAtMs: tx.atMs } as const;
    tx.put("snapshots", snapshotId, { ...snapshot, ...captured, inCloud: size ? { size } : {}, state: "ready", revision: tx.index });
    tx.emit("snapshot.created", snapshotId, snapshot.name, msg("copied-from", { source: snapshot.source.name }));
  } else if (snapshot !== undefined) {
    tx.put("snapshots", snapshotId, null);
    // The cloud may have created it all the same.
    if (task.jobs[0]!.attempt > 0) discardInstanceSnapshot(tx, snapshot);
  }
  if (rollback === undefined) return;
  // The instance has the snapshot's size again, so its next start repeats the resizes since then.
  if (mayBeReverted) tx.putVm({ ...vm, instance: { ...instance, ...rollback.inCloud } });
  if (rollback.start && task.cancel === null && vm.claim === null) tryStart(tx, vm);
}

export function dropInstanceSnapshots(tx: Transaction, { key, before, after }: Change<Vm>): void {
  if (before?.instance === undefined || after?.instance !== undefined) return;
  for (const task of tx.listOpenTasks(key)) if (task.action in CLOUD_TASKS) abandonTask(tx, task, msg("instance-left-cloud"));
  for (const { id } of tx.find("snapshots", "byVmOrVolume", key).filter(({ inCloud }) => inCloud !== undefined))
    tx.put("snapshots", id, null);
}
