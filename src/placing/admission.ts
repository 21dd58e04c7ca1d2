/**
 * Plans new VMs so that the cluster can still survive failures (HA-16). Each plan is checked as if it were already
 * carried out. If VMs would provably make some loss impossible to survive, they are planned again without the nodes where
 * they do so. If a loss is only not shown to be survivable, the VMs are let through. Recovery is never held back. Pure;
 * called by the loop on the leader, and by what-if. docs/design/013-admission.md.
 */
import { usageOf } from "../model/placement/capacity.ts";
import { hash32 } from "../model/hash.ts";
import { checkPlacement, settingsOf } from "../model/placement/placement.ts";
import { goalOf } from "../model/placement/tolerance.ts";
import type { Impossible } from "../model/placement/tolerance.ts";
import { describeImpossible } from "../model/placement/tolerance-text.ts";
import { vdcOf } from "../model/vdc.ts";
import type { View } from "../model/view.ts";
import type { Vm } from "../model/vm.ts";
import type { Kept } from "../scheduler/kept.ts";
import { plan } from "../scheduler/plan.ts";
import { Risk } from "../scheduler/risk.ts";
import type { Work } from "../scheduler/risk.ts";
import { isImpossible, lossOf, toleranceOf } from "../scheduler/tolerance.ts";
import type { Tolerance } from "../scheduler/tolerance.ts";
import type { Plan, PlanRequest, PlannedPlacement, Reserve } from "../scheduler/types.ts";
import { Supposed } from "./supposed.ts";

export interface Admitted {
  plan: Plan;
  /** The request as it was planned in the end, with the nodes that were closed to VMs. */
  request: PlanRequest;
  /** Tolerance of the cluster with the plan carried out; null if nothing had to be checked. */
  tolerance: Tolerance | null;
}

export interface AdmissionOptions {
  kept?: Kept | undefined;
  /** Placements that were proposed and are not applied yet. */
  promised?: readonly PlannedPlacement[];
}

/**
 * Limits of work for one plan in all its rounds: `LOOKING` to check whether all losses are survived, `BLAMING` to find which VMs are too many, and
 * on which nodes. Together they take some tens of milliseconds of the leader's main thread.
 */
const LOOKING = 1_500_000;
const BLAMING = 1_000_000;
/** How often a plan may be made again, each time without the placements that the check refused. */
const ROUNDS = 6;
/** Places that are tried once more, one by one, for VMs that were refused. */
const REOPENED = 16;
/** Kinds of refused VMs for which all nodes are checked, in each round. For further kinds only the planned node is closed. */
const KINDS = 4;

export function planWithReserve(view: View, request: PlanRequest, seed: string, options: AdmissionOptions = {}): Admitted {
  const goal = goalOf(settingsOf(view));
  const make = (reserve: readonly Reserve[]): Admitted => {
    const whole = reserve.length === 0 ? request : { ...request, reserve };
    return { plan: plan(view, whole, seed, view.usage ?? usageOf(view), options.kept), request: whole, tolerance: null };
  };
  let made = make([]);
  if (request.kind !== "start" || (goal.nodes === 0 && !goal.zones)) return made;
  const reserve: Reserve[] = [];
  const work: Work = { left: LOOKING };
  const blaming: Work = { left: BLAMING };
  const risk = new Risk(new Supposed(view, options.promised ?? []).view);
  const look = (after: View, blame: ReadonlySet<string>): Tolerance =>
    toleranceOf(after, goal, { first: true, plans: Infinity, work, blame, risk });
  for (let round = 0; ; round++) {
    const supposed = new Supposed(view, options.promised ?? []);
    const asked = made.plan.placements.filter(({ vmId }) => !hasRunBefore(view.vms.get(vmId)));
    supposed.place(made.plan.placements);
    const tolerance = asked.length === 0 ? null : look(supposed.view, new Set(asked.map(({ vmId }) => vmId)));
    const impossible = tolerance?.impossible[0];
    if (impossible === undefined) {
      const more =
        reserve.length === 0
          ? null
          : reopened(supposed, made.plan, reserve, seed, (after, blame) => (work.left > 0 ? look(after, blame) : null));
      if (more === null) return { ...made, tolerance };
      const again = make(more);
      const all = new Supposed(view, [...(options.promised ?? []), ...again.plan.placements]);
      const after = look(all.view, new Set(again.plan.placements.map(({ vmId }) => vmId)));
      return after.impossible.length === 0 ? { ...again, tolerance: after } : { ...made, tolerance };
    }
    supposed.unplace(asked);
    // Too much was asked for at once. Half of the VMs wait for the next plan, then half of the rest, until the remaining ones pass.
    if (round >= ROUNDS || blaming.left <= 0) reserve.push(untilNextPlan(supposed.view, asked.slice(asked.length >> 1), impossible));
    else reserve.push(...new Blame(supposed, impossible, risk, blaming).of(asked));
    made = make(merged(reserve));
  }
}

