/** Forecasts which VMs recover if these nodes fail now, where and when, and why others do not. Uses the real planner. Pure. */
import { parseImageName } from "../../model/image/catalog.ts";
import { formatDuration } from "../../base/units.ts";
import { needsDeadline } from "../../model/ha/claim.ts";
import { hasWorkingLevel } from "../../model/ha/fencing.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { findLocalPool, parsePoolName, getSettings } from "../../model/placement/constraints.ts";
import { listDisplacedVms, isAtRisk } from "../../model/placement/tolerance.ts";
import { assessStorageFailure, listVmDataPools, type StorageImpact } from "../../model/ceph/failures.ts";
import { groupImageCopies } from "../../model/image/image.ts";
import { findStaleLock } from "../../model/pool/mount.ts";
import { needsSource, volumeReference, type Volume } from "../../model/volume/volume.ts";
import type { View } from "../../model/view.ts";
import { listDefinitions, type PendingReason, type Vm, listClaimedVms, type VmDefinition } from "../../model/vm/vm.ts";
import { compareHaOrder } from "../../scheduler/items.ts";
import { viewAfterFailure } from "../../scheduler/tolerance/after-failure.ts";
import { planPlacements } from "../../scheduler/plan.ts";
import { PlacementOverlay } from "../placement/tentative-view.ts";
import { listSingleNodePools } from "../../model/pool/backing.ts";
import {
  checkLossAllowed,
  checkMaxLossAttainable,
  checkReplicaAvailable,
  checkReplicable,
  describeReplicaFailover,
  listAwaitingFailover,
  withReplicaHome,
} from "../../model/replica/replica.ts";
import { describeLocalStorage } from "../../model/volume/host-disk.ts";
import { TIE_SEED } from "../../scheduler/items.ts";
import { toBatches } from "../placement/batches.ts";
import { nodesToAvoid } from "../placement/request.ts";

export interface VmOutcome {
  vmId: string;
  from: string;
  /** `waits`: until fencing, an operator or free capacity lets it recover. `stays-down`: until its node is back. */
  fate: "recovers" | "waits" | "stays-down";
  to: string | null;
  why: string;
  reasons: PendingReason[];
  /** How long after the last heartbeat the failed node's locks may block the VM's disks. Set for a VM that recovers. */
  lockedMs: number;
}

export interface Forecast {
  lost: readonly string[];
  zone: string | null;
  leader: boolean;
  /** Enough voters are left. */
  quorum: boolean;
  /** Null if the cluster storage would keep serving I/O, or there is none. */
  storage: StorageImpact | null;
  /** In HA order. */
  fates: VmOutcome[];
  /** Median ms of recorded failovers, or null: `startMs` from proof to start, `bootMs` from start to running. */
  startMs: number | null;
  bootMs: number | null;
  measured: number;
}

export function forecastFailure(
  view: View,
  lost: readonly string[],
  about: { zone: string | null; leaderId: string | null; whyNoExpiry: (node: Node, subject: string) => string | null },
): Forecast {
  const gone = new Set(lost);
  // A VM that is only migrating to a failed node keeps running on its source.
  const held = lost.flatMap((nodeId) => listClaimedVms(view, nodeId).filter((vm) => vm.claim?.nodeId === nodeId));
  const quorum = createQuorumCheck(view)(gone);
  const findObstacle = failoverObstacles(view, about.whyNoExpiry)(lost);
  const stays = new Map(
    held.flatMap((vm) => {
      const reason = findObstacle(vm);
      return reason === null ? [] : [[vm.id, reason] as const];
    }),
  );
  // VMs that are already waiting compete for the same capacity.
  const displaced = [...listDisplacedVms(view).filter((vm) => !gone.has(vm.claim?.nodeId ?? "")), ...listAwaitingFailover(view)];
  const waiting = [...displaced, ...held.filter((vm) => !stays.has(vm.id))].map((vm) => withReplicaHome(view, vm)).toSorted(compareHaOrder);
  const planned = quorum ? planRecovery(view, lost, waiting) : new Map<string, PlannedRecovery>();
  const fates = held.toSorted(compareHaOrder).map((vm): VmOutcome => {
    const from = vm.claim!.nodeId;
    const reason = stays.get(vm.id);
    const fate = { vmId: vm.id, from, to: null, reasons: [], lockedMs: 0 };
    if (reason !== undefined) return { ...fate, fate: reason.fate, why: reason.why };
    const place = planned.get(vm.id);
    if (place?.nodeId === undefined) return { ...fate, fate: "waits", why: "not enough capacity", reasons: place?.reasons ?? [] };
    const lock = findStaleLock(view, vm.definition, from);
    const why =
      lock === null ? describeReplicaFailover(view, vm) : `its disk in pool ${lock.pool} may stay locked for ${formatDuration(lock.ms)}`;
    return { ...fate, fate: "recovers", to: place.nodeId, why, lockedMs: lock?.ms ?? 0 };
  });
  const failovers = [...view.vms.values()].flatMap(({ failover }) => failover ?? []);
  const starts = failovers.flatMap(({ proofMs, startedMs }) => (startedMs === null ? [] : [startedMs - proofMs]));
  const boots = failovers.flatMap(({ startedMs, runningMs }) => (startedMs === null || runningMs === null ? [] : [runningMs - startedMs]));
  return {
    lost,
    zone: about.zone,
    leader: about.leaderId !== null && gone.has(about.leaderId),
    quorum,
    storage: assessStorageFailure(view, lost)(),
    fates,
    startMs: median(starts),
    bootMs: median(boots),
    measured: starts.length,
  };
}

