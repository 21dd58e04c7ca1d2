/** Resource usage per node. Shared by the scheduler's filters and the applier's plan check, so they cannot disagree. */
import { listClaims } from "../ha/claim.ts";
import { unmanagedUsage, type Node } from "../node/node.ts";
import type { Settings } from "../settings.ts";
import type { View } from "../view.ts";
import { getVmSize, type Vm } from "../vm/vm.ts";
import { type Infer, number, object, optional, readonlyList, text, wholeNumber } from "../../base/schema.ts";
import { findHold, type HoldsView, listHoldingVms, listHolds } from "./holds.ts";

/** The resources that VMs use on one node. */
export interface NodeUsage {
  /** VMs with a claim on the node, in any state, including `prolog` and `boot`. A migrating VM counts on both nodes. */
  vms: number;
  /** With bookings. */
  memoryMib: number;
  cpus: number;
  /** Logical CPUs dedicated to single VMs. Their vCPUs are also counted in `cpus`. */
  exclusiveCpus: number;
  /** The same sums with the stopped VMs whose home is this node, for the score of stopped VMs. Stopped VMs reserve nothing. */
  placedVms: number;
  placedMemoryMib: number;
  placedCpus: number;
}

/** Cluster-wide totals, updated incrementally by `addVm` and `replaceVm` so that no decision has to recompute them. */
export interface Usage {
  readonly nodes: Map<string, NodeUsage>;
  /** vCPUs of all VMs in the cluster, wherever they are. The score of running VMs divides by this. */
  totalCpus: number;
}

/** The CPUs dedicated to one VM. */
export type PinnedCpus = Infer<typeof pinnedCpusSchema>;
const pinnedCpusSchema = object({
  cpus: readonlyList(wholeNumber),
  /** Memory that the VM takes from the NUMA node of these CPUs, MiB; 0 if it did not ask for a single NUMA node. */
  memoryMib: number,
});

/** Capacity that is allocated but not in the view yet. */
export type Reservation = Infer<typeof reservationSchema>;
export const reservationSchema = object({
  memoryMib: number,
  cpus: number,
  /** Its dedicated CPUs, if any. */
  pinned: optional(readonlyList(pinnedCpusSchema)),
  /** Names of its host devices, once for each. */
  hostDevices: optional(readonlyList(text)),
});

/** Hard limits of a node. */
export interface NodeLimits {
  /** (physical memory − reserve) × `scheduler.memoryRatio`, in whole MiB, less what unmanaged VMs use. */
  memoryMib: number;
  /** logical CPUs × `scheduler.cpuRatio`, whole vCPUs; Infinity if no ratio is set. */
  cpus: number;
}

const ZERO_USAGE: Readonly<NodeUsage> = {
  vms: 0,
  memoryMib: 0,
  cpus: 0,
  exclusiveCpus: 0,
  placedVms: 0,
  placedMemoryMib: 0,
  placedCpus: 0,
};

export function emptyUsage(): Usage {
  return { nodes: new Map(), totalCpus: 0 };
}

export function copyUsage({ nodes, totalCpus }: Usage): Usage {
  return { nodes: new Map([...nodes].map(([id, row]) => [id, { ...row }])), totalCpus };
}

/** Adds up a whole view. O(VMs). */
export function computeUsage(view: Pick<View, "vms">): Usage {
  const usage = emptyUsage();
  for (const vm of view.vms.values()) addVm(usage, vm);
  return usage;
}

export function addVm(usage: Usage, vm: Vm): void {
  adjustUsage(usage, vm, 1);
}

/** To be called when a row was written. `before` is null for a new row, `after` is null for a removed one. */
export function replaceVm(usage: Usage, before: Vm | null, after: Vm | null): void {
  if (before !== null) adjustUsage(usage, before, -1);
  if (after !== null) adjustUsage(usage, after, 1);
}

export function nodeUsage(usage: Usage, nodeId: string): Readonly<NodeUsage> {
  return usage.nodes.get(nodeId) ?? ZERO_USAGE;
}

