/** Computes without a search how many VMs any plan can place at most. A plan that reaches this bound is proven optimal. */
import { fitsOnNode } from "../scoring/pick.ts";
import { type Arena, LIMIT_CPUS, LIMIT_MEMORY, USED_CPUS, USED_MEMORY, WIDTH } from "../arena.ts";
import type { Item } from "../items.ts";

/**
 * At most this many of `items` fit into the arena. Its sums must not contain the items
 * themselves. The bound is the lowest of these numbers, for memory and for vCPUs:
 * - how many of the smallest items fit into the capacity of all nodes together;
 * - for each size s: the number of smaller items, plus Σ ⌊free / s⌋ over the nodes for the items of size s and more.
 */
export function upperBound(arena: Arena, items: readonly Item[]): number {
  const placeable = items.filter((item) => item.class.eligible.some((i) => fitsOnNode(arena, i, item.memory, item.cpus)));
  const reachable = new Uint8Array(arena.nodes.length);
  for (const one of new Set(placeable.map((item) => item.class))) for (const i of one.eligible) reachable[i] = 1;
  const freeMemory: number[] = [];
  const freeCpus: number[] = [];
  for (let i = 0; i < reachable.length; i++) {
    if (reachable[i] === 0) continue;
    freeMemory.push(arena.cells[i * WIDTH + LIMIT_MEMORY]! - arena.cells[i * WIDTH + USED_MEMORY]!);
    freeCpus.push(arena.cells[i * WIDTH + LIMIT_CPUS]! - arena.cells[i * WIDTH + USED_CPUS]!);
  }
  return Math.min(
    resourceBound(
      placeable.map((item) => item.memory),
      freeMemory,
    ),
    resourceBound(
      placeable.map((item) => item.cpus),
      freeCpus,
    ),
  );
}

/** The bound for one resource. It is exact if all sizes are equal. */
export function resourceBound(sizes: readonly number[], free: readonly number[]): number {
  const sorted = [...sizes].sort((a, b) => a - b);
  const smallest = sorted[0] ?? 0;
  let left = 0;
  for (const amount of free) if (amount >= smallest) left += amount;
  let bound = 0;
  while (bound < sorted.length && sorted[bound]! <= left) left -= sorted[bound++]!;
  for (let k = 0; k < sorted.length; k++) {
    const size = sorted[k]!;
    if (size <= 0 || (k > 0 && sorted[k - 1] === size)) continue;
    let slots = 0;
    for (const amount of free) if (amount >= size) slots += Math.floor(amount / size);
    bound = Math.min(bound, k + Math.min(sorted.length - k, slots));
  }
  return bound;
}

/** True if no plan is worth more than `value`: at each rank, the VMs placed up to that rank reach their bound. */
export function reachesBound(arena: Arena, items: readonly Item[], value: readonly number[]): boolean {
  let placed = 0;
  for (let rank = 0; rank < value.length; rank++) {
    placed += value[rank]!;
    if (
      upperBound(
        arena,
        items.filter((item) => item.rank <= rank),
      ) > placed
    )
      return false;
  }
  return true;
}
