/**
 * Drains nodes by migrating a few VMs at a time, with a backoff after failures. If the drain allows it, VMs that cannot be live-migrated are
 * restarted elsewhere. Everything that a new leader needs is in the node rows; only backoffs and timers are kept here.
 */
import { backoffMs } from "../../base/backoff.ts";
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import { formatDuration } from "../../base/units.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { findEdgeBlocker } from "../../model/edge/info.ts";
import { formatEdge, listNodeEdges } from "../../model/edge/edge.ts";
import { type Drain, type DrainBlock, isResponsive, type Node } from "../../model/node/node.ts";
import { listNodes } from "../../model/node/choose.ts";
import { checkPlacement, findLocalPool } from "../../model/placement/constraints.ts";
import { checkStorageDrained } from "../../model/ceph/safety.ts";
import { localPoolHint } from "../../model/volume/disk-move.ts";
import { isLiveMigratable } from "../../model/placement/migration-blockers.ts";
import type { View } from "../../model/view.ts";
import { type Vm, listClaimedVms } from "../../model/vm/vm.ts";
import type { Command } from "../../state/commands.ts";
import { planMigrations, type PlannedMigration } from "../placement/migration-plan.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";
import { findCopyBlocker } from "../../model/volume/disk-transfer.ts";
import { findCaptureTask } from "../../model/task/conflicts.ts";
import { formatText } from "../../model/messages/format.ts";

export interface DrainStep {
  vm: Vm;
  /** `wait`: the VM is already migrating, or its state will settle soon. */
  action: "migrate" | "restart" | "wait" | "blocked";
  /** Set for `migrate`. */
  move: PlannedMigration | null;
  reasons: string[];
}

const RETRY_MIN_MS = 2_000;
const RETRY_MAX_MS = 60_000;
const PROPOSE_TIMEOUT_MS = 5_000;
/** Concurrent migrations from a host that is shutting down. */
const SHUTDOWN_PARALLEL = 4;

/** What a drain of the node would do now with each of its VMs, sorted by name. Also the drain's preview. */
export function planDrain(view: View, node: Node, wish: { allowRestart: boolean; keepsDisks?: boolean }): DrainStep[] {
  const vms = listClaimedVms(view, node.id).filter((vm) => vm.claim?.nodeId === node.id);
  const settled = vms.filter(
    (vm) =>
      isLiveMigratable(vm) &&
      (vm.migration ?? vm.diskMove ?? vm.reservedDefinition) === undefined &&
      vm.desired.power === "on" &&
      !vm.desired.deleted,
  );
  // No VM is planned onto the drained node, because a migration never ends on the node that it leaves.
  const { moves, blocked } = planMigrations(
    view,
    settled.map((vm) => vm.id),
    { seed: node.id, keepsDisks: wish.keepsDisks === true },
  );
  const byVm = new Map(moves.map((move) => [move.vmId, move]));
  const reason = new Map(blocked.map(({ vmId, reasons }) => [vmId, reasons]));
  const steps = vms.map((vm): DrainStep => {
    const move = byVm.get(vm.id) ?? null;
    const capture = wish.keepsDisks === true ? undefined : findCaptureTask(view, vm.id);
    if (capture !== undefined && vm.state !== "unknown")
      return { vm, action: "wait", move: null, reasons: [`its ${capture.action} (${capture.id}) must finish first`] };
    if (move !== null) return { vm, action: "migrate", move, reasons: [] };
    const { notReady } = node.info ?? {};
    if (vm.state === "unknown" && notReady?.blind === true) {
      const how = `it cannot be migrated from ${node.name}; to kill it and restart it on another node, run \`roost node fence ${node.name} --confirmed\``;
      return { vm, action: "blocked", move: null, reasons: [`${notReady.why}, so ${how}`] };
    }
    const reasons = reason.get(vm.id);
    const busy =
      (vm.diskMove && "its disks are being moved") ??
      (vm.reservedDefinition && "its disks are being replaced") ??
      `it is ${formatVmState(vm.state)}`;
    if (reasons === undefined) return { vm, action: "wait", move: null, reasons: [busy] };
    const local = findLocalPool(view, vm.definition);
    if (wish.allowRestart && local === null && vm.state === "running" && fitsElsewhere(view, vm))
      return { vm, action: "restart", move: null, reasons };
    const hints = findCopyBlocker(view, vm) === null ? [] : [localPoolHint(view, vm.definition, true)];
    return { vm, action: "blocked", move: null, reasons: [...reasons, ...hints] };
  });
  return steps.toSorted((a, b) => (a.vm.definition.name < b.vm.definition.name ? -1 : 1));
}

