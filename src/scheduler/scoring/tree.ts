/**
 * Finds the exact winner of `pick` for the two balance scores, in O(log nodes) for any size of VM.
 *
 * Both scores are a sum of a node's load and of what the VM adds, with the same denominators:
 *
 *     score = ((used vCPUs + vCPUs) / C + (used memory + memory) / M) / 2
 *
 * So among nodes with equal C and M, one whole number gives the order for every VM: used vCPUs × M + used memory × C. One tree of these loads, with
 * the free room below each branch, serves all sizes of VMs and all classes of requests. A placement changes one path in it. Nodes with equal C and
 * M form a group. The best nodes of the groups are compared by their scores.
 *
 * The tree is a trie of the nodes' hashes, with sixteen branches at each level. Ties are broken by the XOR of the request's number
 * with the node's hash, and a branch stands for one digit of the hash. So the search finds the winner among equals on its way.
 * Trees follow the arena's journal when they are used, not when nodes change.
 */
import { type Arena, CPUS, LIMIT_CPUS, LIMIT_MEMORY, MEMORY, PLACED_CPUS, PLACED_MEMORY, USED_CPUS, USED_MEMORY, WIDTH } from "../arena.ts";
import type { Item, RequestClass } from "../items.ts";
import { pickNode, fitsOnNode, winsTie } from "./pick.ts";
import { type Scorer, scoreRunning, scoreStopped } from "./scorers.ts";

/** With fewer nodes a scan is as fast, and nothing has to be kept. */
const MIN_NODES = 160;
/** With smaller groups on average, as in a very heterogeneous cluster, a scan is as fast. */
const MIN_GROUP = 4;
const MAX_GROUPS = 512;
/** If a class may use less than this part of the nodes, they are scanned. The tree would look at all the others too. */
const MIN_ELIGIBLE = 1 / 8;

/** Picks like `pick`, but may keep trees between calls. */
export type Picker = (item: Item, score: Scorer) => number;

const FOREST_CACHE = new WeakMap<Arena, Map<Scorer, Forest>>();

/** Returns a picker for one arena. It calls `pick` where trees gain nothing. The trees live as long as the arena. */
export function createPicker(arena: Arena): Picker {
  let forests = FOREST_CACHE.get(arena);
  if (forests === undefined) FOREST_CACHE.set(arena, (forests = new Map<Scorer, Forest>()));
  const planted = forests;
  return (item, score) => {
    if (arena.nodes.length < MIN_NODES || item.overlay !== null || item.class.tiers !== null) return pickNode(arena, item, score);
    if (score !== scoreStopped && score !== scoreRunning) return pickNode(arena, item, score);
    let forest = planted.get(score);
    if (forest === undefined) planted.set(score, (forest = new Forest(arena, score)));
    return forest.pick(item);
  };
}

/** The trees of all groups under one score. */
class Forest {
  private readonly arena: Arena;
  private readonly score: Scorer;
  private readonly running: boolean;
  private groups: Group[] = [];
  private groupOf = new Int32Array(0);
  private leafOf = new Int32Array(0);
  private few = true;
  private flags = new WeakMap<RequestClass, Uint8Array | null>();
  private seen = 0;
  private epoch = -1;
  private totalCpus = 0;

  constructor(arena: Arena, score: Scorer) {
    this.arena = arena;
    this.score = score;
    this.running = score === scoreRunning;
  }

  pick(item: Item): number {
    const { arena } = this;
    this.sync();
    if (!this.few || item.class.eligible.length < arena.nodes.length * MIN_ELIGIBLE) return pickNode(arena, item, this.score);
    const eligible = this.eligibilityFlags(item.class);
    let best = -1;
    let bestScore = Number.POSITIVE_INFINITY;
    for (const group of this.groups) {
      const i = group.best(item, eligible, bestScore);
      if (i === -1) continue;
      const mine = this.score(arena, i, item.memory, item.cpus);
      if (best !== -1 && (mine > bestScore || (mine === bestScore && !winsTie(arena, item.tie, i, best)))) continue;
      best = i;
      bestScore = mine;
    }
    return best;
  }

