/** Disk replicas: copies of a VM's local disks on a second node, which lag behind by a bounded time (docs/design/volumes.md). Pure. */
import { isMovingHome } from "../cloud/cloud.ts";
import { formatList } from "../../base/text/words.ts";
import { DAY_MS, formatDuration, formatDurationExact } from "../../base/units.ts";
import { isResponsive } from "../node/node.ts";
import { checkPlacement, findLocalPool, getSettings, type PlacementOptions } from "../placement/constraints.ts";
import type { View } from "../view.ts";
import type { Vm, VmDefinition } from "../vm/vm.ts";
import { isLocalPool } from "../volume/disk-transfer.ts";
import { isOwnDisk } from "../volume/own-disk.ts";
import { getMaxLossMs } from "../vm/max-loss.ts";
import { listHostDisks } from "../volume/host-disk.ts";
import { nodeName } from "../node/name.ts";
import { hasRunSinceStop } from "../vm/lifecycle.ts";

/** The series of a replica's checkpoints, and the start of their names. */
export const REPLICA_SERIES = "replica";

const REFRESH_PERIOD_MS = 28 * DAY_MS;

/** One disk, or the UEFI or TPM state. */
export interface ReplicaDisk {
  target: string;
  /** The row of the copy. It is `making` until a sync has filled it. */
  volumeId: string;
  /** The volume that it copies, and that volume's `POOL/FILE`. A rollback, restore, move or cold migration makes it another disk. */
  sourceId: string;
  sourceFile: string;
  /** Rises when the volume is attached again. Another VM may have written to it in between. */
  sourceGeneration: number;
}

/** The instant that the last complete sync copied. */
export interface RecoveryPoint {
  nodeId: string;
  /** Each with its size at that instant. A rollback or restore may have made the disk smaller since. */
  disks: (ReplicaDisk & { sizeBytes: number })[];
  /** Counts the syncs. It selects the files that hold this sync's changes until they are merged. */
  number: number;
  /** Names the dirty bitmaps that record the writes since. */
  checkpoint: string;
  /** Wall clock, ms. */
  atMs: number;
  /** What the next sync refreshes, on a scale on which `REFRESH_PERIOD_MS` is the whole disk. Absent: nothing yet. */
  refresh?: { fromMs: number; toMs: number };
  /** The VM was stopped, and has not run since. */
  isCurrent?: true;
  /** The VM's own disks were lost, given up, or replaced while out of reach. No sync writes to these files, and they go to the trash after the next. */
  isOnlyCopy?: true;
  /**
   * The last sync of files that have come back with a pool, which may be an older copy of its disk. Until their node has found that sync's mark,
   * the point has the earliest date that the files can have.
   */
  unconfirmed?: Pick<RecoveryPoint, "number" | "atMs">;
}

export interface DiskReplica {
  vmId: string;
  /** Where the next sync copies to; null until the leader has found a node. */
  nodeId: string | null;
  /** What the next sync copies. After a change, the point keeps its old files until that sync is complete. */
  disks: ReplicaDisk[];
  point: RecoveryPoint | null;
  /** Rises with every change that a sync in progress must not outlive. A sync counts only if it is reported for the revision that it began at. */
  revision: number;
  /** When the VM stopped, or its failed node must have stopped it. Absent while it has a claim that is not held. */
  stoppedAtMs?: number;
  /** The leader has seen the point become older than `ha.maxLoss`. */
  isBehind?: true;
  /** The Raft term in which the point was first seen to be late (`isLate`). */
  lateInTerm?: number;
  /** Why the last sync failed, or that a file has gone missing since. */
  failure?: { message: string };
  /** The VM's node has found its disks missing or unreadable. Ends when a later generation runs, or the disks are replaced. */
  sourceLost?: { generation: number; atMs: number };
  /** Set from the decision to fail over until the point's node has merged its files. It is stuck once an attempt has failed. */
  failover?: { by: string; isStuck?: true };
}

