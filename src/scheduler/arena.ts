/**
 * The nodes as a flat array of numbers, sorted by id, so that a decision touches no objects. Decisions read it and placements update it. It is
 * built once per plan, or carried over from plan to plan (cache.ts).
 */
import {
  computeUsage,
  getNodeLimits,
  nodeUsage,
  type PinnedCpus,
  placedNodeId,
  type Reservation,
  type Usage,
} from "../model/placement/capacity.ts";
import { type SizeCount, sizeKey } from "./scoring/waste.ts";
import { hash32 } from "../model/placement/hash.ts";
import type { Node } from "../model/node/node.ts";
import { getSettings } from "../model/placement/constraints.ts";
import type { Settings } from "../model/settings.ts";
import type { View } from "../model/view.ts";
import { getVmSize, type Vm } from "../model/vm/vm.ts";
import { listHolds, type Hold } from "../model/placement/holds.ts";

/** Columns of `cells`. Hard capacity limits, MiB and vCPUs; Infinity if there is none. */
export const LIMIT_MEMORY = 0;
export const LIMIT_CPUS = 1;
/** Held by claims, bookings and in-flight plans. */
export const USED_MEMORY = 2;
export const USED_CPUS = 3;
/** Held by claims, and by stopped VMs on their home node. */
export const PLACED_MEMORY = 4;
export const PLACED_CPUS = 5;
/** Physical memory and logical CPUs. Scores divide by them. */
export const MEMORY = 6;
export const CPUS = 7;
export const WIDTH = 8;

export interface Arena {
  readonly nodes: Node[];
  readonly indexOf: ReadonlyMap<string, number>;
  /** `WIDTH` numbers for each node, which fill one cache line. The columns are listed above. */
  readonly cells: Float64Array;
  /** Hash of each node's id, to break ties. */
  readonly hash: Uint32Array;
  /** vCPUs of all VMs of the cluster. */
  totalCpus: number;
  /** VM → node, for the VMs with policies between VMs that the plan has moved so far. */
  readonly where: Map<string, string | null>;
  /** VM → CPUs that the plan has given to it alone so far. */
  readonly pinned: Map<string, NodePinning>;
  /** vCPUs that may share one logical CPU; 0 for no limit. */
  cpuRatio: number;
  readonly journal: Journal;
  readonly undo: Undo;
  /** Returns the sizes of the VMs that have a node, by `sizeKey`. */
  sizes: () => ReadonlyMap<string, SizeCount>;
}

export interface NodePinning extends PinnedCpus {
  /** Index of the node. */
  readonly node: number;
}

/** Changes since the first mark that is still open. They are undone in reverse order. Sums are whole numbers, so this is exact. */
interface Undo {
  /** Six numbers for each change: the node, and what was added to its vCPU limit and to its four sums. */
  values: Float64Array;
  count: number;
  marks: number;
}

/** Which nodes have changed, so that indexes over the arena can follow. */
export interface Journal {
  /** Indexes of the last `ring.length` nodes that changed. The length is a power of two. */
  readonly ring: Int32Array;
  /** Number of all changes so far. */
  count: number;
  /** Raised when every node may have changed. */
  epoch: number;
}

/** Makes the arena of a view. O(nodes), and O(VMs) if `usage` is absent. */
export function buildArena(
  view: View,
  options: { usage?: Usage | undefined; inFlight?: ReadonlyMap<string, Reservation> | undefined } = {},
): Arena {
  const settings: Settings = getSettings(view);
  const usage = options.usage ?? computeUsage(view);
  const nodes = [...view.nodes.values()]
    .filter((node) => node.state !== "removed")
    .sort((a, b) => (a.id < b.id ? -1 : a.id > b.id ? 1 : 0));
  const n = nodes.length;
  const arena: Arena = {
    nodes,
    indexOf: new Map(nodes.map((node, i) => [node.id, i])),
    cells: new Float64Array(n * WIDTH),
    hash: new Uint32Array(n),
    totalCpus: usage.totalCpus,
    where: new Map(),
    pinned: new Map(),
    cpuRatio: settings["scheduler.cpuRatio"],
    sizes: () => countSizes(view),
    undo: { values: new Float64Array(6 * 64), count: 0, marks: 0 },
    journal: { ring: new Int32Array(2 ** Math.ceil(Math.log2(Math.max(n, 64)))), count: 0, epoch: 0 },
  };
  for (const [i, node] of nodes.entries()) {
    fillNodeCells(arena.cells, i * WIDTH, node, settings, usage, options.inFlight);
    arena.hash[i] = hash32(node.id);
  }
  return arena;
}

