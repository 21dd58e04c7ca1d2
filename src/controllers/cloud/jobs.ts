/** Runs the jobs of cloud VMs. Each observes the instance and then converges, so a new leader simply runs the same attempt again. */
import { backoffMs } from "../../base/backoff.ts";
import { asRoostError, isRetryable, precondition, RoostError } from "../../base/errors.ts";
import { formatDuration } from "../../base/units.ts";
import type { CloudDriver, CloudSnapshots, Instance, InstanceSpec } from "../../cloud/driver.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { CLOUD_TRAITS, type CloudVm, formatLaunchKey, getInstanceSize } from "../../model/cloud/cloud.ts";
import { isGrantedBeforeRecovery } from "../../model/cluster/cluster.ts";
import { getSnapshotParams } from "../../model/task/cloud-tasks.ts";
import type { InstanceSize } from "../../model/vm/records.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { JOBS, STEPS } from "../../model/task/definitions.ts";
import { mapDeviceJobs } from "../../model/task/device-jobs.ts";
import { findJob, isStartTask } from "../../model/task/flow.ts";
import { isDispatched, type Job, type JobName, type Step, type Task, TASK_LIMITS, toTaskError } from "../../model/task/task.ts";
import type { Command } from "../../state/commands.ts";
import type { DeviceReconciler } from "./devices.ts";
import { type CloudSession, POLL_MS } from "./session.ts";
import { parseKeyLines } from "../../base/crypto/authorized-keys.ts";
import { resolveGuestContext } from "../../model/vm/placeholders.ts";
import type { TerminationRequest } from "../../model/cloud/termination.ts";

const MAX_BACKOFF_MS = 30_000;
const LAUNCH_WAIT_MS = 45_000;
/** A listing does not show that a guest has run and stopped again, so a rollback trusts the snapshot that undoes it only for this long. */
const MAX_UNDO_AGE_MS = 60_000;

const CONTENT_RECORDED = "disk content recorded";

type Handler = (run: CloudJob) => Promise<void>;

const HANDLERS: { [Name in JobName]?: { run: Handler; undo?: Handler } } = {
  configure: {
    run: launch,
    async undo(run) {
      // The instance of an earlier generation holds the VM's data.
      if (run.vm.instance.generation === run.job.generation) await dispose(run);
    },
  },
  "power-on": {
    run: powerOn,
    async undo(run) {
      // If only the cloud was unreachable, the guest may have been serving for hours. The next start, or the monitor, gives it a claim.
      const isKept = run.task.jobs.some(({ name, state }) => name === "configure" && state === "done");
      if (run.task.cancel === null && (isKept || CLOUD_TRAITS[run.session.cloud.driver].hypervisor)) return;
      await powerOff(run);
    },
  },
  shutdown: {
    async run(run) {
      await run.call((driver) => driver.stop(run.instanceId, "graceful"));
      run.step(STEPS.askedToPowerOff);
    },
  },
  "wait-for-power-off": { run: (run) => run.waitFor(async (instance) => isOff(instance)) },
  // Stopping an instance can take minutes, which is pointless right before it is terminated.
  "power-off": { run: (run) => (run.task.action === "delete" ? dispose(run) : powerOff(run)) },
  reboot: { run: reboot },
  unconfigure: { run: dispose },
  "create-snapshot": { run: createSnapshot },
  "revert-to-snapshot": { run: revertToSnapshot },
  "delete-snapshot": {
    run: (run) => run.call((driver) => getSnapshots(driver).delete(run.instanceId, getSnapshotParams(run.job).snapshotId)),
  },
  ...mapDeviceJobs(() => ({ run: confirmDevice, undo: confirmDevice })),
};

/** The job's progress is part of the state that the pass applies, so an undo is the same call. */
async function confirmDevice(run: CloudJob): Promise<void> {
  const refusal = await run.call(async () => {
    const { failures } = await run.devices.sync();
    const failure = failures.find(({ device, vmIds }) => device === JOBS[run.job.name].device && vmIds.includes(run.task.object.id));
    if (failure !== undefined && isRetryable(failure.error.fault)) throw failure.error;
    return failure?.error;
  });
  // Outside the call, which would take a missing permission for a cloud that is out of reach.
  if (refusal !== undefined) throw refusal;
  run.step("cloud updated");
}

async function launch(run: CloudJob): Promise<void> {
  if (run.vm.instance.isLaunched !== true) await reclaimInstance(run);
  if (run.vm.instance.id === undefined) {
    const instance = await requestInstance(run);
    requireAlive(instance);
    run.step("instance launched", instance.id);
  }
  await run.waitFor(async (instance) => requireAlive(instance).state !== "pending");
}

