/** Applies agents' reports, and the results of their start jobs (task/effects.ts), to VM rows. */
import { backoffMs } from "../../base/backoff.ts";
import { shouldHaveDeadline, releaseProof } from "../../model/ha/claim.ts";
import { shouldStayPaused } from "../../model/vm/lifecycle.ts";
import { isDispatched } from "../../model/task/task.ts";
import { type Claim, type Vm, VM_LIMITS } from "../../model/vm/vm.ts";
import { type Message, msg, quote, type Text } from "../../model/messages/message.ts";
import type { GoneCause, VmObservation } from "./commands.ts";
import type { Transaction } from "../transaction.ts";
import { completeMigrationTask } from "../task/migration.ts";
import { getNotReadyReason } from "../node/transitions.ts";
import { onHandover } from "./migration.ts";
import { onDiskIoError } from "./disks.ts";
import { abandonMigration, hasRunStably, releaseVm, redefineVm } from "./transitions.ts";
import { onImageObsolete, onSaved } from "./suspend.ts";
import { onDiskMoveResumed, onDisksSwitched } from "../volume/disk-transfer.ts";
import { getGuest, updateGuest } from "../../model/vm/guest.ts";
import { pick } from "../../base/pick.ts";
import { SLOW_SHUTDOWN_MS } from "./deferred-power.ts";
import { findRestartCause } from "../../model/node/cut-off.ts";

const LOCKED_RETRY_MIN_MS = 1_000;
const LOCKED_RETRY_MAX_MS = 5_000;

const BACKOFF_MIN_MS = 1_000;
const BACKOFF_MAX_MS = 60_000;
/** The maximum backoff, as in Kubernetes' CrashLoopBackOff: 12 starts per hour. */
const CRASH_LOOP_MAX_MS = 300_000;

/** @param claim the VM's claim; the caller has checked that the report is about its generation and comes from its node */
export function applyObservation(tx: Transaction, vm: Vm, claim: Claim, observed: Exclude<VmObservation, { kind: "incoming-gone" }>): Vm {
  const { interrupted } = getGuest(vm);
  if (interrupted !== undefined && (observed.kind === "running" || observed.kind === "paused")) {
    const seen = updateGuest(vm, { interrupted: undefined });
    // No job is left that could report the end of the start.
    const row = interrupted === "start" && vm.state === "unknown" ? markVmRunning(tx, seen, claim) : seen;
    return applyObservation(tx, row, row.claim!, observed);
  }
  switch (observed.kind) {
    case "running":
      completeMigrationTask(tx, vm, observed.downtimeMs);
      return recordFreeze(tx, onSeenRunning(tx, vm), claim, observed);
    case "paused":
      completeMigrationTask(tx, vm);
      if (vm.state === "migrating" && vm.migration?.phase !== "incoming" && shouldStayPaused(vm))
        return tx.transitionVm(vm, "paused", vm.reason ?? msg("paused-after-migration"), vm.reason);
      if (vm.state !== "running" && vm.state !== "unknown") return vm;
      if (observed.signal === true) return tx.transitionVm(vm, "paused", msg("stopped-by-signal"), msg("stopped-by-signal"));
      if (observed.asleep === true) return tx.transitionVm(vm, "paused", msg("guest-asleep"), msg("guest-asleep"));
      return onDiskIoError(tx, vm, claim, observed.trouble) ?? tx.transitionVm(vm, "paused", msg("vcpus-paused"));
    case "rebooted":
      return updateGuest(vm, { rebootRequest: undefined });
    case "deadline-armed":
      if (claim.deadline || !shouldHaveDeadline(tx.state, vm, claim.nodeId)) return vm;
      // HA was turned off since the node armed the deadline, so its keeper may have dropped it (never-twice.md, rule 40).
      if (observed.disarmedRevision !== claim.disarmed?.revision) return vm;
      tx.emit("vm.changed", vm.id, vm.definition.name, msg("ha-active"), claim.nodeId);
      return { ...vm, claim: { ...claim, deadline: true } };
    case "deadline-dropped":
      if (claim.disarmed?.revision !== observed.disarmedRevision) return vm;
      return { ...vm, claim: { ...claim, disarmed: { ...claim.disarmed, isPending: false } } };
    case "disks-switched":
      return onDisksSwitched(tx, vm, claim, observed.targets);
    case "disk-move-finished":
      return onDiskMoveResumed(tx, vm);
    case "gone":
      return onVmGone(tx, vm, claim, observed);
    case "saved":
      return onSaved(tx, vm);
    case "image-obsolete":
      return onImageObsolete(tx, vm);
    case "handed-over":
      return onHandover(tx, vm, claim, observed);
    case "not-migrated":
      return abandonMigration(tx, vm, quote(observed.detail));
  }
}

