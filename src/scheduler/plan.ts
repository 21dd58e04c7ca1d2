/**
 * The core of the scheduler: it takes a view and a request, and returns placements and reasons. Pure: the same inputs give the same bytes. Each
 * placement passes `checkPlacement` if they are applied in the given order.
 */
import { formatCount } from "../base/text/words.ts";
import { computeUsage, type Usage } from "../model/placement/capacity.ts";
import { getSettings } from "../model/placement/constraints.ts";
import type { View } from "../model/view.ts";
import { getVmSize, type PendingReason, type Vm } from "../model/vm/vm.ts";
import { type Arena, buildArena, copyColumn, CPUS, LIMIT_MEMORY, markArena, MEMORY, rewindArena, USED_MEMORY, WIDTH } from "./arena.ts";
import {
  type Attempt,
  attemptValue,
  compareValues,
  countPlaced,
  liftItem,
  placeGreedily,
  topUp,
  listLiftedHolds,
} from "./batch/attempt.ts";
import { reachesBound } from "./batch/upper-bound.ts";
import { certify, playback } from "./explain/record.ts";
import { packOnFewestNodes } from "./batch/fewest-nodes.ts";
import type { FilterContext } from "./filters.ts";
import {
  compareHaOrder,
  createClassifier,
  createOverlay,
  createPinning,
  createVmScorers,
  type Item,
  lookupVms,
  ranksByPriority,
  type RequestClass,
  selectScorer,
  compareNames,
  tieBreaker,
} from "./items.ts";
import type { PlannerCache } from "./cache.ts";
import { computePendingReasons } from "./explain/pending-reasons.ts";
import { DEFAULT_REPACK_STEPS, repack } from "./batch/repack.ts";
import type { Scorer } from "./scoring/scorers.ts";
import { DEFAULT_SEARCH_STEPS, search } from "./batch/search.ts";
import type { Plan, PlanMethod, PlanRejection, PlanRequest, PlannedPlacement, Scoring } from "./types.ts";
import { listSameNodePolicies } from "../model/placement/same-node.ts";

/**
 * Plans the request on the view.
 * @param seed only breaks ties; the cluster uses `TIE_SEED`
 * @param usage this view's totals, if the caller has them, to save a pass over all VMs
 * @param kept a cache for callers that plan repeatedly on successive views
 */
export function planPlacements(view: View, request: PlanRequest, seed: string, usage?: Usage, kept?: PlannerCache): Plan {
  const solved = solve(view, request, seed, usage, kept);
  const { context, arena, items, score, scoring, refused, outcome } = solved;
  const chosen = outcome.attempt;
  const placements: PlannedPlacement[] = [];
  playback(arena, items, chosen, request.kind, (position, item) => {
    const i = chosen.node[chosen.order[position]!]!;
    if (i !== -1) placements.push({ vmId: item.vm.id, nodeId: arena.nodes[i]!.id, ...pinnedPlacement(item, i) });
  });
  const reasons = computePendingReasons(context, arena, items, chosen);
  const rejections: PlanRejection[] = [];
  for (const id of new Set(request.vms)) {
    const why = refused.get(id) ?? reasons.get(id);
    if (why !== undefined) rejections.push({ vmId: id, reasons: why });
  }
  return {
    placements,
    rejections,
    method: outcome.method,
    proven: outcome.proven,
    planRecord: {
      viewIndex: view.index,
      seed,
      mode: request.mode,
      kind: request.kind,
      scoring,
      vms: [...request.vms],
      method: outcome.method,
      placed: outcome.placed,
      searchSteps: outcome.steps,
      decisions: certify(arena, items, chosen, score, request.kind),
    },
  };
}

/** The VM's dedicated CPUs, or the reason why a failover went without them. */
function pinnedPlacement({ pinning, vm }: Item, i: number): Pick<PlannedPlacement, "cpus" | "unpinned"> {
  if (pinning === null) return {};
  const own = pinning(i);
  return own === null
    ? { unpinned: `no remaining node had ${formatCount(vm.definition.cpus, "CPU")} available for pinning, so the VM failed over unpinned` }
    : { cpus: [...own.cpus] };
}

/** Everything that a plan was made from. Explanations are derived from it. */
export interface Solution {
  readonly context: FilterContext;
  readonly arena: Arena;
  readonly items: readonly Item[];
  readonly score: Scorer;
  readonly scoring: Scoring;
  /** VMs that are not planned at all, each with the reason. */
  readonly refused: ReadonlyMap<string, PendingReason[]>;
  readonly outcome: Outcome;
}

/** Makes the decisions of `planPlacements`, and returns them with the numbers behind them. The arena is as the view has it. */
export function solve(view: View, request: PlanRequest, seed: string, usage: Usage = computeUsage(view), kept?: PlannerCache): Solution {
  const settings = getSettings(view);
  const scoring = request.scoring ?? settings["scheduler.scoring"];
  const pinning = request.kind === "recover" ? ("preferred" as const) : ("needed" as const);
  const context: FilterContext = { view, settings, request, usage, inFlight: request.inFlight, pinning };
  const arena = kept?.getArena(view, usage, request.inFlight) ?? buildArena(view, { usage, inFlight: request.inFlight });
  const { vms, refused } = admit(view, request);
  const items = buildItems(context, arena, vms, seed, kept?.getClasses(view));
  const score = selectScorer(scoring, settings, request.kind);
  const outcome = request.mode === "batch" ? planBatch(arena, items, score, request, scoring) : planOneByOne(arena, items, score, request);
  return { context, arena, items, score, scoring, refused, outcome };
}

