/**
 * Drains nodes by carrying out a few steps of their plans at a time (drain-plan.ts), with a backoff after failures. Everything that a new leader
 * needs is in the node rows; only backoffs and timers are kept here.
 */
import { backoffMs } from "../../base/backoff.ts";
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { formatDuration } from "../../base/units.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { assessDisruption } from "../../model/disruption/assess.ts";
import { findObstacle } from "../../model/disruption/cost.ts";
import { listNodeEdges } from "../../model/edge/edge.ts";
import { findEdgeBlocker } from "../../model/edge/info.ts";
import { formatText } from "../../model/messages/format.ts";
import { type Drain, type DrainBlock, isResponsive, type Node } from "../../model/node/node.ts";
import { findCaptureTask } from "../../model/task/conflicts.ts";
import { MAX_MIGRATIONS } from "../../model/vm/migration-queue.ts";
import { listClaimedVms, type Vm } from "../../model/vm/vm.ts";
import type { Command } from "../../state/commands.ts";
import type { PlannedMigration } from "../placement/migration-plan.ts";
import { countUnsettled, type DrainOptions, type DrainStep, listBlockers, planDrain, reviewMigration } from "./drain-plan.ts";
import { getGuest } from "../../model/vm/guest.ts";

const RETRY_MIN_MS = 2_000;
const RETRY_MAX_MS = 60_000;
const PROPOSE_TIMEOUT_MS = 5_000;
/**
 * A plan places all of the node's VMs. So this share of its migrations is carried out before the next plan, and each VM is planned a fixed number
 * of times on average. The age limit keeps the report of blocked VMs current.
 */
const FOLLOWED_PLAN = { share: 1 / 8, maxAgeMs: 5_000 };
/** A host that is shutting down does not wait long enough for disks to be copied. */
const EVACUATION: DrainOptions = { allowRestart: false, accepted: [], keepsDisks: true };

export function createDrainController(store: Store, effects: { clock: Clock; nodeId: string }): Controller {
  const drainer = new Drainer(store, effects.clock, `leader:${effects.nodeId}`);
  return {
    name: "drain-controller",
    duringReview: "waits",
    leaderOnly: true,
    watches: "all",
    resyncMs: 500,
    reconcile: ({ term }) => drainer.reconcile(term),
  };
}

/** All times are monotonic ms. */
class Drainer {
  readonly #store: Store;
  readonly #clock: Clock;
  readonly #actor: string;
  #term = 0;
  /** By VM, the backoff after a step has failed. */
  readonly #backoffs = new Map<string, { failures: number; untilMs: number; why: string }>();
  /** By VM, the migrations that this leader has started and that have not ended. */
  readonly #migrations = new Map<string, { fromNodeId: string; generation: number }>();
  /** By node, when this leader learned of its drain. The row's time may be skewed, so each leader restarts the timeout. */
  readonly #timers = new Map<string, { beganMs: number; sinceMs: number }>();
  /** By node, the next migrations of its latest plan. */
  readonly #ahead = new Map<string, { moves: PlannedMigration[]; options: DrainOptions; untilMs: number }>();

  constructor(store: Store, clock: Clock, actor: string) {
    this.#store = store;
    this.#clock = clock;
    this.#actor = actor;
  }

