/** Keeps the booking and the pending changes of a VM in step with whether it is to run again (bookings.ts, model/vm/next-run.ts). */
import type { Cluster } from "../../model/cluster/cluster.ts";
import type { Node } from "../../model/node/node.ts";
import { carryDiskChanges, toStoppedSpec } from "../../model/vm/next-run.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";
import { dropNeedlessBooking, isToRunAgain, listAffectedByCluster, listAffectedByNode } from "./bookings.ts";
import { redefineVm } from "./transitions.ts";

export function settleNextRun(tx: Transaction, { key }: Pick<Change<Vm>, "key">): void {
  dropNeedlessBooking(tx, key);
  const vm = tx.get("vms", key);
  const isUnsettled = vm?.claim === null && (vm.nextDefinition ?? vm.fallbackDefinition) !== undefined;
  if (isUnsettled && !isToRunAgain(tx, vm)) tx.putVm(redefineVm(tx, vm, toStoppedSpec(vm)));
}

export function settleNodeRuns(tx: Transaction, change: Change<Node>): void {
  for (const key of listAffectedByNode(tx, change)) settleNextRun(tx, { key });
}

export function settleClusterRuns(tx: Transaction, change: Change<Cluster>): void {
  for (const key of listAffectedByCluster(change)) settleNextRun(tx, { key });
}

/** Whatever gives a VM between two runs other files, such as a failover to its replica, needs to change only `definition`. */
export function followDiskChanges(tx: Transaction, { before, after }: Change<Vm>): void {
  if (before === undefined || after?.claim !== null || before.definition.disks === after.definition.disks) return;
  for (const field of ["nextDefinition", "fallbackDefinition"] as const) {
    const other = after[field];
    if (other === undefined || other !== before[field]) continue;
    const carried = carryDiskChanges(before.definition, after.definition, other);
    if (carried !== other) tx.putVm({ ...tx.requireVm(after.id), [field]: carried });
  }
}