export interface Outcome {
  attempt: Attempt;
  method: PlanMethod;
  proven: boolean;
  placed: { balanced: number; compact: number | null; search: number | null };
  steps: number;
}

/** The request's plannable VMs, deduplicated, and the reasons for the others. */
function admit(view: View, request: PlanRequest): { vms: Vm[]; refused: Map<string, PendingReason[]> } {
  const vms: Vm[] = [];
  const refused = new Map<string, PendingReason[]>();
  const seen = new Set<string>();
  for (const [k, vm] of lookupVms(view, request.vms).entries()) {
    const id = request.vms[k]!;
    if (seen.has(id)) continue;
    seen.add(id);
    const problem = vm === null ? { code: "vm-unknown", detail: `VM ${id} not found` } : checkPlannable(vm, request);
    if (problem !== null) refused.set(id, [{ ...problem, nodes: 0 }]);
    else if (vm !== null) vms.push(vm);
  }
  return { vms, refused };
}

function checkPlannable(vm: Vm, request: PlanRequest): { code: string; detail: string } | null {
  const name = vm.definition.name;
  if (vm.state === "deleted") return { code: "vm-unknown", detail: `${name} was deleted` };
  if (vm.desired.hold && request.manual !== true) return { code: "held", detail: `${name} is on hold until you start it` };
  if (request.kind === "start" && vm.claim !== null) return { code: "claimed", detail: `${name} is already placed` };
  if (request.kind === "migrate" && vm.claim === null) return { code: "not-running", detail: `${name} is not running on any node` };
  return null;
}

function buildItems(context: FilterContext, arena: Arena, vms: readonly Vm[], seed: string, known?: Map<string, RequestClass>): Item[] {
  const classOf = createClassifier(context, arena, known);
  const scorerFor = createVmScorers(context);
  const recovery = context.request.kind === "recover";
  const rank = ranksByPriority(vms);
  const sizes = new Map<string, number>();
  return vms.map((vm) => {
    const own = classOf(vm);
    const pinning = createPinning(context, arena, vm);
    const { memoryMib: memory, cpus } = getVmSize(vm);
    return {
      vm,
      memory,
      cpus,
      tie: tieBreaker(seed, vm),
      class: own,
      size: internKey(sizes, `${own.id} ${memory} ${cpus}`),
      rank: recovery ? (rank.get(vm.definition.ha.priority) ?? 0) : 0,
      groupId: listSameNodePolicies(context.view, vm)[0]?.id ?? null,
      overlay: createOverlay(context, arena, vm, own, pinning),
      pinning,
      score: scorerFor(vm),
    };
  });
}

function internKey(known: Map<string, number>, key: string): number {
  let found = known.get(key);
  if (found === undefined) known.set(key, (found = known.size));
  return found;
}

/** The order of the request; HA order for a recovery. */
function requestOrder(items: readonly Item[], request: PlanRequest): number[] {
  const order = items.map((_, k) => k);
  if (request.kind === "recover") order.sort((a, b) => compareHaOrder(items[a]!.vm, items[b]!.vm));
  return order;
}

function planOneByOne(arena: Arena, items: readonly Item[], score: Scorer, request: PlanRequest): Outcome {
  const attempt = placeGreedily(arena, items, requestOrder(items, request), score, request.kind);
  const placed = countPlaced(attempt);
  const proven = placed === items.length || withoutItems(arena, items, request, () => reachesBound(arena, items, attempt.value));
  return { attempt, method: "balanced", proven, placed: { balanced: placed, compact: null, search: null }, steps: 0 };
}

/** Places as many VMs as it can. When packing, it also uses as few nodes as it can. */
function planBatch(arena: Arena, items: readonly Item[], score: Scorer, request: PlanRequest, scoring: Scoring): Outcome {
  const best = placeMost(arena, items, score, request, scoring === "even" ? largestFirst(arena, items) : requestOrder(items, request));
  if (scoring !== "consolidate" || holdsCapacity(arena, items, request)) return best;
  const budget = request.searchSteps ?? DEFAULT_REPACK_STEPS;
  const packed = packOnFewestNodes(arena, items, best.attempt, compactOrder(items), leastAvailable, request.kind, budget);
  const attempt = topUp(arena, items, packed.attempt, leastAvailable, request.kind);
  const method = attempt === best.attempt ? best.method : "compact";
  return { ...best, attempt, method, proven: best.proven && packed.opened === packed.bound };
}