  /** 1 for each node that the class may use; null if it may use all. */
  private eligibilityFlags(own: RequestClass): Uint8Array | null {
    let flags = this.flags.get(own);
    if (flags !== undefined) return flags;
    flags = own.eligible.length === this.arena.nodes.length ? null : new Uint8Array(this.arena.nodes.length);
    if (flags !== null) for (const i of own.eligible) flags[i] = 1;
    this.flags.set(own, flags);
    return flags;
  }

  private sync(): void {
    const { arena } = this;
    const { journal } = arena;
    if (this.epoch !== journal.epoch || (this.running && this.totalCpus !== arena.totalCpus)) this.build();
    else if (journal.count - this.seen >= journal.ring.length) for (const group of this.groups) group.measure();
    else {
      const wrap = journal.ring.length - 1;
      for (let at = this.seen; at < journal.count; at++) {
        const i = journal.ring[at & wrap]!;
        this.groups[this.groupOf[i]!]!.update(this.leafOf[i]!);
      }
    }
    this.seen = journal.count;
  }

  private build(): void {
    const { arena } = this;
    this.epoch = arena.journal.epoch;
    this.totalCpus = arena.totalCpus;
    this.flags = new WeakMap();
    const members = new Map<string, number[]>();
    for (let i = 0; i < arena.nodes.length; i++) {
      const at = i * WIDTH;
      const key = this.running ? `${arena.cells[at + MEMORY]}` : `${arena.cells[at + CPUS]} ${arena.cells[at + MEMORY]}`;
      const list = members.get(key);
      if (list === undefined) members.set(key, [i]);
      else list.push(i);
    }
    this.few = members.size <= Math.min(MAX_GROUPS, arena.nodes.length / MIN_GROUP);
    this.groups = [];
    if (!this.few) return;
    this.groupOf = new Int32Array(arena.nodes.length);
    this.leafOf = new Int32Array(arena.nodes.length);
    for (const nodes of members.values()) {
      for (const i of nodes) this.groupOf[i] = this.groups.length;
      this.groups.push(new Group(arena, nodes, this.leafOf, this.running));
    }
  }
}

/** A hash trie of one group's nodes. Entries are stored level by level, buckets first, followed by one entry per node. */
class Group {
  private readonly arena: Arena;
  private readonly running: boolean;
  /** What one vCPU and one MiB add to a load, and the load that means score 1. */
  private readonly perCpu: number;
  private readonly perMib: number;
  private readonly whole: number;
  /** Node of each leaf, sorted by bucket, then by id. */
  private readonly nodeOf: Int32Array;
  /** `start`: first leaf of each bucket, and one more number for the end. `bucketOf`: bucket of each leaf. */
  private readonly start: Int32Array;
  private readonly bucketOf: Int32Array;
  /** Number of digits that name a bucket. */
  private readonly digits: number;
  /** First entry of each level, from the buckets to the root. The leaves follow after them. */
  private readonly offset: readonly number[];
  private readonly leaves: number;
  /** For each entry: the least load, the most free memory and the most free vCPUs below it. */
  private readonly load: Float64Array;
  private readonly freeMemory: Float64Array;
  private readonly freeCpus: Float64Array;
  /** State of the current search. */
  private eligible: Uint8Array | null = null;
  private found = -1;
  private foundLoad = 0;