  async reconcile(term: number): Promise<void> {
    if (this.#term !== term) this.#timers.clear();
    this.#term = term;
    const { nodes } = this.#store.view();
    for (const nodeId of this.#timers.keys()) if (nodes.get(nodeId)?.drain === undefined) this.#timers.delete(nodeId);
    for (const [nodeId, { untilMs }] of this.#ahead) if (this.#clock.monotonicMs() >= untilMs) this.#ahead.delete(nodeId);
    for (const [vmId, { fromNodeId }] of this.#migrations) if (nodes.get(fromNodeId)?.drain === undefined) this.#migrations.delete(vmId);
    for (const node of nodes.values()) {
      const restarted = await this.#startEvictedVms(node);
      if (restarted.length > 0) await this.#report(node, { restarted });
      else if (isResponsive(node) && node.info?.notReady?.leaving === true) await this.#evacuate(node);
      else if (node.drain !== undefined) await this.#drain(node, node.drain);
    }
  }

  /** Returns the VMs that no longer need to be started. One that only its own node can run is pending until that is back in service. */
  async #startEvictedVms({ id, drain, restarting = [] }: Node): Promise<string[]> {
    const restarted: string[] = [];
    for (const vmId of [...restarting, ...(drain?.restarting ?? [])]) {
      const vm = this.#store.view().vms.get(vmId);
      // Its guest has not shut down in time, but may still do so.
      if (vm?.claim?.nodeId === id && getGuest(vm).shutdownTimedOutAtMs !== undefined) continue;
      const needsStart = vm !== undefined && !vm.desired.deleted && vm.desired.power === "off";
      const start = { type: "vm.desire", vmId, action: "start", nodeId: null, isAfterMaintenance: true } as const;
      if (!needsStart || (vm.claim === null && (await this.#propose(start)) === null)) restarted.push(vmId);
    }
    return restarted;
  }

  async #drain(node: Node, drain: Drain): Promise<void> {
    const isOverdue = this.#getAgeMs(node, drain) >= (drain.limitMs || Infinity);
    if (!isResponsive(node)) return;
    // A self-test runs its canaries on drained nodes on purpose.
    if (drain.done && listClaimedVms(this.#store.view(), node.id).some(({ isCanary }) => isCanary === true)) return;
    if (!drain.done && isOverdue) return await this.#giveUp(node, drain);
    this.#collectMigrations(node);
    const free = drain.parallel - countUnsettled(this.#store.view(), node);
    if (await this.#followPlan(node, drain, free, (step) => this.#takeStep(node, step))) return;
    const steps = planDrain(this.#store.view(), node, drain);
    await this.#takeSteps(node, steps, drain);
    const blocked = steps.flatMap((step) => this.#findBlock(step) ?? []);
    const done = steps.length === 0 && this.#isDone(node, drain);
    if (JSON.stringify([done, blocked]) !== JSON.stringify([drain.done, drain.blocked])) await this.#report(node, { done, blocked });
  }

  #getAgeMs({ id }: Node, { beganMs }: Drain): number {
    const nowMs = this.#clock.monotonicMs();
    if (this.#timers.get(id)?.beganMs !== beganMs) this.#timers.set(id, { beganMs, sinceMs: nowMs });
    return nowMs - this.#timers.get(id)!.sinceMs;
  }

  async #giveUp({ id }: Node, { blocked, limitMs }: Drain): Promise<void> {
    const left = blocked.length === 0 ? "" : `; still on the node: ${formatList(blocked.map(({ name }) => name))}`;
    await this.#propose({ type: "node.undrain", nodeId: id, why: `timed out after ${formatDuration(limitMs)}${left}` });
  }

  /** Forgets the migrations that have ended, and backs off after those that have failed. */
  #collectMigrations(node: Node): void {
    for (const [vmId, { fromNodeId, generation }] of this.#migrations) {
      const vm = this.#store.view().vms.get(vmId);
      if (fromNodeId !== node.id || vm?.state === "migrating") continue;
      this.#migrations.delete(vmId);
      // The VM still runs on this node. Its row says why.
      if (vm?.claim?.nodeId === node.id && vm.generation >= generation)
        this.#backOff(vm, formatText(vm.reason) || "the migration was aborted");
    }
  }

  async #takeSteps(node: Node, steps: readonly DrainStep[], drain: Drain): Promise<void> {
    const { parallel, restarting } = drain;
    const due = steps.filter(({ vm, costs }) => findObstacle(costs) === undefined && this.#findBackoff(vm) === null);
    const migrations = due.filter(({ action }) => action === "migrate");
    // A later migration could take the capacity that an evicted VM counts on.
    const mayMigrateLater = ({ vm, action }: DrainStep): boolean =>
      action === "migrate" || (action === "wait" && vm.migration?.phase !== "incoming" && !restarting.includes(vm.id));
    const evictions = steps.some(mayMigrateLater) ? [] : due.filter(({ action }) => action === "restart" || action === "stop");
    const free = Math.max(0, parallel - steps.filter(({ action }) => action === "wait").length);
    this.#keepPlan(node, drain, migrations, free);
    for (const step of [...migrations, ...evictions].slice(0, free)) await this.#takeStep(node, step);
  }

  /** @param started how many of the migrations the caller starts now */
  #keepPlan({ id }: Node, options: DrainOptions, migrations: readonly DrainStep[], started: number): void {
    const moves = migrations.slice(started, Math.floor(migrations.length * FOLLOWED_PLAN.share)).map(({ move }) => move!);
    this.#ahead.set(id, { moves, options, untilMs: this.#clock.monotonicMs() + FOLLOWED_PLAN.maxAgeMs });
  }

  /** Starts the next `count` migrations of the node's plan. Returns false if it needs a new plan. */
  async #followPlan({ id }: Node, options: DrainOptions, count: number, start: (step: DrainStep) => Promise<void>): Promise<boolean> {
    const ahead = this.#ahead.get(id);
    if (ahead?.options !== options || ahead.moves.length === 0) return false;
    for (let i = 0; i < count; i++) {
      const move = ahead.moves.shift();
      const step = move === undefined ? null : reviewMigration(this.#store.view(), move, options);
      if (step === null) return false;
      await start(step);
    }
    return true;
  }

  async #takeStep(node: Node, { vm, move }: DrainStep): Promise<void> {
    const refusal = await this.#propose(
      move === null ? { type: "node.evict", nodeId: node.id, vmId: vm.id } : { type: "vm.migrate", ...move, why: `draining ${node.name}` },
    );
    if (refusal !== null) this.#backOff(vm, refusal);
    else if (move !== null) this.#migrations.set(vm.id, { fromNodeId: node.id, generation: vm.generation + 1 });
  }

  #findBlock(step: DrainStep): DrainBlock | null {
    const { vm, action, costs } = step;
    const block = { vmId: vm.id, name: vm.definition.name };
    const status = findObstacle(costs)?.status;
    if (status === "waiting" || status === "refused") return { ...block, reasons: listBlockers(step), status };
    if (action === "blocked") return { ...block, reasons: listBlockers(step) };
    const failure = action === "wait" ? null : this.#findBackoff(vm);
    return failure === null ? null : { ...block, reasons: [failure] };
  }

  /** Once a node is in maintenance, its host may be off already. So only something that has come to run on it ends that. */
  #isDone(node: Node, drain: Drain): boolean {
    const view = this.#store.view();
    const hasMovableEdge = listNodeEdges(view, node.id).some((edge) => findEdgeBlocker(view, edge) === null);
    if (hasMovableEdge || drain.restarting.length > 0 || (view.claimsByNode.get(node.id)?.size ?? 0) > 0) return false;
    if (drain.done) return true;
    // A VM leaves the node at the handover, but its guest is paused until the target resumes it.
    const haveArrived = [...this.#migrations.values()].every(({ fromNodeId }) => fromNodeId !== node.id);
    return haveArrived && findObstacle(assessDisruption(view, { kind: "drain-node", node }, drain.accepted)) === undefined;
  }

  async #report({ id, drain }: Node, changes: Partial<Omit<Command<"node.drain-report">, "type" | "nodeId">>): Promise<void> {
    const { done = false, blocked = [] } = drain ?? {};
    await this.#propose({ type: "node.drain-report", nodeId: id, done, blocked, restarted: [], ...changes });
  }

  /**
   * Empties a host that is shutting down. It stops whatever that costs, so nothing is asked or recorded: the node waits, and shuts down the VMs
   * that remain.
   */
  async #evacuate(node: Node): Promise<void> {
    const countFree = (): number => {
      const leaving = listClaimedVms(this.#store.view(), node.id).filter((vm) => vm.claim?.nodeId === node.id && vm.state === "migrating");
      return Math.max(0, MAX_MIGRATIONS.from - leaving.length);
    };
    const start = async ({ vm, move }: DrainStep): Promise<void> => {
      // The migration would wait for it, and the host does not.
      const capture = findCaptureTask(this.#store.view(), vm.id);
      if (capture !== undefined) await this.#propose({ type: "task.cancel", taskId: capture.id });
      const refusal = await this.#propose({ type: "vm.migrate", ...move!, why: `${node.name} is shutting down` });
      if (refusal !== null) this.#backOff(vm, refusal);
    };
    if (countFree() === 0 || (await this.#followPlan(node, EVACUATION, countFree(), start))) return;
    const movable = planDrain(this.#store.view(), node, EVACUATION).filter(
      ({ move, vm }) => move !== null && this.#findBackoff(vm) === null,
    );
    const free = countFree();
    this.#keepPlan(node, EVACUATION, movable, free);
    for (const step of movable.slice(0, free)) await start(step);
  }

  #backOff({ id }: Vm, why: string): void {
    // The next plan reports the failure.
    this.#ahead.clear();
    const failures = this.#backoffs.get(id)?.failures ?? 0;
    const untilMs = this.#clock.monotonicMs() + backoffMs(failures, RETRY_MIN_MS, RETRY_MAX_MS);
    this.#backoffs.set(id, { failures: failures + 1, untilMs, why });
  }

  /** Why the VM's last step has failed, while its backoff lasts. Null afterward. */
  #findBackoff({ id }: Vm): string | null {
    const backoff = this.#backoffs.get(id);
    return backoff !== undefined && backoff.untilMs > this.#clock.monotonicMs() ? backoff.why : null;
  }

  /** Returns why the command was refused, or null. */
  async #propose(command: Command): Promise<string | null> {
    try {
      await this.#store.propose(command, { actor: this.#actor, term: this.#term, timeoutMs: PROPOSE_TIMEOUT_MS });
      return null;
    } catch (error) {
      return asRoostError(error).message;
    }
  }
}