/** Returns whether the cluster keeps its quorum without some nodes. */
export function createQuorumCheck(view: View): (gone: ReadonlySet<string>) => boolean {
  const voters = [...view.nodes.values()].filter(({ role, state }) => role === "voter" && state !== "removed");
  const online = new Set(voters.filter(({ state }) => state !== "unreachable" && state !== "fenced").map(({ id }) => id));
  return (gone) => online.size - [...gone].filter((id) => online.has(id)).length > voters.length / 2;
}

/** Why a VM would not fail over automatically, regardless of capacity. */
export interface Obstacle extends Pick<VmOutcome, "fate" | "why"> {
  code: "ha-off" | "local-disk" | "replica" | "not-running" | "image" | "quorum" | "storage" | "no-proof" | "locked";
}

/** A failover starts the definition that last ran, with any disk that is being hot-plugged. */
function listFailoverDefinitions({ definition, fallbackDefinition, plugging }: Vm): VmDefinition[] {
  return listDefinitions({ definition: fallbackDefinition ?? definition, ...(plugging && { plugging }) });
}

/** Finds an obstacle that holds on every node. */
export function definitionObstacle(view: View, vm: Vm): Obstacle | null {
  if (vm.instance !== undefined) return { code: "ha-off", fate: "stays-down", why: "HA does not apply in a cloud" };
  const definitions = listFailoverDefinitions(vm);
  if (definitions.some(({ ha }) => ha.enabled === false)) return { code: "ha-off", fate: "stays-down", why: "HA is disabled for this VM" };
  for (const definition of definitions) {
    const pool = findLocalPool(view, definition);
    if (pool === null) continue;
    if (definition.ha.maxLoss === undefined)
      return { code: "local-disk", fate: "stays-down", why: `it uses ${describeLocalStorage(pool)}, which is local to its node` };
    const why = checkReplicable(view, definition);
    if (why !== null) return { code: "local-disk", fate: "stays-down", why };
  }
  return vm.underHa ? null : { code: "ha-off", fate: "stays-down", why: "HA is inactive until the VM is shut down and started again" };
}

