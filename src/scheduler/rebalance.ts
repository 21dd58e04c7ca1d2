/**
 * Plans live migrations that relieve overloaded nodes, and with consolidating scoring, that empty nodes. Pure: nothing is moved here.
 *
 * Each step starts from the result of those before it, and must be worth its cost in every interval of the measurements. So neither a burst nor a
 * load that has just ended causes one. See docs/explanation/scheduler.md#rebalancing.
 */
import { MIB } from "../base/units.ts";
import { assessDisruption } from "../model/disruption/assess.ts";
import { describeCost, findObstacle } from "../model/disruption/cost.ts";
import { listConnectionCosts } from "../model/disruption/vms.ts";
import type { Node } from "../model/node/node.ts";
import { computeUsage, copyUsage, nodeUsage, replaceVm, type Usage } from "../model/placement/capacity.ts";
import { getSettings } from "../model/placement/constraints.ts";
import { chooseCpus, isPinned, listPinnedCpus } from "../model/placement/cpu-pinning.ts";
import {
  averageLoads,
  computeGains,
  computeOverload,
  computeShare,
  getAllocatedLoads,
  getRecentMs,
  getThresholds,
  type Load,
  type Loads,
  mean,
  NodeLoad,
  type Pressure,
} from "../model/placement/load.ts";
import { findSourceBlocker } from "../model/placement/migration-blockers.ts";
import { listResting, type RebalanceMove, type RebalanceStep } from "../model/placement/rebalance.ts";
import { getToleranceGoal } from "../model/placement/tolerance.ts";
import type { View } from "../model/view.ts";
import { listClaimedVms, type Vm } from "../model/vm/vm.ts";
import { findPoolWithoutSpace, sumLocalDiskBytes, withoutHomeNode } from "../model/volume/disk-transfer.ts";
import { type FilterContext, preferenceTier, runFilters } from "./filters.ts";
import { checkTolerance, type ToleranceOptions } from "./tolerance/tolerance.ts";

export interface RebalanceOptions {
  /** Absent: even out the allocated memory and vCPUs. */
  measured?: { loads: Loads; nowMs: number } | undefined;
  /** The most that may be copied in total. */
  maxMib?: number | undefined;
  maxSteps?: number | undefined;
  /** The percentage points that a step must gain beyond its cost. */
  minGain?: number | undefined;
}

export interface RebalancePlan {
  steps: RebalanceStep[];
  /** The ready nodes. Their pressure is null if it is unknown. */
  nodes: { nodeId: string; isOverloaded: boolean; before: Pressure | null; after: Pressure | null }[];
}

const DEFAULTS = { maxSteps: 20, minGain: 1 };
/** Copying as much as a node's whole memory costs this many points. */
const COPY_COST = 20;
/** What it costs to reset a VM's outbound connections, in points. */
const CONNECTION_COST = 3;
/** What an empty node is worth, in points. */
const EMPTY_GAIN = 100;
/** Emptying a node leaves the others this far below the thresholds, so that a small rise in load does not undo it. */
const EMPTYING_MARGIN = 15;
/** For all failover checks of one plan. It takes some tenths of a second. */
const FAILOVER_BUDGET = 20_000_000;
/** The moves that one plan may rate, and the nodes that it may sort. This takes some tenths of a second too. */
const WORK_BUDGET = 100_000;
const TARGETS_AT_ONCE = 32;
const VERDICTS = ["protected", "unproven", "overcommitted"] as const;

export function rebalance(view: View, options: RebalanceOptions = {}): RebalancePlan {
  return new Rebalancer(view, options).run();
}

