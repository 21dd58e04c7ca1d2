/**
 * Computes what a node must do so that its hypervisor runs the claimed VMs and its jobs complete. Pure: it takes claims, dispatched jobs,
 * domains and the keeper's list, and returns at most one plan per VM. It is level-triggered: it runs after every change and every finished
 * plan, and considers only the current state. A job is a goal, so steps that are already done are not repeated.
 */
import type { DomainStatus } from "../../hypervisor/driver.ts";
import { isGrantedBeforeRecovery } from "../../model/cluster/cluster.ts";
import { findClaim, mayHaveDeadline, needsDeadline } from "../../model/ha/claim.ts";
import { getGuest } from "../../model/vm/guest.ts";
import { shouldStayPaused } from "../../model/vm/lifecycle.ts";
import { JOBS } from "../../model/task/definitions.ts";
import type { JobKey, TaskError } from "../../model/task/task.ts";
import type { Claim, Migration, Vm, VmState } from "../../model/vm/vm.ts";
import type { VmObservation } from "../../state/vm/commands.ts";
import type { RegisteredVm } from "../keeper/protocol.ts";
import {
  DISAPPEARED,
  DISK_UNUSABLE,
  END_REASONS,
  FENCED_BY_OPERATOR,
  FORCED_OFF,
  INTERRUPTED,
  MIGRATION_UNDECIDED,
  startRejected,
  STRANDED,
  SWITCH_UNDECIDED,
} from "./end-reasons.ts";
import type { Action, DispatchedJob, Goal, Plan, ReconcileInput, VmCacheEntry } from "./plan.ts";
import {
  CANCELLED,
  jobTimeoutError,
  MIGRATED_ERROR,
  OUTCOME_UNKNOWN,
  PAUSED_ERROR,
  SHUTTING_DOWN_ERROR,
  unsupportedJobError,
} from "./job-errors.ts";

/** A guest may ignore the power button while it boots. It is asked again after this time. */
export const SHUTDOWN_RETRY_MS = 15_000;

export function jobId({ taskId, path, attempt }: JobKey): string {
  return `${taskId} ${path} ${attempt}`;
}

/** Returns the plans for all VMs that need something, at most one for each. */
export function reconcile(input: ReconcileInput): Plan[] {
  const domains = new Map<string, DomainStatus>();
  // Only domains with this cluster's id are ever touched.
  for (const domain of input.domains) {
    if (domain.clusterId !== input.clusterId || domain.state === "gone") continue;
    // If a VM has several domains, a running one takes precedence over a definition from another generation.
    if (domain.state !== "defined" || !domains.has(domain.vmId)) domains.set(domain.vmId, domain);
  }
  const vmIds = new Set([...input.vms.keys(), ...domains.keys(), ...input.registered.keys()]);
  return [...vmIds].flatMap((vmId) => planVm(vmId, domains.get(vmId) ?? null, input) ?? []);
}

/** Plans the cancellation of a job in progress. Null if the job should continue. */
export function planCancel(vmId: string, job: DispatchedJob): Plan | null {
  if (!isCancelled(job)) return null;
  return { vmId, generation: job.generation, goal: "cancel", job, actions: [failJob(CANCELLED)] };
}

/** Whether the VM's current work is still wanted. An aborted migration ends on both sides; after handover the target only resumes. */
export function isStillWanted(vm: Vm | null, nodeId: string, plan: { goal: Goal; generation: number }, isStranded = false): boolean {
  const { migration } = vm ?? {};
  if (plan.goal === "immigrate") return migration?.phase === "incoming" && migration.claim.generation === plan.generation;
  if (plan.goal !== "emigrate") return true;
  // After the handover, the source only has to destroy its domain.
  if (vm?.claim?.nodeId !== nodeId) return vm?.state === "migrating" && vm.claim !== null && migration === undefined;
  if (isStranded) return false;
  return migration?.phase === "incoming" && !vm.desired.deleted && !(vm.desired.power === "off" && vm.desired.how === "force");
}

/**
 * True if the plan stops a VM that a new keeper does not know. Its domain may already be gone while its last writes are still in flight. As
 * long as such a plan exists, even one that is waiting to retry, the keeper must not be told that it knows all domains.
 */
