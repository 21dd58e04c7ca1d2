/**
 * A start or stop that nobody is waiting to repeat, such as a schedule's. If the VM is busy, its row keeps the request until it can be carried
 * out. Any later start, stop or deletion replaces it (`setDesired`).
 */
import { msg, quoteError } from "../../model/messages/message.ts";
import type { Vm, VmState } from "../../model/vm/vm.ts";
import type { CommandResult } from "../outcome.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";
import { findOverlap } from "./overlaps.ts";
import { setDesired } from "./vm.ts";
import { deferPower, dropDeferredPower, mayStillStop, type Power } from "./deferred-power.ts";

/** A guest cannot be asked to shut down in these, and they end by themselves. */
const PASSING_STATES: ReadonlySet<VmState> = new Set<VmState>(["prolog", "migrating", "recovering", "unknown"]);

/** @throws RoostError if waiting would not help */
export function requestPower(tx: Transaction, vm: Vm, power: Power): CommandResult {
  if (mustWait(tx, vm, power)) return deferPower(tx, vm, power);
  return setDesired(tx, { type: "vm.desire", vmId: vm.id, action: power === "on" ? "start" : "shutdown", nodeId: null });
}

/** For the end of a task, which cannot be refused. */
export function tryStart(tx: Transaction, { id }: Vm): void {
  const vm = tx.requireVm(id);
  if (vm.deferredPower !== "off") tryPower(tx, vm, "on");
}

export function applyDeferredPower(tx: Transaction, { key, before }: Change<Vm>): void {
  const vm = tx.get("vms", key);
  const power = vm?.deferredPower;
  if (vm === undefined || power === undefined || mustWait(tx, vm, power)) return;
  dropDeferredPower(tx, key);
  // The guest has ignored the stop that the start was waiting for. If it powers off now, that is its own decision.
  const isObsolete = power === "on" && before?.state === "running" && before.deferredPower === "on" && !mustWait(tx, before, power);
  if (!isObsolete) tryPower(tx, tx.requireVm(key), power);
}

function tryPower(tx: Transaction, vm: Vm, power: Power): void {
  // For example, the cluster may be shutting down.
  const refusal = tx.attempt(() => requestPower(tx, vm, power));
  if (refusal === null) return;
  tx.emit("vm.desired", vm.id, vm.definition.name, msg(power === "on" ? "not-started" : "not-stopped", { why: quoteError(refusal) }));
}

function mustWait(tx: Transaction, vm: Vm, power: Power): boolean {
  if (vm.desired.deleted) return false;
  if (findOverlap(tx, vm, power === "on" ? "start" : "stop") !== null) return true;
  return power === "on" ? mayStillStop(tx, vm) : vm.desired.power === "on" && PASSING_STATES.has(vm.state);
}
