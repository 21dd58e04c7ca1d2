/**
 * Tracks pending VMs and when to replan each. A change that could resolve a VM's rejection triggers a replan immediately. Otherwise it backs off
 * exponentially, up to `scheduler.retryMs`. The list is updated incrementally, so a run costs O(pending VMs), not O(cluster). Pure: times are
 * passed in.
 */
import { backoffMs } from "../../base/backoff.ts";
import { getNodeLimits, nodeUsage, computeUsage } from "../../model/placement/capacity.ts";
import { isStartBlocked } from "../../model/replica/replica.ts";
import type { Node } from "../../model/node/node.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { isTaskId } from "../../model/task/task.ts";
import { getSpaceLevel } from "../../model/pool/pool.ts";
import type { View } from "../../model/view.ts";
import { getVmSize, type PendingReason, type Vm } from "../../model/vm/vm.ts";
import type { Backoff } from "../task/backoff.ts";
import { findHold } from "../../model/recovery/holds.ts";

/** Initial backoff after a rejection or a conflict at commit. It doubles each time. */
const BACKOFF_MIN_MS = 1_000;
const CONFLICT_BACKOFF_MIN_MS = 50;

interface QueueEntry {
  attempts: number;
  /** Monotonic ms. */
  untilMs: number;
  /** Reasons of the last refusal. Empty after a conflict, because its reason belongs to a view that is out of date. */
  codes: ReadonlySet<string>;
  /** The VM's row as it was planned. If the row has changed since, this is a new request. */
  asked: Vm;
}

/** A node as it was last seen. */
interface NodeSnapshot {
  row: Node;
  facts: string;
  freeMemoryMib: number;
  freeCpus: number;
  claims: number;
}

export class PendingQueue {
  /** VMs without a claim that should run, each with the result of its last attempt. */
  readonly #vms = new Map<string, QueueEntry | null>();
  readonly #nodes = new Map<string, NodeSnapshot>();
  /** By VM, its booked node. The end of a booking frees capacity, but does not change the node's row. */
  readonly #bookedNodeIds = new Map<string, string>();
  readonly #backOff: Backoff | null;
  #fingerprint = "";

  /** @param backOff the leader's retry timers; if null, the rows' wall clock times are used */
  constructor(backOff: Backoff | null = null) {
    this.#backOff = backOff;
  }

  /** Rebuilds the list from the whole view. */
  reset(view: View): void {
    this.#vms.clear();
    this.#nodes.clear();
    this.#fingerprint = clusterFingerprint(view);
    this.#bookedNodeIds.clear();
    for (const vm of view.vms.values()) this.#updateVm(vm);
    for (const node of view.nodes.values()) this.#nodes.set(node.id, snapshotNode(view, node, undefined));
  }

  /** Follows the rows that changed. `changedIds` may hold ids of VMs, nodes and anything else. */
  update(view: View, changedIds: Iterable<string>): void {
    const nodes: Node[] = [];
    let others = false;
    for (const id of changedIds) {
      const vm = view.vms.get(id);
      const node = view.nodes.get(id);
      if (isTaskId(id)) continue;
      nodes.push(...[this.#bookedNodeIds.get(id), vm?.booking?.nodeId].flatMap((nodeId) => view.nodes.get(nodeId ?? "") ?? []));
      this.#bookedNodeIds.delete(id);
      if (vm !== undefined) this.#updateVm(vm);
      else if (node !== undefined) nodes.push(node);
      else {
        this.#vms.delete(id);
        this.#nodes.delete(id);
        others = true;
      }
    }
    if (others && this.#hasClusterChanged(view)) {
      // Settings, pools and policies change rarely, and may change any answer: plan all VMs again.
      for (const node of view.nodes.values()) this.#nodes.set(node.id, snapshotNode(view, node, this.#nodes.get(node.id)));
      this.#wake(() => true);
      return;
    }
    if (nodes.length > 0) this.#updateNodes(view, nodes);
  }

  /** The VMs to plan now. `recovering` ones are in HA order, `pending` ones by number. */
  due(view: View, state: "pending" | "recovering", nowMs: number): Vm[] {
    const found: Vm[] = [];
    for (const [id, wait] of this.#vms) {
      const vm = view.vms.get(id);
      if (vm === undefined || !isPending(vm)) {
        this.#vms.delete(id);
        continue;
      }
      if (
        vm.state !== state ||
        vm.desired.hold ||
        isStartBlocked(view, vm) ||
        findHold(view, vm) !== null ||
        (this.#backOff?.vmRetryAtMs(vm, nowMs) ?? vm.retryAtMs) > nowMs
      )
        continue;
      if (wait === null || nowMs >= wait.untilMs || hasRequestChanged(wait.asked, vm)) found.push(vm);
    }
    return found.sort((a, b) => (state === "recovering" ? b.definition.ha.priority - a.definition.ha.priority : 0) || a.number - b.number);
  }

  /** No node would take the VM. */
  onRejected(vm: Vm, reasons: readonly PendingReason[], nowMs: number, longestMs: number): void {
    this.#defer(vm, new Set(reasons.map(({ code }) => code)), BACKOFF_MIN_MS, nowMs, longestMs);
  }

  /** The VM's plan was rejected at commit, or its outcome is unknown. */
  onConflict(vm: Vm, nowMs: number, longestMs: number): void {
    this.#defer(vm, new Set(), CONFLICT_BACKOFF_MIN_MS, nowMs, longestMs);
  }

  #defer(vm: Vm, codes: ReadonlySet<string>, firstMs: number, nowMs: number, longestMs: number): void {
    const before = this.#vms.get(vm.id) ?? null;
    const attempts = before === null || hasRequestChanged(before.asked, vm) ? 0 : Math.min(before.attempts, 30);
    const untilMs = nowMs + backoffMs(attempts, firstMs, longestMs);
    this.#vms.set(vm.id, { attempts: attempts + 1, untilMs, codes, asked: vm });
  }

  #updateVm(vm: Vm): void {
    if (vm.booking !== undefined) this.#bookedNodeIds.set(vm.id, vm.booking.nodeId);
    if (!isPending(vm)) this.#vms.delete(vm.id);
    else if (!this.#vms.has(vm.id)) this.#vms.set(vm.id, null);
  }

  #updateNodes(view: View, nodes: readonly Node[]): void {
    let all = false;
    let moved = false;
    const grown: NodeSnapshot[] = [];
    for (const node of nodes) {
      const before = this.#nodes.get(node.id);
      const now = snapshotNode(view, node, before);
      this.#nodes.set(node.id, now);
      all ||= before === undefined || before.facts !== now.facts;
      moved ||= before?.claims !== now.claims;
      if (before !== undefined && (now.freeMemoryMib > before.freeMemoryMib || now.freeCpus > before.freeCpus)) grown.push(now);
    }
    if (all) return this.#wake(() => true);
    const roomiest = paretoFront(grown);
    if (roomiest.length === 0 && !moved) return;
    this.#wake(({ codes, asked }) => {
      if (moved && (codes.has("vm-policy") || codes.has("host-device-in-use") || codes.has("huge-pages"))) return true;
      // More capacity on any node may restore the failover reserve.
      if (roomiest.length > 0 && codes.has("ha-reserve")) return true;
      if (!codes.has("memory") && !codes.has("cpus")) return false;
      const { memoryMib, cpus } = getVmSize(asked);
      return roomiest.some((node) => memoryMib <= node.freeMemoryMib && cpus <= node.freeCpus);
    });
  }

  #hasClusterChanged(view: View): boolean {
    const mark = clusterFingerprint(view);
    if (mark === this.#fingerprint) return false;
    this.#fingerprint = mark;
    return true;
  }

  /** Replans these VMs immediately and resets their backoff, because the reason for their rejection has changed. */
  #wake(which: (wait: QueueEntry) => boolean): void {
    for (const [id, wait] of this.#vms) if (wait !== null && which(wait)) this.#vms.set(id, { ...wait, attempts: 0, untilMs: 0 });
  }
}