export function isUnguarded(plan: Plan, { registered, cache }: Pick<ReconcileInput, "registered" | "cache">): boolean {
  const cached = cache.get(plan.vmId);
  if (cached?.generation === plan.generation && cached.ended) return false;
  return registered.get(plan.vmId)?.generation !== plan.generation && plan.actions.some(({ op }) => op === "destroy");
}

const TEARDOWN: readonly Action[] = [{ op: "destroy" }, { op: "undefine" }, { op: "unregister" }];

/** For a domain that a job ends. One that has lost its claim is torn down unchecked, because it must not run twice. */
const POWER_OFF: readonly Action[] = [{ op: "check-only-copy" }, ...TEARDOWN];

const JOB_DONE: Action = { op: "answer", error: null };

function failJob(error: TaskError): Action {
  return { op: "answer", error };
}

/** Whether the job ends because its task was cancelled. A job that cannot be undone or repeated runs to its end. */
function isCancelled({ cancel, undo, name }: DispatchedJob): boolean {
  return cancel && !undo && JOBS[name].onFailure === "rollback" && JOBS[name].repeatable;
}

/** Returns the error if the job can no longer succeed, or null. */
function findJobFailure(job: DispatchedJob, cached: VmCacheEntry | null, nowMs: number): TaskError | null {
  const worked = cached?.job?.id === jobId(job.key) ? cached.job : null;
  if (worked !== null && worked.failed !== null) return worked.failed;
  if (isCancelled(job)) return CANCELLED;
  return worked !== null && nowMs - worked.sinceMs >= job.limitMs ? jobTimeoutError(job, worked.lastProblem) : null;
}

function planVm(vmId: string, domain: DomainStatus | null, input: ReconcileInput): Plan | null {
  const vm = input.vms.get(vmId) ?? null;
  const registration = input.registered.get(vmId) ?? null;
  const claim = vm === null ? null : findClaim(vm, input.nodeId);

  const presentGeneration = (domain ?? registration)?.generation;
  if (presentGeneration !== undefined && presentGeneration !== claim?.generation) {
    if (!input.hasCurrentClaims) return null;
    return { vmId, generation: presentGeneration, goal: "leftover", job: null, actions: [...TEARDOWN] };
  }
  if (vm === null) return null;
  if (vm.migration?.claim === claim) return planIncoming(vm, vm.migration, domain, registration, input);

  const job = input.jobs.get(vmId) ?? null;
  const cached = input.cache.get(vmId) ?? null;
  if (claim === null) return input.hasCurrentClaims && job !== null ? planUnclaimed(vm, job, cached, input.nowMs) : null;
  const context: VmContext = {
    vm,
    claim,
    registration,
    cached: cached?.generation === claim.generation ? cached : null,
    job: job?.generation === claim.generation ? job : null,
    input,
  };
  if (domain === null || domain.state === "defined") return input.hasCurrentClaims ? planWithoutDomain(context) : null;
  return planWithDomain(context, domain.state, domain.stoppedBy);
}

/** A VM that this node may run. Its job and cache entry are of the claim's generation. */
interface VmContext {
  vm: Vm;
  claim: Claim;
  registration: RegisteredVm | null;
  cached: VmCacheEntry | null;
  job: DispatchedJob | null;
  input: ReconcileInput;
}

/** No node has a claim. Any node that can access the VM's volumes deletes them. */
function planUnclaimed(vm: Vm, job: DispatchedJob, cached: VmCacheEntry | null, nowMs: number): Plan | null {
  // The VM was handed over during a reset, which can be neither undone nor transferred.
  if (vm.claim !== null && !JOBS[job.name].repeatable) {
    const error = job.begunBy === null ? MIGRATED_ERROR : OUTCOME_UNKNOWN;
    return { vmId: vm.id, generation: job.generation, goal: "job", job, actions: [failJob(error)] };
  }
  if (vm.claim !== null || vm.migration !== undefined || job.name !== "unconfigure" || job.generation !== vm.generation) return null;
  const failed = findJobFailure(job, cached?.generation === vm.generation ? cached : null, nowMs);
  const actions: Action[] = failed === null ? [{ op: "clean-disks" }, JOB_DONE] : [failJob(failed)];
  return { vmId: vm.id, generation: vm.generation, goal: "job", job, actions };
}

