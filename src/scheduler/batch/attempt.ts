/** An attempt is one assignment of a request's VMs to nodes. */
import { adjustForVm, adjustUsage, type Arena, markArena, pinCpus, rewindArena, adjustForHolds } from "../arena.ts";
import type { Item } from "../items.ts";
import { BinPacker } from "../scoring/packing.ts";
import { scoreConsolidate, type Scorer } from "../scoring/scorers.ts";
import { createPicker } from "../scoring/tree.ts";
import type { PlanKind } from "../types.ts";
import { type Hold, listHolds } from "../../model/placement/holds.ts";
import { findClaim } from "../../model/ha/claim.ts";

export interface Attempt {
  /** Items in the order they were decided. */
  readonly order: readonly number[];
  /** Node by item, -1 for none. */
  readonly node: Int32Array;
  /** By item, the score by which it was placed, if that is neither its own nor the plan's. */
  readonly scorers: readonly (Scorer | undefined)[];
  /** Number of VMs placed at each rank. Two values are compared from rank 0 on. */
  readonly value: readonly number[];
}

/** Places each item in turn on its best node; leaves the arena as it was. */
export function placeGreedily(arena: Arena, items: readonly Item[], wanted: readonly number[], score: Scorer, kind: PlanKind): Attempt {
  const order = kind === "recover" ? keepGroupsTogether(items, wanted) : wanted;
  const before = markArena(arena);
  const node = new Int32Array(items.length).fill(-1);
  const scorers: (Scorer | undefined)[] = [];
  const picker = createPicker(arena);
  const packed = items.filter((item) => (item.score ?? score) === scoreConsolidate);
  const packing = packed.length === 0 ? null : new BinPacker(arena, packed);
  for (const k of order) {
    const item = items[k]!;
    let own = item.score ?? score;
    liftItem(arena, item, kind);
    if (packing !== null && own === scoreConsolidate) scorers[k] = own = packing.scorer(item);
    node[k] = picker(item, own);
    assignItem(arena, item, node[k]!, kind);
  }
  rewindArena(arena, before);
  return { order, node, scorers, value: attemptValue(items, node) };
}

/** Otherwise a VM that comes between two members of a same-node group could take the capacity that the first has counted on. */
function keepGroupsTogether(items: readonly Item[], order: readonly number[]): readonly number[] {
  if (items.every(({ groupId }) => groupId === null)) return order;
  return [...Map.groupBy(order, (k) => items[k]!.groupId ?? k).values()].flat();
}

/**
 * Retries the unplaced items. Swaps after the greedy pass may have freed capacity for the items that swaps skip: VMs with inter-VM policies or
 * dedicated CPUs. Leaves the arena unchanged.
 */
export function topUp(arena: Arena, items: readonly Item[], attempt: Attempt, score: Scorer, kind: PlanKind): Attempt {
  const waiting = attempt.order.filter((k) => attempt.node[k] === -1);
  if (waiting.length === 0) return attempt;
  const before = markArena(arena);
  const node = attempt.node.slice();
  const put = (k: number, choose: (item: Item) => number): number => {
    const item = items[k]!;
    liftItem(arena, item, kind);
    node[k] = choose(item);
    assignItem(arena, item, node[k]!, kind);
    return node[k]!;
  };
  for (const k of attempt.order) if (node[k] !== -1) put(k, () => node[k]!);
  const picker = createPicker(arena);
  const late = new Set(waiting.filter((k) => put(k, (item) => picker(item, item.score ?? score)) !== -1));
  rewindArena(arena, before);
  if (late.size === 0) return attempt;
  return { ...attempt, order: [...attempt.order.filter((k) => !late.has(k)), ...late], node, value: attemptValue(items, node) };
}

/** The score by which item `k` was placed, or will be. */
export function itemScorer(items: readonly Item[], attempt: Attempt, k: number, planScore: Scorer): Scorer {
  return attempt.scorers[k] ?? items[k]!.score ?? planScore;
}

/** After `liftItem`: adds the item to node `i`, or puts it back where it was if `i` is -1. */
export function assignItem(arena: Arena, item: Item, i: number, kind: PlanKind): void {
  if (i === -1) return restoreItem(arena, item, kind);
  const own = item.pinning?.(i) ?? null;
  adjustUsage(arena, i, item.memory, item.cpus, 1);
  if (own !== null) pinCpus(arena, item.vm.id, { ...own, node: i });
  if (item.overlay !== null) arena.where.set(item.vm.id, arena.nodes[i]!.id);
}

/** Subtracts the item's own usage, as scores and checks expect. A migrating VM holds its capacity on the source until it arrives. */
export function liftItem(arena: Arena, item: Item, kind: PlanKind): void {
  if (kind === "migrate") adjustForHolds(arena, listLiftedHolds(item, kind), -1);
  else adjustForVm(arena, item.vm, -1);
}

export function restoreItem(arena: Arena, item: Item, kind: PlanKind): void {
  if (kind === "migrate") adjustForHolds(arena, listLiftedHolds(item, kind), 1);
  else adjustForVm(arena, item.vm, 1);
}

/** What `liftItem` subtracts. */
export function listLiftedHolds({ vm }: Item, kind: PlanKind): Hold[] {
  if (kind !== "migrate") return listHolds(vm);
  return vm.booking === undefined ? [] : listHolds(vm).filter(({ nodeId }) => findClaim(vm, nodeId) === null);
}

/** Number of VMs placed at each rank. */
export function attemptValue(items: readonly Item[], node: Int32Array): number[] {
  const value: number[] = [];
  for (const [k, item] of items.entries()) {
    while (value.length <= item.rank) value.push(0);
    if (node[k] !== -1) value[item.rank]! += 1;
  }
  return value;
}

/** Positive if `a` is worth more: the first rank that differs decides (priority above number). */
export function compareValues(a: readonly number[], b: readonly number[]): number {
  for (let rank = 0; rank < Math.max(a.length, b.length); rank++) {
    const difference = (a[rank] ?? 0) - (b[rank] ?? 0);
    if (difference !== 0) return difference;
  }
  return 0;
}

/** Number of VMs placed in total. */
export function countPlaced(attempt: Attempt): number {
  return attempt.value.reduce((sum, count) => sum + count, 0);
}
