/** Consent to a rollback of the cluster storage, and its record (model/ceph/rollback.ts). */
import { formatMinute } from "../../base/units.ts";
import { findHeldRollbackMs, findRollbackMs } from "../../model/ceph/rollback.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";
import type { Loss } from "../../model/volume/data-loss.ts";
import { holdDeletion } from "../retention/hold.ts";
import type { Transaction } from "../transaction.ts";

/** Call it whenever failed disks are given up. The hold keeps the backups that are newer than the data, and raises a finding. */
export function recordRollback(tx: Transaction, abandonedIds: readonly string[], { rebuilds }: { rebuilds: boolean }): void {
  const rollbackMs = findRollbackMs(tx.state, abandonedIds, rebuilds);
  if (rollbackMs === null) return;
  holdDeletion(tx, { kind: "storage-rollback", asOfMs: Math.min(rollbackMs, findHeldRollbackMs(tx.state.cluster) ?? Infinity) });
}

export function listRollbackLosses(before: Cluster, after: Cluster | null): Loss[] {
  const asOfMs = findHeldRollbackMs(after);
  if (asOfMs === null || asOfMs === findHeldRollbackMs(before)) return [];
  const action = `continue with disks that may lack all writes after ${formatMinute(asOfMs)}`;
  return [{ id: `storage-rollback/${asOfMs}`, kind: "unknown", action }];
}
