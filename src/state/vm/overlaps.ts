/** Refuses a request that may not run beside what its VM is doing. The table is in src/model/vm/operations.ts. */
import { AssertionError, assert, precondition, RoostError } from "../../base/errors.ts";
import { checkRestored } from "../../model/backup/dependencies.ts";
import { formatDiscardHint, isSaved } from "../../model/vm/memory-image.ts";
import { describeOperation, listOperations, mayRunBeside, type VmOperation, type VmRequest } from "../../model/vm/operations.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { findCopyTask } from "../task/volumes.ts";
import type { Transaction } from "../transaction.ts";
import { requireTask } from "../task/queue.ts";
import type { DiskMove } from "../../model/vm/records.ts";
import { listRequests } from "./requests.ts";

export interface Overlap {
  vm: Vm;
  request: VmRequest;
  operation: VmOperation;
}

export function findOverlap(tx: Transaction, vm: Vm, request: VmRequest): Overlap | null {
  const operations = listOperations(tx.state, vm, findCopyTask(tx, vm.id) !== undefined);
  const operation = operations.find((one) => !mayRunBeside(request, one));
  return operation === undefined ? null : { vm, request, operation };
}

/** For a request that is not a command, or that shows only while its command is being applied. */
export function rejectOverlap(tx: Transaction, vm: Vm, request: VmRequest): void {
  const overlap = findOverlap(tx, vm, request);
  if (overlap !== null) throw toError(tx, overlap);
}

/** Runs the command's applier, unless the command overlaps. One that changes nothing is accepted all the same, because scripts repeat requests. */
export function applyUnlessBusy(tx: Transaction, command: Command, apply: () => CommandResult): CommandResult {
  const [overlap] = listRequests(tx, command).flatMap(([vmId, request]) => {
    const vm = tx.get("vms", vmId);
    return (vm && findOverlap(tx, vm, request)) ?? [];
  });
  if (overlap === undefined) return apply();
  const repeated = overlap.operation === "moving-home" ? null : applyIfRepeated(tx, apply);
  if (repeated === null || isAboutToChange(overlap, repeated)) throw toError(tx, overlap);
  return repeated;
}

/** What the request asks for is true now, but the operation is about to end that. */
function isAboutToChange({ request, operation }: Overlap, { taskIds = [] }: CommandResult): boolean {
  if (operation === "deleting") return request !== "stop" && request !== "force-stop";
  const isMove = request === "move-disks" || request === "rescue-disk" || request === "cold-migrate";
  return isMove && (operation === "moving-disks" || operation === "moving-disks-live") && taskIds.length === 0;
}

/** Null, with nothing written, unless the applier accepts the command without a change. @throws RoostError if waiting would not help */
function applyIfRepeated(tx: Transaction, apply: () => CommandResult): CommandResult | null {
  const rollBack = tx.savepoint();
  const { writeCount } = tx;
  try {
    const result = apply();
    if (tx.writeCount === writeCount) return result;
  } catch (thrown) {
    // The applier does not expect the operation, so most of its objections only follow from that.
    const isConsequence = thrown instanceof AssertionError || (thrown instanceof RoostError && !isAboutRequest(thrown));
    if (!isConsequence) throw thrown;
  }
  rollBack();
  return null;
}

/** The VM's state rules the request out too, and these say what to do about that. */
const STATE_CODES = [
  "vm-not-stopped",
  "vm-not-running",
  "vm-running",
  "vm-may-be-running",
  "source-healthy",
  "snapshot-source-deleted",
  "migration-blocked",
  "suspend-blocked",
];

function isAboutRequest({ fault }: RoostError): boolean {
  if (fault.kind === "precondition") return fault.legal !== undefined || STATE_CODES.includes(fault.code);
  return ["invalid", "not-found", "denied", "conflict"].includes(fault.kind);
}

/** Clients rely on these codes, which differ from the operation's own. */
const OWN_CODES: { [Request in VmRequest]?: { [Operation in VmOperation]?: "vm-state" | "vm-not-stopped" | "suspend-blocked" } } = {
  suspend: { "aborting-migration": "suspend-blocked" },
  "move-disks": { migrating: "vm-state", "aborting-migration": "vm-state" },
  "rescue-disk": { migrating: "vm-state", "aborting-migration": "vm-state" },
  "attach-backup": { migrating: "vm-state", "aborting-migration": "vm-state", suspended: "vm-state" },
  "replace-disk": { deleting: "vm-not-stopped" },
};

