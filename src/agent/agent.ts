/** The agent's loop: reads claims and domains, plans with reconcile.ts and runs the plans. Events and polls only trigger a pass. */
import { runsOnHost } from "../hypervisor/drivers.ts";
import { asRoostError } from "../base/errors.ts";
import type { Clock } from "../base/clock.ts";
import type { Duplex } from "node:stream";
import type { Logger } from "../base/log.ts";
import type { TlsIdentity } from "../base/rpc/rpc.ts";
import { LoopMonitor } from "../cluster/components.ts";
import type { Change, Store } from "../cluster/store.ts";
import type { DomainEvent, DomainStatus, Driver } from "../hypervisor/driver.ts";
import { findClaim, isClaimedByOtherNode } from "../model/ha/claim.ts";
import { findLocalPool, getSettings } from "../model/placement/constraints.ts";
import type { Node, NodeInfo, NotReadyReason } from "../model/node/node.ts";
import type { View } from "../model/view.ts";
import type { Vm } from "../model/vm/vm.ts";
import { isTaskId } from "../model/task/task.ts";
import type { NicUpHook } from "./networks/nic-scripts.ts";
import { CpuConfiner } from "./vms/cpu-affinity.ts";
import { DeviceWatcher } from "./vms/device-watcher.ts";
import { Executor } from "./vms/executor.ts";
import { Hypervisor } from "./hypervisor.ts";
import { NodeReporter } from "./node/registration.ts";
import type { Keeper } from "./keeper/client.ts";
import type { KeeperStatus } from "./keeper/protocol.ts";
import { KeeperSupervisor } from "./keeper/supervisor.ts";
import { findResumableVms } from "./vms/disks/resume-after-io-error.ts";
import { ReconcileCache } from "./vms/reconcile-cache.ts";
import { sendMigration } from "./migration/source.ts";
import { receiveMigration } from "./migration/target.ts";
import { buildDomainSpec, type VmVolumes } from "./vms/operations.ts";
import { isStillWanted, isUnguarded, jobId, planCancel, reconcile, SHUTDOWN_RETRY_MS } from "./vms/reconcile.ts";
import { listDispatchedJobs } from "./vms/pending-jobs.ts";
import { createStatusReporter, type Propose } from "./vms/status-reporter.ts";
import type { DispatchedJob, Plan } from "./vms/plan.ts";

export interface AgentOptions {
  nodeId: string;
  apiAddress: string;
  peerAddress: string;
  /** Names this run of the agent. A later run does not repeat work that this one began and did not answer. */
  run: string;
  /** Plans carried out at once. */
  parallel: number;
  /** Looks at everything at least this often, because events may be lost. */
  pollMs?: number;
}

export interface AgentDeps {
  store: Store;
  driver: Driver;
  keeper: Keeper;
  /** Starts the keeper's process, or replaces it. Resolves when the keeper answers. */
  ensureKeeper: () => Promise<void>;
  volumes: VmVolumes;
  /** @param notReady why the hypervisor does not answer, if it does not; then it is not asked */
  nodeInfo: (notReady: NotReadyReason | null) => Promise<NodeInfo>;
  serialLogPath(vm: Vm): string | null;
  /** Absent: the scripts of NICs are not run. */
  nicsUp?: NicUpHook;
  /** Called when the host has ended a VM: returns whether the host is shutting down. */
  isHostShuttingDown: () => Promise<boolean>;
  /** This node's certificate, for calls to other agents. */
  identity: () => TlsIdentity;
  clock: Clock;
  log: Logger;
}

const POLL_MS = 30_000;
const KEEPER_CHECK_MS = 500;
const RETRY_MS = 500;
const READ_TIMEOUT_MS = 5_000;
/** If a domain disappears without an event, the agent waits this long for the event, because it says why the domain ended. */
const EVENT_GRACE_MS = 300;
/** While the hypervisor's daemon does not answer, no event says that a VM has ended. So the agent looks this often. */
const DEGRADED_POLL_MS = 2_000;