/** The span of writes that the replica lacks; null before the first sync. It stops growing when the VM's claim ends. */
export function computeLossMs({ point, stoppedAtMs }: DiskReplica, nowMs: number): number | null {
  if (point === null) return null;
  return point.isCurrent === true ? 0 : Math.max(0, Math.round((stoppedAtMs ?? nowMs) - point.atMs));
}

/** How long a leader may take to record that a replica is late. */
const LATE_MARGIN_MS = 2_000;

/**
 * True if a claim that is renewed now would let the VM write for longer than `ha.maxLoss` after the last sync. Heartbeats are not stored, so after
 * an outage of all hosts, only the lack of this mark tells that the VM stopped in time.
 */
export function isLate({ cluster }: Pick<View, "cluster">, { claim, definition }: Vm, syncedAtMs: number, nowMs: number): boolean {
  const writesUntilMs = nowMs + (cluster?.longestClaimMs ?? 0) + LATE_MARGIN_MS;
  return claim?.deadline === true && writesUntilMs - syncedAtMs > (getMaxLossMs(definition) ?? Infinity);
}

/** True if the last sync is dated in the future, so that the clocks cannot tell whether the replica is within `maxLossMs`. */
export function isAgeUnknown({ point, stoppedAtMs }: DiskReplica, nowMs: number, maxLossMs: number): boolean {
  return point !== null && point.isCurrent !== true && point.atMs - (stoppedAtMs ?? nowMs) > maxLossMs;
}

/** The part of each disk that the next sync copies although it has not changed, as fractions of its size. It may wrap around. */
export function getRefreshedPart({ refresh }: Pick<RecoveryPoint, "refresh">): { from: number; to: number } {
  const { fromMs = 0, toMs = 0 } = refresh ?? {};
  return { from: fromMs / REFRESH_PERIOD_MS, to: toMs / REFRESH_PERIOD_MS };
}

/**
 * Continues where the sync at `atMs` has ended, by the time since the one before it. So damage in a replica is overwritten within `REFRESH_PERIOD_MS`
 * of syncs, at whatever hours the VM runs. A sync after a long pause does not catch up, because it would make the replica late.
 */
export function advanceRefresh(previous: RecoveryPoint, atMs: number, maxLossMs: number): Required<RecoveryPoint>["refresh"] {
  const fromMs = (previous.refresh?.toMs ?? 0) % REFRESH_PERIOD_MS;
  return { fromMs, toMs: fromMs + Math.max(0, Math.min(atMs - previous.atMs, maxLossMs)) };
}

export function isSameSource(a: Omit<ReplicaDisk, "volumeId">, b: Omit<ReplicaDisk, "volumeId">): boolean {
  return a.target === b.target && a.sourceId === b.sourceId && a.sourceFile === b.sourceFile && a.sourceGeneration === b.sourceGeneration;
}

/** False if the VM is stopped, and the replica already has all of its data. */
export function needsSync({ point, disks }: DiskReplica): boolean {
  return point?.isCurrent !== true || disks.some(({ volumeId }) => point.disks.every((disk) => disk.volumeId !== volumeId));
}

/** The disks of the last sync that were removed from the VM since. Its guest may have moved their data to the others after that sync. */
export function listRemovedDisks({ point, disks }: DiskReplica): ReplicaDisk[] {
  if (point === null || point.isCurrent === true) return [];
  return point.disks.filter((synced) => disks.every(({ target }) => target !== synced.target));
}

/** Why the replica would not be all of the VM's data at one instant, however recent it is. Null if it would. */
export function checkReplicable(view: View, definition: VmDefinition): string | null {
  const [device] = listHostDisks(definition);
  if (device !== undefined) return `it uses host block device ${device}, which is not replicated`;
  const inPlace = findLocalPool(view, { ...definition, disks: definition.disks.filter((disk) => !isOwnDisk(disk)) });
  if (inPlace !== null) return `it uses a file directly from pool ${inPlace}, which is not replicated`;
  const shared = definition.disks.find((disk) => !disk.readonly && !(isOwnDisk(disk) && isLocalPool(view, disk.pool)));
  return shared === undefined ? null : `its disk ${shared.target} is in a shared pool, so it would be newer than the replicated disks`;
}

