/**
 * Defragments free capacity by swapping VMs between nodes, until the VMs that a greedy pass left out fit.
 *
 * A swap is made if it raises a sum of squares of the free capacity (see `WEIGHTS`). This shifts capacity from fuller nodes to emptier ones, and
 * brings free memory and free vCPUs together on the same nodes. Deterministic: the budget counts comparisons.
 */
import { type Arena, copyColumn, freeCapacity, LIMIT_CPUS, LIMIT_MEMORY, sharedCpuLimit } from "../arena.ts";
import type { Item } from "../items.ts";

export const DEFAULT_REPACK_STEPS = 60_000_000;

/**
 * What exchanges try to raise: Σ alone × (m² + c²) + together × 2mc over the nodes, where m and c are the free shares of memory and vCPUs. Each
 * pair is used when the one before finds no more exchanges. A negative `alone` dissolves nodes where only memory or only vCPUs are left.
 */
const WEIGHTS: readonly (readonly [alone: number, together: number])[] = [
  [1, 1],
  [0, 1],
  [1, 4],
  [-0.3, 1],
  [4, 1],
];

/** Gains smaller than this are rounding errors. */
const MIN_GAIN = 1e-12;

/** Tries to place more items than `start` does in the arena's free capacity. Returns each item's node, and leaves the arena unchanged. */
export function repack(arena: Arena, items: readonly Item[], start: Int32Array, budget: number): Int32Array {
  const work = new Repacker(arena, items, start, budget);
  work.run();
  return work.node;
}

class Repacker {
  readonly node: Int32Array;
  private readonly items: readonly Item[];
  private readonly memory: Float64Array;
  private readonly cpus: Float64Array;
  /** Size of each item: its memory and vCPUs, each as a share of an average node, added up. */
  private readonly size: Float64Array;
  private readonly freeMemory: Float64Array;
  private readonly freeCpus: Float64Array;
  private readonly room: Float64Array;
  private readonly itemsByNode: number[][];
  /** By class: 1 for each eligible node; null if all nodes are eligible. */
  private readonly allowed: (Uint8Array | null)[];
  private readonly memoryUnit: number;
  private readonly cpuUnit: number;
  private alone = 1;
  private together = 1;
  private left: number;
  /** Items without a node, sorted by rank, then the smaller first. */
  private unplaced: number[] = [];

  constructor(arena: Arena, items: readonly Item[], start: Int32Array, budget: number) {
    const nodes = arena.nodes.length;
    this.items = items;
    this.left = budget;
    this.node = start.slice();
    const limitCpus = copyColumn(arena, LIMIT_CPUS);
    const limited = limitCpus.some((limit) => limit !== Number.POSITIVE_INFINITY);
    const free = freeCapacity(arena);
    this.memory = Float64Array.from(items, (item) => item.memory);
    this.cpus = Float64Array.from(items, (item) =>
      limited ? item.cpus - (item.pinning === null ? 0 : Math.min(0, sharedCpuLimit(arena, -item.cpus))) : 0,
    );
    this.freeMemory = free.memory;
    this.freeCpus = limited ? free.cpus : new Float64Array(nodes);
    this.memoryUnit = nodes / Math.max(1, sum(copyColumn(arena, LIMIT_MEMORY)));
    this.cpuUnit = limited ? nodes / Math.max(1, sum(limitCpus)) : 0;
    this.size = Float64Array.from(items, (_, k) => this.memory[k]! * this.memoryUnit + this.cpus[k]! * this.cpuUnit);
    this.room = new Float64Array(nodes);
    this.itemsByNode = Array.from({ length: nodes }, () => []);
    this.allowed = [];
    for (const item of items) {
      if (this.allowed[item.class.id] !== undefined) continue;
      const flags = new Uint8Array(nodes);
      for (const i of item.class.eligible) flags[i] = 1;
      this.allowed[item.class.id] = item.class.eligible.length === nodes ? null : flags;
    }
    for (const [k, i] of this.node.entries()) {
      if (i === -1) this.unplaced.push(k);
      else this.put(k, i);
    }
    for (let i = 0; i < nodes; i++) this.measure(i);
  }

  run(): void {
    this.fill();
    let best = this.node.slice();
    let bestOut = this.unplaced.length;
    for (let turn = 0; turn < WEIGHTS.length && this.unplaced.length > 0 && this.left > 0; turn++) {
      [this.alone, this.together] = WEIGHTS[turn]!;
      for (let better = true; better && this.unplaced.length > 0 && this.left > 0;) {
        better = this.exchangeRound();
        better = this.fill() || better;
        better = this.replace() || better;
      }
      if (this.unplaced.length >= bestOut) continue;
      best = this.node.slice();
      bestOut = this.unplaced.length;
      turn = -1;
    }
    this.node.set(best);
  }

  /** Places the left-out items that fit, each where it fits tightest. Returns true if it placed any. */
  private fill(): boolean {
    const { items } = this;
    this.unplaced.sort((a, b) => items[a]!.rank - items[b]!.rank || this.size[a]! - this.size[b]! || a - b);
    const before = this.unplaced.length;
    this.unplaced = this.unplaced.filter((k) => {
      const { class: own, overlay } = items[k]!;
      if (overlay !== null) return true;
      let best = -1;
      for (const i of own.eligible) {
        if (this.memory[k]! > this.freeMemory[i]! || this.cpus[k]! > this.freeCpus[i]!) continue;
        const tiers = best === -1 || own.tiers === null ? 0 : own.tiers[i]! - own.tiers[best]!;
        if (best === -1 || tiers < 0 || (tiers === 0 && this.room[i]! < this.room[best]!)) best = i;
      }
      if (best === -1) return true;
      this.put(k, best);
      this.measure(best);
      return false;
    });
    this.left -= before * this.room.length;
    return this.unplaced.length < before;
  }

