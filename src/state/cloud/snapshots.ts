/** Snapshots that a cloud stores itself. They have ordinary rows, so lists, schedules and the trash treat them like any other. */
import { precondition } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { isInHypervisor, requireOnHost } from "../../model/cloud/cloud.ts";
import { msg } from "../../model/messages/message.ts";
import { nameSnapshot, type Snapshot, trashSnapshotName } from "../../model/snapshot/snapshot.ts";
import { getSnapshotParams, type SnapshotParams } from "../../model/task/cloud-tasks.ts";
import { type Task, taskId } from "../../model/task/task.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { Change } from "../settle.ts";
import { enqueue } from "../task/queue.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { setDesired, tryStart } from "../vm/vm.ts";
import { requireNotMovingHome } from "./instances.ts";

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
  const [action, cause] = ["roll-back-instance", msg("from-source", { source: nameSnapshot(snapshot) })] as const;
  const name = trashSnapshotName(taskId(tx.requireCluster().nextTaskNumber));
  const description = msg("replaced-by-task", { action, cause });
  const { id } = addSnapshot(tx, vm, { id: newVolumeId(tx, `${vm.id}/${name}`), name, description, inTrash: true });
  const params: SnapshotParams = { snapshotId: id, name, rollback: { snapshotId: snapshot.id, start: start || vm.claim !== null } };
  return enqueue(tx, { action, vm, cause, params });
}

function requireSettled(vm: Vm): void {
  requireNotMovingHome(vm);
  if (["running", "stopped", "failed"].includes(vm.state) && !vm.desired.deleted) return;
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
    inCloud: true,
    state: "making",
    consistency: null,
    createdAtMs: tx.atMs,
    createdBy: tx.envelope.actor,
    revision: tx.index,
  };
  tx.put("snapshots", snapshot.id, snapshot);
  return snapshot;
}

/** For a snapshot whose row has been deleted. The snapshots of a VM that is leaving its cloud go with its instance, or stay with the original. */
export function discardInstanceSnapshot(tx: Transaction, snapshot: Snapshot): string[] {
  const vm = tx.get("vms", snapshot.source.id);
  if (vm?.instance === undefined || vm.desired.deleted) return [];
  requireNotMovingHome(vm);
  const params: SnapshotParams = { snapshotId: snapshot.id, name: snapshot.name };
  return [enqueue(tx, { action: "delete-snapshot", vm, cause: nameSnapshot(snapshot), params }).id];
}

export function onInstanceSnapshotEnded(tx: Transaction, task: Task): void {
  const [creation, reversion] = [task.jobs[0]!, task.jobs[1]];
  const { snapshotId, rollback } = getSnapshotParams(creation);
  const snapshot = tx.get("snapshots", snapshotId);
  // A failed rollback may have taken effect, so its first job counts even if the task has since been undone.
  if (snapshot !== undefined && (task.state === "done" || (reversion?.attempt ?? 0) > 0)) {
    const consistency = tx.get("vms", task.object.id)?.state === "stopped" ? "stopped" : "crash";
    tx.put("snapshots", snapshotId, { ...snapshot, state: "ready", consistency, capturedAtMs: tx.atMs, revision: tx.index });
    tx.emit("snapshot.created", snapshotId, snapshot.name, msg("copied-from", { source: snapshot.source.name }));
  } else if (snapshot !== undefined) {
    tx.put("snapshots", snapshotId, null);
    // The cloud may have created it all the same.
    if (creation.attempt > 0) discardInstanceSnapshot(tx, snapshot);
  }
  const vm = tx.get("vms", task.object.id);
  if (rollback === undefined || vm?.instance === undefined) return;
  // The snapshot has brought back its own size, so the next start must apply the definition's again.
  const { size: _, ...instance } = vm.instance;
  if ((reversion?.attempt ?? 0) > 0) tx.putVm({ ...vm, instance });
  if (rollback.start && task.cancel === null && vm.claim === null && task.state !== "unknown") tryStart(tx, vm);
}

export function dropInstanceSnapshots(tx: Transaction, { key, before, after }: Change<Vm>): void {
  if (before?.instance === undefined || after?.instance !== undefined) return;
  for (const { id } of tx.rows("snapshots", ({ source, inCloud }) => inCloud === true && source.id === key)) tx.put("snapshots", id, null);
}