/** Returns the name of one of the VM's local pools that is unavailable on the node, or null. */
export function findLostPool(view: View, { definition, homeNodeId }: Vm, nodeId = homeNodeId): string | null {
  const lost = view.nodes.get(nodeId ?? "")?.info?.pools.filter(({ available }) => !available) ?? [];
  const isLost = (pool: string): boolean => isLocalPool(view, pool) && lost.some(({ poolId }) => poolId === view.poolIdByName.get(pool));
  return definition.disks.find((disk) => isOwnDisk(disk) && isLost(disk.pool))?.pool ?? null;
}

/** Why nobody can start the VM from its replica, or null. */
export function checkReplicaAvailable(view: View, { point }: DiskReplica): string | null {
  if (point === null) return "its replica has not completed its first sync";
  const node = view.nodes.get(point.nodeId);
  const where = `its replica is on ${nodeName(view, point.nodeId)}`;
  if (node === undefined || !isResponsive(node)) return `${where}, which is down`;
  return node.removing === undefined ? null : `${where}, which is being removed`;
}

/**
 * Why a failover would lose more than the VM's owner has allowed, or null.
 * @param nowMs null: rely on what the leader last saw
 */
export function checkLossAllowed(view: View, { definition, memoryImage }: Vm, replica: DiskReplica, nowMs: number | null): string | null {
  const maxLossMs = getMaxLossMs(definition);
  if (maxLossMs === null) return "replication was turned off";
  const incomplete = checkReplicable(view, definition);
  if (incomplete !== null) return incomplete;
  const changed = replica.disks.filter((disk) => replica.point?.disks.some((synced) => isSameSource(synced, disk)) !== true);
  if (changed.length > 0) return `${formatList(changed.map(({ target }) => target))} was added or replaced after the last sync`;
  const removed = listRemovedDisks(replica);
  if (removed.length > 0) return `${formatList(removed.map(({ target }) => target))} was removed after the last sync`;
  if (replica.point?.isOnlyCopy === true && replica.sourceLost === undefined)
    return "its disks may have been recreated after the last sync";
  const limit = `its max-loss of ${formatDurationExact(maxLossMs)}`;
  if (nowMs === null) return replica.isBehind === true ? `its replica is older than ${limit}` : null;
  if (memoryImage?.isComplete === true) return "it is suspended, and its saved memory is not replicated";
  if (isAgeUnknown(replica, nowMs, maxLossMs)) return "the age of its replica is unknown, because a node's clock is wrong";
  const lossMs = computeLossMs(replica, nowMs) ?? Infinity;
  return lossMs > maxLossMs ? `its replica lacks ${formatDuration(lossMs)} of writes, which is more than ${limit}` : null;
}

/** Why even punctual syncs would not keep a node failure within `ha.maxLoss`, or null. The claim may use half of it, and the syncs need the rest. */
export function checkMaxLossAttainable(view: View, { definition, underHa }: Vm): string | null {
  const claimMs = getSettings(view)["ha.claimMs"];
  if (!underHa || (getMaxLossMs(definition) ?? Infinity) >= 2 * claimMs) return null;
  return `its max-loss must be at least ${formatDurationExact(2 * claimMs)}, because it can keep writing for ${formatDurationExact(claimMs)} (ha.claimMs) after its node is cut off`;
}

/** The VM as the placement checks must see it once it has failed over to its replica. */
export function withReplicaHome(view: Pick<View, "diskReplicas">, vm: Vm): Vm {
  const point = view.diskReplicas.get(vm.id)?.point ?? null;
  return point === null ? vm : { ...vm, homeNodeId: point.nodeId, desired: { ...vm.desired, nodeId: null } };
}

