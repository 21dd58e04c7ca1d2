/** Refuses to remove disks whose data the others cannot hold. */
import { precondition } from "../../base/errors.ts";
import { predictFill } from "../../model/ceph/capacity.ts";
import { type CephDisk, type NewCephDisk, requireCeph } from "../../model/ceph/ceph.ts";
import { checkLastCopy, getFullRatios, isAwaitingReplacement, isDiskUp, requireCapacity } from "../../model/ceph/safety.ts";
import type { Transaction } from "../transaction.ts";

/** @throws RoostError `precondition` if too few hosts or too little space would be left */
export function requireRemovable(tx: Transaction, disks: readonly CephDisk[], replacement: NewCephDisk | null): void {
  const { status } = requireCeph(tx.state);
  const emptied = listEmptiedDisks(tx, disks);
  if (emptied.some((disk) => isDiskUp(status, disk))) {
    const isLeaving = ({ id }: CephDisk): boolean => disks.some((disk) => disk.id === id);
    const others = tx.rows("cephDisks", (disk) => disk.phase === "active" && isDiskUp(status, disk) && !isLeaving(disk));
    requireCapacity(tx.state, replacement === null ? others : [...others, replacement]);
  }
  // A replacement of the same size only restores the previous state.
  const isShrinking = emptied.some(({ sizeBytes }) => sizeBytes > (replacement?.sizeBytes ?? 0));
  if (isShrinking && checkLastCopy(status) === null)
    requireSpaceWithout(tx, disks, replacement, "replace it with a disk that is as large, or first add a disk or free up space");
}

/** Removing a disk restores its replicas on the others, as marking it out does. @throws RoostError `precondition` if that would fill one */
export function requireSpaceWithout(tx: Transaction, disks: readonly CephDisk[], replacement: NewCephDisk | null, hint: string): void {
  const ids = listEmptiedDisks(tx, disks).map(({ id }) => id);
  if (requireCeph(tx.state).status?.disks.some(({ id, isIn }) => isIn && ids.includes(id)) !== true) return;
  const ratio = predictFill(tx.state, ids, replacement === null ? [] : [replacement]) ?? 0;
  if (ratio > getFullRatios(tx.rows("cephDisks")).nearfull)
    throw precondition("storage-too-small", `restoring the missing replicas would make another disk ${Math.ceil(100 * ratio)}% full`, hint);
}

/** The disks whose data moves if these are removed. A replacement that has not started has no data, but the disk that waits for it does. */
function listEmptiedDisks(tx: Transaction, disks: readonly CephDisk[]): CephDisk[] {
  const isWaiting = (disk: CephDisk): boolean => isAwaitingReplacement(tx.state, disk) && disks.some(({ id }) => id === disk.replacedBy);
  return [...disks.filter(({ phase }) => phase === "active"), ...tx.rows("cephDisks", isWaiting)];
}