/** Nodes that no other node exceeds in both free memory and free vCPUs. */
function paretoFront(nodes: readonly NodeSnapshot[]): NodeSnapshot[] {
  const kept: NodeSnapshot[] = [];
  for (const node of nodes.toSorted((a, b) => b.freeMemoryMib - a.freeMemoryMib || b.freeCpus - a.freeCpus)) {
    if (kept.length === 0 || node.freeCpus > kept.at(-1)!.freeCpus) kept.push(node);
  }
  return kept;
}

function isPending(vm: Vm): boolean {
  // If the VM was migrating when its claim ended, it must be gone from the target too.
  if (vm.migration !== undefined) return false;
  return (vm.state === "pending" || vm.state === "recovering") && vm.claim === null && vm.desired.power === "on" && !vm.desired.deleted;
}

/** True if the VM's request has changed. Comparing references is enough, because rows share the parts that did not change. */
function hasRequestChanged(before: Vm, now: Vm): boolean {
  return (
    before.desired !== now.desired ||
    before.definition !== now.definition ||
    before.stateSinceMs !== now.stateSinceMs ||
    before.retryAtMs !== now.retryAtMs ||
    before.migration !== now.migration
  );
}

function snapshotNode(view: View, node: Node, before: NodeSnapshot | undefined): NodeSnapshot {
  const limits = getNodeLimits(node, getSettings(view));
  const used = nodeUsage(view.usage ?? computeUsage(view), node.id);
  const facts = before !== undefined && hasSameAttributes(before.row, node) ? before.facts : nodeFingerprint(node);
  return {
    row: node,
    facts,
    freeMemoryMib: limits.memoryMib - used.memoryMib,
    freeCpus: limits.cpus - used.cpus,
    claims: node.claimRevision,
  };
}

function hasSameAttributes(a: Node, b: Node): boolean {
  return a.info === b.info && a.state === b.state && a.labels === b.labels && a.partition === b.partition && a.zone === b.zone;
}

/** The facts of a node that matter for placements. The free space of pools changes all the time, so only whether a pool is full counts. */
function nodeFingerprint({ info, labels, partition, zone, state }: Node): string {
  const full = info?.pools.map((pool) => getSpaceLevel(pool) === "full");
  return JSON.stringify([state, zone, partition, labels, info, full], (key, value: unknown) =>
    key === "freeBytes" || key === "totalBytes" ? undefined : value,
  );
}

/** Changes whenever something other than a VM or a node may affect placement. */
function clusterFingerprint(view: View): string {
  const pools = [...view.pools.values()].map(({ id, revision }) => [id, revision]);
  const policies = [...view.policies.values()].map(({ id, enabled, revision }) => [id, enabled, revision]);
  const clouds = [...view.clouds.values()].map(({ id, revision, problem }) => [id, revision, problem, view.claimsByNode.get(id)?.size]);
  return JSON.stringify([
    view.cluster?.settings,
    view.cluster?.vdcSettings,
    view.cluster?.outage,
    view.cluster?.startQueue,
    pools,
    policies,
    clouds,
    [...view.hostDevices.values()].map(({ revision }) => revision),
    [...view.zoneRoles],
  ]);
}