/** Why the VM of a failed node does not fail over to its replica without an operator, however long the node stays away. Null if it does. */
export function checkAutomaticFailover(
  view: View,
  vm: Vm,
  replica: DiskReplica,
  nowMs: number | null,
  options?: PlacementOptions,
): string | null {
  if (!vm.underHa) return "HA is disabled for this VM";
  // The host is off as planned, and its operator expects to lose nothing by that.
  const home = view.nodes.get(vm.homeNodeId ?? "");
  const isPlanned = home !== undefined && (home.drain !== undefined || (!isResponsive(home) && !hasRunSinceStop(vm)));
  if (vm.state === "pending" && isPlanned && needsSync(replica)) return "it was shut down, and its replica lacks its last writes";
  const problem = checkReplicaAvailable(view, replica) ?? checkLossAllowed(view, vm, replica, nowMs);
  if (problem !== null) return problem;
  const unattainable = nowMs === null ? checkMaxLossAttainable(view, vm) : null;
  if (unattainable !== null) return unattainable;
  // Otherwise it would lose data, and still not run.
  return (
    checkPlacement(view, withReplicaHome(view, vm), view.nodes.get(replica.point?.nodeId ?? "")!, { ...options, pinning: "preferred" })
      ?.detail ?? null
  );
}

/**
 * When the VM's node or pool will have been gone for `ha.replicaAfterMs`. There is no wait for disks that have failed under a running VM. Null while
 * both are there, or the VM may still be running.
 */
export function getFailoverTime(view: View, vm: Vm, { stoppedAtMs = 0, sourceLost }: DiskReplica): number | null {
  const home = view.nodes.get(vm.homeNodeId ?? "");
  if (home === undefined || vm.claim !== null || vm.migration !== undefined) return null;
  const afterMs = getSettings(view)["ha.replicaAfterMs"];
  if (!isResponsive(home)) return Math.max(home.silence?.sinceMs ?? home.stateSinceMs, stoppedAtMs) + afterMs;
  if (findLostPool(view, vm) === null) return null;
  return sourceLost?.atMs ?? vm.stateSinceMs + afterMs;
}

export function isWaitingToStart({ state, desired }: Vm): boolean {
  return (state === "recovering" || state === "pending") && !desired.hold;
}

/** The VMs that will fail over to their replicas unless their nodes return. Leaves out those that may need an operator. */
export function listAwaitingFailover(view: View): Vm[] {
  return [...view.diskReplicas.values()].flatMap((replica) => {
    const vm = view.vms.get(replica.vmId);
    if (vm === undefined || !isWaitingToStart(vm)) return [];
    if (replica.failover !== undefined) return replica.failover.isStuck === true ? [] : vm;
    const atMs = getFailoverTime(view, vm, replica);
    return atMs !== null && checkAutomaticFailover(view, vm, replica, atMs) === null ? vm : [];
  });
}

/** What a failure of its node would cost a VM that has a usable replica. Empty for any other VM. */
export function describeReplicaFailover(view: View, { id, definition }: Vm): string {
  const point = view.diskReplicas.get(id)?.point ?? null;
  const maxLossMs = getMaxLossMs(definition);
  if (point === null || maxLossMs === null) return "";
  const after = formatDurationExact(getSettings(view)["ha.replicaAfterMs"]);
  return `it would restart from its replica on ${nodeName(view, point.nodeId)} after ${after}, and lose up to ${formatDurationExact(maxLossMs)} of writes`;
}

/** A start waits for an earlier snapshot or clone. It also waits for a requested failover, which a start from the old disks would cancel. */
export function isStartBlocked({ diskReplicas }: Pick<View, "diskReplicas">, vm: Vm): boolean {
  return vm.startsAfter !== undefined || isMovingHome(vm) || diskReplicas.get(vm.id)?.failover !== undefined;
}