/** Checks a planned step against the current state. Returns the VM's dedicated CPUs on the target, or why it must not start. */
export function checkStep(view: View, { vmId, fromNodeId, toNodeId }: RebalanceStep): { cpus?: number[] } | string {
  const vm = view.vms.get(vmId);
  const target = view.nodes.get(toNodeId);
  if (vm?.claim?.nodeId !== fromNodeId || target === undefined) return "the VM or its target is no longer there";
  const draft = new Draft(view);
  const refusal = checkMovable(view, vm) ?? draft.tryMove(vm, target);
  const cpus = draft.view.vms.get(vmId)?.claim?.cpus;
  return refusal ?? (cpus === undefined ? {} : { cpus: [...cpus] });
}

/**
 * The real gain of each move, by its number: what undoing it would lose, under the load that was measured afterwards. Changes in load that the move
 * did not cause thus cancel out. A move whose VM or nodes were not measured is left out.
 */
export function measureGains(view: View, loads: Loads, moves: readonly RebalanceMove[]): Map<number, number> {
  const nodes = NodeLoad.list(view, loads);
  const thresholds = getThresholds(getSettings(view));
  const gains = new Map<number, number>();
  for (const { number, vmId, fromNodeId, toNodeId, reason } of moves.toReversed()) {
    const vm = loads.vms.get(vmId);
    const source = nodes.get(fromNodeId);
    const target = nodes.get(toNodeId);
    if (!vm || !source || !target || view.vms.get(vmId)?.claim?.nodeId !== toNodeId) continue;
    target.shift(vm, source);
    if (reason !== "empty") gains.set(number, mean(computeGains(thresholds, vm, source, target)));
    else gains.set(number, listClaimedVms(view, fromNodeId).length === 0 ? computeShare(vm, source) : 0);
  }
  return gains;
}

function checkMovable(view: View, vm: Vm): string | null {
  if (vm.definition.rebalance === "off" || vm.isCanary === true) return "the VM is excluded from rebalancing";
  if (vm.state !== "running" || view.tasksByObject.has(vm.id)) return "the VM is busy or not running";
  return findSourceBlocker(view, vm)?.detail ?? null;
}

/** A view in which VMs can be moved. */
class Draft {
  readonly view: View & { vms: Map<string, Vm>; claimsByNode: Map<string, ReadonlySet<string>>; usage: Usage };
  readonly #work = { left: FAILOVER_BUDGET };
  readonly #riskBefore: number;

  constructor(view: View) {
    const usage = copyUsage(view.usage ?? computeUsage(view));
    this.view = { ...view, vms: new Map(view.vms), claimsByNode: new Map(view.claimsByNode), usage };
    this.#riskBefore = this.#rateFailoverRisk();
  }

