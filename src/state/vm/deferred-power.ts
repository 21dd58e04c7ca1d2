/** Starts and stops that have been accepted, and have to wait. power-requests.ts carries them out. */
import { msg } from "../../model/messages/message.ts";
import { getGuest } from "../../model/vm/guest.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { getSnapshotParams } from "../../model/task/cloud-tasks.ts";
import { findCopyTask } from "../task/volumes.ts";

/** How long a guest may take to act on a request to shut down or reboot, for example while it installs updates. */
export const SLOW_SHUTDOWN_MS = 3_600_000;

export type Power = NonNullable<Vm["deferredPower"]>;

export function deferPower(tx: Transaction, vm: Vm, power: Power): CommandResult {
  tx.putVm({ ...vm, deferredPower: power });
  tx.emit("vm.desired", vm.id, vm.definition.name, msg("power-deferred", { power }), vm.claim?.nodeId ?? "");
  return { ids: [vm.id] };
}

export function dropDeferredPower(tx: Transaction, vmId: string): void {
  const { deferredPower, ...vm } = tx.requireVm(vmId);
  if (deferredPower !== undefined) tx.putVm(vm);
}

/** Keeps the VM's unfinished clone, restore, import or rollback from starting it. */
export function cancelPlannedStart(tx: Transaction, vmId: string): void {
  const task = findCopyTask(tx, vmId);
  const copy = task?.copy;
  if (task !== undefined && copy?.destination.kind === "vm" && copy.destination.start)
    tx.put("tasks", task.id, { ...task, copy: { ...copy, destination: { ...copy.destination, start: false } } });
  for (const inCloud of tx.listOpenTasks(vmId).filter(({ action }) => action === "roll-back-instance")) {
    const { rollback, ...params } = getSnapshotParams(inCloud.jobs[0]!);
    if (rollback?.start !== true) continue;
    const jobs = inCloud.jobs.map((job) => ({ ...job, params: { ...params, rollback: { ...rollback, start: false } } }));
    tx.put("tasks", inCloud.id, { ...inCloud, jobs });
  }
}

/** It is stopping or being suspended, or its guest may yet obey a request to shut down. */
export function mayStillStop(tx: Transaction, vm: Vm): boolean {
  if (vm.claim === null) return false;
  const { shutdownTimedOutAtMs = -Infinity } = getGuest(vm);
  return vm.desired.power === "off" || vm.memoryImage?.isComplete === false || tx.atMs - shutdownTimedOutAtMs < SLOW_SHUTDOWN_MS;
}