/**
 * A VM may have been refused only because of other VMs that were refused later themselves. So some of the waiting VMs are checked once more, one
 * after the other, beside the plan. Returns the exclusions with one node reopened for each VM that fits, or null if none fits. The seed decides who
 * is checked first, so that it is not always the same VMs that are left out.
 */
function reopened(
  supposed: Supposed,
  { rejections }: Plan,
  reserve: readonly Reserve[],
  seed: string,
  look: (view: View, blame: ReadonlySet<string>) => Tolerance | null,
): Reserve[] | null {
  const { view } = supposed;
  const refused = new Set(reserve.flatMap(({ vms }) => vms));
  const waiting = rejections.map(({ vmId }) => vmId).filter((id) => refused.has(id));
  const fitted = new Map<string, string>();
  let tries = REOPENED;
  for (const vmId of waiting.toSorted((a, b) => hash32(`${seed}/${a}`) - hash32(`${seed}/${b}`))) {
    for (const node of view.nodes.values()) {
      const vm = view.vms.get(vmId);
      if (vm === undefined || checkPlacement(view, vm, node, { usage: view.usage }) !== null) continue;
      if (tries-- <= 0) return fitted.size === 0 ? null : opened(view, reserve, fitted);
      const there = [{ vmId, nodeId: node.id }];
      supposed.place(there);
      if (look(view, new Set([vmId]))?.impossible.length === 0) {
        fitted.set(vmId, node.id);
        break;
      }
      supposed.unplace(there);
    }
  }
  return fitted.size === 0 ? null : opened(view, reserve, fitted);
}

/** Opens to each of these VMs the one node on which it fits, and closes all others to it. */
function opened(view: View, reserve: readonly Reserve[], fitted: ReadonlyMap<string, string>): Reserve[] {
  const rest = reserve.map((one) => ({ ...one, vms: one.vms.filter((id) => !fitted.has(id)) })).filter(({ vms }) => vms.length > 0);
  const own = [...fitted].map(([vmId, nodeId]): Reserve => {
    const why = reserve.find(({ vms }) => vms.includes(vmId))?.why ?? "";
    return { vms: [vmId], nodes: readyNodes(view).filter((id) => id !== nodeId), why };
  });
  return merged([...rest, ...own]);
}

/** The room of such a VM was already counted when it ran before. After its guest died, it only comes back. */
function hasRunBefore(vm: Vm | undefined): boolean {
  return vm !== undefined && vm.failures > 0;
}

/** Finds the VMs of a plan for which one loss leaves no room, and the nodes on which that is so. */
class Blame {
  readonly #supposed: Supposed;
  readonly #impossible: Impossible;
  readonly #risk: Risk;
  readonly #work: Work;
  readonly #closed = new Map<string, Reserve & { vms: string[] }>();

  constructor(supposed: Supposed, impossible: Impossible, risk: Risk, work: Work) {
    this.#supposed = supposed;
    this.#impossible = impossible;
    this.#risk = risk;
    this.#work = work;
  }

