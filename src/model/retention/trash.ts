/**
 * What is in the trash, and when it expires. Pure.
 *
 * No wall clock decides that. The leader advances the trash clock by the time that it has measured on its monotonic clock, and the first tick after
 * an item has entered the trash starts the item's timer. Time that no leader has measured, as during an outage, does not count. So an item can
 * stay longer than `trash.keepMs`, but never shorter.
 */
import { isLocked, isSameBackup, listVmBackups, type VmBackup } from "../backup/backup.ts";
import { isStoreReadable } from "../backup/store.ts";
import { isResponsive } from "../node/node.ts";
import { getSettings } from "../placement/constraints.ts";
import { findPoolByName } from "../pool/pool.ts";
import { describeSnapshot, findUsedDisk, type Snapshot } from "../snapshot/snapshot.ts";
import type { View } from "../view.ts";
import { canRunAgain } from "../vm/trash.ts";
import type { Vm } from "../vm/vm.ts";
import { listNodesWithPool, type Volume, volumeName } from "../volume/volume.ts";
import { listSharedDisks, listVolumeUsers } from "../volume/users.ts";
import { findReview } from "../recovery/review.ts";

export interface TrashClock {
  /** The time that leaders have measured so far. */
  elapsedMs: number;
  /** The leader's wall clock at that reading. It serves to notice jumps, and to show dates. */
  wallMs: number;
  /** The index of the last tick. */
  revision: number;
  /** The readings at which someone has recently accepted that a backup schedule lets backups expire, by its id. */
  consents?: Record<string, number>;
}

export interface TrashTimer {
  /** The item's `enteredAtMs`. It differs if the item has left the trash and entered it again. */
  enteredAtMs: number;
  /** A reading of the trash clock. */
  sinceMs: number;
}

export const TRASH_KINDS = ["vm", "volume", "snapshot", "backup"] as const;
export type TrashKind = (typeof TRASH_KINDS)[number];

export interface TrashRef {
  kind: TrashKind;
  id: string;
}

export interface TrashItem extends TrashRef {
  /** By the wall clock. */
  enteredAtMs: number;
}

interface TrashSource {
  listIds(view: View): Iterable<string>;
  /** Undefined if the row is not in the trash. */
  findEntryTime(view: View, id: string): number | undefined;
  /** True if it never expires, because it may be newer than a recovered state knows. */
  isHeld(view: View, id: string): boolean;
  /** True while its time in the trash has not begun. */
  isWaiting?(view: View, id: string): boolean;
  /** True while it must stay, although it has expired. */
  isNeeded(view: View, id: string): boolean;
  describe(view: View, id: string): string;
}

const SOURCES: Readonly<Record<TrashKind, TrashSource>> = {
  vm: {
    listIds: ({ trash }) => trash.keys(),
    findEntryTime: ({ trash }, id) => trash.get(id)?.atMs,
    isHeld: ({ trash }, id) => trash.get(id)!.isHeld === true,
    isNeeded(view, id) {
      const { vm, atMs } = view.trash.get(id)!;
      // A VM that was deleted later can be restored for longer. Two VMs in the trash still cannot block each other.
      const outlastsIt = (user: Vm): boolean => canRunAgain(user) && (view.trash.get(user.id)?.atMs ?? Infinity) > atMs;
      return listSharedDisks(view, vm, outlastsIt).length > 0;
    },
    describe: ({ trash }, id) => `VM ${trash.get(id)!.vm.definition.name}`,
  },
  volume: {
    listIds: ({ volumes }) => volumes.keys(),
    findEntryTime(view, id) {
      const volume = view.volumes.get(id);
      return volume?.state === "ready" ? volume.removed?.atMs : undefined;
    },
    isHeld: ({ volumes }, id) => volumes.get(id)!.removed!.isHeld === true,
    isWaiting: (view, id) => isAwaitingNode(view, view.volumes.get(id)!),
    isNeeded(view, id) {
      const volume = view.volumes.get(id)!;
      return !isReachable(view, volume) || listVolumeUsers(view, volume).length > 0;
    },
    describe: ({ volumes }, id) => `volume ${volumeName(volumes.get(id)!)}`,
  },
  snapshot: {
    listIds: ({ snapshots }) => snapshots.keys(),
    findEntryTime: ({ snapshots }, id) => findSnapshotEntryTime(snapshots.get(id)),
    isHeld: ({ snapshots }, id) => snapshots.get(id)!.isHeld === true,
    isNeeded: (view, id) => findUsedDisk(view, view.snapshots.get(id)!) !== undefined,
    describe: ({ snapshots }, id) => describeSnapshot(snapshots.get(id)!),
  },
  backup: {
    listIds: ({ backupTrash }) => backupTrash.keys(),
    findEntryTime({ backupTrash }, id) {
      const row = backupTrash.get(id);
      return row?.isPurging === true ? undefined : row?.atMs;
    },
    isHeld: ({ backupTrash }, id) => backupTrash.get(id)!.isHeld === true,
    isNeeded(view, id) {
      const { backup, isExpired } = view.backupTrash.get(id)!;
      return isLocked(backup, view.trashClock.get("self")?.wallMs ?? 0) || (isExpired === true && hasUnreadableCopy(view, backup));
    },
    describe: ({ backupTrash }, id) => `backup ${id} of VM ${backupTrash.get(id)!.backup.vmName}`,
  },
};