function placeMost(arena: Arena, items: readonly Item[], score: Scorer, request: PlanRequest, order: readonly number[]): Outcome {
  const balanced = placeGreedily(arena, items, order, score, request.kind);
  const outcome: Outcome = {
    attempt: balanced,
    method: "balanced",
    proven: true,
    placed: { balanced: countPlaced(balanced), compact: null, search: null },
    steps: 0,
  };
  if (countPlaced(balanced) === items.length) return outcome;

  const compact = placeGreedily(arena, items, compactOrder(items), leastAvailable, request.kind);
  outcome.placed.compact = countPlaced(compact);
  if (compareValues(compact.value, balanced.value) > 0) {
    outcome.attempt = compact;
    outcome.method = "compact";
  }
  const optimal = (): boolean => withoutItems(arena, items, request, () => reachesBound(arena, items, outcome.attempt.value));
  if (optimal()) return outcome;
  const better = improveByRepack(arena, items, outcome.attempt, request);
  if (compareValues(better.value, outcome.attempt.value) > 0) {
    outcome.attempt = better;
    outcome.method = "compact";
    outcome.placed.compact = countPlaced(better);
    if (optimal()) return outcome;
  }
  // When heavily oversubscribed, placing small VMs first places the most.
  const sparing = placeGreedily(arena, items, smallestFirst(arena, items), leastAvailable, request.kind);
  if (compareValues(sparing.value, outcome.attempt.value) > 0) {
    outcome.attempt = sparing;
    outcome.method = "compact";
    outcome.placed.compact = countPlaced(sparing);
    if (optimal()) return outcome;
  }
  outcome.proven = false;
  // The search does not know of policies between VMs.
  if (items.some((item) => item.overlay !== null)) return outcome;
  // The arena still holds the old claims of VMs that are to move, because a plan is applied one placement after the other.
  const result = search(arena, items, outcome.attempt.value, request.searchSteps ?? DEFAULT_SEARCH_STEPS);
  outcome.proven = result.complete && !holdsCapacity(arena, items, request);
  outcome.steps = result.steps;
  if (result.node !== null) {
    outcome.attempt = { order: compactOrder(items), node: result.node, scorers: [], value: attemptValue(items, result.node) };
    outcome.method = "search";
  }
  outcome.placed.search = countPlaced(outcome.attempt);
  return outcome;
}

/** Exchanges the attempt's VMs among their nodes, so that more of them fit. */
function improveByRepack(arena: Arena, items: readonly Item[], attempt: Attempt, request: PlanRequest): Attempt {
  if (holdsCapacity(arena, items, request)) return attempt;
  const node = repack(arena, items, attempt.node, request.searchSteps ?? DEFAULT_REPACK_STEPS);
  // VMs whose place depends on other VMs keep their node and their order.
  const bound = attempt.order.filter((k) => items[k]!.overlay !== null);
  const order = [...bound, ...compactOrder(items).filter((k) => items[k]!.overlay === null)];
  return topUp(arena, items, { order, node, scorers: [], value: attemptValue(items, node) }, leastAvailable, request.kind);
}

/** True if a requested VM holds capacity that another could use. The search cannot use it, because it does not order migrations. */
function holdsCapacity(arena: Arena, items: readonly Item[], request: PlanRequest): boolean {
  const held = new Set(items.flatMap((item) => listLiftedHolds(item, request.kind).map(({ nodeId }) => arena.indexOf.get(nodeId))));
  return items.some((item) => item.class.eligible.some((i) => held.has(i)));
}

/** Order by memory descending, vCPUs descending, then id. In a recovery this applies within one priority. */
function compactOrder(items: readonly Item[]): number[] {
  return items
    .map((_, k) => k)
    .sort((a, b) => {
      const left = items[a]!;
      const right = items[b]!;
      return left.rank - right.rank || right.memory - left.memory || right.cpus - left.cpus || compareNames(left.vm, right.vm);
    });
}

/** Sorts by HA order, then by descending mean share of cluster memory and vCPUs, so that small VMs even out the large ones. */
function largestFirst(arena: Arena, items: readonly Item[]): number[] {
  return bySize(arena, items, -1);
}

function smallestFirst(arena: Arena, items: readonly Item[]): number[] {
  return bySize(arena, items, 1);
}

function bySize(arena: Arena, items: readonly Item[], sign: 1 | -1): number[] {
  const sum = (which: number): number => copyColumn(arena, which).reduce((total, value) => total + value, 0);
  const memory = sum(MEMORY);
  const cpus = sum(CPUS);
  const part = (item: Item): number => sign * (item.memory / memory + item.cpus / cpus);
  return items
    .map((_, k) => k)
    .sort((a, b) => items[a]!.rank - items[b]!.rank || part(items[a]!) - part(items[b]!) || compareNames(items[a]!.vm, items[b]!.vm));
}

/** Prefers the node with the least free memory. */
const leastAvailable: Scorer = (arena, i) => arena.cells[i * WIDTH + LIMIT_MEMORY]! - arena.cells[i * WIDTH + USED_MEMORY]!;

/** Calls `run` while the items' own parts are out of the arena's sums. */
function withoutItems<T>(arena: Arena, items: readonly Item[], request: PlanRequest, run: () => T): T {
  const before = markArena(arena);
  for (const item of items) liftItem(arena, item, request.kind);
  const result = run();
  rewindArena(arena, before);
  return result;
}