/** Returns a function of the failed nodes, which returns a function of the VM. Each stage does the work that the next one shares. */
export function failoverObstacles(
  view: View,
  whyNoExpiry: (node: Node, subject: string) => string | null,
): (lost: readonly string[]) => (vm: Vm) => Obstacle | null {
  const keepsQuorum = createQuorumCheck(view);
  const images = new Map([...groupImageCopies(view).values()].map((copies) => [volumeReference(copies[0]!), copies]));
  return (lost) => {
    const gone = new Set(lost);
    const quorum = keepsQuorum(gone);
    const assessStorage = assessStorageFailure(view, lost);
    const survives = ({ state, nodeId }: Volume): boolean => {
      const node = view.nodes.get(nodeId ?? "");
      return state === "ready" && (nodeId === null || (node !== undefined && !gone.has(nodeId) && isResponsive(node)));
    };
    const findLostImage = (vm: Vm): string | undefined =>
      listFailoverDefinitions(vm)
        .flatMap(({ disks }) => disks)
        .find((disk) => {
          if (disk.source === null || parseImageName(disk.source) === null || !needsSource(view, vm, disk)) return false;
          const copies = images.get(disk.source);
          // A file can be named like an image without being one. Nothing copies it then.
          if (copies === undefined) return view.pools.get(view.poolIdByName.get(parsePoolName(disk.source)) ?? "")?.shared !== true;
          return !copies.some(survives);
        })?.source ?? undefined;
    return (vm) => {
      const obstacle = definitionObstacle(view, vm);
      if (obstacle !== null) return obstacle;
      const isLocal = findLocalPool(view, vm.definition) !== null;
      if (isLocal ? vm.desired.power !== "on" : !isAtRisk(view, vm))
        return { code: "not-running", fate: "stays-down", why: "it is being stopped" };
      const unusable = isLocal ? findReplicaObstacle(view, vm, gone) : null;
      if (unusable !== null) return unusable;
      if (!quorum) return { code: "quorum", fate: "waits", why: "the cluster would lose quorum and be unable to restart any VMs" };
      const impact = assessStorage(listVmDataPools(view, vm));
      if (impact !== null) return { code: "storage", fate: "waits", why: impact.why };
      const { nodeId } = vm.claim!;
      const node = view.nodes.get(nodeId);
      const noProof = checkProvable(vm, node === undefined ? null : whyNoExpiry(node, "its node"));
      const canFence = (view.fencing.get(nodeId)?.devices.length ?? 0) > 0 && getSettings(view)["ha.fence"] !== "never";
      if (noProof !== null && (!canFence || node?.leftOut !== undefined)) return { code: "no-proof", fate: "waits", why: noProof };
      if (noProof !== null && !hasWorkingLevel(view.fencing.get(nodeId)))
        return { code: "no-proof", fate: "waits", why: "its failover requires its node's fence device, which is failing" };
      const server = listSingleNodePools(view, vm).find(({ nodeId }) => gone.has(nodeId));
      if (server !== undefined) return { code: "local-disk", fate: "waits", why: server.why };
      const image = findLostImage(vm);
      if (image !== undefined)
        return { code: "image", fate: "waits", why: `no other node has a copy of image ${parseImageName(image)} yet` };
      const lock = findStaleLock(view, vm.definition, nodeId);
      if (lock?.ms !== Infinity) return null;
      const why = `NFSv3 keeps its disk in pool ${lock.pool} locked until ${node?.name ?? "its node"} returns`;
      return { code: "locked", fate: "waits", why };
    };
  };
}

function findReplicaObstacle(view: View, vm: Vm, gone: ReadonlySet<string>): Obstacle | null {
  const replica = view.diskReplicas.get(vm.id);
  if (replica === undefined) return { code: "replica", fate: "stays-down", why: "its replica has not completed its first sync" };
  const lost = gone.has(replica.point?.nodeId ?? "") ? "its replica would fail too" : checkReplicaAvailable(view, replica);
  if (lost !== null) return { code: "replica", fate: "stays-down", why: lost };
  const why = checkLossAllowed(view, vm, replica, null) ?? checkMaxLossAttainable(view, vm);
  return why === null ? null : { code: "replica", fate: "waits", why };
}

function checkProvable(vm: Vm, whyNoExpiry: string | null): string | null {
  if (!needsDeadline(vm)) return "on-quorum-loss is set to keep, so failover requires a fence device or an operator's confirmation";
  if (whyNoExpiry !== null) return whyNoExpiry;
  return vm.claim?.deadline === true ? null : "its node has not yet activated HA for this VM";
}

interface PlannedRecovery {
  nodeId?: string;
  reasons: PendingReason[];
}

/** Plans batch after batch, as the leader's loop does. */
function planRecovery(view: View, lost: readonly string[], vms: readonly Vm[]): Map<string, PlannedRecovery> {
  const found = new Map<string, PlannedRecovery>();
  let rest = viewAfterFailure(view, lost, vms);
  for (const batch of toBatches(vms)) {
    const ids = batch.map(({ id }) => id);
    const request = { vms: ids, mode: "batch", kind: "recover", scoring: null, manual: true, avoid: nodesToAvoid(rest, ids) } as const;
    const made = planPlacements(rest, request, TIE_SEED);
    for (const { vmId, nodeId } of made.placements) found.set(vmId, { nodeId, reasons: [] });
    for (const { vmId, reasons } of made.rejections) found.set(vmId, { reasons });
    if (found.size < vms.length) rest = new PlacementOverlay(rest, made.placements).view;
  }
  return found;
}

function median(values: readonly number[]): number | null {
  return values.toSorted((a, b) => a - b)[values.length >> 1] ?? null;
}
