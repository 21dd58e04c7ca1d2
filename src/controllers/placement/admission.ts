/**
 * Admission control: plans new VMs so that the cluster can still survive failures. Each plan is checked as if it were
 * applied. VMs that would provably make a failure unsurvivable are replanned without the offending nodes. If survival is
 * merely unproven, they are admitted. Failovers are held back only for other failovers. Pure; called by the leader's loop and by
 * what-if. See docs/design/placement.md.
 */
import { computeUsage } from "../../model/placement/capacity.ts";
import { hash32 } from "../../model/placement/hash.ts";
import { checkPlacement, getSettings } from "../../model/placement/constraints.ts";
import { describeShortfall, getToleranceGoal, type Shortfall } from "../../model/placement/tolerance.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { PlannerCache } from "../../scheduler/cache.ts";
import { planPlacements } from "../../scheduler/plan.ts";
import { RiskModel, type WorkBudget } from "../../scheduler/tolerance/risk.ts";
import { checkFailure, checkTolerance, isShortfall, type Tolerance } from "../../scheduler/tolerance/tolerance.ts";
import type { Plan, PlanRequest, PlannedPlacement, Reserve } from "../../scheduler/types.ts";
import { planReplicaBookings } from "./replica-failovers.ts";
import { PlacementOverlay } from "./tentative-view.ts";
import { hasRunSinceStop } from "../../model/vm/lifecycle.ts";

export interface AdmissionResult {
  plan: Plan;
  /** The request as it was planned in the end, with the nodes that were closed to VMs. */
  request: PlanRequest;
  /** Places for VMs that wait for their replicas. */
  bookings: readonly PlannedPlacement[];
  /** Tolerance of the cluster with the plan carried out; null if nothing had to be checked. */
  tolerance: Tolerance | null;
}

export interface AdmissionOptions {
  cache?: PlannerCache | undefined;
  /** Placements that were proposed and are not applied yet. */
  promised?: readonly PlannedPlacement[];
  /** Decides which of many rejected VMs are tried again. */
  rotation?: string;
}

/**
 * Work budgets for one plan across all rounds: `CHECK_BUDGET` for checking failures, and `BISECT_BUDGET` for finding the offending VMs and nodes.
 * Together they take a few tens of milliseconds on the leader's main thread.
 */
const CHECK_BUDGET = 1_500_000;
const BISECT_BUDGET = 1_000_000;
/** Maximum number of replans, each without the placements that the check rejected. */
const MAX_ROUNDS = 6;
/** Maximum number of placements to retry individually for rejected VMs. */
const MAX_RETRIED = 16;
/** Kinds of refused VMs for which all nodes are checked, in each round. For further kinds only the planned node is closed. */
const MAX_VM_CLASSES = 4;

export function planWithReserve(view: View, wanted: PlanRequest, seed: string, options: AdmissionOptions = {}): AdmissionResult {
  const { request, bookings } = planReplicaBookings(view, wanted, seed);
  const goal = getToleranceGoal(getSettings(view));
  const make = (reserve: readonly Reserve[]): AdmissionResult => {
    const whole = reserve.length === 0 ? request : { ...request, reserve };
    return {
      plan: planPlacements(view, whole, seed, view.usage ?? computeUsage(view), options.cache),
      request: whole,
      bookings,
      tolerance: null,
    };
  };
  let made = make([]);
  if (request.kind !== "start" || (goal.nodes === 0 && !goal.zones)) return made;
  const reserve: Reserve[] = [];
  const work: WorkBudget = { left: CHECK_BUDGET };
  const blaming: WorkBudget = { left: BISECT_BUDGET };
  const risk = new RiskModel(new PlacementOverlay(view, options.promised ?? []).view);
  const look = (after: View, blame: ReadonlySet<string>): Tolerance =>
    checkTolerance(after, goal, { first: true, plans: Infinity, work, blame, risk });
  for (let round = 0; ; round++) {
    const supposed = new PlacementOverlay(view, options.promised ?? []);
    const placements = made.plan.placements.filter(({ vmId }) => needsAdmission(view.vms.get(vmId)));
    supposed.place(made.plan.placements);
    const tolerance = placements.length === 0 ? null : look(supposed.view, new Set(placements.map(({ vmId }) => vmId)));
    const impossible = tolerance?.impossible[0];
    if (impossible === undefined) {
      const more =
        reserve.length === 0
          ? null
          : retryRejected(supposed, made.plan, reserve, options.rotation ?? seed, (after, blame) =>
              work.left > 0 ? look(after, blame) : null,
            );
      if (more === null) return { ...made, tolerance };
      const again = make(more);
      const all = new PlacementOverlay(view, [...(options.promised ?? []), ...again.plan.placements]);
      const after = look(all.view, new Set(again.plan.placements.map(({ vmId }) => vmId)));
      return after.impossible.length === 0 ? { ...again, tolerance: after } : { ...made, tolerance };
    }
    supposed.unplace(placements);
    // Too many VMs at once. Defer half of them to the next plan, and keep halving until the rest pass.
    if (round >= MAX_ROUNDS || blaming.left <= 0)
      reserve.push(deferPlacements(supposed.view, placements.slice(placements.length >> 1), impossible));
    else reserve.push(...new ReserveFinder(supposed, impossible, risk, blaming).find(placements));
    made = make(mergeReserves(reserve));
  }
}