/** The VM may have been launched in the time that a recovery has lost. That instance has its data, and may still be running. */
async function reclaimInstance(run: CloudJob): Promise<void> {
  const { session, vm } = run;
  const { cluster, clouds } = session.effects.store.view();
  if (cluster?.recoveredAtMs === undefined) return;
  const unwanted = clouds.get(session.cloud.id)?.unwanted ?? [];
  const [newest] = (await run.call(() => session.list()))
    .filter(({ vmId, generation }) => vmId === vm.id && isGrantedBeforeRecovery(generation, cluster.generation))
    .filter((one) => isAlive(one) && !unwanted.includes(one.id) && !unwanted.includes(formatLaunchKey(one)))
    .toSorted((a, b) => b.generation - a.generation);
  if (newest === undefined) return;
  await session.observe(vm, { kind: "found", id: newest.id, generation: newest.generation });
  run.step("instance found", newest.id);
}

/** Returns the one instance of the VM's generation, and creates it if there is none. */
async function requestInstance(run: CloudJob): Promise<Instance> {
  const { session, vm } = run;
  const spec = await toInstanceSpec(session, vm);
  let mayExist = vm.instance.isLaunched === true;
  if (!mayExist) await session.observe(vm, { kind: "launching" });
  const instance = await run.call((driver) =>
    driver.launch(spec).catch(async (thrown: unknown) => {
      const { kind } = asRoostError(thrown).fault;
      // With wrong credentials, the cloud does not say what became of an earlier request.
      if (kind === "exhausted" || kind === "invalid" || (kind === "denied" && !mayExist)) await session.observe(vm, { kind: "refused" });
      mayExist = true;
      throw thrown;
    }),
  );
  await session.record(vm, instance);
  return instance;
}

async function toInstanceSpec({ effects, term }: CloudSession, vm: CloudVm): Promise<InstanceSpec> {
  const { name } = vm.definition;
  const context = resolveGuestContext(effects.store.view(), vm);
  const { generation, type, image } = vm.instance;
  const hardware = { type, image, ...getInstanceSize(vm.definition) };
  const sshKeys = [...new Set([...(context.sshKeys ?? []), ...parseKeyLines(getSettings(effects.store.view())["vm.sshKeys"])])];
  const tunnel = await effects.addTunnel(vm, { ...context, ...(sshKeys.length > 0 && { sshKeys }) }, term);
  return { vmId: vm.id, generation, name, vdc: getVdcName(vm.definition), ...hardware, ...tunnel };
}

/** Records the id of the instance, if a launch has created one. */
async function findInstance(run: CloudJob): Promise<void> {
  if (run.vm.instance.id !== undefined || run.vm.instance.isLaunched !== true) return;
  // A listing may lag behind, so only repeating the request tells whether it has created an instance.
  await requestInstance(run).catch((thrown: unknown) => {
    if (run.vm.instance.isLaunched === true) throw thrown;
  });
}

/** Terminates the instance, or else stops it. It is listed as a stray once its VM has let go of it. */
async function dispose(run: CloudJob): Promise<void> {
  await findInstance(run);
  const { id } = run.vm.instance;
  if (id === undefined) return;
  const request = toTerminationRequest(run);
  for (;;) {
    const state = await run.call(() => run.session.terminate(id, request));
    if (state === "terminated") return run.step("instance terminated", id);
    if (state === "refused") break;
    await run.session.sleep(POLL_MS);
  }
  if (request.by !== "cleanup" || (await waitForLaunch(run, id))) await powerOff(run);
}

/** A pending instance cannot be stopped. Returns false for one that is stuck, which must not hold up its VM. The monitor stops it if it ever runs. */
async function waitForLaunch(run: CloudJob, id: string): Promise<boolean> {
  const { clock } = run.session.effects;
  for (const endMs = clock.monotonicMs() + LAUNCH_WAIT_MS; clock.monotonicMs() < endMs;) {
    const instance = (await run.call(() => run.session.list())).find((one) => one.id === id);
    if (instance !== undefined && instance.state !== "pending") return true;
  }
  return false;
}

function toTerminationRequest({ task, vm, session }: CloudJob): TerminationRequest {
  if (task.action !== "delete") return { by: "cleanup" };
  const isPurged = session.effects.store.view().services.get(vm.member?.serviceId ?? "")?.isPurged === true;
  return task.actor.startsWith("service:") && !isPurged ? { by: "service", generation: vm.instance.generation } : { by: "user" };
}

async function powerOn(run: CloudJob): Promise<void> {
  await run.waitFor(async (instance) => {
    if (requireAlive(instance).state === "stopped") {
      await prepareStart(run);
      await run.call((driver) => driver.start(instance.id));
    }
    return instance.state === "running";
  });
  run.step("instance running", run.instanceId);
}