  of(asked: readonly PlannedPlacement[]): Reserve[] {
    this.#admit(asked);
    return [...this.#closed.values()].filter(({ vms }) => vms.length > 0);
  }

  /** Halves the list until single VMs are found that are too much. VMs that passed before keep their room. */
  #admit(asked: readonly PlannedPlacement[]): void {
    const open = asked.filter((one) => !this.#isClosed(one));
    if (open.length === 0) return;
    this.#supposed.place(open);
    const why = this.#whyNot();
    if (why === null) return;
    this.#supposed.unplace(open);
    if (open.length > 1) {
      this.#admit(open.slice(0, open.length >> 1));
      this.#admit(open.slice(open.length >> 1));
    } else this.#close(open[0]!, why);
  }

  #isClosed(one: PlannedPlacement): boolean {
    const known = this.#closed.get(this.#kindOf(one.vmId));
    if (known?.nodes.includes(one.nodeId) !== true) return false;
    known.vms.push(one.vmId);
    return true;
  }

  /** Closes the nodes on which this VM is too much. The answer holds for all VMs of its kind, because further ones find even less room. */
  #close(one: PlannedPlacement, why: Impossible): void {
    const { view } = this.#supposed;
    const all = readyNodes(view);
    const nodes =
      this.#closed.size >= KINDS
        ? [one.nodeId]
        : all.filter((nodeId) => {
            if (nodeId === one.nodeId) return true;
            this.#supposed.place([{ ...one, nodeId }]);
            const closed = this.#whyNot() !== null;
            this.#supposed.unplace([{ ...one, nodeId }]);
            return closed;
          });
    this.#closed.set(this.#kindOf(one.vmId), { vms: [one.vmId], nodes, why: reasonOf(view, why, [one]) });
  }

  #whyNot(): Impossible | null {
    const { lost, zone } = this.#impossible;
    // The limit of work is reached: the remaining VMs wait for the next plan, with the reason that is known.
    if (this.#work.left <= 0) return this.#impossible;
    const options = { blame: this.#supposed.added, risk: this.#risk, work: this.#work };
    const answer = lossOf(this.#supposed.view, lost, zone, options);
    return answer !== null && isImpossible(answer) ? answer : null;
  }

  /** A key that is equal for VMs that every node and every loss treats alike. */
  #kindOf(vmId: string): string {
    const { view } = this.#supposed;
    const vm = view.vms.get(vmId);
    if (vm === undefined || view.policies.size > 0) return vmId;
    const { name: _, ...definition } = vm.definition;
    return JSON.stringify([definition, vm.underHa, vm.homeNodeId, vm.desired.nodeId]);
  }
}

function untilNextPlan(view: View, placements: readonly PlannedPlacement[], why: Impossible): Reserve {
  return { vms: placements.map(({ vmId }) => vmId), nodes: readyNodes(view), why: reasonOf(view, why, placements) };
}

function readyNodes(view: View): string[] {
  return [...view.nodes.values()].filter((node) => node.state === "ready").map(({ id }) => id);
}

/** The people of the waiting VMs read it. They may not know the VMs of other vdcs. */
function reasonOf(view: View, why: Impossible, waiting: readonly PlannedPlacement[]): string {
  const vdcOfId = (id: string): string => vdcOf(view.vms.get(id)?.definition ?? {});
  const mayName = (id: string): boolean => waiting.every(({ vmId }) => vdcOfId(vmId) === vdcOfId(id));
  return `room is kept: ${describeImpossible(view, why, mayName)}`;
}

/** Merges entries with the same nodes and the same reason. */
function merged(reserve: readonly Reserve[]): Reserve[] {
  const found = new Map<string, Reserve & { vms: string[] }>();
  for (const { vms, nodes, why } of reserve) {
    const key = JSON.stringify([nodes, why]);
    const known = found.get(key);
    if (known === undefined) found.set(key, { vms: [...vms], nodes, why });
    else known.vms.push(...vms);
  }
  return [...found.values()];
}
