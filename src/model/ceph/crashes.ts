/** Disks whose daemon keeps crashing. Each crash stalls I/O for a moment, and the storage looks healthy in between. Pure. */
import type { View } from "../view.ts";
import { checkCanTakeOut } from "./capacity.ts";
import { type CephDisk, findCeph } from "./ceph.ts";
import { CRASH_LIMIT } from "./node-info.ts";
import { checkLastCopy } from "./safety.ts";

/** Within the last hour. */
export function countCrashes({ nodes }: Pick<View, "nodes">, { id, nodeId }: CephDisk): number {
  return nodes.get(nodeId)?.info?.ceph?.crashes?.[id] ?? 0;
}

export function isCrashLooping(view: Pick<View, "nodes">, disk: CephDisk): boolean {
  return disk.phase === "active" && countCrashes(view, disk) >= CRASH_LIMIT;
}

/** Why the other disks cannot take over from one that keeps crashing, or null if they can. */
export function checkCanRetire(view: View, disk: CephDisk): string | null {
  const status = findCeph(view)?.status ?? null;
  // A bug or a damaged object crashes whichever daemon gets the data next.
  if ([...view.cephDisks.values()].some((other) => other.id !== disk.id && isCrashLooping(view, other)))
    return "other disks keep crashing too";
  if (status?.disks.some(({ id, isUp, isIn }) => id !== disk.id && isIn && !isUp) === true) return "another disk is down";
  return checkLastCopy(status) ?? checkCanTakeOut(view, [disk.id]);
}