/** Records that the guest, and with it its clock, was frozen. */
function recordFreeze(tx: Transaction, vm: Vm, claim: Claim, { pause }: VmObservation & { kind: "running" }): Vm {
  if (pause === undefined || claim.thawedAtMs === pause.endedMs) return vm;
  const { nodeId, generation } = claim;
  const node = tx.get("nodes", nodeId)?.name ?? nodeId;
  const why = msg("frozen-without-quorum", { lastedMs: pause.lastedMs, node });
  tx.emit("vm.frozen", vm.id, vm.definition.name, why, nodeId);
  const entry = { state: vm.state, atMs: tx.atMs, nodeId, generation, why };
  const history = [...vm.history, entry].slice(-VM_LIMITS.historyEntries);
  return { ...vm, history, claim: { ...claim, thawedAtMs: pause.endedMs } };
}

/** The node is reachable again, or the VM was unpaused. Starts and stops in progress are reported through their jobs. */
function onSeenRunning(tx: Transaction, vm: Vm): Vm {
  if (vm.state === "paused")
    return tx.transitionVm(vm, "running", vm.diskTrouble === undefined ? msg("vcpus-resumed") : msg("disk-available"));
  // The node where the VM stays, or where it has arrived.
  if (vm.state === "migrating" && vm.migration?.phase !== "incoming") return onMigrationArrived(tx, vm);
  if (vm.state !== "unknown") return vm;
  const sent = tx.listOpenTasks(vm.id)[0]?.jobs.find((job) => isDispatched(job) || (job.state === "waiting" && job.attempt > 0))?.name;
  if (sent === "power-on") return vm;
  const ending = sent === "shutdown" || sent === "wait-for-power-off" || sent === "power-off";
  return tx.transitionVm(vm, ending ? "shutdown" : "running", msg("reporting-resumed"));
}

function onMigrationArrived(tx: Transaction, vm: Vm): Vm {
  // After an aborted migration, `reason` says why the VM stayed.
  return tx.transitionVm(vm, "running", vm.reason ?? msg("migration-finished"), vm.reason);
}

export function recordFailoverStarted(tx: Transaction, vm: Vm): Vm {
  if (vm.failover === null || vm.failover.plannedMs === null || vm.failover.startedMs !== null) return vm;
  tx.emit("failover.started", vm.id, vm.definition.name, msg("failover-started"), vm.claim?.nodeId ?? "");
  return { ...vm, failover: { ...vm.failover, startedMs: tx.atMs } };
}

export function markVmRunning(tx: Transaction, vm: Vm, claim: Claim): Vm {
  const { fallbackDefinition, ...spec } = pick(vm, ["definition", "nextDefinition", "fallbackDefinition"]);
  // What only the previous definition used is released now.
  const proven = fallbackDefinition === undefined ? vm : redefineVm(tx, vm, spec);
  const { heldTries: _, definedOn: _before, cloudFailures: _failures, ...rest } = proven;
  // The VM runs on the node that was asked for. From now on it may be recovered elsewhere.
  const row = rest.desired.nodeId === null ? rest : { ...rest, desired: { ...rest.desired, nodeId: null } };
  const moved = tx.transitionVm(
    recordFailoverStarted(tx, row),
    "running",
    vm.state === "unknown" ? msg("reporting-resumed") : msg("started"),
  );
  const { failover } = moved;
  if (failover === null || failover.toNodeId !== claim.nodeId || failover.runningMs !== null) return moved;
  tx.emit(
    "failover.running",
    vm.id,
    vm.definition.name,
    msg("failover-running", { afterMs: tx.atMs - failover.lastHeartbeatMs }),
    claim.nodeId,
  );
  return { ...moved, failover: { ...failover, runningMs: tx.atMs } };
}

/** A restart that the guest ignored long ago must not override the restart policy. */
function dropIgnoredRestart(tx: Transaction, vm: Vm): Vm {
  const { restartsAfterStop: _, ...row } = vm;
  const { shutdownTimedOutAtMs = tx.atMs } = getGuest(vm);
  const isIdle = vm.reservedDefinition === undefined && tx.listOpenTasks(vm.id).length === 0;
  return isIdle && tx.atMs - shutdownTimedOutAtMs >= SLOW_SHUTDOWN_MS ? row : vm;
}

