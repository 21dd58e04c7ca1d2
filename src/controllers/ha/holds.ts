/**
 * Decides which claims of silent nodes are held instead of ended. Pure. Waiting is safe but not free, because the VMs stay frozen. So a claim is
 * held only if its VM can resume, and only while there is a reason (docs/design/never-twice.md, rule 36).
 */
import { formatDurationExact } from "../../base/units.ts";
import { findClaimHold, type HeldVm, LATE_PORT_MS } from "../../model/ha/holds.ts";
import { checkExpirable } from "../../model/ha/proof.ts";
import { forecastOutage } from "../../model/ha/quorum-loss.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { findLocalPool, getSettings, listRequiredPools } from "../../model/placement/constraints.ts";
import type { Reservations } from "../../model/placement/reservations.ts";
import { getPoolDriver } from "../../model/pool/drivers.ts";
import { findPoolByName } from "../../model/pool/pool.ts";
import { checkAutomaticFailover, type DiskReplica } from "../../model/replica/replica.ts";
import { backgroundQueue, listOpenTasks } from "../../model/task/conflicts.ts";
import type { View } from "../../model/view.ts";
import { isMeantToRun } from "../../model/vm/guest.ts";
import { listClaimedVms, type Vm } from "../../model/vm/vm.ts";
import { findBlockingDrain } from "../replica/controller.ts";
import { failoverObstacles, forecastFailure, type Obstacle, type VmOutcome } from "./forecast.ts";

type Verdict = Omit<HeldVm, "vmId">;

/** Whether an obstacle is sure to keep the VM from starting elsewhere. If not, the failover is tried. */
const PREVENTS_START: Readonly<Record<Obstacle["code"], boolean>> = {
  "ha-off": true,
  "local-disk": true,
  replica: true,
  image: true,
  storage: true,
  "not-running": false,
  quorum: false,
  "no-proof": false,
  locked: false,
};

/** The claims to hold, by node ID. @param nowMs wall clock */
export function planHolds(view: View, silent: readonly Node[], nowMs: number): Map<string, HeldVm[]> {
  // One forecast for all, because their VMs compete for the same nodes.
  let blocked: ReadonlyMap<string, string> | undefined;
  const checkFailover = (vm: Vm): string | undefined => (blocked ??= findBlockedVms(view, silent)).get(vm.id);
  return new Map(
    silent.map((node) => {
      const held = listClaimedVms(view, node.id).flatMap((vm) => {
        const verdict = mayHold(view, node, vm, nowMs) ? findReason(view, node, vm, nowMs, checkFailover) : null;
        return verdict === null ? [] : { vmId: vm.id, ...verdict };
      });
      return [node.id, withoutEvicted(view, node, held)];
    }),
  );
}

/** True if the VM was running, and is frozen instead of killed when its node loses quorum. */
function canResume(view: View, vm: Vm, nodeId: string): boolean {
  const { claim, migration, history } = vm;
  const lastState = history.findLast(({ state }) => state !== "unknown")?.state;
  if (claim?.nodeId !== nodeId || !claim.deadline || migration !== undefined || !isMeantToRun(vm)) return false;
  // A guest keeps running if its migration is aborted.
  if (lastState !== "running" && lastState !== "paused" && lastState !== "migrating") return false;
  return forecastOutage(view, vm, nodeId).outcome !== "restarts";
}

function mayHold(view: View, node: Node, vm: Vm, nowMs: number): boolean {
  if (node.removing !== undefined || node.silence?.power === "off" || findClaimHold(node, vm)?.endedBy !== undefined) return false;
  // A self-test measures how soon its canary restarts.
  if (vm.isCanary === true || vm.restartsAfterStop === true || isAwaitingNewDisks(view, vm)) return false;
  return canResume(view, vm, node.id) && isWithin(getHoldStartMs(view, node, nowMs), getSettings(view)["ha.freezeMs"], nowMs);
}

/** A rollback or restore needs the claim to end. */
function isAwaitingNewDisks(view: View, { id }: Vm): boolean {
  return listOpenTasks(view, backgroundQueue(id)).some(({ jobs }) => jobs.some(({ name }) => name === "switch-volumes"));
}

function findReason(view: View, node: Node, vm: Vm, nowMs: number, checkFailover: (vm: Vm) => string | undefined): Verdict | null {
  const reason = findNodeReason(view, node, nowMs);
  if (reason !== null) return { reason, why: "" };
  const replica = findLocalPool(view, vm.definition) === null ? undefined : view.diskReplicas.get(vm.id);
  if (replica !== undefined) return findReplicaReason(view, node, vm, replica, nowMs);
  const why = checkFailover(vm);
  return why === undefined ? null : { reason: "no-node", why };
}

/** The reasons that are about the node, which is expected back. */
function findNodeReason(view: View, node: Node, nowMs: number): "late-port" | "wait" | null {
  const { quorumReturnedMs, power = "on" } = isResponsive(node) ? {} : (node.silence ?? {});
  if (power === "off") return null;
  if (quorumReturnedMs !== undefined && isWithin(quorumReturnedMs, LATE_PORT_MS, nowMs)) return "late-port";
  return power === "on" && isWithin(getHoldStartMs(view, node, nowMs), getSettings(view)["ha.waitMs"], nowMs) ? "wait" : null;
}

