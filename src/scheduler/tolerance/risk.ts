/**
 * What each node's failure would displace, and what can be decided about it without the planner, by arithmetic and one
 * quick packing heuristic. Valid for one decision, within which views differ only in the VMs that were started, so the
 * displaced VMs and the fixed filters' results stay the same. Pure.
 */
import { getNodeLimits, nodeUsage, computeUsage, findCpuStep } from "../../model/placement/capacity.ts";
import { isPinned } from "../../model/placement/cpu-pinning.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { needsScarceHardware } from "../../model/placement/huge-pages.ts";
import { isInterVmPolicy, isHardPolicy, listVmPolicies } from "../../model/placement/policy.ts";
import { listDisplacedVms, listVmsAtRisk, type Shortfall } from "../../model/placement/tolerance.ts";
import type { View } from "../../model/view.ts";
import { getVmSize, type Vm } from "../../model/vm/vm.ts";
import { type Arena, buildArena } from "../arena.ts";
import { explainShortfall, type FreeCapacity, type SizedItem } from "../batch/infeasibility.ts";
import { createClassifier, type RequestClass } from "../items.ts";
import type { PlanRequest } from "../types.ts";
import { compareNames } from "../items.ts";

/** A machine-independent budget, in evaluations of one node for one VM. Each takes a few nanoseconds. */
export interface WorkBudget {
  left: number;
}

interface Demand {
  memory: number;
  cpus: number;
}

/** The VMs that are lost with one node, and their sum. */
interface NodeExposure extends Demand {
  /** In the order in which they are packed. */
  readonly vms: readonly SizedItem[];
  /** For each class, the most memory and the most vCPUs that one of its VMs needs. */
  readonly kinds: ReadonlyMap<RequestClass, Demand>;
  /** True if the place of one of the VMs depends on other VMs. Arithmetic then proves nothing. */
  readonly bound: boolean;
  /** True if a VM prefers some nodes to others. Then only the planner can choose. */
  readonly ranked: boolean;
}

/** `cpuStep`: see `findCpuStep`. */
type FreeSpace = FreeCapacity & { cpuStep: number };

export class RiskModel {
  readonly #limited: boolean;
  readonly #cpuStep: number;
  readonly #view: View;
  readonly #arena: Arena;
  readonly #classify: (vm: Vm) => RequestClass;
  readonly #classes = new WeakMap<Vm, RequestClass>();
  readonly #displaced: NodeExposure | null;
  readonly #exposures = new Map<string, { claims: ReadonlySet<string> | undefined; dying: NodeExposure }>();

  constructor(view: View) {
    this.#view = view;
    const settings = getSettings(view);
    const usage = view.usage ?? computeUsage(view);
    this.#limited = settings["scheduler.cpuRatio"] > 0;
    this.#cpuStep = this.#limited ? findCpuStep(view) : 1;
    this.#arena = buildArena(view, { usage });
    const request: PlanRequest = { vms: [], mode: "batch", kind: "recover", scoring: null };
    this.#classify = createClassifier({ view, settings, request, usage, pinning: "preferred" }, this.#arena);
    const homeless = listDisplacedVms(view);
    this.#displaced = homeless.length === 0 ? null : this.#buildExposure(homeless);
  }