export function onVmGone(tx: Transaction, reported: Vm, claim: Claim, observed: { cause: GoneCause; detail: Text }): Vm {
  const vm = dropIgnoredRestart(tx, reported);
  const { detail } = observed;
  const ranWell = hasRunStably(tx, vm, claim);
  const failed = ranWell ? 1 : vm.failures + 1;
  const recover = {
    to: "recover",
    proof: releaseProof(claim),
    lastHeartbeatMs: tx.atMs,
    leaderChanged: false,
    suspectMs: tx.atMs,
  } as const;
  const { shutdownTimedOutAtMs, rebootRequest, interrupted } = getGuest(vm);
  // The guest may never have run, so its restart policy does not apply.
  if (interrupted === "start" && observed.cause === "crashed")
    return releaseVm(tx, vm, { to: "wait", why: msg("start-failed", { detail }), retryAtMs: 0 });
  const isRecent = (atMs: number | undefined): boolean => atMs !== undefined && tx.atMs - atMs < SLOW_SHUTDOWN_MS;
  // The start that has waited for this makes it a restart, which keeps the VM's place and the hardware that has run.
  if (vm.deferredPower === "on" && isRecent(shutdownTimedOutAtMs) && (observed.cause === "shutdown" || observed.cause === "host"))
    return releaseVm(tx, vm, { to: "wait", why: msg("guest-shut-down-late"), retryAtMs: 0 });
  switch (observed.cause) {
    case "shutdown": {
      const why = msg("guest-shut-down");
      if (isRecent(shutdownTimedOutAtMs)) return releaseVm(tx, vm, { to: "stop", why: msg("guest-shut-down-late") });
      const hasMigratedInReboot = isRecent(rebootRequest?.atMs) && rebootRequest?.generation !== claim.generation;
      if (hasMigratedInReboot) return releaseVm(tx, vm, { to: "wait", why, retryAtMs: 0 });
      if (vm.definition.restart !== "always") return releaseVm(tx, vm, { to: "stop", why });
      const { row, ...retry } = applyCrashBackoff(tx, vm, ranWell, why);
      return releaseVm(tx, row, { to: "restart", ...retry, failures: 0 });
    }
    case "host": {
      const why = msg("terminated-by-host", { detail });
      if (isRecent(shutdownTimedOutAtMs) || (!vm.underHa && vm.definition.restart === "never"))
        return releaseVm(tx, vm, { to: "stop", why });
      const { row, ...retry } = applyCrashBackoff(tx, vm, ranWell, why);
      return releaseVm(tx, row, vm.underHa ? { ...recover, ...retry } : { to: "wait", ...retry });
    }
    case "host-reset": {
      const why = msg("terminated-by-host", { detail });
      // Unlike a termination, it is not how a guest obeys an earlier stop. The host is back, so there is nothing to fail over from.
      if (!vm.underHa && vm.definition.restart === "never") return releaseVm(tx, vm, { to: "stop", why });
      const { row, ...retry } = applyCrashBackoff(tx, vm, ranWell, why);
      return releaseVm(tx, row, { to: "wait", ...retry });
    }
    case "fenced":
      return releaseVm(tx, vm, recover);
    case "stranded": {
      const node = tx.requireNode(claim.nodeId);
      const code = findRestartCause(tx.state, node, vm) === undefined ? "cut-off-from-storage" : "cut-off-from-network";
      return releaseVm(tx, vm, { ...recover, why: msg(code, { node: node.name }) });
    }
    case "destroyed":
    case "crashed":
      if (vm.definition.restart === "never") return releaseVm(tx, vm, { to: "stop", why: msg(observed.cause, { detail }) });
      return scheduleRetry(tx, vm, failed, msg(observed.cause, { detail }));
    case "failed":
    case "never-started":
      // Not the VM's fault, so it starts elsewhere immediately. A failover remains a failover.
      if (getNotReadyReason(tx.requireNode(claim.nodeId)) !== null)
        return releaseVm(tx, vm, { to: "wait", why: msg("start-failed", { detail }), retryAtMs: 0 });
      return scheduleRetry(tx, vm, failed, msg("start-failed", { detail }));
  }
}

/** Restarts the VM, at once the first time and with growing delay if it keeps ending early. It never gives up, because nothing failed. */
function applyCrashBackoff(tx: Transaction, vm: Vm, ranWell: boolean, why: Message): { row: Vm; retryAtMs: number; why: Message } {
  const times = ranWell ? 1 : (vm.endedSoon ?? 0) + 1;
  const waitMs = restartDelayMs(times, CRASH_LOOP_MAX_MS);
  return {
    row: { ...vm, endedSoon: times },
    retryAtMs: tx.atMs + waitMs,
    why: times < 2 ? why : msg("ended-soon", { why, times }),
  };
}

/** No delay the first time, then exponential. */
function restartDelayMs(times: number, maxMs: number): number {
  return times <= 1 ? 0 : backoffMs(times - 2, BACKOFF_MIN_MS, maxMs);
}

/** Returns the VM to `pending` with a backoff, or marks it failed. The first retry after a stable run is immediate. */
export function scheduleRetry(tx: Transaction, vm: Vm, failures: number, why: Message): Vm {
  if (failures >= tx.settings["ha.maxFailures"]) {
    const row = releaseVm(tx, vm, { to: "fail", why: msg("gave-up", { why, failures }) });
    return row.state === "failed" ? { ...row, failures } : row;
  }
  return releaseVm(tx, vm, { to: "restart", why, retryAtMs: tx.atMs + restartDelayMs(failures, BACKOFF_MAX_MS), failures });
}

/** Another node has its disk open, or its pool has stalled. That is not the VM's fault, so it waits without counting a failure. */
export function markDiskLocked(tx: Transaction, vm: Vm, why: Message): Vm {
  const tries = (vm.heldTries ?? 0) + 1;
  const retryAtMs = tx.atMs + Math.min(LOCKED_RETRY_MAX_MS, LOCKED_RETRY_MIN_MS * tries);
  return releaseVm(tx, { ...vm, heldTries: tries }, { to: "wait", why, retryAtMs });
}
