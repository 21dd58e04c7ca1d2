/** Finds out why VMs stay pending. The whole filter chain is asked for every node, with the plan's placements made. */
import { computeUsage, fits, nodeUsage, type PinnedCpus, type Reservation } from "../../model/placement/capacity.ts";
import type { Node } from "../../model/node/node.ts";
import type { Rejection } from "../../model/placement/constraints.ts";
import { listVmPolicies } from "../../model/placement/policy.ts";
import type { PendingReason, Vm } from "../../model/vm/vm.ts";
import { type Arena, LIMIT_CPUS, LIMIT_MEMORY, markArena, rewindArena, USED_CPUS, USED_MEMORY, WIDTH } from "../arena.ts";
import { assignItem, type Attempt, liftItem, restoreItem, listLiftedHolds } from "../batch/attempt.ts";
import { type FilterContext, FILTERS, runFilters } from "../filters.ts";
import type { Item, RequestClass } from "../items.ts";
import { listHolds } from "../../model/placement/holds.ts";

const POLICY_FILTERS = FILTERS.filter((filter) => filter.code === "policy" || filter.code === "vm-policy");
const POLICY_CODES = new Set(POLICY_FILTERS.map((filter) => filter.code));
/** Codes that refuse a node whether it is up or down. */
const PERMANENT_CODES = ["partition", "hypervisor", "architecture", "host-device", "bridge", "requirements", "policy"];
const PERMANENT_FILTERS = FILTERS.filter(({ code }) => PERMANENT_CODES.includes(code));
/** Codes for nodes that were never candidates. */
const INELIGIBLE_CODES = ["requested-node", "home-node", "current-node"];
const FILTER_ORDER = new Map(FILTERS.map(({ code }, i) => [code, i]));

/** Counts refusals by their code. The nodes that were nearest to running the VM supply the examples, and their reasons come first. */
class ReasonCounter {
  readonly #counted: Map<string, PendingReason & { distance: number; name: string }>;

  constructor(from?: ReasonCounter) {
    this.#counted = new Map(from === undefined ? [] : from.#counted);
  }

  add(refusal: Pick<Rejection, "code" | "detail" | "isBystander"> | null, { name }: Node, nodes = 1): void {
    if (refusal === null) return;
    const { code, detail, isBystander } = refusal;
    const distance = isBystander === true || INELIGIBLE_CODES.includes(code) ? 2 : PERMANENT_CODES.includes(code) ? 1 : 0;
    const known = this.#counted.get(code);
    const isNearer = known === undefined || distance < known.distance || (distance === known.distance && name < known.name);
    this.#counted.set(code, { ...(isNearer ? { code, detail, distance, name } : known), nodes: (known?.nodes ?? 0) + nodes });
  }