  /** Moves the VM, or returns why it cannot go there. */
  tryMove(vm: Vm, target: Node): string | null {
    const { view } = this;
    const request = { vms: [vm.id], mode: "one-by-one", kind: "migrate", live: true, scoring: null } as const;
    const context: FilterContext = { view, settings: getSettings(view), request, usage: view.usage, pinning: "needed" };
    const refusal = runFilters(context, withoutHomeNode(view, vm), target);
    if (refusal !== null) return refusal.detail;
    const obstacle = findObstacle(assessDisruption(view, { kind: "migrate-vm", vm, target }));
    if (obstacle !== undefined) return describeCost(obstacle);
    if (preferenceTier(context, vm, target) > preferenceTier(context, vm, view.nodes.get(vm.claim!.nodeId)!))
      return `the VM's policies prefer its current node to ${target.name}`;
    if (findPoolWithoutSpace(view, vm, target, "all") !== undefined) return `${target.name} has no space for the VM's local disks`;
    const cpus = isPinned(vm) ? chooseCpus(target, vm, listPinnedCpus(view, vm, target.id, undefined)) : null;
    this.put({ ...vm, homeNodeId: target.id, claim: { ...vm.claim!, nodeId: target.id, ...(cpus !== null && { cpus }) } });
    if (this.#rateFailoverRisk() <= this.#riskBefore) return null;
    this.put(vm);
    return `the capacity of ${target.name} is reserved for failover`;
  }

  put(vm: Vm): void {
    const { vms, claimsByNode, usage } = this.view;
    const before = vms.get(vm.id)!;
    const from = before.claim!.nodeId;
    const to = vm.claim!.nodeId;
    vms.set(vm.id, vm);
    replaceVm(usage, before, vm);
    claimsByNode.set(from, new Set([...(claimsByNode.get(from) ?? [])].filter((id) => id !== vm.id)));
    claimsByNode.set(to, new Set([...(claimsByNode.get(to) ?? []), vm.id]));
  }

  #rateFailoverRisk(): number {
    const goal = getToleranceGoal(getSettings(this.view));
    if (goal.nodes === 0 && !goal.zones) return 0;
    if (this.#work.left <= 0) return Infinity;
    const rate = (options: ToleranceOptions): number =>
      VERDICTS.indexOf(checkTolerance(this.view, goal, { ...options, first: true, work: this.#work }).verdict);
    const risk = rate({});
    // A VM that is lost wherever the others run must not hide what a move takes from them.
    return VERDICTS[risk] === "overcommitted" ? risk + rate({ blame: new Set() }) : risk;
  }
}

interface Movable {
  vm: Vm;
  loads: readonly Load[];
  copyMib: number;
  /** In percentage points, like a gain. */
  cost: number;
}

class Rebalancer {
  readonly #options: RebalanceOptions;
  readonly #draft: Draft;
  readonly #loads: Loads;
  /** The ready nodes whose load is known. */
  readonly #nodes: NodeLoad[];
  readonly #thresholds: Pressure;
  readonly #isPacking: boolean;
  /** VMs that may not move, which includes those that this plan has moved, and nodes that may not receive any. */
  readonly #resting: Set<string>;
  readonly #steps: RebalanceStep[] = [];
  #work = 0;

  constructor(view: View, options: RebalanceOptions) {
    const { measured } = options;
    const settings = getSettings(view);
    this.#options = options;
    this.#draft = new Draft(view);
    this.#loads = measured?.loads ?? getAllocatedLoads(view);
    this.#resting = measured === undefined ? new Set() : listResting(view, measured.nowMs);
    const changing = measured === undefined ? new Set() : listChangingNodes(view, measured.nowMs - getRecentMs(settings));
    this.#nodes = [...NodeLoad.list(view, this.#loads).values()].filter(({ node }) => node.state === "ready" && !changing.has(node.id));
    this.#thresholds = measured === undefined ? averageLoads(this.#nodes.map(getPressure)) : getThresholds(settings);
    this.#isPacking = measured !== undefined && settings["scheduler.scoring"] === "consolidate";
  }

  run(): RebalancePlan {
    const before = new Map(this.#nodes.map((one) => [one.node.id, getPressure(one)]));
    const overloaded = new Set(this.#nodes.filter((one) => this.#getLastingOverload(one) > 0));
    const overloadedIds = new Set([...overloaded].map(({ node }) => node.id));
    while (overloaded.size > 0 && this.#canContinue()) {
      const worst = [...overloaded].reduce((a, b) => (this.#getLastingOverload(b) > this.#getLastingOverload(a) ? b : a));
      if (!this.#relieve(worst)) overloaded.delete(worst);
    }
    if (this.#isPacking && this.#steps.length === 0) this.#sortByAllocation().some((source) => this.#canContinue() && this.#empty(source));
    const after = new Map(this.#nodes.map((one) => [one.node.id, getPressure(one)]));
    const ready = [...this.#draft.view.nodes.values()].filter(({ state, witness }) => state === "ready" && witness !== true);
    const nodes = ready
      .toSorted((a, b) => (a.name < b.name ? -1 : 1))
      .map(({ id }) => ({ nodeId: id, isOverloaded: overloadedIds.has(id), before: before.get(id) ?? null, after: after.get(id) ?? null }));
    return { steps: this.#steps, nodes };
  }

  /** Plans the step away from this node that gains most beyond its cost. Returns false if there is none. */
  #relieve(source: NodeLoad): boolean {
    const best = this.#findBestMove(source);
    if (best === undefined) return false;
    const pressure = getPressure(source);
    const resource = pressure.cpu - this.#thresholds.cpu > pressure.memory - this.#thresholds.memory ? "cpu" : "memory";
    const reason = this.#options.measured === undefined ? "even" : resource;
    this.#addStep(best.movable, source, best.target, { reason, percent: pressure[resource], gain: best.gain });
    return true;
  }

  #findBestMove(source: NodeLoad): { movable: Movable; target: NodeLoad; gain: number } | undefined {
    const { minGain = DEFAULTS.minGain } = this.#options;
    const movables = this.#listMovable(source).filter(({ copyMib }) => copyMib <= this.#getMibLeft());
    // Targets that stay below the thresholds gain the same, so their order decides.
    const all = (this.#isPacking ? this.#sortByAllocation().toReversed() : this.#sortByPressure()).filter(
      (one) => one !== source && !this.#resting.has(one.node.id),
    );
    for (let at = 0; at < all.length && this.#canContinue(); at += TARGETS_AT_ONCE) {
      const targets = all.slice(at, at + TARGETS_AT_ONCE);
      this.#work += movables.length * targets.length;
      const candidates = movables.flatMap((movable) =>
        targets.flatMap((target) => {
          const gain = Math.min(...computeGains(this.#thresholds, movable.loads, source, target));
          return gain - movable.cost > minGain ? [{ movable, target, gain }] : [];
        }),
      );
      const best = candidates
        .toSorted((a, b) => b.gain - b.movable.cost - (a.gain - a.movable.cost))
        .find(({ movable, target }) => this.#hasMemory(movable, source, target) && this.#draft.tryMove(movable.vm, target.node) === null);
      // If no move was worth trying, one to a busier target is not either.
      if (best !== undefined || (candidates.length === 0 && !this.#isPacking)) return best;
    }
    return undefined;
  }

  /** A node that runs out of memory kills VMs, so no gain in CPU justifies that. */
  #hasMemory({ loads }: Movable, source: NodeLoad, target: NodeLoad): boolean {
    const limit = Math.max(this.#thresholds.memory, getPressure(source).memory);
    return this.#options.measured === undefined || target.pressures(loads).every(({ memory }) => memory <= limit);
  }

  /** Plans steps for all VMs of the node, or none. They only go to fuller nodes, so emptying cannot form a cycle either. */
  #empty(source: NodeLoad): boolean {
    const nodes = this.#sortByAllocation();
    const targets = nodes
      .slice(nodes.indexOf(source) + 1)
      .filter(({ node }) => !this.#resting.has(node.id))
      .toReversed();
    const all = this.#listMovable(source).toSorted((a, b) => b.vm.definition.memoryMib - a.vm.definition.memoryMib);
    const isWorthIt = all.reduce((sum, { cost }) => sum + cost, 0) < EMPTY_GAIN;
    if (all.length === 0 || all.length < nodeUsage(this.#draft.view.usage, source.node.id).vms || !isWorthIt) return false;
    const limits = { cpu: this.#thresholds.cpu - EMPTYING_MARGIN, memory: this.#thresholds.memory - EMPTYING_MARGIN };
    const moved: { movable: Movable; target: NodeLoad }[] = [];
    for (const movable of all) {
      this.#work += targets.length;
      const target = targets.find(
        (one) => computeOverload(limits, ...one.pressures(movable.loads)) === 0 && this.#draft.tryMove(movable.vm, one.node) === null,
      );
      if (target === undefined) break;
      source.shift(movable.loads, target);
      moved.push({ movable, target });
    }
    for (const { movable, target } of moved) target.shift(movable.loads, source);
    if (moved.length < all.length) {
      for (const { movable } of moved) this.#draft.put(movable.vm);
      return false;
    }
    // If a limit cuts the list short, the next plan continues with this node, which is then emptier still.
    for (const { movable, target } of moved) {
      if (!this.#hasStepsLeft() || movable.copyMib > this.#getMibLeft()) break;
      const gain = computeShare(movable.loads, source);
      this.#addStep(movable, source, target, { reason: "empty", percent: getPressure(source).memory, gain });
    }
    return true;
  }

  #listMovable(source: NodeLoad): Movable[] {
    const { view } = this.#draft;
    const vms = listClaimedVms(view, source.node.id).toSorted((a, b) => a.number - b.number || (a.id < b.id ? -1 : 1));
    return vms.flatMap((vm) => {
      const loads = this.#loads.vms.get(vm.id);
      if (loads === undefined || this.#resting.has(vm.id) || checkMovable(view, vm) !== null) return [];
      // Huge pages are no part of a load, but they are copied like any other memory.
      const memoryMib = vm.definition.hugePages === true ? vm.definition.memoryMib : averageLoads(loads).memory;
      const copyMib = Math.round(memoryMib + sumLocalDiskBytes(view, vm) / MIB);
      const connectionCost = listConnectionCosts(view, vm).length > 0 ? CONNECTION_COST : 0;
      return [{ vm, loads, copyMib, cost: (COPY_COST * copyMib) / source.node.info!.memoryMib + connectionCost }];
    });
  }

  #addStep(movable: Movable, source: NodeLoad, target: NodeLoad, why: Pick<RebalanceStep, "reason" | "percent" | "gain">): void {
    source.shift(movable.loads, target);
    this.#resting.add(movable.vm.id);
    this.#steps.push({ vmId: movable.vm.id, fromNodeId: source.node.id, toNodeId: target.node.id, ...why, copyMib: movable.copyMib });
  }

  #getLastingOverload(node: NodeLoad): number {
    return Math.min(...node.pressures().map((pressure) => computeOverload(this.#thresholds, pressure)));
  }

  #sortByPressure(): NodeLoad[] {
    this.#work += this.#nodes.length;
    return sortBy(this.#nodes, (one) => Math.max(...one.pressures().map(({ cpu, memory }) => Math.hypot(cpu, memory))));
  }

  #sortByAllocation(): NodeLoad[] {
    this.#work += this.#nodes.length;
    return sortBy(this.#nodes, ({ node }) => nodeUsage(this.#draft.view.usage, node.id).memoryMib);
  }

  #canContinue(): boolean {
    return this.#work < WORK_BUDGET && this.#hasStepsLeft();
  }

  #hasStepsLeft(): boolean {
    return this.#steps.length < (this.#options.maxSteps ?? DEFAULTS.maxSteps);
  }

  #getMibLeft(): number {
    return this.#steps.reduce((left, { copyMib }) => left - copyMib, this.#options.maxMib ?? Infinity);
  }
}

/** The nodes whose measurements do not show all of their VMs yet, or still show one that rebalancing has moved away. */
function listChangingNodes(view: View, sinceMs: number): Set<string> {
  const sources = [...view.rebalanceMoves.values()].filter(({ state, atMs }) => state === "measuring" && atMs > sinceMs);
  const ids = new Set(sources.map(({ fromNodeId }) => fromNodeId));
  for (const { claim, migration } of view.vms.values()) {
    if (claim !== null && (claim.sinceMs > sinceMs || migration !== undefined)) ids.add(claim.nodeId);
    if (migration !== undefined) ids.add(migration.claim.nodeId);
  }
  return ids;
}

function getPressure(node: NodeLoad): Pressure {
  return averageLoads(node.pressures());
}

function sortBy<T>(items: readonly T[], getKey: (item: T) => number): T[] {
  const keys = new Map(items.map((item) => [item, getKey(item)]));
  return items.toSorted((a, b) => keys.get(a)! - keys.get(b)!);
}