/** Computes the columns of one node. */
function fillNodeCells(
  cells: Float64Array,
  at: number,
  node: Node,
  settings: Settings,
  usage: Usage,
  inFlight: ReadonlyMap<string, Reservation> | undefined,
): void {
  const sums = nodeUsage(usage, node.id);
  const flying = inFlight?.get(node.id);
  const flyingCpus = flying?.pinned?.reduce((sum, { cpus }) => sum + cpus.length, 0) ?? 0;
  const limits = getNodeLimits(node, settings, sums.exclusiveCpus + flyingCpus);
  cells[at + LIMIT_MEMORY] = limits.memoryMib;
  cells[at + LIMIT_CPUS] = limits.cpus;
  cells[at + USED_MEMORY] = sums.memoryMib + (flying?.memoryMib ?? 0);
  cells[at + USED_CPUS] = sums.cpus + (flying?.cpus ?? 0);
  cells[at + PLACED_MEMORY] = sums.placedMemoryMib + (flying?.memoryMib ?? 0);
  cells[at + PLACED_CPUS] = sums.placedCpus + (flying?.cpus ?? 0);
  cells[at + MEMORY] = node.info?.memoryMib ?? 0;
  cells[at + CPUS] = node.info?.cpus ?? 0;
}

/**
 * Updates an arena to a later view. Columns that did not change stay, and with them the trees over them. Returns false if the nodes are no longer
 * the same, so that a new arena is needed. O(nodes), a fraction of making a new one.
 */
export function updateArena(arena: Arena, view: View, usage: Usage, inFlight: ReadonlyMap<string, Reservation> | undefined): boolean {
  const settings = getSettings(view);
  let left = view.nodes.size;
  const now = new Float64Array(WIDTH);
  for (let i = 0; i < arena.nodes.length; i++) {
    const node = view.nodes.get(arena.nodes[i]!.id);
    if (node === undefined || node.state === "removed") return false;
    left--;
    arena.nodes[i] = node;
    fillNodeCells(now, 0, node, settings, usage, inFlight);
    const at = i * WIDTH;
    let same = true;
    for (let k = 0; k < WIDTH; k++) same &&= arena.cells[at + k] === now[k];
    if (same) continue;
    if (arena.cells[at + MEMORY] !== now[MEMORY] || arena.cells[at + CPUS] !== now[CPUS]) arena.journal.epoch++;
    arena.cells.set(now, at);
    journalChange(arena, i);
  }
  if (left > 0 && [...view.nodes.values()].filter((node) => node.state !== "removed").length !== arena.nodes.length) return false;
  arena.totalCpus = usage.totalCpus;
  arena.cpuRatio = settings["scheduler.cpuRatio"];
  arena.sizes = () => countSizes(view);
  return true;
}

/** Counts the VMs that have a node by their size. O(VMs). */
function countSizes(view: View): ReadonlyMap<string, SizeCount> {
  const sizes = new Map<string, SizeCount>();
  for (const vm of view.vms.values()) {
    if (vm.claim === null) continue;
    const { memoryMib: memory, cpus } = getVmSize(vm);
    const key = sizeKey(memory, cpus);
    sizes.set(key, { memory, cpus, count: (sizes.get(key)?.count ?? 0) + 1 });
  }
  return sizes;
}

/** A state of the arena to return to. Each mark is rewound once, the latest one first. */
export interface ArenaMark {
  readonly count: number;
  readonly where: ReadonlyMap<string, string | null> | null;
  readonly pinned: ReadonlyMap<string, NodePinning> | null;
}

export function markArena(arena: Arena): ArenaMark {
  arena.undo.marks++;
  const { where, pinned } = arena;
  return {
    count: arena.undo.count,
    where: where.size === 0 ? null : new Map(where),
    pinned: pinned.size === 0 ? null : new Map(pinned),
  };
}