  constructor(arena: Arena, nodes: readonly number[], leafOf: Int32Array, running: boolean) {
    this.arena = arena;
    this.running = running;
    const at = nodes[0]! * WIDTH;
    this.perCpu = arena.cells[at + MEMORY]!;
    this.perMib = running ? arena.totalCpus : arena.cells[at + CPUS]!;
    this.whole = 2 * this.perCpu * this.perMib;
    let digits = 1;
    // Use as many digits as leave about two to forty leaves in a bucket.
    while (digits < 6 && 16 ** (digits + 1) * 2 <= nodes.length) digits++;
    this.digits = digits;
    const bucket = (i: number): number => arena.hash[i]! >>> (32 - 4 * digits);
    this.nodeOf = Int32Array.from(nodes).sort((a, b) => bucket(a) - bucket(b) || a - b);
    this.bucketOf = this.nodeOf.map(bucket);
    this.start = new Int32Array(16 ** digits + 1);
    for (const [leaf, i] of this.nodeOf.entries()) {
      leafOf[i] = leaf;
      this.start[bucket(i) + 1]! += 1;
    }
    for (let b = 0; b + 1 < this.start.length; b++) this.start[b + 1]! += this.start[b]!;
    const offset: number[] = [];
    let entries = 0;
    for (let level = 0; level <= digits; level++) {
      offset.push(entries);
      entries += 16 ** (digits - level);
    }
    this.offset = offset;
    this.leaves = entries;
    this.load = new Float64Array(entries + nodes.length);
    this.freeMemory = new Float64Array(entries + nodes.length);
    this.freeCpus = new Float64Array(entries + nodes.length);
    this.measure();
  }

  /** Recomputes all entries. */
  measure(): void {
    for (let leaf = 0; leaf < this.nodeOf.length; leaf++) this.measureLeaf(leaf);
    const [first] = this.offset as [number];
    for (let b = 0; b + 1 < this.start.length; b++) this.sum(first + b, this.leaves + this.start[b]!, this.leaves + this.start[b + 1]!);
    for (let level = 1; level <= this.digits; level++) {
      const below = this.offset[level - 1]!;
      for (let e = 0; e < 16 ** (this.digits - level); e++) this.sum(this.offset[level]! + e, below + e * 16, below + e * 16 + 16);
    }
  }

  /** Updates the entries above `leaf`, whose node has changed. */
  update(leaf: number): void {
    const { load, freeMemory, freeCpus } = this;
    let from = this.leaves + leaf;
    let oldLoad = load[from]!;
    let oldMemory = freeMemory[from]!;
    let oldCpus = freeCpus[from]!;
    this.measureLeaf(leaf);
    let entry = this.bucketOf[leaf]!;
    let to = this.leaves + this.start[entry + 1]!;
    let first = this.leaves + this.start[entry]!;
    for (let level = 0; level <= this.digits; level++) {
      const at = this.offset[level]! + entry;
      const wasLoad = load[at]!;
      const wasMemory = freeMemory[at]!;
      const wasCpus = freeCpus[at]!;
      const nowLoad = load[from]!;
      const nowMemory = freeMemory[from]!;
      const nowCpus = freeCpus[from]!;
      // The entry above changes only if there is a new extreme, or if the old extreme has gone.
      load[at] = nowLoad <= wasLoad ? nowLoad : oldLoad > wasLoad ? wasLoad : minInRange(load, first, to);
      freeMemory[at] = nowMemory >= wasMemory ? nowMemory : oldMemory < wasMemory ? wasMemory : maxInRange(freeMemory, first, to);
      freeCpus[at] = nowCpus >= wasCpus ? nowCpus : oldCpus < wasCpus ? wasCpus : maxInRange(freeCpus, first, to);
      if (load[at] === wasLoad && freeMemory[at] === wasMemory && freeCpus[at] === wasCpus) return;
      oldLoad = wasLoad;
      oldMemory = wasMemory;
      oldCpus = wasCpus;
      from = at;
      first = this.offset[level]! + (entry & ~15);
      to = first + 16;
      entry >>>= 4;
    }
  }