/**
 * A VM may have been rejected only because of others that were later rejected themselves, so some are rechecked one at a time against the plan.
 * Returns the exclusions with one node reopened for each VM that fits, or null if none fits. The seed rotates the order, so that the same VMs are
 * not always left out.
 */
function retryRejected(
  supposed: PlacementOverlay,
  { rejections }: Plan,
  reserve: readonly Reserve[],
  seed: string,
  look: (view: View, blame: ReadonlySet<string>) => Tolerance | null,
): Reserve[] | null {
  const { view } = supposed;
  const refused = new Set(reserve.flatMap(({ vms }) => vms));
  const waiting = rejections.map(({ vmId }) => vmId).filter((id) => refused.has(id));
  const fitted = new Map<string, string>();
  const rotate = (vmId: string): number => hash32(`${seed}/${view.vms.get(vmId)?.definition.name}`);
  let tries = MAX_RETRIED;
  for (const vmId of waiting.toSorted((a, b) => rotate(a) - rotate(b))) {
    for (const node of view.nodes.values()) {
      const vm = view.vms.get(vmId);
      if (vm === undefined || checkPlacement(view, vm, node, { usage: view.usage }) !== null) continue;
      if (tries-- <= 0) return fitted.size === 0 ? null : restrictToFitted(view, reserve, fitted);
      const there = [{ vmId, nodeId: node.id }];
      supposed.place(there);
      if (look(view, new Set([vmId]))?.impossible.length === 0) {
        fitted.set(vmId, node.id);
        break;
      }
      supposed.unplace(there);
    }
  }
  return fitted.size === 0 ? null : restrictToFitted(view, reserve, fitted);
}

/** Opens to each of these VMs the one node on which it fits, and closes all others to it. */
function restrictToFitted(view: View, reserve: readonly Reserve[], fitted: ReadonlyMap<string, string>): Reserve[] {
  const rest = reserve.map((one) => ({ ...one, vms: one.vms.filter((id) => !fitted.has(id)) })).filter(({ vms }) => vms.length > 0);
  const own = [...fitted].map(([vmId, nodeId]): Reserve => {
    const why = reserve.find(({ vms }) => vms.includes(vmId))?.why ?? "";
    return { vms: [vmId], nodes: readyNodes(view).filter((id) => id !== nodeId), why };
  });
  return mergeReserves([...rest, ...own]);
}

/**
 * A VM that restarts only takes back the capacity that it had. A canary is tiny and short-lived, and may be on a drained node, which no exclusion
 * covers.
 */
function needsAdmission(vm: Vm | undefined): boolean {
  return vm === undefined || (!hasRunSinceStop(vm) && vm.desired.isReturning !== true && vm.isCanary !== true);
}

/** Finds the VMs in a plan that would make a failure unsurvivable, and the nodes on which they would. */
class ReserveFinder {
  readonly #overlay: PlacementOverlay;
  readonly #shortfall: Shortfall;
  readonly #risk: RiskModel;
  readonly #work: WorkBudget;
  readonly #closed = new Map<string, Reserve & { vms: string[] }>();

  constructor(supposed: PlacementOverlay, impossible: Shortfall, risk: RiskModel, work: WorkBudget) {
    this.#overlay = supposed;
    this.#shortfall = impossible;
    this.#risk = risk;
    this.#work = work;
  }