/** Undoes all changes since the mark. O(changes since the mark). */
export function rewindArena(arena: Arena, to: ArenaMark): void {
  const { undo } = arena;
  while (undo.count > to.count) {
    const at = --undo.count * 6;
    const i = undo.values[at]!;
    for (let k = 0; k < 5; k++) arena.cells[i * WIDTH + LIMIT_CPUS + k]! -= undo.values[at + 1 + k]!;
    journalChange(arena, i);
  }
  undo.marks--;
  arena.where.clear();
  for (const [vmId, nodeId] of to.where ?? []) arena.where.set(vmId, nodeId);
  arena.pinned.clear();
  for (const [vmId, here] of to.pinned ?? []) arena.pinned.set(vmId, here);
}

/** A copy of one column. */
export function copyColumn(arena: Arena, which: number): Float64Array {
  return Float64Array.from(arena.nodes, (_, i) => arena.cells[i * WIDTH + which]!);
}

/** Free capacity: MiB and vCPUs that no claim holds. */
export function freeCapacity(arena: Arena): { memory: Float64Array; cpus: Float64Array } {
  return {
    memory: Float64Array.from(arena.nodes, (_, i) => arena.cells[i * WIDTH + LIMIT_MEMORY]! - arena.cells[i * WIDTH + USED_MEMORY]!),
    cpus: Float64Array.from(arena.nodes, (_, i) => arena.cells[i * WIDTH + LIMIT_CPUS]! - arena.cells[i * WIDTH + USED_CPUS]!),
  };
}

/** Adds what the VM holds and its place to the sums (`sign` 1), or takes them out (-1). */
export function adjustForVm(arena: Arena, vm: Vm, sign: 1 | -1): void {
  adjustForHolds(arena, listHolds(vm), sign);
  const { memoryMib, cpus } = getVmSize(vm);
  const place = placedNodeId(vm);
  const placed = place === null ? undefined : arena.indexOf.get(place);
  if (placed !== undefined) applyDelta(arena, placed, 0, 0, 0, sign * memoryMib, sign * cpus);
}

export function adjustForHolds(arena: Arena, holds: readonly Hold[], sign: 1 | -1): void {
  for (const { nodeId, memoryMib, cpus, pinnedCpus } of holds) {
    const i = arena.indexOf.get(nodeId);
    if (i !== undefined) applyDelta(arena, i, sharedCpuLimit(arena, -sign * pinnedCpus.length), sign * memoryMib, sign * cpus, 0, 0);
  }
}

/** Adds a VM of this size to node `i` (1), or takes it away (-1). */
export function adjustUsage(arena: Arena, i: number, memoryMib: number, cpus: number, sign: 1 | -1): void {
  applyDelta(arena, i, 0, sign * memoryMib, sign * cpus, sign * memoryMib, sign * cpus);
}

/** Dedicates these CPUs to one VM, leaving fewer to share. */
export function pinCpus(arena: Arena, vmId: string, here: NodePinning): void {
  arena.pinned.set(vmId, here);
  applyDelta(arena, here.node, sharedCpuLimit(arena, -here.cpus.length), 0, 0, 0, 0);
}

/** How much a node's vCPU limit grows with this many more shared CPUs. The limit also includes the dedicated CPUs. */
export function sharedCpuLimit(arena: Arena, cpus: number): number {
  return arena.cpuRatio === 0 || cpus === 0 ? 0 : cpus * (arena.cpuRatio - 1);
}

function applyDelta(
  arena: Arena,
  i: number,
  limitCpus: number,
  usedMemory: number,
  usedCpus: number,
  placedMemory: number,
  placedCpus: number,
): void {
  const { cells, undo } = arena;
  cells[i * WIDTH + LIMIT_CPUS]! += limitCpus;
  cells[i * WIDTH + USED_MEMORY]! += usedMemory;
  cells[i * WIDTH + USED_CPUS]! += usedCpus;
  cells[i * WIDTH + PLACED_MEMORY]! += placedMemory;
  cells[i * WIDTH + PLACED_CPUS]! += placedCpus;
  journalChange(arena, i);
  if (undo.marks === 0) return;
  const at = undo.count++ * 6;
  if (at === undo.values.length) {
    const wider = new Float64Array(at * 2);
    wider.set(undo.values);
    undo.values = wider;
  }
  undo.values[at] = i;
  undo.values[at + 1] = limitCpus;
  undo.values[at + 2] = usedMemory;
  undo.values[at + 3] = usedCpus;
  undo.values[at + 4] = placedMemory;
  undo.values[at + 5] = placedCpus;
}

function journalChange(arena: Arena, i: number): void {
  const { journal } = arena;
  journal.ring[journal.count & (journal.ring.length - 1)] = i;
  journal.count++;
}