/** Only what the definition has changed is applied, because the cloud's admins may have changed the rest. */
async function prepareStart(run: CloudJob): Promise<void> {
  const { vm, session, job } = run;
  if (!CLOUD_TRAITS[session.cloud.driver].hypervisor) return;
  const size = getInstanceSize(vm.definition);
  const changes = Object.entries(size).filter(([key, value]) => vm.instance.size?.[key as keyof InstanceSize] !== value);
  const claim = { vmId: vm.id, generation: job.generation };
  await run.call(async (driver) => await driver.prepareStart?.(run.instanceId, claim, Object.fromEntries(changes)));
  if (changes.length > 0) await session.observe(vm, { kind: "resized", size });
}

async function createSnapshot(run: CloudJob): Promise<void> {
  const { snapshotId, name, rollback } = getSnapshotParams(run.job);
  if (rollback !== undefined && run.vm.state === "running")
    throw precondition("shutdown-failed", "the VM did not shut down", "nothing was changed; pass `--force` to force stop it");
  await run.call((driver) => getSnapshots(driver).create(run.instanceId, snapshotId, name));
  if (rollback === undefined) return;
  const contentId = await run.call(async (driver) => await getSnapshots(driver).readContentId?.(run.instanceId));
  if (contentId !== undefined) run.step(CONTENT_RECORDED, contentId);
}

/** The snapshot that undoes the rollback lacks whatever the guest has written since it was taken. */
async function revertToSnapshot(run: CloudJob): Promise<void> {
  const { session, task, job } = run;
  const hint = "check the guest's data, and roll it back again if you still need to";
  const recorded = task.jobs[0]?.steps.findLast(({ name }) => name === CONTENT_RECORDED)?.detail;
  // The revert itself changes the disks, and may be repeated.
  if (recorded !== undefined && job.begunBy === null) {
    if ((await run.call(async (driver) => await getSnapshots(driver).readContentId?.(run.instanceId))) !== recorded)
      throw precondition("vm-state", "the VM has run in its cloud during the rollback", hint);
    await session.propose({ type: "task.begin", ...run.key, run: `term ${session.term}` });
  }
  await run.call(async (driver) => {
    if ((await session.list()).some(({ id, state }) => id === run.instanceId && state === "running"))
      throw precondition("vm-state", "the VM was started in its cloud during the rollback", hint);
    if (Math.abs(session.effects.clock.wallMs() - (task.jobs[0]?.sentAtMs ?? 0)) > MAX_UNDO_AGE_MS)
      throw precondition("vm-state", "the rollback has waited for so long that the VM may have run in its cloud meanwhile", hint);
    await getSnapshots(driver).revert(run.instanceId, getSnapshotParams(job).rollback!.snapshotId);
  });
}

function getSnapshots({ snapshots }: CloudDriver): CloudSnapshots {
  if (snapshots === undefined) throw new RoostError({ kind: "unsupported", what: "a snapshot in this cloud" });
  return snapshots;
}

async function powerOff(run: CloudJob): Promise<void> {
  let isRequested = false;
  await run.waitFor(async (instance) => {
    // A forced stop also ends a graceful one that is stuck.
    if (instance.state === "running" || (instance.state === "stopping" && !isRequested)) {
      await run.call((driver) => driver.stop(instance.id, "force"));
      isRequested = true;
    }
    return isOff(instance);
  });
  run.step("instance stopped", run.instanceId);
}

/** It is sent once, because a second reboot would interrupt the first. */
async function reboot(run: CloudJob): Promise<void> {
  const { session, job } = run;
  if (job.begunBy !== null) throw new UnknownOutcome("the cloud's connection changed while the reboot was being requested");
  await session.propose({ type: "task.begin", ...run.key, run: `term ${session.term}` });
  await (await session.getDriver()).reboot(run.instanceId).catch((thrown: unknown) => {
    const { fault, message } = asRoostError(thrown);
    throw isRetryable(fault) ? new UnknownOutcome(message) : thrown;
  });
  run.step(STEPS.askedToReboot);
}

class UnknownOutcome extends Error {}

const isOff = ({ state }: Instance): boolean => state === "stopped" || state === "terminated";
const isAlive = ({ state }: Instance): boolean => state !== "terminating" && state !== "terminated";

function requireAlive(instance: Instance): Instance {
  if (!isAlive(instance)) throw precondition("instance-terminated", "the cloud has terminated its instance");
  return instance;
}

/** One attempt of a job or of its undo. */
export class CloudJob {
  readonly session: CloudSession;
  readonly devices: DeviceReconciler;
  readonly task: Task;
  readonly job: Job;
  readonly key: { taskId: string; path: string; attempt: number; nodeId: string };
  readonly #steps: Step[] = [];
  readonly #startedAtMs: number;
  /** The cloud has not responded to the latest request, or has refused the credentials. */
  #isCutOff = false;

