/**
 * Scores; the lowest wins. `req` is the VM that is placed now. The sums are over the VMs on the node, without that VM itself:
 *
 * - running: cpu = (vCPUs of running VMs + req) / (vCPUs of all VMs in
 *   the cluster + req); mem = (memory of running VMs + req) / physical memory
 * - stopped: cpu = (vCPUs of all VMs + req) / logical CPUs; mem = (memory of all VMs + req) / physical memory
 * - score = (cpu + mem) / 2
 *
 * The denominators differ on purpose. A running VM is weighed by its share of the cluster's load.
 * A VM that is to start is weighed by how much of the machine it would fill.
 */
import { type Arena, CPUS, LIMIT_CPUS, LIMIT_MEMORY, MEMORY, PLACED_CPUS, PLACED_MEMORY, USED_CPUS, USED_MEMORY, WIDTH } from "../arena.ts";
import type { PlanKind, Scoring } from "../types.ts";

/** Score of a VM of `memory` MiB and `cpus` vCPUs on node `i`. The arena's sums must not contain the VM itself. */
export type Scorer = (arena: Arena, i: number, memory: number, cpus: number) => number;

/**
 * The score of a running VM. `arena.totalCpus` includes the VM, which is one of the cluster's. Both formulas are written over a common denominator, so that numerators
 * are whole numbers. So equal loads have exactly equal scores, and unequal loads never do.
 */
export const scoreRunning: Scorer = (arena, i, memory, cpus) => {
  const at = i * WIDTH;
  const share = arena.totalCpus;
  const physical = arena.cells[at + MEMORY]!;
  return ((arena.cells[at + USED_CPUS]! + cpus) * physical + (arena.cells[at + USED_MEMORY]! + memory) * share) / (2 * share * physical);
};

/** The score of a stopped VM. */
export const scoreStopped: Scorer = (arena, i, memory, cpus) => {
  const at = i * WIDTH;
  const logical = arena.cells[at + CPUS]!;
  const physical = arena.cells[at + MEMORY]!;
  return (
    ((arena.cells[at + PLACED_CPUS]! + cpus) * physical + (arena.cells[at + PLACED_MEMORY]! + memory) * logical) / (2 * logical * physical)
  );
};

/** The CPU and memory terms for a stopped or running VM, for display. Their mean is the score. */
export function scoreParts(arena: Arena, i: number, memory: number, cpus: number, stopped: boolean): { cpu: number; memory: number } {
  const cell = (column: number): number => arena.cells[i * WIDTH + column]!;
  return stopped
    ? { cpu: (cell(PLACED_CPUS) + cpus) / cell(CPUS), memory: (cell(PLACED_MEMORY) + memory) / cell(MEMORY) }
    : { cpu: (cell(USED_CPUS) + cpus) / arena.totalCpus, memory: (cell(USED_MEMORY) + memory) / cell(MEMORY) };
}

/**
 * The packing score: the share of the node's limits that stays free, so the fullest nodes come first. It is the mean of memory and vCPUs if vCPUs are
 * limited. If VMs are placed one at a time, `BinPacker` takes its place.
 */
export const scoreConsolidate: Scorer = (arena, i, memory, cpus) => {
  const freeMemory = freeMemoryRatio(arena, i, memory);
  return arena.cells[i * WIDTH + LIMIT_CPUS] === Number.POSITIVE_INFINITY ? freeMemory : (freeMemory + freeCpuRatio(arena, i, cpus)) / 2;
};

/** Also adds the difference between the free shares of memory and vCPUs, because neither is usable without the other. */
export const scoreFullEven: Scorer = (arena, i, memory, cpus) => {
  const apart =
    arena.cells[i * WIDTH + LIMIT_CPUS] === Number.POSITIVE_INFINITY
      ? 0
      : Math.abs(freeMemoryRatio(arena, i, memory) - freeCpuRatio(arena, i, cpus));
  return scoreConsolidate(arena, i, memory, cpus) + apart;
};

function freeMemoryRatio(arena: Arena, i: number, memory: number): number {
  return (arena.cells[i * WIDTH + LIMIT_MEMORY]! - arena.cells[i * WIDTH + USED_MEMORY]! - memory) / arena.cells[i * WIDTH + LIMIT_MEMORY]!;
}

function freeCpuRatio(arena: Arena, i: number, cpus: number): number {
  return (arena.cells[i * WIDTH + LIMIT_CPUS]! - arena.cells[i * WIDTH + USED_CPUS]! - cpus) / arena.cells[i * WIDTH + LIMIT_CPUS]!;
}

/**
 * `even`: by how much the placement raises the sum of squares of used / physical memory and of vCPUs / logical CPUs over the nodes, and so their
 * variances. `balance` adds both resources up on each node, so that much of one can hide little of the other.
 */
const scoreEvenStopped: Scorer = (arena, i, memory, cpus) => squaredLoadDelta(arena, i, memory, cpus, PLACED_MEMORY);
const scoreEvenRunning: Scorer = (arena, i, memory, cpus) => squaredLoadDelta(arena, i, memory, cpus, USED_MEMORY);

/** @param sums column of the memory that is counted; the next column has the vCPUs */
function squaredLoadDelta({ cells }: Arena, i: number, memory: number, cpus: number, sums: number): number {
  const at = i * WIDTH;
  const m = cells[at + MEMORY]!;
  const c = cells[at + CPUS]!;
  return (memory * (2 * cells[at + sums]! + memory)) / (m * m) + (cpus * (2 * cells[at + sums + 1]! + cpus)) / (c * c);
}

export function getScorer(scoring: Exclude<Scoring, "rank">, kind: PlanKind): Scorer {
  if (scoring === "consolidate") return scoreConsolidate;
  if (scoring === "even") return kind === "start" ? scoreEvenStopped : scoreEvenRunning;
  return kind === "start" ? scoreStopped : scoreRunning;
}