function findReplicaReason(view: View, node: Node, vm: Vm, replica: DiskReplica, nowMs: number): Verdict | null {
  const stopped = { ...replica, stoppedAtMs: replica.stoppedAtMs ?? getHoldStartMs(view, node, nowMs) };
  const released: Vm = { ...vm, claim: null, state: "recovering" };
  const why = checkAutomaticFailover(view, released, stopped, nowMs);
  // The drain is aborted once the failover is due.
  if (why !== null && findBlockingDrain(view, released, stopped, nowMs) === undefined) return { reason: "no-node", why };
  return isWithin(stopped.stoppedAtMs, getSettings(view)["ha.replicaAfterMs"], nowMs) ? { reason: "replica", why: "" } : null;
}

/** By VM ID: why it could not start on another node. */
function findBlockedVms(view: View, silent: readonly Node[]): Map<string, string> {
  const lost = silent.map(({ id }) => id);
  const findObstacle = failoverObstacles(view, checkExpirable)(lost);
  const blocked = new Map<string, string>();
  for (const { vmId, fate, why, reasons } of forecastLoss(view, lost)) {
    if (fate === "recovers") continue;
    const obstacle = findObstacle(view.vms.get(vmId)!);
    if (obstacle === null || PREVENTS_START[obstacle.code]) blocked.set(vmId, reasons[0]?.detail ?? why);
  }
  return blocked;
}

function forecastLoss(view: View, lost: readonly string[]): VmOutcome[] {
  return forecastFailure(view, lost, { zone: null, leaderId: null, whyNoExpiry: checkExpirable }).fates;
}

/** A VM that fails over, or is started later, evicts its whole host from its LUNs. The other VMs there would then resume without their disks. */
function withoutEvicted(view: View, node: Node, held: readonly HeldVm[]): HeldVm[] {
  const listLuns = ({ definition }: Vm): string[] =>
    listRequiredPools(definition).filter((name) => getPoolDriver(findPoolByName(view, name)).usesReservations === true);
  const heldIds = new Set(held.map(({ vmId }) => vmId));
  const ending = listClaimedVms(view, node.id).filter(({ id, claim }) => claim?.deadline === true && !heldIds.has(id));
  const evicted = new Set(ending.flatMap(listLuns));
  const rest = held.filter(({ vmId }) => !listLuns(view.vms.get(vmId)!).some((name) => evicted.has(name)));
  return rest.length === held.length ? rest : withoutEvicted(view, node, rest);
}

/** True while the node is expected back with a VM that would survive, so that it must not be powered off automatically. */
export function isFencingPostponed(view: View, node: Node, nowMs: number): boolean {
  const survives = (vm: Vm): boolean => (vm.claim?.deadline === false ? isMeantToRun(vm) : mayHold(view, node, vm, nowMs));
  return findNodeReason(view, node, nowMs) !== null && listClaimedVms(view, node.id).some(survives);
}

/** Keeps the places that held VMs would have got by now, so that no less important VM takes them. */
export function reserveForHeldVms(view: View, reserved: Reservations): Reservations {
  const lost = [...view.nodes.values()].flatMap(({ id, holds }) => (holds === undefined ? [] : id));
  for (const { vmId, to } of lost.length === 0 ? [] : forecastLoss(view, lost)) {
    const node = view.nodes.get(to ?? "");
    if (node !== undefined) reserved.addExpected(view, view.vms.get(vmId)!, node);
  }
  return reserved;
}

/** How long a VM that can run elsewhere would wait for its node, if that failed now. */
export function forecastHoldMs(view: View, vm: Vm): number {
  return Math.max(forecastWaitMs(view, vm), view.diskReplicas.has(vm.id) ? getSettings(view)["ha.replicaAfterMs"] : 0);
}

/** Adds to a forecast's reason that the VM would be held for `ha.waitMs`. */
export function annotateHold(view: View, vm: Vm, { fate, why }: Pick<VmOutcome, "fate" | "why">): string {
  const waitMs = fate === "recovers" ? forecastWaitMs(view, vm) : 0;
  if (waitMs === 0) return why;
  return `it would first be held for ${formatDurationExact(waitMs)} (ha.waitMs)${why === "" ? "" : `; ${why}`}`;
}

function forecastWaitMs(view: View, vm: Vm): number {
  const { "ha.waitMs": waitMs, "ha.freezeMs": freezeMs } = getSettings(view);
  return waitMs > 0 && canResume(view, vm, vm.claim!.nodeId) ? Math.min(waitMs, freezeMs) : 0;
}

/** When the node's claims could first have expired, or now if they could not yet. */
function getHoldStartMs({ cluster }: View, node: Node, nowMs: number): number {
  const { holds, silence, parkedMs, haPauseRanOutMs = 0 } = node;
  if (holds !== undefined) return holds.sinceMs;
  if (silence === undefined || isResponsive(node)) return nowMs;
  const endMs = silence.claimsEndMs ?? silence.sinceMs + Math.max(cluster?.longestClaimMs ?? 0, parkedMs);
  return Math.min(nowMs, Math.max(endMs, haPauseRanOutMs));
}

/** A clock that is set back does not prolong a wait without limit. */
function isWithin(startMs: number, durationMs: number, nowMs: number): boolean {
  return Math.abs(nowMs - startMs) < durationMs;
}