/**
 * The target of a live migration with no active transfer: the connection to the source was lost or never opened. The received domain is
 * destroyed only once the cluster state says that the migration was aborted. Until then, the source may have handed the VM over.
 */
function planIncoming(
  vm: Vm,
  migration: Migration,
  domain: DomainStatus | null,
  registration: RegisteredVm | null,
  input: ReconcileInput,
): Plan | null {
  const { generation } = migration.claim;
  const plan = (goal: Goal, actions: Action[]): Plan => ({ vmId: vm.id, generation, goal, job: null, actions });
  if (domain !== null && (registration === null || registration.generation !== generation)) return plan("adopt", [{ op: "register" }]);
  if (!input.hasCurrentClaims) return null;
  const ended = domain === null && registration !== null && registration.phase !== "live";
  if (migration.phase === "aborting" || ended) {
    const detail = ended ? "its claim expired on the target node" : "";
    return plan("end", [...TEARDOWN, { op: "report", observed: { kind: "incoming-gone", detail } }]);
  }
  if (domain === null && registration === null) return null; // the source has not connected yet
  return plan("settle", [{ op: "report", observed: { kind: "not-migrated", detail: "the target lost its connection to the source" } }]);
}

/** There is a claim, but no domain: either a start has not created it yet (`configure` and `power-on` below), or it has ended. */
function planWithoutDomain({ vm, claim, registration, cached, job, input }: VmContext): Plan | null {
  const plan = (goal: Goal, actions: Action[]): Plan => ({ vmId: vm.id, generation: claim.generation, goal, job, actions });
  const tearDown = (observed: VmObservation & { kind: "gone" }): Plan => ({
    ...plan("end", [...TEARDOWN, { op: "report", observed }]),
    job: null,
  });
  const missed = input.missedEnds?.get(vm.id);
  const known = cached?.gone ?? (missed?.generation === claim.generation ? missed.gone : null);
  // A guest that has powered itself off was gone before its claim expired.
  if (registration !== null && registration.phase !== "live")
    return tearDown(known?.cause === "shutdown" ? known : { kind: "gone", cause: "fenced", detail: END_REASONS[registration.why] });
  const tearDownWithCachedCause = (otherwise: VmObservation & { kind: "gone" }): Plan => tearDown(known ?? otherwise);
  const tearDownAsCrashed = (): Plan => tearDownWithCachedCause(DISAPPEARED);
  // The image may be complete even if the job failed or was cancelled at the last moment.
  if (vm.memoryImage?.isComplete === false)
    return { ...plan("end", [...TEARDOWN, { op: "report-saved", otherwise: known ?? DISAPPEARED }]), job: null };
  if (job === null) {
    switch (vm.state) {
      case "prolog":
      case "boot":
        // Only a job starts or stops a VM.
        return null;
      case "shutdown":
        return tearDownWithCachedCause({ kind: "gone", cause: "shutdown", detail: "" });
      case "pending":
      case "running":
      case "paused":
      case "suspended":
      case "epilog":
      case "stopped":
      case "migrating":
      case "recovering":
      case "failed":
      case "unknown":
      case "deleted":
        return tearDownAsCrashed();
    }
  }
  const failed = findJobFailure(job, cached, input.nowMs);
  if (job.undo) {
    switch (job.name) {
      case "configure":
        return plan("job", configureActions(job, failed));
      case "power-on":
        return plan("job", failed === null ? [...TEARDOWN, JOB_DONE] : [failJob(failed)]);
      case "pause":
      case "unpause":
      case "save":
      case "reconfigure":
        return tearDownAsCrashed();
      case "place":
      case "shutdown":
      case "wait-for-power-off":
      case "power-off":
      case "unconfigure":
      case "reboot":
      case "reset":
      case "migrate":
      case "switch-disks":
        return plan("job", [failJob(unsupportedJobError(job))]);
    }
  }
  switch (job.name) {
    case "configure":
      return failed === null && input.notReady !== null
        ? tearDown(startRejected(input.notReady))
        : plan("job", configureActions(job, failed));
    case "power-on":
      if (mayHaveRun(job, cached, input)) return tearDownWithCachedCause(INTERRUPTED);
      if (failed === null && input.notReady !== null) return tearDown(startRejected(input.notReady));
      return plan("job", failed === null ? startActions(vm, job) : [failJob(failed)]);
    case "shutdown":
    case "wait-for-power-off":
    case "power-off":
      // Not `failed`, because the wanted state is reached.
      return plan("job", [...TEARDOWN, JOB_DONE]);
    case "pause":
    case "unpause":
    case "save":
    case "reconfigure":
    case "reboot":
    case "reset":
      return tearDownAsCrashed();
    case "place":
    case "unconfigure":
    case "migrate":
    case "switch-disks":
      return plan("job", [failJob(unsupportedJobError(job))]);
  }
}