  /** The result is never empty, so a pending VM always has a reason. */
  list(nodeCount: number): PendingReason[] {
    if (this.#counted.size === 0 && nodeCount === 0) return [{ code: "no-nodes", nodes: 0, detail: "the cluster has no nodes" }];
    if (this.#counted.size === 0)
      return [{ code: "no-room", nodes: 0, detail: "the capacity on suitable nodes is already allocated to other VMs" }];
    return [...this.#counted.values()]
      .toSorted((a, b) => a.distance - b.distance || (FILTER_ORDER.get(a.code) ?? 0) - (FILTER_ORDER.get(b.code) ?? 0))
      .map(({ code, nodes, detail }) => ({ code, nodes, detail }));
  }
}

/** Reasons by VM id, for the items that the attempt did not place. */
export function computePendingReasons(
  context: FilterContext,
  arena: Arena,
  items: readonly Item[],
  attempt: Attempt,
): Map<string, PendingReason[]> {
  const reasons = new Map<string, PendingReason[]>();
  if (attempt.node.every((i) => i !== -1)) return reasons;
  const kind = context.request.kind;
  const before = markArena(arena);
  for (const [k, item] of items.entries()) {
    const i = attempt.node[k]!;
    if (i === -1) continue;
    liftItem(arena, item, kind);
    assignItem(arena, item, i, kind);
  }
  const many = new ReasonCache(context, arena);
  for (const [k, item] of items.entries()) {
    if (attempt.node[k] !== -1) continue;
    // VMs share an answer only without claim, booking, policies, own CPUs and host devices. A claim is
    // left out of the sums of its own node, and policies may name single VMs.
    if (listHolds(item.vm).length === 0 && listVmPolicies(context.view, item.vm.id).length === 0 && item.overlay === null) {
      reasons.set(item.vm.id, many.get(item));
      continue;
    }
    liftItem(arena, item, kind);
    reasons.set(item.vm.id, countReasons({ ...context, inFlight: arenaReservations(context, arena, item), where: arena.where }, item.vm));
    restoreItem(arena, item, kind);
  }
  rewindArena(arena, before);
  return reasons;
}

/** Answers that many VMs without claim and policies share. The fixed part is made once for each class. Capacity is read from the columns. */
class ReasonCache {
  private readonly context: FilterContext;
  private readonly arena: Arena;
  /** Node indexes sorted by name. The first node that refuses supplies the example. */
  private readonly byName: number[];
  private readonly known = new Map<number, PendingReason[]>();
  private readonly fixed = new Map<RequestClass, { reasons: ReasonCounter; eligible: Uint8Array }>();
  private reserved: ReadonlyMap<string, Reservation> | null = null;

  constructor(context: FilterContext, arena: Arena) {
    this.context = context;
    this.arena = arena;
    this.byName = arena.nodes.map((_, i) => i).sort((a, b) => (arena.nodes[a]!.name < arena.nodes[b]!.name ? -1 : 1));
  }

  get(item: Item): PendingReason[] {
    let found = this.known.get(item.size);
    if (found === undefined) this.known.set(item.size, (found = this.compute(item)));
    return found;
  }

  private compute(item: Item): PendingReason[] {
    const { arena } = this;
    const { reasons, eligible } = this.staticReasons(item);
    const counts = { memory: 0, cpus: 0 };
    const example = { memory: -1, cpus: -1 };
    for (const i of this.byName) {
      if (eligible[i] === 0) continue;
      const code = !fits(arena.cells[i * WIDTH + USED_MEMORY]!, item.memory, arena.cells[i * WIDTH + LIMIT_MEMORY]!)
        ? "memory"
        : !fits(arena.cells[i * WIDTH + USED_CPUS]!, item.cpus, arena.cells[i * WIDTH + LIMIT_CPUS]!)
          ? "cpus"
          : null;
      if (code === null) continue;
      if (counts[code]++ === 0) example[code] = i;
    }
    this.reserved ??= arenaReservations(this.context, arena, item);
    const all = new ReasonCounter(reasons);
    for (const code of ["memory", "cpus"] as const) {
      const node = arena.nodes[example[code]];
      if (node === undefined) continue;
      const detail = runFilters({ ...this.context, inFlight: this.reserved }, item.vm, node)?.detail ?? "";
      all.add({ code, detail }, node, counts[code]);
    }
    return all.list(arena.nodes.length);
  }

  private staticReasons(item: Item): { reasons: ReasonCounter; eligible: Uint8Array } {
    let found = this.fixed.get(item.class);
    if (found === undefined) {
      const eligible = new Uint8Array(this.arena.nodes.length);
      for (const i of item.class.eligible) eligible[i] = 1;
      const reasons = new ReasonCounter();
      for (const [i, node] of this.arena.nodes.entries())
        if (eligible[i] === 0) reasons.add(firstRejection(this.context, item.vm, node), node);
      found = { reasons, eligible };
      this.fixed.set(item.class, found);
    }
    return found;
  }
}

/** Why the VM cannot run on this node. Being down is the reason only if the node would otherwise be suitable. */
function firstRejection(context: FilterContext, vm: Vm, node: Node): Rejection | null {
  const first = runFilters(context, vm, node);
  if (first?.code !== "node-not-ready" || node.witness === true || node.info === null) return first;
  return PERMANENT_FILTERS.reduce<Rejection | null>((found, filter) => found ?? filter.check(context, vm, node), null) ?? first;
}

/** Counts all nodes' rejections by code. */
export function countReasons(context: FilterContext, vm: Vm): PendingReason[] {
  const counter = new ReasonCounter();
  const nodes = [...context.view.nodes.values()].filter((node) => node.state !== "removed");
  const first = nodes.map((node) => firstRejection(context, vm, node));
  for (const [k, node] of nodes.entries()) counter.add(first[k]!, node);
  // Report a violated policy even if other reasons exclude every node already.
  if (first.every((refusal) => refusal !== null && !POLICY_CODES.has(refusal.code)))
    for (const node of nodes)
      counter.add(
        POLICY_FILTERS.reduce<Rejection | null>((found, filter) => found ?? filter.check(context, vm, node), null),
        node,
      );
  return counter.list(nodes.length);
}

/**
 * What the arena counts beyond the view's sums: plans that are on their way, and what this plan has placed so far. The checks themselves take the
 * item's own claim out of the view's sums. If the arena has taken it out too, it is added again here.
 */
export function arenaReservations(context: FilterContext, arena: Arena, item: Item): Map<string, Reservation> {
  const sums = new Map<string, Reservation>();
  const usage = context.usage ?? computeUsage(context.view);
  const own = listLiftedHolds(item, context.request.kind);
  for (const [i, node] of arena.nodes.entries()) {
    const counted = nodeUsage(usage, node.id);
    const lifted = own.find(({ nodeId }) => nodeId === node.id);
    const pinned: PinnedCpus[] = [...(context.inFlight?.get(node.id)?.pinned ?? [])];
    for (const here of arena.pinned.values()) if (here.node === i) pinned.push(here);
    const memoryMib = arena.cells[i * WIDTH + USED_MEMORY]! - counted.memoryMib + (lifted?.memoryMib ?? 0);
    const cpus = arena.cells[i * WIDTH + USED_CPUS]! - counted.cpus + (lifted?.cpus ?? 0);
    if (memoryMib !== 0 || cpus !== 0) sums.set(node.id, { ...context.inFlight?.get(node.id), memoryMib, cpus, pinned });
  }
  return sums;
}