  find(placements: readonly PlannedPlacement[]): Reserve[] {
    this.#admit(placements);
    return [...this.#closed.values()].filter(({ vms }) => vms.length > 0);
  }

  /** Bisects the list down to the individual VMs that do not fit. VMs that already passed keep their capacity. */
  #admit(placements: readonly PlannedPlacement[]): void {
    const open = placements.filter((one) => !this.#isClosed(one));
    if (open.length === 0) return;
    this.#overlay.place(open);
    const reason = this.#findShortfall();
    if (reason === null) return;
    this.#overlay.unplace(open);
    if (open.length > 1) {
      this.#admit(open.slice(0, open.length >> 1));
      this.#admit(open.slice(open.length >> 1));
    } else this.#close(open[0]!, reason);
  }

  #isClosed(one: PlannedPlacement): boolean {
    const known = this.#closed.get(this.#classKey(one.vmId));
    if (known?.nodes.includes(one.nodeId) !== true) return false;
    known.vms.push(one.vmId);
    return true;
  }

  /** Excludes the nodes on which this VM breaks the reserve. That holds for its whole class, because later VMs have even less capacity. */
  #close(one: PlannedPlacement, reason: Shortfall): void {
    const { view } = this.#overlay;
    const all = readyNodes(view);
    const nodes =
      this.#closed.size >= MAX_VM_CLASSES
        ? [one.nodeId]
        : all.filter((nodeId) => {
            if (nodeId === one.nodeId) return true;
            this.#overlay.place([{ ...one, nodeId }]);
            const closed = this.#findShortfall() !== null;
            this.#overlay.unplace([{ ...one, nodeId }]);
            return closed;
          });
    this.#closed.set(this.#classKey(one.vmId), { vms: [one.vmId], nodes, why: describeReserve(view, reason, [one]) });
  }

  #findShortfall(): Shortfall | null {
    const { lost, zone } = this.#shortfall;
    // The budget is used up, so the remaining VMs wait for the next plan with the known reason.
    if (this.#work.left <= 0) return this.#shortfall;
    const options = { blame: this.#overlay.added, risk: this.#risk, work: this.#work };
    const answer = checkFailure(this.#overlay.view, lost, zone, options);
    return answer !== null && isShortfall(answer) ? answer : null;
  }

  /** A key that is equal for VMs that every node and every loss treats alike. */
  #classKey(vmId: string): string {
    const { view } = this.#overlay;
    const vm = view.vms.get(vmId);
    if (vm === undefined || view.policies.size > 0) return vmId;
    const { name: _, ...definition } = vm.definition;
    return JSON.stringify([definition, vm.underHa, vm.homeNodeId, vm.desired.nodeId]);
  }
}

function deferPlacements(view: View, placements: readonly PlannedPlacement[], reason: Shortfall): Reserve {
  return { vms: placements.map(({ vmId }) => vmId), nodes: readyNodes(view), why: describeReserve(view, reason, placements) };
}

function readyNodes(view: View): string[] {
  return [...view.nodes.values()].filter((node) => node.state === "ready").map(({ id }) => id);
}

/** The pending VMs' owners read this, so it must not name VMs in other vdcs. */
function describeReserve(view: View, reason: Shortfall, waiting: readonly PlannedPlacement[]): string {
  const vdcOfId = (id: string): string => getVdcName(view.vms.get(id)?.definition ?? {});
  const mayName = (id: string): boolean => waiting.every(({ vmId }) => vdcOfId(vmId) === vdcOfId(id));
  const rule =
    reason.kind === "storage" ? "its storage would not survive a failure that must be tolerated" : "capacity is reserved for failover";
  return `${rule}: ${describeShortfall(view, reason, mayName)}`;
}

/** Merges entries with the same nodes and the same reason. */
function mergeReserves(reserve: readonly Reserve[]): Reserve[] {
  const found = new Map<string, Reserve & { vms: string[] }>();
  for (const { vms, nodes, why } of reserve) {
    const key = JSON.stringify([nodes, why]);
    const known = found.get(key);
    if (known === undefined) found.set(key, { vms: [...vms], nodes, why });
    else known.vms.push(...vms);
  }
  return [...found.values()];
}