/** Retention has counted on that copy, which may be lost together with its store. */
function hasUnreadableCopy(view: View, backup: VmBackup): boolean {
  return listVmBackups(view, backup.vmId).some((copy) => isSameBackup(copy, backup) && !isStoreReadable(view, copy.storeId));
}

function findSnapshotEntryTime(snapshot: Snapshot | undefined): number | undefined {
  return snapshot?.inTrash === true ? (snapshot.expiredAtMs ?? snapshot.createdAtMs) : undefined;
}

/** A disk that a failover has left behind has the writes that the failover lost. Nobody can get at them while its node or pool is down. */
export function isAwaitingNode({ nodes, poolIdByName }: Pick<View, "nodes" | "poolIdByName">, { removed, nodeId, pool }: Volume): boolean {
  const node = removed?.byFailover === true ? nodes.get(nodeId ?? "") : undefined;
  if (node === undefined) return false;
  return !isResponsive(node) || node.info?.pools.some(({ poolId, available }) => poolId === poolIdByName.get(pool) && !available) === true;
}

function isReachable(view: View, { nodeId, pool: name }: Volume): boolean {
  const pool = findPoolByName(view, name);
  return nodeId !== null || (pool !== undefined && listNodesWithPool(view.nodes.values(), pool).length > 0);
}

/** Undefined if it is not in the trash, or does not expire. Nothing does during a review, which may find that it has been in use since. */
export function findTrashItem(view: View, { kind, id }: TrashRef): TrashItem | undefined {
  const enteredAtMs = SOURCES[kind].findEntryTime(view, id);
  return enteredAtMs === undefined || findReview(view) !== undefined || SOURCES[kind].isHeld(view, id)
    ? undefined
    : { kind, id, enteredAtMs };
}

/** What stays in the trash until a user deletes it or brings it back. */
export function listHeldTrash(view: View): TrashRef[] {
  return TRASH_KINDS.flatMap((kind) => {
    const source = SOURCES[kind];
    return [...source.listIds(view)]
      .filter((id) => source.findEntryTime(view, id) !== undefined && source.isHeld(view, id))
      .map((id) => ({ kind, id }));
  });
}

function isTimeRunning(view: View, { kind, id }: TrashItem): boolean {
  return SOURCES[kind].isWaiting?.(view, id) !== true;
}

/** Those that have, or need, a timer. */
export function listTimedTrash(view: View): TrashItem[] {
  return listTrash(view).filter((item) => isTimeRunning(view, item));
}

/** Everything in the trash that expires, even if its time has not begun, in no particular order. */
export function listTrash(view: View): TrashItem[] {
  return TRASH_KINDS.flatMap((kind) => [...SOURCES[kind].listIds(view)].flatMap((id) => findTrashItem(view, { kind, id }) ?? []));
}

/** Such as `VM web1`. */
export function describeTrashItem(view: View, { kind, id }: TrashRef): string {
  return SOURCES[kind].describe(view, id);
}

export function toTimerKey({ kind, id }: TrashRef): string {
  return `${kind}/${id}`;
}

/** How much longer it stays, as of the last tick. Undefined until its timer has started. */
export function findTimeLeftMs(view: View, item: TrashItem): number | undefined {
  const timer = view.trashTimers.get(toTimerKey(item));
  const clock = view.trashClock.get("self");
  if (clock === undefined || timer?.enteredAtMs !== item.enteredAtMs) return undefined;
  return timer.sinceMs + getSettings(view)["trash.keepMs"] - clock.elapsedMs;
}

/** True if its time is up, and nothing keeps it from being deleted. */
export function hasExpired(view: View, item: TrashItem): boolean {
  return isTimeRunning(view, item) && (findTimeLeftMs(view, item) ?? Infinity) <= 0 && !SOURCES[item.kind].isNeeded(view, item.id);
}

/** When it is expected to expire, by the wall clock. 0 if it is not in the trash, does not expire, or its time has not begun. */
export function estimateExpiryMs(view: View, ref: TrashRef): number {
  const item = findTrashItem(view, ref);
  if (item === undefined || !isTimeRunning(view, item)) return 0;
  const leftMs = findTimeLeftMs(view, item);
  return leftMs === undefined ? item.enteredAtMs + getSettings(view)["trash.keepMs"] : view.trashClock.get("self")!.wallMs + leftMs;
}