/** A generation runs only once. If its CPUs may have run, the disks stay as the guest has written them, and the claim ends. */
function mayHaveRun(job: DispatchedJob, cached: VmCacheEntry | null, { run }: ReconcileInput): boolean {
  return cached?.resumed === true || (job.begunBy !== null && job.begunBy !== run);
}

function configureActions(job: DispatchedJob, failed: TaskError | null): Action[] {
  if (failed !== null) return [failJob(failed)];
  if (job.undo) return [...cleanupActions(job), JOB_DONE];
  return [{ op: "prepare-disks" }, JOB_DONE];
}

/** The guest may have written to its disks, so they stay, although this agent knows nothing about the VM. */
function cleanupActions({ begunBy }: DispatchedJob): Action[] {
  return begunBy === null ? [{ op: "clean-made" }] : [];
}

/** Once the vCPUs run, the disks no longer match a memory image. The first `confirm` keeps a start that cannot succeed from using it up. */
function resumeActions({ memoryImage }: Vm): Action[] {
  const discard: Action[] = memoryImage === undefined ? [] : [{ op: "confirm" }, { op: "discard-image" }];
  return [...discard, { op: "confirm" }, { op: "resume" }];
}

function startActions(vm: Vm, job: DispatchedJob): Action[] {
  return [
    // Repeated, because the attachments are not stored. Existing disks are left as they are.
    { op: "prepare-disks" },
    { op: "register" },
    ...(job.begunBy === null ? [{ op: "begin" } as const] : []),
    { op: "define" },
    { op: "start-paused" },
    ...resumeActions(vm),
    // This result, not a report of the domain's state, makes the VM `running` (`onJobDone` in state/task/effects.ts).
    JOB_DONE,
  ];
}

/** The states of a domain that has a process. */
type LiveState = "running" | "paused" | "shutting-down" | "unseen" | "gone";

type StopCause = DomainStatus["stoppedBy"];

/** A plan that serves no job. */
function planAlone({ vm, claim }: VmContext, goal: Goal, actions: Action[]): Plan {
  return { vmId: vm.id, generation: claim.generation, goal, job: null, actions };
}

/** There is a claim, and a domain of its generation. The keeper comes first, then a pause that must end, and then the job. */
function planWithDomain(context: VmContext, domain: LiveState, stoppedBy: StopCause): Plan | null {
  const { vm, claim, registration, job, input } = context;
  if (registration?.generation !== claim.generation) return planRegistration(context, domain, stoppedBy);
  if (!input.hasCurrentClaims) return null;
  const { phase } = registration;
  // The keeper thaws or kills it.
  if (phase === "freezing" || phase === "halted" || phase === "frozen" || phase === "thawing") return null;
  if (stoppedBy === "freeze" && input.justThawed?.has(vm.id) === true) return null;
  // The keeper kills the VM and retries until it is gone, but helping does no harm.
  if (phase !== "live") return planAlone(context, "end", [{ op: "destroy" }]);

  // The recovered state may have the wrong outcome of the migration, and the other copy may have written to the disks since.
  if (domain === "paused" && mayHaveLeft(vm, stoppedBy) && isFromBeforeRecovery(context))
    return planAlone(context, "end", [...TEARDOWN, { op: "report", observed: MIGRATION_UNDECIDED }]);

  // QEMU may have the disks' copies open, which the recovered state takes for unused.
  if (domain === "paused" && getGuest(vm).interrupted === "disk-switch")
    return planAlone(context, "end", [...TEARDOWN, { op: "report", observed: SWITCH_UNDECIDED }]);

  const switching = job?.name === "power-off" || domain === "unseen" ? null : diskSwitchActions(vm);
  // It goes before any job, because nothing else may resume the guest.
  if (switching !== null) return planAlone(context, "settle", switching);
  // A capture resumes its guest before any plan can run, so this one was cut short.
  if (stoppedBy === "capture" && !shouldStayPaused(vm) && job?.name !== "power-off" && job?.name !== "save")
    return planAlone(context, "settle", [{ op: "confirm" }, { op: "resume" }]);

  if (job === null) return planWithoutJob(context, registration, domain, stoppedBy);
  return domain === "unseen" ? planWithoutDaemon(context, job) : planJob(context, job, domain, stoppedBy);
}