export class Agent {
  readonly #options: AgentOptions;
  readonly #deps: AgentDeps;
  readonly #log: Logger;
  readonly #hypervisor: Hypervisor;
  #executor: Executor | null = null;
  #running = false;
  /** The claims were read linearizably since this agent's start. */
  #fresh = false;
  /** VMs that this agent ends because their host is shutting down. */
  readonly #stoppedForShutdown = new Set<string>();
  /** Set when the node was removed. Called when none of its VMs runs here any more. */
  #retired: (() => void) | null = null;
  /** A look is needed. `#looking` is set while one is under way. */
  #dirty = false;
  #reconciling: Promise<void> | null = null;
  /** VMs whose plan ended during the present look. What this look saw of them may be old. */
  readonly #finishedDuringPass = new Set<string>();
  readonly #missingSince = new Map<string, number>();
  readonly #cache: ReconcileCache;
  readonly #cancels = new Set<() => void>();
  #cancelDue = (): void => {};
  readonly #propose: Propose;
  readonly #hello: NodeReporter;
  readonly #keeperSupervisor: KeeperSupervisor;
  readonly #confiner: CpuConfiner;
  readonly #devices: DeviceWatcher;
  readonly #ready = Promise.withResolvers<void>();
  /** Resolves when the node has said hello for the first time since `start`. */
  readonly ready = this.#ready.promise;
  readonly reconcileMonitor: LoopMonitor;

