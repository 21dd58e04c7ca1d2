/** The node's own check before it ends a QEMU or unplugs a disk (model/volume/data-loss.ts). The API's check may be old, and controllers have none. */
import { asRoostError, RoostError, unavailable } from "../../../base/errors.ts";
import { type Closing, listOpenDiskLosses } from "../../../model/volume/data-loss.ts";
import type { DetachedDisk } from "../../../model/volume/detached-disks.ts";
import { getGuest } from "../../../model/vm/guest.ts";

/** Closing the VM's files would destroy the only copy of a disk. */
export class DataLossError extends RoostError {}

/** @throws DataLossError for an only copy, and RoostError `unavailable` if the check has failed, unless the user has accepted that */
export async function requireSafeToClose(closing: Closing, findDetached: () => Promise<DetachedDisk[]>): Promise<void> {
  const found = await findDetached().catch((error: unknown) => ({ problem: asRoostError(error).message }));
  const loss = listOpenDiskLosses(closing, found).find(({ id }) => getGuest(closing.vm).acceptedLosses?.includes(id) !== true);
  if (loss === undefined) return;
  const reason = `refusing to ${loss.action}`;
  throw loss.kind === "unknown"
    ? unavailable("only-copy", reason, loss.rescue)
    : new DataLossError({ kind: "precondition", code: "only-copy", reason }, loss.rescue);
}