export function isFrozen({ state, stoppedBy }: { state: DomainStatus["state"]; stoppedBy?: StopCause }, claim: Claim): boolean {
  return (state === "paused" && stoppedBy === "freeze") || (stoppedBy === "signal" && mayHaveDeadline(claim));
}

/** The keeper does not know the domain, because it or the agent has restarted. */
function planRegistration(context: VmContext, domain: LiveState, stoppedBy: StopCause): Plan | null {
  if (!isFrozen({ state: domain, stoppedBy }, context.claim)) return planAlone(context, "adopt", [{ op: "register" }]);
  // An earlier keeper froze it at an unknown time.
  const observed: VmObservation = { kind: "gone", cause: "fenced", detail: "the keeper exited while the VM was frozen" };
  return context.input.hasCurrentClaims ? planAlone(context, "end", [...TEARDOWN, { op: "report", observed }]) : null;
}

/** Sends or gives up the VM if it must leave this node. Otherwise resumes it if it should run, and reports what has changed. */
function planWithoutJob(context: VmContext, registration: RegisteredVm, domain: LiveState, stoppedBy: StopCause): Plan | null {
  const { vm, claim, cached, input } = context;
  // A failed suspend has left it paused, and its rollback is about to be sent.
  if (domain === "paused" && vm.memoryImage?.isComplete === false) return null;
  // Before a migration, after which the guest's next power-off would count as the reboot.
  if (cached?.hasGuestRebooted === true && getGuest(vm).rebootRequest !== undefined)
    return planAlone(context, "settle", [{ op: "report", observed: { kind: "rebooted" } }]);
  const disarming = findDisarmActions(context, registration);
  if (disarming !== null) return planAlone(context, "settle", disarming);
  if (vm.migration?.phase === "incoming") return planOutgoing(context, vm.migration, domain, stoppedBy);
  if (domain === "unseen" && input.givenUp?.has(vm.id) === true)
    return planAlone(context, "end", [...TEARDOWN, { op: "report", observed: FENCED_BY_OPERATOR }]);
  if (input.stranded?.has(vm.id) === true) return planAlone(context, "end", [...POWER_OFF, { op: "report", observed: STRANDED }]);
  if (typeof stoppedBy === "object" && input.unresumable?.has(vm.id) === true)
    return planAlone(context, "end", [...POWER_OFF, { op: "report", observed: DISK_UNUSABLE }]);

  const resuming = findResumeActions(context, domain, stoppedBy);
  if (resuming !== null) return planAlone(context, "settle", resuming);
  const observed =
    stoppedBy === "signal" ? observeSigstop(vm) : (observeChange(vm, domain, stoppedBy) ?? observeFreeze(claim, domain, registration));
  if (observed !== null) return planAlone(context, "settle", [{ op: "report", observed }]);

  // The VM gained HA while running. The keeper must enforce the deadline before the cluster may rely on it.
  if (!wantsDeadline(vm, input) || (claim.deadline && registration.deadline)) return null;
  const armed: VmObservation = { kind: "deadline-armed", ...(claim.disarmed && { disarmedRevision: claim.disarmed.revision }) };
  return planAlone(context, "settle", [{ op: "register" }, { op: "report", observed: armed }]);
}

