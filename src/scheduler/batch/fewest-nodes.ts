/**
 * Plans a packing batch on the fewest nodes. The VMs that a plan has placed are placed again, on the nodes in use and on as few empty nodes as the
 * lower bound allows. As long as some VM is left out, one more node is opened.
 */
import { type Arena, LIMIT_CPUS, LIMIT_MEMORY, USED_CPUS, USED_MEMORY, WIDTH } from "../arena.ts";
import { type Attempt, attemptValue, placeGreedily } from "./attempt.ts";
import { resourceBound } from "./upper-bound.ts";
import type { Item, RequestClass } from "../items.ts";
import { repack } from "./repack.ts";
import type { Scorer } from "../scoring/scorers.ts";
import type { PlanKind } from "../types.ts";

export interface PackingResult {
  attempt: Attempt;
  /** `opened`: empty nodes that the attempt uses. `bound`: empty nodes that any plan with as many VMs needs at least. */
  opened: number;
  bound: number;
}

/** Most sets of nodes that are tried. */
const MAX_TRIES = 8;

/**
 * Places the VMs of `start` on as few nodes as possible, and never on more than `start` does.
 * @param order order of items for the greedy pass
 * @param budget limit of one `repack`, in comparisons
 */
export function packOnFewestNodes(
  arena: Arena,
  items: readonly Item[],
  start: Attempt,
  order: readonly number[],
  score: Scorer,
  kind: PlanKind,
  budget: number,
): PackingResult {
  const placed = items.filter((_, k) => start.node[k] !== -1);
  const empty = emptyNodes(arena, placed);
  const opened = (attempt: Attempt): number => empty.filter((i) => attempt.node.includes(i)).length;
  const best: PackingResult = { attempt: start, opened: opened(start), bound: minNodeCount(arena, placed, empty) };
  if (best.opened <= best.bound) return best;

  const used = new Set(empty);
  const open = new Set([...arena.nodes.keys()].filter((i) => !used.has(i)));
  const left = [...empty];
  while (open.size < arena.nodes.length - empty.length + best.bound) open.add(left.shift()!);
  for (let tries = 0; tries < MAX_TRIES && left.length > 0; tries++) {
    const narrow = restrictToNodes(items, open, start);
    const first = placeGreedily(arena, narrow, order, score, kind);
    const all = narrow.every((item, k) => first.node[k] !== -1 || item.class.eligible.length === 0);
    const node = all ? first.node : repack(arena, narrow, first.node, budget);
    const out = placedItems(start, items).filter((k) => node[k] === -1);
    if (out.length === 0) {
      const attempt: Attempt = { order, node, scorers: [], value: attemptValue(items, node) };
      if (opened(attempt) < best.opened) Object.assign(best, { attempt, opened: opened(attempt) });
      return best;
    }
    // Open the largest node that one of the left-out VMs may use.
    const next = left.findIndex((i) => out.some((k) => items[k]!.class.eligible.includes(i)));
    if (next === -1) return best;
    open.add(left.splice(next, 1)[0]!);
  }
  return best;
}

function placedItems(start: Attempt, items: readonly Item[]): number[] {
  return items.map((_, k) => k).filter((k) => start.node[k] !== -1);
}

/** Nodes without VMs that some of these VMs may use, the largest first. */
function emptyNodes(arena: Arena, placed: readonly Item[]): number[] {
  const reachable = new Set<number>();
  for (const one of new Set(placed.map((item) => item.class))) for (const i of one.eligible) reachable.add(i);
  const size = (i: number): number => {
    const cpus = arena.cells[i * WIDTH + LIMIT_CPUS]!;
    return arena.cells[i * WIDTH + LIMIT_MEMORY]! * (cpus === Number.POSITIVE_INFINITY ? 1 : cpus);
  };
  return [...reachable].filter((i) => arena.cells[i * WIDTH + USED_MEMORY] === 0).toSorted((a, b) => size(b) - size(a) || a - b);
}

/** How many of the empty nodes are needed at least, by memory alone and by vCPUs alone. The largest nodes are counted first. */
function minNodeCount(arena: Arena, placed: readonly Item[], empty: readonly number[]): number {
  const isEmpty = new Set(empty);
  const inUse = [...arena.nodes.keys()].filter((i) => !isEmpty.has(i));
  let min = 0;
  for (const [limit, usedColumn, which] of [
    [LIMIT_MEMORY, USED_MEMORY, "memory"],
    [LIMIT_CPUS, USED_CPUS, "cpus"],
  ] as const) {
    const free = (i: number): number => arena.cells[i * WIDTH + limit]! - arena.cells[i * WIDTH + usedColumn]!;
    const sizes = placed.map((item) => item[which]);
    const capacities = inUse.map(free);
    const more = empty.map(free).toSorted((a, b) => b - a);
    let low = min;
    let high = more.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (resourceBound(sizes, [...capacities, ...more.slice(0, middle)]) >= sizes.length) high = middle;
      else low = middle + 1;
    }
    min = Math.max(min, low);
  }
  return min;
}

/** The same VMs, restricted to the open nodes. VMs that prefer some nodes keep their whole choice. VMs that `start` did not place get no node. */
function restrictToNodes(items: readonly Item[], open: ReadonlySet<number>, start: Attempt): Item[] {
  const known = new Map<RequestClass, RequestClass>();
  return items.map((item, k) => {
    if (start.node[k] === -1) return { ...item, class: { ...item.class, eligible: new Int32Array(0) } };
    if (item.class.tiers !== null || item.overlay !== null) return item;
    let own = known.get(item.class);
    if (own === undefined) known.set(item.class, (own = { ...item.class, eligible: item.class.eligible.filter((i) => open.has(i)) }));
    return { ...item, class: own };
  });
}