/** Their errors list the actions that are possible instead. */
const POWER_REQUESTS: readonly VmRequest[] = ["start", "stop", "force-stop", "restart", "pause"];

function toError(tx: Transaction, { vm, request, operation }: Overlap): RoostError {
  const error = describeRefusal(tx, vm, operation);
  if (operation === "deleting" && POWER_REQUESTS.includes(request))
    return new RoostError({ kind: "precondition", code: "vm-being-deleted", reason: error.message, legal: [] });
  const code = OWN_CODES[request]?.[operation];
  return code === undefined ? error : new RoostError({ kind: "precondition", code, reason: error.message }, error.hint);
}

function describeRefusal(tx: Transaction, vm: Vm, operation: VmOperation): RoostError {
  const { name } = vm.definition;
  switch (operation) {
    case "moving-home":
      return precondition(
        "vm-moving-home",
        `VM ${name} is moving home`,
        `wait for its task, or find and cancel that with \`roost vm tasks ${name}\``,
      );
    case "deleting":
      return precondition("vm-being-deleted", `VM ${name} is being deleted`);
    case "migrating":
      return precondition("vm-migrating", `VM ${name} is migrating`, "try again when the migration has finished");
    case "aborting-migration": {
      const node = tx.get("nodes", vm.migration!.claim.nodeId)?.name ?? "NODE";
      const hint = `try again in a moment; if ${node} is powered off, confirm that with \`roost node fence ${node}\``;
      return precondition("vm-migrating", `VM ${name} is waiting for ${node} to clean up an aborted migration`, hint);
    }
    case "moving-disks-live":
    case "moving-disks":
      return diskMoveInProgressError(tx, vm, vm.diskMove!);
    case "replacing-disks-live":
    case "replacing-disks":
    case "creating-disks": {
      const copy = findCopyTask(tx, vm.id);
      if (copy === undefined) return precondition("disks-not-ready", describeOperation(vm, operation));
      const hint = `wait with \`roost task watch ${copy.id}\`, or cancel with \`roost task cancel ${copy.id}\``;
      return precondition("disks-not-ready", `VM ${name} is waiting for its disks (${copy.action}, ${copy.id})`, hint);
    }
    case "suspending":
    case "suspended":
    case "awaiting-resume":
      return suspendedError(tx, vm);
    case "backup-attached":
      return precondition("backup-attached", `VM ${name} has a backup attached`, `detach it with \`roost backup detach ${name}\``);
    case "testing-backup":
    case "restoring-live": {
      const error = checkRestored(tx.state, vm);
      assert(error !== null, `vm ${vm.id}: its disks are complete`);
      return error;
    }
    case "hot-plugging": {
      const hint = `wait for the tasks in \`roost vm tasks ${name}\`, or restart the VM`;
      return precondition("hotplug-in-progress", `the devices of VM ${name} are being changed`, hint);
    }
  }
}

function suspendedError(tx: Transaction, vm: Vm): RoostError {
  const { name } = vm.definition;
  const [task] = tx.listOpenTasks(vm.id);
  if (vm.state === "suspended" || task === undefined) {
    const hint = `resume it with \`roost vm resume ${name} --wait\`, or ${formatDiscardHint(name)}`;
    return precondition("vm-suspended", `VM ${name} is suspended, and its saved memory depends on its disks and hardware`, hint);
  }
  const hint =
    vm.claim === null
      ? `see what it is waiting for with \`roost explain ${name}\`, or leave it suspended with \`roost task cancel ${task.id}\``
      : `wait for that with \`roost task watch ${task.id}\``;
  return precondition("suspend-in-progress", `VM ${name} is being ${isSaved(vm) ? "resumed" : "suspended"}`, hint);
}

export function diskMoveInProgressError(tx: Transaction, { definition }: Vm, { taskId, phase }: DiskMove): RoostError {
  const { targetPool, targetNodeId, state } = requireTask(tx, taskId);
  const to = targetPool === undefined ? `node ${tx.get("nodes", targetNodeId ?? "")?.name ?? ""}` : `pool ${targetPool}`;
  const cancel =
    phase === "copying" && state !== "rolling-back" ? `, or keep the original disks with \`roost task cancel ${taskId} --wait\`` : "";
  return precondition(
    "disk-move-in-progress",
    `the disks of VM ${definition.name} are being moved to ${to} (${taskId})`,
    `wait for the move with \`roost task watch ${taskId}\`${cancel}`,
  );
}