export function wantsDeadline(vm: Vm, { keeperCannotKill }: Pick<ReconcileInput, "keeperCannotKill">): boolean {
  return needsDeadline(vm) && keeperCannotKill !== true;
}

/** HA was turned off. The claim has lost its deadline first, so the keeper may drop it too (docs/design/never-twice.md, rule 40). */
function findDisarmActions({ vm, claim: { disarmed } }: VmContext, registration: RegisteredVm): Action[] | null {
  // A new keeper may have been given the deadline again from an outdated state.
  if (disarmed === undefined || !(disarmed.isPending || (registration.deadline && !vm.underHa))) return null;
  return [{ op: "register" }, { op: "report", observed: { kind: "deadline-dropped", disarmedRevision: disarmed.revision } }];
}

/** The source of a live migration. */
function planOutgoing(context: VmContext, migration: Migration, domain: LiveState, stoppedBy: StopCause): Plan | null {
  const { vm, input } = context;
  const abort = (detail: string): Plan => planAlone(context, "settle", [{ op: "report", observed: { kind: "not-migrated", detail } }]);
  if (stoppedBy === "signal") return abort("its QEMU process was stopped by a signal (SIGSTOP)");
  // Its target would not resume the guest.
  if (isFromBeforeRecovery(context)) return abort("the cluster was recovered");
  // In any other state, the guest may have arrived completely. Only the cluster state can say whether the VM was handed over.
  const isReady = domain === "running" || stoppedBy === "sleep" || (domain === "paused" && stoppedBy === undefined && shouldStayPaused(vm));
  if (typeof stoppedBy === "object") return abort("it was paused by an I/O error");
  if (domain === "shutting-down") return abort(SHUTTING_DOWN_ERROR.message);
  if (!isReady) return abort(input.notReady ?? "the agent on the source node restarted");
  if (input.stranded?.has(vm.id) === true) return abort("its node is cut off, and the migration cannot finish");
  // Without a plan the VM stays under observation, so a crash or a force stop does not have to wait for its turn.
  if (input.queuedMigrations?.has(vm.id) === true) return null;
  const handedOver: VmObservation = { kind: "handed-over", generation: migration.claim.generation };
  // The guest may obey a restart until its last moment here, and the agent may have been down when it did.
  const reboot: Action[] = getGuest(vm).rebootRequest === undefined ? [] : [{ op: "report-reboot" }];
  return planAlone(context, "emigrate", [{ op: "push" }, ...reboot, { op: "report", observed: handedOver }, ...TEARDOWN]);
}

/**
 * Ends a pause that a migration or an I/O error has left; null if there is none to end. Whether the VM was handed over to this node or stays
 * here after all, the claim decides who resumes it. Another node may briefly still have its disks open.
 */
function findResumeActions({ vm, input }: VmContext, domain: LiveState, stoppedBy: StopCause): Action[] | null {
  const before = lastKnownState(vm);
  const resume: Action[] = [{ op: "confirm" }, { op: "resume" }];
  // QEMU reopens and locks its disks only on resume. Without that, the next migration or disk resize would crash it.
  if (before === "migrating" && shouldStayPaused(vm) && (domain === "paused" || domain === "running"))
    return [...resume, { op: "pause" }, { op: "report", observed: { kind: "paused" } }];
  if (domain !== "paused") return null;
  // A cancelled transfer may complete late, and pause a VM that was last seen running.
  const isAfterMigration = before === "migrating" || (before === "running" && stoppedBy === "migration");
  // One that a user has paused since the I/O error stays paused.
  const isAfterIoError = typeof stoppedBy === "object" && vm.diskTrouble !== undefined && input.resumable?.has(vm.id) === true;
  return isAfterMigration || isAfterIoError ? [...resume, { op: "report", observed: { kind: "running" } }] : null;
}

/** Whether a paused domain may be a copy of a guest that continued on another node. Only a running guest is paused by a capture or an I/O error. */
function mayHaveLeft(vm: Vm, stoppedBy: StopCause): boolean {
  return stoppedBy === "migration" || (lastKnownState(vm) === "migrating" && stoppedBy !== "capture" && typeof stoppedBy !== "object");
}

