/**
 * The `consolidate` score for placing VMs one at a time. It uses the sizes of the cluster's VMs to estimate how much
 * capacity a placement wastes. Best fit asks how much is left over; this asks whether any VM could use it.
 * Benchmarked against best fit and similar scores in test/bench/scheduler.bench.ts.
 */
import { type Arena, LIMIT_CPUS, LIMIT_MEMORY, USED_CPUS, USED_MEMORY, WIDTH } from "../arena.ts";
import type { Item } from "../items.ts";
import { scoreFullEven, type Scorer } from "./scorers.ts";
import { buildWasteTable, type SizeCount, sizeKey } from "./waste.ts";

/** Cost of using an empty node, in the measure of the waste table. It does not apply if the waiting VMs will need the node anyway. */
const EMPTY_NODE_COST = 0.02;
/** Makes the fuller of two equal nodes win. */
const FULLNESS_BONUS = 1e-4;
/** Upcoming VMs that a node may choose from, per √(VMs that fit the open capacity). With many to come, it can wait for a good fit. */
const LOOKAHEAD_FACTOR = 0.75;
/** The waste table is rebuilt when the open or expected capacity changes by this factor. */
const REBUILD_RATIO = 0.8;
/** With fewer known VMs, their sizes do not predict future ones. */
const MIN_SAMPLES = 16;

export class BinPacker {
  private readonly arena: Arena;
  /** Sizes of the placed and requested VMs, used to predict future ones. */
  private readonly sizes: readonly SizeCount[];
  private readonly known: number;
  /** Memory and vCPUs of the VMs that this plan has still to place. */
  private waitingMemory: number;
  private waitingCpus: number;
  private current: Scorer | null = null;
  private currentOpening = true;
  private capacityAtBuild = 0;

  /** @param items the VMs that `scorer` will be called for, once each */
  constructor(arena: Arena, items: readonly Item[]) {
    this.arena = arena;
    const counts = new Map(arena.sizes());
    for (const { memory, cpus } of items) {
      const key = sizeKey(memory, cpus);
      counts.set(key, { memory, cpus, count: (counts.get(key)?.count ?? 0) + 1 });
    }
    this.sizes = [...counts.values()];
    this.known = this.sizes.reduce((sum, { count }) => sum + count, 0);
    this.waitingMemory = items.reduce((sum, item) => sum + item.memory, 0);
    this.waitingCpus = items.reduce((sum, item) => sum + item.cpus, 0);
  }

  /** The scorer for placing `item` now. It is reused until the capacity has changed enough to matter. O(nodes). */
  scorer(item: Item): Scorer {
    const capacity = this.capacity();
    const opening = this.waitingMemory <= capacity.openMemory && this.waitingCpus <= capacity.openCpus;
    this.waitingMemory -= item.memory;
    this.waitingCpus -= item.cpus;
    const expected = opening
      ? capacity.openMemory
      : Math.min(capacity.memory, Math.max(capacity.openMemory, this.waitingMemory + item.memory));
    if (
      this.current === null ||
      expected < this.capacityAtBuild * REBUILD_RATIO ||
      expected > this.capacityAtBuild / REBUILD_RATIO ||
      opening !== this.currentOpening
    ) {
      this.current = this.makeScorer(expected, opening, capacity);
      this.currentOpening = opening;
      this.capacityAtBuild = expected;
    }
    return this.current;
  }

  private makeScorer(expected: number, opening: boolean, capacity: Capacity): Scorer {
    if (this.known < MIN_SAMPLES) return scoreFullEven;
    const mean = this.sizes.reduce((sum, { memory, count }) => sum + memory * count, 0) / this.known;
    const looks = Math.max(1, LOOKAHEAD_FACTOR * Math.sqrt(expected / Math.max(1, mean)));
    const table = buildWasteTable(this.sizes, { memory: capacity.limitMemory, cpus: capacity.limitCpus }, looks);
    return (arena, i, memory, cpus) => {
      const at = i * WIDTH;
      const freeMemory = arena.cells[at + LIMIT_MEMORY]! - arena.cells[at + USED_MEMORY]!;
      const freeCpus = arena.cells[at + LIMIT_CPUS]! - arena.cells[at + USED_CPUS]!;
      return (
        table.at(freeMemory - memory, freeCpus - cpus) -
        table.at(freeMemory, freeCpus) +
        (opening && arena.cells[at + USED_MEMORY] === 0 ? EMPTY_NODE_COST : 0) +
        FULLNESS_BONUS * ((freeMemory - memory) / arena.cells[at + LIMIT_MEMORY]!)
      );
    };
  }

  private capacity(): Capacity {
    const { cells, nodes } = this.arena;
    const capacity: Capacity = { memory: 0, openMemory: 0, openCpus: 0, limitMemory: 0, limitCpus: 0 };
    for (let at = 0; at < nodes.length * WIDTH; at += WIDTH) {
      const free = cells[at + LIMIT_MEMORY]! - cells[at + USED_MEMORY]!;
      capacity.memory += free;
      capacity.limitMemory = Math.max(capacity.limitMemory, cells[at + LIMIT_MEMORY]!);
      capacity.limitCpus = Math.max(capacity.limitCpus, cells[at + LIMIT_CPUS]!);
      if (cells[at + USED_MEMORY] === 0) continue;
      capacity.openMemory += free;
      capacity.openCpus += cells[at + LIMIT_CPUS]! - cells[at + USED_CPUS]!;
    }
    return capacity;
  }
}

/** Free capacity of all nodes and of the nodes in use (`open…`), and the largest node's limits, in MiB and vCPUs. */
interface Capacity {
  memory: number;
  openMemory: number;
  openCpus: number;
  limitMemory: number;
  limitCpus: number;
}