  /** One round over all pairs of nodes; true if an exchange was made. */
  private exchangeRound(): boolean {
    let better = false;
    const nodes = this.itemsByNode.length;
    for (let i = 0; i < nodes && this.left > 0; i++) {
      for (let j = i + 1; j < nodes; j++) {
        if (this.itemsByNode[i]!.length + this.itemsByNode[j]!.length === 0) continue;
        if (this.exchange(i, j)) better = true;
      }
    }
    return better;
  }

  /** Makes the best exchange of one VM (or none) of node `i` with one (or none) of node `j`. Returns true if there was one. */
  private exchange(i: number, j: number): boolean {
    const { memory, cpus, memoryUnit, cpuUnit, alone, together } = this;
    if (this.room[i]! + this.room[j]! === 0) return false;
    const onI = this.itemsByNode[i]!;
    const onJ = this.itemsByNode[j]!;
    const memoryI = this.freeMemory[i]!;
    const memoryJ = this.freeMemory[j]!;
    const cpusI = this.freeCpus[i]!;
    const cpusJ = this.freeCpus[j]!;
    const apartMemory = (memoryI - memoryJ) * memoryUnit;
    const apartCpus = (cpusI - cpusJ) * cpuUnit;
    let best = MIN_GAIN;
    let bestA = -1;
    let bestB = -1;
    this.left -= (onI.length + 1) * (onJ.length + 1);
    for (let x = -1; x < onI.length; x++) {
      const a = x === -1 ? -1 : onI[x]!;
      const memoryA = a === -1 ? 0 : memory[a]!;
      const cpusA = a === -1 ? 0 : cpus[a]!;
      for (let y = -1; y < onJ.length; y++) {
        const b = y === -1 ? -1 : onJ[y]!;
        // Capacity that `i` gains and `j` loses.
        const dm = memoryA - (b === -1 ? 0 : memory[b]!);
        const dc = cpusA - (b === -1 ? 0 : cpus[b]!);
        if (memoryI + dm < 0 || memoryJ < dm || cpusI + dc < 0 || cpusJ < dc) continue;
        const m = dm * memoryUnit;
        const c = dc * cpuUnit;
        const worth = alone * (m * (apartMemory + m) + c * (apartCpus + c)) + together * (c * apartMemory + m * apartCpus + 2 * m * c);
        if (worth <= best || !this.isEligible(a, j) || !this.isEligible(b, i)) continue;
        best = worth;
        bestA = a;
        bestB = b;
      }
    }
    if (bestA === -1 && bestB === -1) return false;
    if (bestA !== -1) this.take(bestA, i);
    if (bestB !== -1) this.take(bestB, j);
    if (bestA !== -1) this.put(bestA, j);
    if (bestB !== -1) this.put(bestB, i);
    this.measure(i);
    this.measure(j);
    return true;
  }

  /** Swaps unplaced VMs with smaller placed ones. Nodes get fuller, and the VMs left out get easier to place. */
  private replace(): boolean {
    let better = false;
    for (const [at, k] of this.unplaced.entries()) {
      if (this.items[k]!.overlay !== null) continue;
      let best = MIN_GAIN;
      let bestA = -1;
      for (const i of this.items[k]!.class.eligible) {
        this.left -= this.itemsByNode[i]!.length;
        for (const a of this.itemsByNode[i]!) {
          const gain = this.size[k]! - this.size[a]!;
          if (gain <= best || this.items[a]!.rank !== this.items[k]!.rank || this.items[a]!.overlay !== null) continue;
          if (this.freeMemory[i]! + this.memory[a]! < this.memory[k]! || this.freeCpus[i]! + this.cpus[a]! < this.cpus[k]!) continue;
          best = gain;
          bestA = a;
        }
      }
      if (bestA === -1) continue;
      const i = this.node[bestA]!;
      this.take(bestA, i);
      this.put(k, i);
      this.measure(i);
      this.unplaced[at] = bestA;
      better = true;
    }
    return better;
  }

  /** True if VM `k` may go to node `i`. VMs with policies between VMs stay where they are, and no VM goes to a node that it prefers less. */
  private isEligible(k: number, i: number): boolean {
    if (k === -1) return true;
    const { class: own, overlay } = this.items[k]!;
    const flags = this.allowed[own.id]!;
    if (overlay !== null || (flags !== null && flags[i] === 0)) return false;
    return own.tiers === null || own.tiers[i]! <= own.tiers[this.node[k]!]!;
  }

  private put(k: number, i: number): void {
    this.node[k] = i;
    this.itemsByNode[i]!.push(k);
    this.freeMemory[i]! -= this.memory[k]!;
    this.freeCpus[i]! -= this.cpus[k]!;
  }

  private take(k: number, i: number): void {
    this.node[k] = -1;
    this.itemsByNode[i]!.splice(this.itemsByNode[i]!.indexOf(k), 1);
    this.freeMemory[i]! += this.memory[k]!;
    this.freeCpus[i]! += this.cpus[k]!;
  }

  private measure(i: number): void {
    this.room[i] = this.freeMemory[i]! * this.memoryUnit + this.freeCpus[i]! * this.cpuUnit;
  }
}

function sum(values: Float64Array): number {
  let total = 0;
  for (const value of values) total += value;
  return total;
}