  /** The headroom in a later view, which differs from the original only in started VMs. */
  headroom(view: View, work: WorkBudget): Headroom {
    const settings = getSettings(view);
    const usage = view.usage ?? computeUsage(view);
    const nodes = this.#arena.nodes.length;
    const free = { memory: new Float64Array(nodes), cpus: new Float64Array(nodes), cpuStep: this.#cpuStep };
    for (const [i, node] of this.#arena.nodes.entries()) {
      const used = nodeUsage(usage, node.id);
      const limits = getNodeLimits(node, settings, used.exclusiveCpus);
      free.memory[i] = limits.memoryMib - used.memoryMib;
      free.cpus[i] = limits.cpus - used.cpus;
    }
    work.left -= 10 * nodes;
    return new Headroom(this.#arena, this.#limited, free, this.#displaced, (nodeId) => this.#exposure(view, nodeId, work), work);
  }

  /** Comparing references is enough: within a decision, a node's claims change only by a new set. */
  #exposure(view: View, nodeId: string, work: WorkBudget): NodeExposure {
    const claims = view.claimsByNode.get(nodeId);
    const known = this.#exposures.get(nodeId);
    if (known !== undefined && known.claims === claims) return known.dying;
    const dying = this.#buildExposure(listVmsAtRisk(view, nodeId));
    work.left -= 20 * dying.vms.length;
    this.#exposures.set(nodeId, { claims, dying });
    return dying;
  }

  #buildExposure(vms: readonly Vm[]): NodeExposure {
    const sum = { memory: 0, cpus: 0, bound: false, ranked: false };
    const kinds = new Map<RequestClass, Demand>();
    const lost: SizedItem[] = [];
    for (const vm of vms) {
      const { memoryMib: memory, cpus } = getVmSize(vm);
      const own = this.#classFor(vm);
      sum.memory += memory;
      sum.cpus += cpus;
      const others = listVmPolicies(this.#view, vm.id).filter(isInterVmPolicy);
      sum.bound ||= (this.#limited && isPinned(vm)) || needsScarceHardware(vm) || others.some(isHardPolicy);
      sum.ranked ||= own.tiers !== null || isPinned(vm) || others.length > 0;
      widen(kinds, own, { memory, cpus });
      lost.push({ vm, memory, cpus, class: own });
    }
    return { ...sum, kinds, vms: lost.sort(byPriorityAndSize) };
  }

  #classFor(vm: Vm): RequestClass {
    let found = this.#classes.get(vm);
    if (found === undefined) {
      found = this.#classify(vm.desired.nodeId === null ? vm : { ...vm, desired: { ...vm.desired, nodeId: null } });
      this.#classes.set(vm, found);
    }
    return found;
  }
}

/** The free capacity in one view, and whether it covers failures. */
export class Headroom {
  readonly #arena: Arena;
  readonly #limited: boolean;
  readonly #free: FreeSpace;
  readonly #displaced: NodeExposure | null;
  readonly #exposure: (nodeId: string) => NodeExposure;
  readonly #work: WorkBudget;
  /** Total free capacity of all nodes that accept VMs. */
  readonly #totalFree: Demand = { memory: 0, cpus: 0 };

  constructor(
    arena: Arena,
    limited: boolean,
    free: FreeSpace,
    homeless: NodeExposure | null,
    dyingWith: (nodeId: string) => NodeExposure,
    work: WorkBudget,
  ) {
    this.#arena = arena;
    this.#limited = limited;
    this.#free = free;
    this.#displaced = homeless;
    this.#exposure = dyingWith;
    this.#work = work;
    for (const { id } of arena.nodes) for (const what of ["memory", "cpus"] as const) this.#totalFree[what] += this.#freeOn(id, what);
  }

  affectedVms(lost: readonly string[]): Vm[] {
    return this.#exposures(lost).flatMap(({ vms }) => vms.map(({ vm }) => vm));
  }

  /** Order in which losses are looked at: nodes with bound VMs first, then by the memory that would be lost. */
  weight(nodeId: string): number {
    const { bound, memory } = this.#exposure(nodeId);
    return (bound ? 2 ** 40 : 0) + memory;
  }