  constructor(session: CloudSession, devices: DeviceReconciler, task: Task, job: Job) {
    this.session = session;
    this.devices = devices;
    this.task = task;
    this.job = job;
    this.key = { taskId: task.id, path: job.path, attempt: job.attempt, nodeId: session.cloud.id };
    this.#startedAtMs = session.effects.clock.monotonicMs();
  }

  /** The current row. */
  get vm(): CloudVm {
    const vm = this.session.effects.store.view().vms.get(this.task.object.id);
    if (vm?.instance?.cloudId !== this.key.nodeId) throw precondition("vm-moved", "the VM is no longer in this cloud");
    return vm as CloudVm;
  }

  get instanceId(): string {
    return this.vm.instance.id ?? "";
  }

  /** Runs the job and reports its result, unless another leader or session has taken over. Never rejects. */
  async run(): Promise<void> {
    const { session, job } = this;
    let outcome: Command<"task.answer">["outcome"] = { ok: true };
    try {
      const handler = HANDLERS[job.name]?.[job.state === "undo-sent" ? "undo" : "run"];
      if (handler === undefined) throw new RoostError({ kind: "unsupported", what: `${job.name} in a cloud` });
      await handler(this);
    } catch (thrown) {
      outcome = { ok: false, error: toTaskError(asRoostError(thrown), thrown instanceof UnknownOutcome ? "unknown" : undefined) };
    }
    if (!session.isOpen) return;
    try {
      const answer = { ...this.key, generation: job.generation, outcome, steps: this.#steps };
      await session.propose({ type: "task.answer", ...answer, ...(!outcome.ok && this.#mayHaveStarted() && { mayHaveStarted: true }) });
    } catch (thrown) {
      session.effects.log.debug("job result arrived too late", { task: this.task.id, reason: asRoostError(thrown).message });
      // If the job is still dispatched, this keeps it from being rerun in a tight loop.
      await session.sleep(POLL_MS);
    }
  }

  step(name: string, detail = ""): void {
    this.#steps.push({ atMs: this.session.effects.clock.wallMs(), name, detail });
    this.#steps.splice(0, this.#steps.length - TASK_LIMITS.stepsPerJob);
  }

  /** Sends a request that can be repeated. While it is throttled or unanswered, it is retried with backoff, and the task shows that. */
  async call<T>(request: (driver: CloudDriver) => Promise<T>): Promise<T> {
    const { session } = this;
    for (let tries = 0, problem = ""; ; tries++) {
      this.#requireWanted(problem);
      try {
        const response = await request(await session.getDriver());
        this.#isCutOff = false;
        return response;
      } catch (thrown) {
        const { fault, message } = asRoostError(thrown);
        this.#isCutOff = isRetryable(fault) || fault.kind === "denied";
        if (!isRetryable(fault) || !session.isOpen) throw thrown;
        problem = message;
      }
      const delayMs = backoffMs(tries, POLL_MS, MAX_BACKOFF_MS);
      this.step(STEPS.waits, `${problem}; retrying in ${formatDuration(delayMs)}`);
      await session.propose({ type: "task.progress", ...this.key, steps: this.#steps.slice(-1), progress: null });
      await session.sleep(delayMs);
    }
  }

  /** Calls `isDone` each time the cloud lists the VM's instance. */
  async waitFor(isDone: (instance: Instance) => Promise<boolean>): Promise<void> {
    for (;;) {
      const instance = (await this.call(() => this.session.list())).find(({ id }) => id === this.instanceId);
      if (instance === undefined) continue;
      await this.session.record(this.vm, instance);
      if (await isDone(instance)) return;
    }
  }

  /** The guest may serve for hours before the cloud responds again. Without an id, its tunnel was never connected. */
  #mayHaveStarted(): boolean {
    const vm = this.session.effects.store.view().vms.get(this.task.object.id);
    return this.#isCutOff && isStartTask(this.task) && vm?.instance?.id !== undefined;
  }

  /** @param problem the last error, for the message of a timeout */
  #requireWanted(problem: string): void {
    const { job, session } = this;
    const view = session.effects.store.view();
    const task = view.tasks.get(this.task.id);
    const now = task && findJob(task, job.path);
    if (now?.attempt !== job.attempt || !isDispatched(now) || (now.state === "sent" && task?.cancel !== null))
      throw precondition("cancelled", "cancelled");
    // A cloud takes as long to force an instance off as a guest takes to shut down.
    const setting = job.name === "power-off" ? "vm.shutdownTimeoutMs" : (JOBS[job.name].limit ?? "vm.operationTimeoutMs");
    const afterMs = Number(getSettings(view)[setting]);
    if (session.effects.clock.monotonicMs() - this.#startedAtMs < afterMs) return;
    const what = `${job.name} in cloud ${session.cloud.name}${problem === "" ? "" : ` (${problem})`}`;
    throw new RoostError({ kind: "timeout", what, afterMs, setting });
  }
}