/** A VM that is shut down for a drain would otherwise stay down. */
function fitsElsewhere(view: View, vm: Vm): boolean {
  const stopped = { ...vm, claim: null, desired: { ...vm.desired, nodeId: null } };
  const others = listNodes(view.nodes.values(), { state: "ready", where: ({ id }) => id !== vm.claim?.nodeId });
  return others.some((node) => checkPlacement(view, stopped, node) === null);
}

export function createDrainController(store: Store, effects: { clock: Clock; nodeId: string }): Controller {
  /** The backoff of VMs whose migration failed, in monotonic ms. */
  const pauses = new Map<string, { failures: number; untilMs: number; generation: number; why: string }>();
  /** The migrations that this leader has started and that have not ended, by VM. */
  const started = new Map<string, { fromNodeId: string; generation: number }>();
  /** When this leader learned of each drain (monotonic ms). The row's time may be skewed, so each leader restarts the timeout. */
  const known = new Map<string, { beganMs: number; sinceMs: number }>();
  let ownTerm = 0;
  const propose = async (command: Command): Promise<string | null> => {
    try {
      await store.propose(command, { actor: `leader:${effects.nodeId}`, term: ownTerm, timeoutMs: PROPOSE_TIMEOUT_MS });
      return null;
    } catch (error) {
      return asRoostError(error).message;
    }
  };

  const pause = (vm: Vm, why: string): void => {
    const failures = (pauses.get(vm.id)?.failures ?? 0) + 1;
    const untilMs = effects.clock.monotonicMs() + backoffMs(failures - 1, RETRY_MIN_MS, RETRY_MAX_MS);
    pauses.set(vm.id, { failures, untilMs, generation: vm.generation, why });
  };

  const knownForMs = (nodeId: string, { beganMs }: Drain): number => {
    const nowMs = effects.clock.monotonicMs();
    const before = known.get(nodeId);
    const drain = before?.beganMs === beganMs ? before : { beganMs, sinceMs: nowMs };
    known.set(nodeId, drain);
    return nowMs - drain.sinceMs;
  };

  /** Starts the VMs that were shut down for a drain, wherever they fit. Returns the ids of those that could not be started yet. */
  const startAgain = async (ids: readonly string[]): Promise<string[]> => {
    const left: string[] = [];
    for (const id of ids) {
      const vm = store.view().vms.get(id);
      if (vm === undefined || vm.desired.deleted || vm.desired.power === "on") continue;
      if (vm.state !== "stopped" || (await propose({ type: "vm.desire", vmId: id, action: "start", nodeId: null })) !== null) left.push(id);
    }
    return left;
  };

  const work = async (node: Node): Promise<void> => {
    const { drain } = node;
    if (drain === undefined) {
      const left = await startAgain(node.restarting ?? []);
      if (left.length !== (node.restarting ?? []).length)
        await propose({ type: "node.drain-report", nodeId: node.id, done: false, blocked: [], restarting: left });
      return;
    }
    const lastedMs = knownForMs(node.id, drain);
    if (!isResponsive(node)) return;
    // A self-test runs its canaries on drained nodes on purpose.
    if (drain.done && listClaimedVms(store.view(), node.id).some(({ isCanary }) => isCanary === true)) return;
    if (!drain.done && drain.limitMs > 0 && lastedMs >= drain.limitMs) {
      const names = drain.blocked.map(({ name }) => name);
      const left =
        names.length === 0
          ? ""
          : `; still on the node: ${names.slice(0, 5).join(", ")}${names.length > 5 ? ` and ${names.length - 5} more` : ""}`;
      await propose({ type: "node.undrain", nodeId: node.id, why: `timed out after ${formatDuration(drain.limitMs)}${left}` });
      return;
    }
    const view = store.view();
    const nowMs = effects.clock.monotonicMs();
    const steps = planDrain(view, node, drain);
    for (const [vmId, { fromNodeId, generation }] of started) {
      const vm = view.vms.get(vmId);
      if (fromNodeId !== node.id || vm?.state === "migrating") continue;
      started.delete(vmId);
      // The VM still runs on this node. Its row says why.
      if (vm?.claim?.nodeId === node.id && vm.generation >= generation) pause(vm, formatText(vm.reason) || "the migration was aborted");
    }
    let free = drain.parallel - steps.filter(({ action }) => action === "wait").length;
    const blocked: DrainBlock[] = [];
    const restarting = await startAgain(drain.restarting);
    const toShutDown: Vm[] = [];
    for (const { vm, action, move, reasons } of steps) {
      const name = vm.definition.name;
      const paused = pauses.get(vm.id);
      if (action === "blocked") blocked.push({ vmId: vm.id, name, reasons });
      else if (paused !== undefined && paused.untilMs > nowMs && action !== "wait")
        blocked.push({ vmId: vm.id, name, reasons: [paused.why] });
      else if (action === "migrate" && move !== null && free > 0) {
        free--;
        const refused = await propose({ type: "vm.migrate", ...move, why: `draining ${node.name}` });
        if (refused === null) started.set(vm.id, { fromNodeId: node.id, generation: vm.generation + 1 });
        else pause(vm, refused);
      } else if (action === "restart" && free > 0) {
        free--;
        restarting.push(vm.id);
        toShutDown.push(vm);
      }
    }
    const edges = listNodeEdges(view, node.id);
    for (const edge of edges) {
      const why = findEdgeBlocker(view, edge);
      if (why !== null) blocked.push({ vmId: edge.id, name: formatEdge(edge), reasons: [why] });
    }
    const isEmpty = steps.length + edges.length === 0 && restarting.length === 0 && (view.claimsByNode.get(node.id)?.size ?? 0) === 0;
    // A VM leaves the node at the handover, but its guest is paused until the target resumes it.
    const haveArrived = [...started.values()].every(({ fromNodeId }) => fromNodeId !== node.id);
    const done = isEmpty && (drain.done || (haveArrived && checkStorageDrained(store.view(), node.id) === null));
    const report = { done, blocked, restarting: [...new Set(restarting)] };
    const before = { done: drain.done, blocked: drain.blocked, restarting: drain.restarting };
    // Record the VMs before they are shut down, so that a later leader starts them again.
    if (
      JSON.stringify(report) !== JSON.stringify(before) &&
      (await propose({ type: "node.drain-report", nodeId: node.id, ...report })) !== null
    )
      return;
    for (const vm of toShutDown) {
      const refused = await propose({ type: "vm.desire", vmId: vm.id, action: "shutdown", nodeId: null });
      if (refused !== null) pause(vm, refused);
    }
  };

  /** Evacuates a host that is shutting down. Nothing is recorded: the node waits, and shuts down the VMs that remain. */
  const empty = async (node: Node): Promise<void> => {
    // The host does not wait long enough for disks to be copied.
    const steps = planDrain(store.view(), node, { allowRestart: false, keepsDisks: true });
    const nowMs = effects.clock.monotonicMs();
    const movable = steps.flatMap(({ move, vm }) => (move === null || (pauses.get(vm.id)?.untilMs ?? 0) > nowMs ? [] : [{ move, vm }]));
    const free = SHUTDOWN_PARALLEL - steps.filter(({ vm }) => vm.state === "migrating").length;
    for (const { move, vm } of movable.slice(0, Math.max(0, free))) {
      // The migration would wait for it, and the host does not.
      const capture = findCaptureTask(store.view(), vm.id);
      if (capture !== undefined) await propose({ type: "task.cancel", taskId: capture.id });
      const refused = await propose({ type: "vm.migrate", ...move, why: `${node.name} is shutting down` });
      if (refused !== null) pause(vm, refused);
    }
  };

  return {
    name: "drain-controller",
    leaderOnly: true,
    watches: "all",
    resyncMs: 500,
    async reconcile({ term }) {
      if (ownTerm !== term) known.clear();
      ownTerm = term;
      const { nodes } = store.view();
      for (const nodeId of known.keys()) if (nodes.get(nodeId)?.drain === undefined) known.delete(nodeId);
      for (const [vmId, { fromNodeId }] of started) if (nodes.get(fromNodeId)?.drain === undefined) started.delete(vmId);
      for (const node of nodes.values()) {
        if (node.drain !== undefined || node.restarting !== undefined) await work(node);
        else if (isResponsive(node) && node.info?.notReady?.leaving === true) await empty(node);
      }
    },
  };
}