  constructor(options: AgentOptions, deps: AgentDeps) {
    this.#options = options;
    this.#deps = deps;
    this.#log = deps.log.child("agent");
    this.reconcileMonitor = new LoopMonitor(deps.clock);
    this.#cache = new ReconcileCache(deps.clock);
    const { nodeId, run, apiAddress, peerAddress } = options;
    const { store, driver, keeper, clock } = deps;
    this.#propose = (command) => store.propose(command, { actor: `node:${nodeId}` });
    this.#hypervisor = new Hypervisor({ driver, clock, onChange: () => this.#onReadiness() });
    const nodeInfo = async (): Promise<NodeInfo> => {
      const { notReady } = this.#hypervisor;
      return { ...(await deps.nodeInfo(notReady)), ...(notReady === null ? {} : { notReady }) };
    };
    this.#hello = new NodeReporter({ nodeId, run, apiAddress, peerAddress }, { keeper, nodeInfo, propose: this.#propose, log: this.#log });
    this.#keeperSupervisor = new KeeperSupervisor({
      nodeId,
      keeper,
      ensureKeeper: deps.ensureKeeper,
      hypervisor: this.#hypervisor,
      view: () => store.view(),
      requestReconcile: () => this.requestReconcile(),
      clock,
      log: this.#log,
    });
    this.#confiner = new CpuConfiner({ nodeId, hypervisor: this.#hypervisor, log: this.#log });
    const watching = {
      view: () => store.view(),
      propose: this.#propose,
      scheduleCheck: (delayMs: number) => void this.#reconcileAfter(delayMs),
    };
    this.#devices = new DeviceWatcher({ nodeId, hypervisor: this.#hypervisor, clock, log: this.#log, ...watching });
  }

  get hypervisor(): Pick<Hypervisor, "withSession" | "notReady"> {
    return this.#hypervisor;
  }

  /** Why the hypervisor cannot be asked now; null: it answers. */
  get hypervisorError(): string | null {
    const { notReady } = this.#hypervisor;
    return notReady?.blind === true ? notReady.why : null;
  }

  /** Begins the work after which the node is ready; see `ready`. */
  start(): void {
    if (this.#running) return;
    this.#running = true;
    const { store, driver } = this.#deps;
    this.#cancels.add(store.subscribe((change) => this.#onChange(change)));
    this.#cancels.add(driver.watch((event) => this.#onEvent(event)));
    this.#hypervisor.start();
    this.#every(this.#options.pollMs ?? POLL_MS, () => {
      this.requestReconcile();
      this.#background("reporting node information", () => this.reportInfo());
    });
    this.#every(KEEPER_CHECK_MS, () => this.#background("checking the keeper", () => this.#checkKeeper()));
    this.#background("checking the keeper", () => this.#checkKeeper());
    this.#background("reading claims", () => this.#refresh());
  }

  /** Stops looking, and waits for the present plans. The VMs stay as they are, and the keeper goes on. */
  async stop(): Promise<void> {
    this.#running = false;
    for (const cancel of this.#cancels) cancel();
    this.#cancels.clear();
    await this.#hypervisor.stop();
    await this.#reconciling;
    await this.#executor?.stop();
  }

  /** Parks the claims: the VMs go on if an agent is back within the duration. */
  async park(durationMs: number): Promise<void> {
    try {
      await this.#hello.park(durationMs);
    } catch (error) {
      this.requestReconcile(); // another hello may be due
      throw error;
    }
  }

  /** Destroys all local VMs after this node was removed, because they may now run elsewhere. Resolves when none is left. */
  retire(): Promise<void> {
    const ended = new Promise<void>((resolve) => {
      this.#retired = resolve;
    });
    this.#fresh = true;
    this.requestReconcile();
    return ended;
  }

  /** Other nodes reach this node at a new address. Its next hello contains it. */
  setAddresses(addresses: Pick<AgentOptions, "apiAddress" | "peerAddress">): void {
    this.#hello.setAddresses(addresses);
  }

  /** Finds out whether the host is shutting down. If it is, tells the cluster to start no more VMs here. */
  async checkHostShutdown(): Promise<boolean> {
    const ends = await this.#deps.isHostShuttingDown();
    const view = this.#deps.store.view();
    if (ends) this.#hypervisor.markHostShutdown(getSettings(view)["host.onShutdown"] === "migrate");
    return ends;
  }

  /** Shuts down or destroys the local guests and returns their number. The cluster blames the host, so it restarts them. */
  async stopGuestsForShutdown(how: "shutdown" | "destroy"): Promise<number> {
    const domains = (await this.#hypervisor.list()).filter(({ state }) => state === "running" || state === "paused");
    for (const { vmId } of domains) this.#stoppedForShutdown.add(vmId);
    await this.#hypervisor.withSession((call) =>
      Promise.allSettled(domains.map((domain) => call("stopping a VM for host shutdown", (session) => session[how](domain)))),
    );
    return domains.length;
  }

  /** Reports to the cluster what the node has, if that changed. Each poll calls this, too. */
  async reportInfo(): Promise<void> {
    await this.#hello.report();
  }

  /** Receives a VM that another node's agent sends, if the cluster's state names this migration. */
  receiveMigration(from: string, stream: Duplex): void {
    const executor = this.#executor;
    const { store, volumes } = this.#deps;
    const { nodeId } = this.#options;
    const clusterId = store.view().cluster?.id ?? "";
    const place = { nodeId, clusterId, view: () => store.view(), serialLogPath: (vm: Vm) => this.#deps.serialLogPath(vm) };
    void receiveMigration(
      {
        nodeId,
        read: () => store.read({ timeoutMs: READ_TIMEOUT_MS }),
        // Before its hello the node does not know what earlier runs have left here.
        runExclusive: (ref, run) =>
          this.#running &&
          !this.#hello.isDue &&
          executor?.runExclusive({ ...ref, goal: "immigrate", job: null, actions: [] }, run) === true,
        prepareIncoming: (vm, signal) => volumes.prepareIncoming(vm, signal),
        nicsUp: this.#deps.nicsUp,
        spec: (vm, ref, attachments) => buildDomainSpec(vm, ref, attachments, place),
        log: this.#log,
      },
      from,
      stream,
    );
  }

  /** Asks for a look at everything. Many calls cause one look. */
  requestReconcile(): void {
    this.#dirty = true;
    if (this.#reconciling !== null || !this.#running) return;
    this.#reconciling = this.#reconcileLoop().finally(() => {
      this.#reconciling = null;
      if (this.#dirty && this.#running) this.requestReconcile();
    });
  }

  async #reconcileLoop(): Promise<void> {
    while (this.#dirty && this.#running) {
      this.#dirty = false;
      try {
        this.reconcileMonitor.runStarted();
        await this.#reconcileOnce();
        this.reconcileMonitor.runEnded();
      } catch (error) {
        this.reconcileMonitor.runEnded(asRoostError(error).message);
        this.#log.warn("failed to reconcile the node; retrying", { reason: asRoostError(error).message });
        this.#reconcileAfter(RETRY_MS);
        return;
      }
    }
  }

  async #reconcileOnce(): Promise<void> {
    const { store, clock } = this.#deps;
    const cluster = store.view().cluster;
    if (cluster === null) return; // the state is not here yet; its arrival is a change
    const executor = (this.#executor ??= this.#newExecutor(cluster.id));
    this.#finishedDuringPass.clear();
    const busyBefore = executor.busy;
    const isBlind = this.#hypervisor.notReady?.blind === true;
    const listed = await this.#hypervisor.list();
    const status = await this.#keeperSupervisor.status();
    // Tell the cluster first. Otherwise it would place the VMs that are given back on this node again.
    const isRetired = this.#retired !== null;
    if (this.#hypervisor.notReady !== null && !isRetired) await this.#hello.report();
    const { nodeId, run } = this.#options;
    const { vms: goOn, againMs } = await findResumableVms(store.view(), nodeId, clock.wallMs(), this.#deps.volumes);
    const view = store.view();
    const domains = listed.filter((domain) => {
      const vm = view.vms.get(domain.vmId);
      // A process does not show to which cluster its VM belongs. So only VMs that the state knows on this node count.
      return vm === undefined ? !isBlind : !isClaimedByOtherNode(vm, domain.generation, nodeId);
    });
    const nowMs = clock.monotonicMs();
    const registered = new Map(status.vms.map((vm) => [vm.vmId, vm]));
    // A removed node has no claims and no work, whatever the state said last.
    const vms = isRetired ? new Map<string, Vm>() : this.#relevantVms(view, domains, registered);
    const jobs = isRetired ? new Map<string, DispatchedJob>() : this.#trackJobs(view, executor);
    const memory = this.#cache;
    const notReady = this.#hypervisor.notReady?.why ?? null;
    const givenUp = isBlind && view.nodes.get(nodeId)?.givesUp === true ? listMigratableVms(view, nodeId) : new Set<string>();
    const here = { vms, jobs, domains, registered, givenUp, memory: memory.vms, helped: goOn };
    const keeperCannotKill = this.#deps.driver.killRecipe === undefined;
    const plans = reconcile({ clusterId: cluster.id, nodeId, run, fresh: this.#fresh, notReady, keeperCannotKill, nowMs, ...here });
    const known = (domain: DomainStatus): boolean => {
      const vm = vms.get(domain.vmId);
      const held = vm === undefined ? null : findClaim(vm, nodeId);
      const kept = registered.get(domain.vmId);
      // A registration from a stale view can lack a deadline that the claim has gained since.
      return held?.generation === domain.generation && kept?.generation === domain.generation && (kept.deadline || !held.deadline);
    };
    // A start that is under way may make a domain that this look has not seen.
    const starting = [...busyBefore.values()].some(
      ({ goal, job }) => goal === "adopt" || goal === "immigrate" || (job?.name === "power-on" && !job.undo),
    );
    const unguarded = [...busyBefore.values(), ...plans].some((plan) => isUnguarded(plan, { registered, memory: memory.vms }));
    const clean = !starting && !unguarded && domains.every((domain) => domain.clusterId !== cluster.id || known(domain));
    if (this.#fresh) executor.interrupt((plan) => !isStillWanted(view.vms.get(plan.vmId) ?? null, nodeId, plan));
    for (const plan of plans) {
      if (busyBefore.has(plan.vmId) || this.#finishedDuringPass.has(plan.vmId) || memory.isBackingOff(plan.vmId)) continue;
      if (!this.#isAwaitingEvent(plan, vms, nowMs)) executor.submit(plan);
    }
    // Nobody tells of a process that goes on after a signal has stopped it.
    const isUnreported = isBlind || domains.some(({ stoppedBy }) => stoppedBy === "signal");
    this.#scheduleJobDeadline(jobs, nowMs, nowMs + Math.min(isUnreported ? DEGRADED_POLL_MS : Infinity, againMs));
    if (!isBlind) this.#confiner.update(view);
    // Only a guest on this host has a PCI bus, and can release a device by itself.
    if (!isBlind && this.#fresh && runsOnHost(this.#deps.driver.kind)) this.#devices.check();
    const present = new Set([...domains.map((domain) => domain.vmId), ...registered.keys()]);
    memory.prune((vmId, generation) => {
      const vm = view.vms.get(vmId);
      return (
        (vm !== undefined && findClaim(vm, nodeId)?.generation === generation) ||
        jobs.get(vmId)?.generation === generation ||
        present.has(vmId) ||
        executor.busy.has(vmId)
      );
    });
    for (const vmId of this.#missingSince.keys()) if (!vms.has(vmId)) this.#missingSince.delete(vmId);
    if (isRetired && domains.length + registered.size + executor.busy.size === 0) this.#retired?.();
    else if (clean && this.#finishedDuringPass.size === 0) await this.#registerIfClean(status, view.nodes.get(nodeId));
    else if (this.#finishedDuringPass.size > 0) this.#dirty = true;
  }

  /** Looks at the jobs. It counts the time of those that wait for a guest, ends cancelled ones, and ends plans whose claim has gone. */
  #trackJobs(view: View, executor: Executor): Map<string, DispatchedJob> {
    const { nodeId } = this.#options;
    const jobs = listDispatchedJobs(view, nodeId);
    if (!this.#fresh) return jobs;
    for (const [vmId, job] of jobs) {
      const ref = { vmId, generation: job.generation };
      // Their time runs even if nothing can be done for them.
      if (job.name === "wait-for-power-off" || this.#hypervisor.notReady?.blind === true) this.#cache.trackJob(ref, job);
    }
    for (const [vmId, plan] of executor.busy) {
      const job = jobs.get(vmId);
      const mine = plan.job !== null && job !== undefined && jobId(job.key) === jobId(plan.job.key);
      const remembered = this.#cache.vms.get(vmId);
      // If the guest may run by now, the start is not cancelled. It is reported when it has ended, and then undone.
      const ran = job?.name === "power-on" && remembered?.generation === plan.generation && remembered.resumed;
      const cancel = mine && plan.goal === "job" && !ran ? planCancel(vmId, job) : null;
      if (cancel !== null) executor.submit(cancel);
      const claim = view.vms.get(vmId)?.claim ?? null;
      const held = claim?.nodeId === nodeId && claim.generation === plan.generation;
      if (plan.goal === "job" && !mine && !held) executor.drop(vmId, "its claim has expired");
    }
    return jobs;
  }

  /** No event says that time has passed. */
  #scheduleJobDeadline(jobs: ReadonlyMap<string, DispatchedJob>, nowMs: number, latestMs: number): void {
    let dueMs = latestMs;
    for (const [vmId, memory] of this.#cache.vms) {
      if (memory.notBeforeMs > nowMs) dueMs = Math.min(dueMs, memory.notBeforeMs);
      const job = jobs.get(vmId);
      if (job === undefined || memory.job?.id !== jobId(job.key)) continue;
      dueMs = Math.min(dueMs, memory.job.sinceMs + job.limitMs);
      if (job.name === "wait-for-power-off") dueMs = Math.min(dueMs, (memory.shutdownAskedMs ?? nowMs) + SHUTDOWN_RETRY_MS);
    }
    this.#cancelDue();
    this.#cancelDue = dueMs === Infinity ? () => {} : this.#reconcileAfter(dueMs - nowMs + 5);
  }

  /** Tells the cluster that VMs can no longer be started here, or can be again. */
  #onReadiness(): void {
    const { notReady } = this.#hypervisor;
    if (notReady === null) this.#log.info("node can start VMs again");
    else this.#log.error("node cannot start VMs", { reason: notReady.why });
    // Work that has failed may succeed now.
    this.#cache.retryNow();
    if (notReady?.blind === true) this.#executor?.interrupt(({ goal }) => goal === "emigrate" || goal === "immigrate");
    this.#background("reporting node information", () => this.reportInfo());
    this.requestReconcile();
  }

  /** Everything that runs here is registered with the keeper, and nothing from an earlier time is left. */
  async #registerIfClean(status: KeeperStatus, node: Node | undefined): Promise<void> {
    if (!this.#fresh || this.#retired !== null) return;
    if (!status.settled) await this.#deps.keeper.settled();
    // The cluster has ended its claims while the node was away. The node must show again that none of these VMs is left here.
    if (node?.state === "fenced") this.#hello.invalidate();
    if (!this.#hello.isDue || node === undefined) return;
    if (!(await this.#hello.sendHello(node))) {
      this.#reconcileAfter(RETRY_MS);
      return;
    }
    this.#ready.resolve();
    this.requestReconcile();
  }

  /** True if a missing domain gets some time, until the event comes that says why it ended. */
  #isAwaitingEvent(plan: Plan, vms: ReadonlyMap<string, Vm>, nowMs: number): boolean {
    const state = vms.get(plan.vmId)?.state;
    const memory = this.#cache.vms.get(plan.vmId);
    const crashed = plan.actions.some(
      (action) => action.op === "report" && action.observed.kind === "gone" && action.observed.cause === "crashed",
    );
    if (!crashed || state !== "running" || (memory?.generation === plan.generation && memory.gone !== null)) {
      this.#missingSince.delete(plan.vmId);
      return false;
    }
    const since = this.#missingSince.get(plan.vmId) ?? nowMs;
    this.#missingSince.set(plan.vmId, since);
    if (nowMs - since >= EVENT_GRACE_MS) return false;
    this.#reconcileAfter(EVENT_GRACE_MS - (nowMs - since) + 5);
    return true;
  }

  #relevantVms(view: View, domains: readonly DomainStatus[], registered: ReadonlyMap<string, unknown>): Map<string, Vm> {
    const { nodeId } = this.#options;
    const vms = new Map<string, Vm>();
    const add = (vmId: string): void => {
      const vm = view.vms.get(vmId);
      if (vm !== undefined) vms.set(vmId, vm);
    };
    for (const vmId of view.claimsByNode.get(nodeId) ?? []) add(vmId);
    for (const domain of domains) add(domain.vmId);
    for (const vmId of registered.keys()) add(vmId);
    for (const taskId of view.tasksByNode.get(nodeId) ?? []) add(view.tasks.get(taskId)?.object.id ?? "");
    return vms;
  }

  #newExecutor(clusterId: string): Executor {
    const { store, driver, keeper, volumes, clock } = this.#deps;
    const { nodeId, parallel } = this.#options;
    const serialLogPath = (vm: Vm): string | null => this.#deps.serialLogPath(vm);
    return new Executor(
      { parallel },
      {
        clusterId,
        nodeId,
        hypervisor: this.#hypervisor,
        killRecipe: (ref) => driver.killRecipe?.(ref) ?? { kind: "none", vmId: ref.vmId },
        keeper,
        volumes,
        push: (session, vm, ref, signal) => {
          const { identity } = this.#deps;
          const source = { nodeId, view: () => store.view(), identity, serialLogPath, propose: this.#propose, log: this.#log };
          return sendMigration(source, session, vm, ref, signal);
        },
        cache: this.#cache,
        reporter: createStatusReporter(this.#options, () => store.view().nodes.get(nodeId)?.run ?? null, this.#propose, this.#log),
        serialLogPath,
        nicsUp: this.#deps.nicsUp,
        clock,
        log: this.#log,
        view: () => store.view(),
        onPlanDone: (vmId) => {
          this.#finishedDuringPass.add(vmId);
          this.requestReconcile();
        },
      },
    );
  }

  #onChange(change: Change): void {
    const { nodeId } = this.#options;
    if (change.changedIds.has(nodeId)) return this.requestReconcile();
    for (const id of change.changedIds) {
      const task = isTaskId(id) ? change.view.tasks.get(id) : undefined;
      if (task?.jobs.some((job) => job.nodeId === nodeId) === true) return this.requestReconcile();
      const vm = change.view.vms.get(id);
      if (vm === undefined || findClaim(vm, nodeId) !== null || vm.homeNodeId === nodeId) return this.requestReconcile();
    }
  }

  #onEvent(event: DomainEvent): void {
    this.#devices.onEvent(event);
    if (event.kind === "gone") {
      const { vmId, generation, detail } = event;
      const isForHost = event.cause === "host" || this.#stoppedForShutdown.has(vmId);
      const cause = isForHost ? "host" : event.cause === "unknown" ? "crashed" : event.cause;
      this.#cache.recordGone({ vmId, generation }, { kind: "gone", cause, detail });
      if (event.cause === "host") this.#background("checking for a host shutdown", async () => void (await this.checkHostShutdown()));
    }
    if (event.kind === "disconnected") this.#log.warn("hypervisor is unreachable", { reason: event.reason });
    else this.requestReconcile();
  }

  /** Reads the claims linearizably, before anything is destroyed or started. */
  async #refresh(): Promise<void> {
    let lastReported = "";
    while (this.#running && !this.#fresh) {
      try {
        await this.#deps.store.read({ timeoutMs: READ_TIMEOUT_MS });
        this.#fresh = true;
      } catch (error) {
        const reason = asRoostError(error).message;
        // Log each reason once, although its number of seconds grows. A node that a recover left out waits for ever.
        const kind = reason.replaceAll(/\d+/g, "");
        if (kind !== lastReported) this.#log.info("waiting for the cluster to confirm which VMs this node may run", { reason });
        lastReported = kind;
        this.requestReconcile(); // what matches the claims as last known is registered meanwhile
        await new Promise<void>((resolve) => this.#deps.clock.after(RETRY_MS, resolve));
      }
    }
    this.requestReconcile();
  }

  async #checkKeeper(): Promise<void> {
    const status = await this.#keeperSupervisor.check();
    if (status !== null) this.#background("reporting node information", () => this.#hello.reportKeeper(status));
  }

  #background(what: string, work: () => Promise<void>): void {
    work().catch((error: unknown) => {
      if (this.#running) this.#log.warn(`${what} failed`, { reason: asRoostError(error).message });
    });
  }

  /** Returns the way to call it off. */
  #reconcileAfter(delayMs: number): () => void {
    if (!this.#running) return () => {};
    const cancel = this.#deps.clock.after(Math.max(1, delayMs), () => {
      this.#cancels.delete(cancel);
      this.requestReconcile();
    });
    this.#cancels.add(cancel);
    return () => {
      this.#cancels.delete(cancel);
      cancel();
    };
  }

  #every(periodMs: number, run: () => void): void {
    let cancel = (): void => {};
    const again = (): void => {
      cancel = this.#deps.clock.after(periodMs, () => {
        run();
        if (this.#running) again();
      });
    };
    again();
    this.#cancels.add(() => cancel());
  }
}

/** VMs whose disks other nodes have as well, so that they can run there. */
function listMigratableVms(view: View, nodeId: string): Set<string> {
  const ids = [...(view.claimsByNode.get(nodeId) ?? [])];
  return new Set(ids.filter((id) => findLocalPool(view, view.vms.get(id)!.definition) === null));
}