  /** Returns the worst failure of `count` of these nodes that leaves too little total memory or vCPUs, or null. */
  worstBySum(among: readonly string[], count: number, blame: ReadonlySet<string> | undefined): Shortfall | null {
    for (const what of this.#limited ? (["memory", "cpus"] as const) : (["memory"] as const)) {
      const price = new Map(among.map((id) => [id, this.#exposure(id)[what] + this.#freeOn(id, what)]));
      const lost = among.toSorted((a, b) => price.get(b)! - price.get(a)! || (a < b ? -1 : 1)).slice(0, count);
      const short = this.checkTotals(lost, null, blame);
      if (short !== null) return short;
    }
    return null;
  }

  /** A bound that needs no plan: checks the remaining nodes' total memory and vCPUs. Null if both suffice. */
  checkTotals(lost: readonly string[], zone: string | null, blame: ReadonlySet<string> | undefined): Shortfall | null {
    this.#work.left -= 2 * lost.length;
    for (const resource of this.#limited ? (["memory", "cpus"] as const) : (["memory"] as const)) {
      let needed = this.#displaced?.[resource] ?? 0;
      let available = this.#totalFree[resource];
      for (const id of lost) {
        needed += this.#exposure(id)[resource];
        available -= this.#freeOn(id, resource);
      }
      if (needed <= available) continue;
      const vms = this.#affectedItems(lost, blame);
      needed = vms.reduce((sum, one) => sum + one[resource], 0);
      if (needed > available) return { lost, zone, kind: "sum", vmIds: vms.map(({ vm }) => vm.id), resource, needed, available, size: 0 };
    }
    return null;
  }

  /** True if losing `all` plus any `more` of `among` leaves enough capacity, wherever each VM goes. See `validateCapacity`. */
  survives(all: readonly string[], among: readonly string[], more: number): boolean {
    const certain = this.#exposures(all);
    const perhaps = among.map(this.#exposure);
    this.#work.left -= 30 * (certain.length + perhaps.length);
    if (certain.some(({ bound }) => bound) || perhaps.some(({ bound }) => bound)) return false;
    const worst = (of: keyof Demand): number =>
      certain.reduce((total, one) => total + one[of], 0) +
      largest(
        perhaps.map((one) => one[of]),
        more,
      );
    const memory = worst("memory");
    const cpus = worst("cpus");
    const kinds = new Map<RequestClass, Demand>();
    for (const dying of [...certain, ...perhaps]) for (const [own, need] of dying.kinds) widen(kinds, own, need);
    for (const [own, need] of kinds) if (!this.#suffices(own, need, memory, cpus, all, among, more)) return false;
    return true;
  }

  /**
   * Places every VM displaced by a failure, with the order and choice of the planner's compact pass. Null if a VM is left over, or if the choice needs
   * the full planner. With `blame`, VMs that no remaining node may take are ignored unless they are blamed themselves.
   */
  findPlacements(lost: readonly string[], blame: ReadonlySet<string> | undefined): [vmId: string, nodeId: string][] | null {
    const of = this.#exposures(lost);
    if (of.some(({ bound, ranked }) => bound || ranked)) return null;
    const memory = this.#free.memory.slice();
    for (const i of this.#indexes(lost)) if (i !== undefined) memory[i] = -1;
    const cpus = this.#free.cpus.slice();
    const moves: [string, string][] = [];
    let best = -1;
    let before: SizedItem | null = null;
    for (const one of this.#affectedItems(lost, blame)) {
      const { eligible } = one.class;
      // The previous VM's node is now even fuller, so it is also the choice for an identical VM, as long as that fits.
      const alike = before?.class === one.class && before.memory === one.memory && (!this.#limited || before.cpus === one.cpus);
      if (!alike || best === -1 || memory[best]! < one.memory || cpus[best]! < one.cpus) {
        best = -1;
        for (let k = 0; k < eligible.length; k++) {
          const i = eligible[k]!;
          if (memory[i]! >= one.memory && cpus[i]! >= one.cpus && (best === -1 || memory[i]! < memory[best]!)) best = i;
        }
        this.#work.left -= eligible.length;
      }
      this.#work.left -= 10;
      if (best === -1) return null;
      before = one;
      memory[best]! -= one.memory;
      cpus[best]! -= one.cpus;
      moves.push([one.vm.id, this.#arena.nodes[best]!.id]);
    }
    return moves;
  }

  /** Why a loss cannot be survived, by the bounds that need no plan; null if they do not show it. */
  findShortfall(lost: readonly string[], zone: string | null, blame: ReadonlySet<string> | undefined): Shortfall | null {
    const of = this.#exposures(lost);
    if (of.some(({ bound }) => bound)) return null;
    const vms = this.#affectedItems(lost, blame);
    const gone = this.#indexes(lost);
    const classes = new Map<RequestClass, RequestClass>();
    for (const { class: own } of vms)
      if (!classes.has(own)) classes.set(own, { ...own, eligible: own.eligible.filter((i) => !gone.has(i)) });
    this.#work.left -= 8 * vms.length + 8 * classes.size * this.#arena.nodes.length;
    const items = vms.map((one) => ({ ...one, class: classes.get(one.class)! }));
    const why = explainShortfall(this.#free, items, false);
    return why === null ? null : { lost, zone, ...why };
  }

  #affectedItems(lost: readonly string[], blame: ReadonlySet<string> | undefined): SizedItem[] {
    const of = this.#exposures(lost);
    // The list of each node is sorted already, so this sort only merges them.
    const all = of.length === 1 ? [...of[0]!.vms] : of.flatMap(({ vms }) => vms).sort(byPriorityAndSize);
    if (blame === undefined) return all;
    const gone = this.#indexes(lost);
    return all.filter(({ vm, class: { eligible } }) => blame.has(vm.id) || eligible.some((i) => !gone.has(i)));
  }

  #exposures(lost: readonly string[]): NodeExposure[] {
    const dying = lost.map(this.#exposure);
    return this.#displaced === null ? dying : [this.#displaced, ...dying];
  }

  #indexes(lost: readonly string[]): Set<number | undefined> {
    return new Set(lost.map((id) => this.#arena.indexOf.get(id)));
  }

  #freeOn(nodeId: string, of: keyof Demand): number {
    const i = this.#arena.indexOf.get(nodeId);
    const node = i === undefined ? undefined : this.#arena.nodes[i]!;
    return i === undefined || node?.state !== "ready" || node.witness === true ? 0 : Math.max(0, this.#free[of][i]!);
  }

  #suffices(
    { eligible }: RequestClass,
    need: Demand,
    memory: number,
    cpus: number,
    all: readonly string[],
    among: readonly string[],
    more: number,
  ): boolean {
    this.#work.left -= 5 * (eligible.length + among.length);
    // Ask for a little more than needed. The checker adds up in another order, and must come to the same answer.
    const enough = (this.#limited ? 2 : 1) + 1e-6;
    const shares = new Float64Array(this.#arena.nodes.length);
    const gone = this.#indexes(all);
    let left = 0;
    for (const i of eligible) {
      if (gone.has(i)) continue;
      const a = this.#free.memory[i]! - need.memory + 1;
      const b = this.#free.cpus[i]! - need.cpus + this.#free.cpuStep;
      if (a <= 0 || b <= 0) continue;
      left += shares[i] = Math.min(a / memory, this.#limited ? b / cpus : Number.POSITIVE_INFINITY);
      // Unless more nodes fail, the sum only grows.
      if (more === 0 && left >= enough) return true;
    }
    left -= largest(
      among.map((id) => shares[this.#arena.indexOf.get(id) ?? -1] ?? 0),
      more,
    );
    return left >= enough;
  }
}

/** The order of the planner's compact pass. */
function byPriorityAndSize(a: SizedItem, b: SizedItem): number {
  return b.vm.definition.ha.priority - a.vm.definition.ha.priority || b.memory - a.memory || b.cpus - a.cpus || compareNames(a.vm, b.vm);
}

function widen(kinds: Map<RequestClass, Demand>, own: RequestClass, { memory, cpus }: Demand): void {
  const known = kinds.get(own);
  kinds.set(own, known === undefined ? { memory, cpus } : { memory: Math.max(known.memory, memory), cpus: Math.max(known.cpus, cpus) });
}

function largest(values: readonly number[], count: number): number {
  if (count === 0) return 0;
  if (count === 1) return values.reduce((max, one) => Math.max(max, one), 0);
  return values
    .toSorted((a, b) => b - a)
    .slice(0, count)
    .reduce((sum, one) => sum + one, 0);
}