  /** The best node of the group. -1 if none has room, or if all score more than `bound`. */
  best(item: Item, eligible: Uint8Array | null, bound: number): number {
    const root = this.offset[this.digits]!;
    if (this.freeMemory[root]! < item.memory || this.freeCpus[root]! < item.cpus) return -1;
    if ((this.load[root]! + item.cpus * this.perCpu + item.memory * this.perMib) / this.whole > bound) return -1;
    this.eligible = eligible;
    this.found = -1;
    this.foundLoad = Number.POSITIVE_INFINITY;
    this.visit(item, this.digits, 0, 0);
    return this.found;
  }

  /**
   * Searches below an entry.
   * @param path the entry's digits XOR those of the request's number; the ties of its nodes begin with them
   */
  private visit(item: Item, level: number, entry: number, path: number): void {
    if (level === 0) return this.visitLeaves(item, entry);
    const { load, freeMemory, freeCpus, digits } = this;
    const first = this.offset[level - 1]! + entry * 16;
    const shift = 28 - 4 * (digits - level);
    const own = (item.tie >>> shift) & 15;
    let looked = 0;
    for (;;) {
      // Take the lowest load first, and among equals follow the order of ties.
      let next = -1;
      let nextLoad = this.foundLoad;
      const foundPath = this.found === -1 ? -1 : ((this.arena.hash[this.found]! ^ item.tie) >>> shift) >>> 0;
      for (let k = 0; k < 16; k++) {
        const at = first + (own ^ k);
        const mine = load[at]!;
        if (mine > nextLoad || (looked & (1 << k)) !== 0) continue;
        if (mine === nextLoad && (next !== -1 || foundPath <= path * 16 + k)) continue;
        if (freeMemory[at]! < item.memory || freeCpus[at]! < item.cpus) continue;
        next = k;
        nextLoad = mine;
      }
      if (next === -1) return;
      looked |= 1 << next;
      this.visit(item, level - 1, entry * 16 + (own ^ next), path * 16 + next);
    }
  }

  private visitLeaves(item: Item, bucket: number): void {
    const { arena, eligible } = this;
    for (let leaf = this.start[bucket]!; leaf < this.start[bucket + 1]!; leaf++) {
      const i = this.nodeOf[leaf]!;
      const mine = this.load[this.leaves + leaf]!;
      if (mine > this.foundLoad || (mine === this.foundLoad && !winsTie(arena, item.tie, i, this.found))) continue;
      if ((eligible !== null && eligible[i] === 0) || !fitsOnNode(arena, i, item.memory, item.cpus)) continue;
      this.found = i;
      this.foundLoad = mine;
    }
  }

  private measureLeaf(leaf: number): void {
    const { cells } = this.arena;
    const at = this.nodeOf[leaf]! * WIDTH;
    const to = this.leaves + leaf;
    this.load[to] = this.running
      ? cells[at + USED_CPUS]! * this.perCpu + cells[at + USED_MEMORY]! * this.perMib
      : cells[at + PLACED_CPUS]! * this.perCpu + cells[at + PLACED_MEMORY]! * this.perMib;
    this.freeMemory[to] = cells[at + LIMIT_MEMORY]! - cells[at + USED_MEMORY]!;
    this.freeCpus[to] = cells[at + LIMIT_CPUS]! - cells[at + USED_CPUS]!;
  }

  private sum(at: number, from: number, to: number): void {
    this.load[at] = minInRange(this.load, from, to);
    this.freeMemory[at] = maxInRange(this.freeMemory, from, to);
    this.freeCpus[at] = maxInRange(this.freeCpus, from, to);
  }
}

function minInRange(values: Float64Array, from: number, to: number): number {
  let low = Number.POSITIVE_INFINITY;
  for (let at = from; at < to; at++) if (values[at]! < low) low = values[at]!;
  return low;
}

function maxInRange(values: Float64Array, from: number, to: number): number {
  let high = Number.NEGATIVE_INFINITY;
  for (let at = from; at < to; at++) if (values[at]! > high) high = values[at]!;
  return high;
}