/** True unless the VM was placed, or its latest migration began, after the last recovery. */
function isFromBeforeRecovery({ vm, input }: VmContext): boolean {
  return isGrantedBeforeRecovery(vm.generation, input.clusterGeneration);
}

/** The job of a VM whose domain the hypervisor reports. */
function planJob(context: VmContext, job: DispatchedJob, domain: LiveState, stoppedBy: StopCause): Plan | null {
  const { vm, claim, cached, input } = context;
  const plan = (goal: Goal, actions: Action[]): Plan => ({ vmId: vm.id, generation: claim.generation, goal, job, actions });
  const failed = findJobFailure(job, cached, input.nowMs);
  /** Plans the job: only the result if it is done or has failed, otherwise the actions followed by the result. */
  const unless = (done: boolean, actions: Action[]): Plan =>
    plan("job", done ? [JOB_DONE] : failed === null ? [...actions, JOB_DONE] : [failJob(failed)]);
  const resume = resumeActions(vm);
  switch (job.name) {
    case "configure":
      // There is usually no domain during this job. If there is, destroy it before deleting its disks.
      return job.undo ? unless(false, [...TEARDOWN, ...cleanupActions(job)]) : unless(true, []);
    case "power-on":
      if (job.undo) return unless(false, [...TEARDOWN]);
      // An earlier attempt is still loading the guest's memory, and may yet fail.
      if (stoppedBy === "start" && vm.memoryImage !== undefined && failed === null) return null;
      // Only a guest that has run is paused by an I/O error.
      return unless(domain !== "paused" || typeof stoppedBy === "object", resume);
    case "save":
      if (job.undo && vm.desired.power === "off") return planAlone(context, "end", [...TEARDOWN, { op: "report", observed: FORCED_OFF }]);
      if (job.undo) return unless(false, [{ op: "abort-save" }, ...resume]);
      return plan("job", failed === null ? [{ op: "check-only-copy" }, { op: "save" }] : [failJob(failed)]);
    case "power-off":
      return unless(false, [...POWER_OFF]);
    case "shutdown":
      if (domain === "paused" && stoppedBy !== "sleep") return plan("job", [failJob(failed ?? PAUSED_ERROR)]);
      return unless(domain === "shutting-down", [{ op: "check-only-copy" }, { op: "shutdown" }]);
    case "wait-for-power-off": {
      if (failed !== null) return plan("job", [failJob(failed)]);
      const requestedMs = cached?.shutdownAskedMs ?? null;
      // A desktop guest may answer the power button by going to sleep.
      if ((domain !== "running" && stoppedBy !== "sleep") || (requestedMs !== null && input.nowMs - requestedMs < SHUTDOWN_RETRY_MS))
        return null;
      return plan("job", [{ op: "shutdown" }]);
    }
    case "pause":
    case "unpause":
      if ((job.name === "pause") === job.undo) return unless(domain !== "paused", resume);
      if (domain === "shutting-down") return plan("job", [failJob(failed ?? SHUTTING_DOWN_ERROR)]);
      return unless(domain === "paused", [{ op: "pause" }]);
    case "reconfigure": {
      if (failed !== null) return plan("job", [failJob(failed)]);
      const begin: Action[] = job.begunBy === null ? [{ op: "begin" }] : [];
      // The keeper must know the disks before the guest can write to them, and must forget those that are gone.
      return plan("job", [{ op: "register" }, { op: "prepare-devices" }, ...begin, { op: "plug" }, JOB_DONE, { op: "register" }]);
    }
    case "reboot":
    case "reset": {
      const act: Action = { op: job.name };
      if (job.undo) return plan("job", [failJob(unsupportedJobError(job))]);
      const acted = cached?.job?.id === jobId(job.key) && cached.job.acted;
      if (failed !== null) return plan("job", [failJob(failed)]);
      if (job.begunBy === null) return plan("job", [{ op: "begin" }, act, JOB_DONE]);
      // Whether it happened is not observable, and doing it twice would be harmful.
      return plan("job", job.begunBy !== input.run || acted ? [failJob(OUTCOME_UNKNOWN)] : [act, JOB_DONE]);
    }
    case "place":
    case "unconfigure":
    case "migrate":
    case "switch-disks":
      return plan("job", [failJob(unsupportedJobError(job))]);
  }
}

