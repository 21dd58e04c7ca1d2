/**
 * A drain and a cluster shutdown stop VMs that they will start again, and keep lists of them. A guest may obey long after its stop has timed out or
 * was cancelled. So whatever takes a running VM off such a list, the start stays due for as long as the guest may obey.
 */
import type { Cluster } from "../../model/cluster/cluster.ts";
import type { Node } from "../../model/node/node.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";
import { isStartOwed, listEvicted } from "./bookings.ts";
import { deferPower, mayStillStop } from "./deferred-power.ts";

export function keepDrainStarts(tx: Transaction, { before, after }: Change<Node>): void {
  keepStarts(tx, listEvicted(before), listEvicted(after));
}

export function keepClusterStarts(tx: Transaction, { before, after }: Change<Cluster>): void {
  if (before?.shutdown !== after?.shutdown) keepStarts(tx, before?.shutdown?.vms ?? [], after?.shutdown?.vms ?? []);
}

function keepStarts(tx: Transaction, before: readonly string[], after: readonly string[]): void {
  for (const vmId of new Set(before).difference(new Set(after))) {
    const vm = tx.get("vms", vmId);
    // One that somebody has stopped has its power off.
    if (vm?.desired.power === "on" && vm.deferredPower === undefined && mayStillStop(tx, vm) && !isStartOwed(tx, vmId))
      deferPower(tx, vm, "on");
  }
}