/** Sums of one node's claims and bookings. O(VMs on the node). For callers that keep no `Usage`. */
export function sumHolds(view: HoldsView, nodeId: string): Reservation {
  const sum: Reservation = { memoryMib: 0, cpus: 0 };
  for (const vm of listHoldingVms(view, nodeId)) {
    const { memoryMib = 0, cpus = 0 } = findHold(vm, nodeId) ?? {};
    sum.memoryMib += memoryMib;
    sum.cpus += cpus;
  }
  return sum;
}

/** The node on which the VM counts in the score of stopped VMs: that of its claim or, without a claim, its home. Null if it has neither. */
export function placedNodeId(vm: Vm): string | null {
  if (vm.state === "deleted") return null;
  return vm.claim?.nodeId ?? vm.homeNodeId;
}

/**
 * The limits are 0 until the agent has reported what the node has. An exclusive CPU serves only one vCPU, so it lowers the limit by ratio − 1. The
 * other VMs are left with (CPUs − exclusive) × ratio.
 */
export function getNodeLimits(node: Node, settings: Settings, exclusiveCpus = 0): NodeLimits {
  const info = node.info;
  if (info === null) return { memoryMib: 0, cpus: 0 };
  const ratio = settings["scheduler.cpuRatio"];
  const foreign = unmanagedUsage(info);
  const memoryMib = floorUnits(Math.max(0, info.memoryMib - info.reserveMib) * settings["scheduler.memoryRatio"]);
  const cpus = ratio === 0 ? Number.POSITIVE_INFINITY : floorUnits((info.cpus - exclusiveCpus) * ratio) + exclusiveCpus;
  return { memoryMib: Math.max(0, memoryMib - foreign.memoryMib), cpus: Math.max(0, cpus - foreign.cpus) };
}

/** The overhead of a VM that is created now. It is the same on every node, so that a VM has one size wherever it is planned. O(nodes). */
export function getVmOverheadMib({ nodes }: Pick<View, "nodes">): number {
  return Math.max(0, ...[...nodes.values()].map(({ state, info }) => (state === "removed" ? 0 : (info?.vmOverheadMib ?? 0))));
}

/** The one capacity check, shared so that the scheduler and the state always agree. */
export function fits(used: number, requested: number, limit: number): boolean {
  return used + requested <= limit;
}

/** The least by which vCPU counts can differ: 1, or 0 if any VM has a fractional share. O(VMs). */
export function findCpuStep(view: Pick<View, "vms">): 0 | 1 {
  for (const vm of view.vms.values()) if (!Number.isInteger(getVmSize(vm).cpus)) return 0;
  return 1;
}

/** Rounds down, but not because of binary fractions: 100 × 1.15 = 114.99999999999999 counts as 115. */
function floorUnits(value: number): number {
  return Math.floor(value + 1e-6);
}

function adjustUsage(usage: Usage, vm: Vm, sign: 1 | -1): void {
  if (vm.instance !== undefined) return;
  const { memoryMib, cpus } = getVmSize(vm);
  for (const { nodeId } of listClaims(vm)) ensureNodeUsage(usage, nodeId).vms += sign;
  for (const hold of listHolds(vm)) {
    const row = ensureNodeUsage(usage, hold.nodeId);
    row.memoryMib += sign * hold.memoryMib;
    row.cpus += sign * hold.cpus;
    row.exclusiveCpus += sign * hold.pinnedCpus.length;
  }
  const place = placedNodeId(vm);
  if (place !== null) {
    const row = ensureNodeUsage(usage, place);
    row.placedVms += sign;
    row.placedMemoryMib += sign * memoryMib;
    row.placedCpus += sign * cpus;
  }
  if (vm.state !== "deleted") usage.totalCpus += sign * cpus;
}

function ensureNodeUsage(usage: Usage, nodeId: string): NodeUsage {
  let row = usage.nodes.get(nodeId);
  if (row === undefined) {
    row = { ...ZERO_USAGE };
    usage.nodes.set(nodeId, row);
  }
  return row;
}