/** The end of a live disk move; null if none is due. The VM's state ignores this pause, so it says whether the guest was running. */
function diskSwitchActions(vm: Vm): Action[] | null {
  // The keeper must know the copies before the guest depends on them.
  if (vm.diskMove?.phase === "switching") return [{ op: "register" }, { op: "switch-disks" }];
  if (vm.diskMove?.phase !== "resuming") return null;
  const resume: Action[] = lastKnownState(vm) === "paused" ? [] : [{ op: "confirm" }, { op: "resume" }];
  // Otherwise a kill would wait for the old files too, and their server may be turned off by then.
  return [...resume, { op: "register" }, { op: "report", observed: { kind: "disk-move-finished" } }];
}

/** The hypervisor daemon is unresponsive. The VM can still be killed; everything else waits for the daemon until the job times out. */
function planWithoutDaemon({ vm, claim, cached, input }: VmContext, job: DispatchedJob): Plan | null {
  const plan = (actions: Action[]): Plan => ({ vmId: vm.id, generation: claim.generation, goal: "job", job, actions });
  const gone = (observed: VmObservation): Plan => ({ ...plan([...TEARDOWN, { op: "report", observed }]), goal: "end", job: null });
  const failed = findJobFailure(job, cached, input.nowMs);
  const reason = input.notReady ?? "the hypervisor is not responding";
  switch (job.name) {
    case "configure":
      return plan(job.undo ? [...TEARDOWN, ...cleanupActions(job), JOB_DONE] : [JOB_DONE]);
    case "power-on":
      if (job.undo) return plan([...TEARDOWN, JOB_DONE]);
      if (mayHaveRun(job, cached, input)) return gone(INTERRUPTED);
      return failed === null ? gone(startRejected(reason)) : plan([failJob(failed)]);
    case "power-off":
      return plan([...POWER_OFF, JOB_DONE]);
    case "save":
      if (job.undo && vm.desired.power === "off") return gone(FORCED_OFF);
      break;
    case "reboot":
    case "reset":
      if (job.begunBy !== null) return plan([failJob(OUTCOME_UNKNOWN)]);
      break;
    default:
  }
  if (failed === null) return null;
  const hint = "use `roost vm stop --force` or `roost vm delete`, which work even when the hypervisor is not responding";
  return plan([failJob(failed.code === "timeout" ? { code: "unavailable", message: reason, hint } : failed)]);
}

/** `unknown` says nothing about the VM itself. The previous state says whether its CPUs should be running. */
export function lastKnownState(vm: Vm): VmState {
  return vm.state === "unknown" ? (vm.history.findLast(({ state }) => state !== "unknown")?.state ?? "unknown") : vm.state;
}

/** Returns a change in a VM without a job that the cluster does not know about yet, or null. */
function observeChange(vm: Vm, domain: LiveState, stoppedBy: StopCause): VmObservation | null {
  if (domain === "running") return vm.state === "paused" || vm.state === "unknown" || vm.state === "migrating" ? { kind: "running" } : null;
  if (domain !== "paused" || (vm.state !== "running" && vm.state !== "unknown")) return null;
  return { kind: "paused", ...(typeof stoppedBy === "object" && { trouble: stoppedBy }), ...(stoppedBy === "sleep" && { asleep: true }) };
}

/** Its process received SIGSTOP, although the hypervisor daemon still reports it as running. */
function observeSigstop(vm: Vm): VmObservation | null {
  return vm.state === "running" || vm.state === "unknown" ? { kind: "paused", signal: true } : null;
}

/** A freeze that has not been reported yet. Very short ones are ignored, because to a guest they look like a busy host. */
function observeFreeze({ thawedAtMs }: Claim, domain: LiveState, { pause }: RegisteredVm): VmObservation | null {
  if (domain !== "running" || pause === undefined || pause.lastedMs < MIN_REPORTED_PAUSE_MS) return null;
  return thawedAtMs === pause.endedMs ? null : { kind: "running", pause };
}

const MIN_REPORTED_PAUSE_MS = 1_000;
