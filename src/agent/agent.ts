/** The agent's loop: queries the host, decides with vm/pass.ts, and runs the plans. Events and polls only trigger a pass. */
import { runsOnHost } from "../hypervisor/drivers.ts";
import { asRoostError } from "../base/errors.ts";
import { type Clock, delay } from "../base/clock.ts";
import type { Duplex } from "node:stream";
import type { Logger } from "../base/log.ts";
import type { TlsIdentity } from "../base/rpc/rpc.ts";
import { logFailure, runInBackground } from "../base/failures.ts";
import type { Change, Store } from "../cluster/store.ts";
import { type ControllerHandle, type Controllers, type Controller } from "../cluster/controller.ts";
import type { DomainEvent, DomainRef, Driver, KillRecipe } from "../hypervisor/driver.ts";
import { findClaim } from "../model/ha/claim.ts";
import { getSettings } from "../model/placement/constraints.ts";
import type { Node, NodeInfo, NotReadyReason } from "../model/node/node.ts";
import type { View } from "../model/view.ts";
import { listClaimedVms, type Vm } from "../model/vm/vm.ts";
import { isTaskId } from "../model/task/task.ts";
import type { EdgeReconciler } from "./edge/reconciler.ts";
import type { NicUpHook } from "./network/nic-scripts.ts";
import { CpuConfiner } from "./vm/cpu-affinity.ts";
import { CpuShareEnforcer } from "./vm/cpu-shares.ts";
import { DeviceWatcher } from "./vm/device-watcher.ts";
import { Executor, type VmHold } from "./vm/executor.ts";
import { Hypervisor } from "./hypervisor.ts";
import { NodeReporter } from "./node/registration.ts";
import type { Keeper } from "./keeper/client.ts";
import type { Registration } from "./keeper/protocol.ts";
import { type KeeperProcesses, KeeperReplacer, MAX_TURN_MS } from "./keeper/replacement.ts";
import { createKeeperPauser } from "./keeper/pause.ts";
import { KeeperSupervisor } from "./keeper/supervisor.ts";
import { judgePausedVms } from "./vm/disks/resume-after-io-error.ts";
import { ReconcileCache } from "./vm/reconcile-cache.ts";
import { sendMigration } from "./migration/source.ts";
import { receiveMigration } from "./migration/target.ts";
import type { Tunnels } from "./transfer/transport.ts";
import { buildDomainSpec } from "./vm/domain-spec.ts";
import type { VmVolumes } from "./vm/operations.ts";
import { type AgentStatus, computeNextPassMs, computeRestMs, decide, type HostReport, type Observation, observe } from "./vm/pass.ts";
import { listLeftovers, listLostWithHost, listUnguarded, listVmsToRegister } from "./vm/pass.ts";
import { buildRegistration } from "./vm/keeper-registration.ts";
import { isStillWanted, jobId, planCancel } from "./vm/reconcile.ts";
import { createStatusReporter, type Propose } from "./vm/status-reporter.ts";
import type { Plan } from "./vm/plan.ts";
import type { FlowCarrier } from "./network/networks.ts";
import { findMissedEnds, toGone } from "./vm/missed-ends.ts";
import { type LocalGuests, openLocalGuests } from "./vm/host-shutdown.ts";

export interface AgentOptions {
  nodeId: string;
  apiAddress: string;
  peerAddress: string;
  /** Identifies this run of the agent. A later run does not repeat work that this one started and never reported. */
  run: string;
  /** Maximum number of concurrent plans. */
  parallel: number;
  /** A full pass runs at least this often, because events may be lost. */
  pollMs?: number;
}

export interface AgentDeps {
  store: Store;
  driver: Driver;
  keeper: Keeper;
  /** Starts or replaces the keeper process, and resolves when it responds. */
  ensureKeeper: () => Promise<void>;
  keeperProcesses: KeeperProcesses;
  volumes: VmVolumes;
  /** @param notReady set if the hypervisor is unresponsive, in which case it is not queried */
  nodeInfo: (notReady: NotReadyReason | null) => Promise<NodeInfo>;
  /** See `ReconcileInput.stranded`. */
  listStranded?: () => ReadonlySet<string>;
  serialLogPath(vm: Vm): string | null;
  /** If absent, NIC scripts are not run. */
  nicsUp?: NicUpHook;
  flows?: FlowCarrier;
  /** Edges share the keeper and the hello with the VMs. */
  edges?: Pick<EdgeReconciler, "isGuarded" | "isBusy" | "listRegistrations" | "requestReconcile" | "leave">;
  /** Called when the host has stopped a VM. Returns whether the host is shutting down. */
  isHostShuttingDown: () => Promise<boolean>;
  /** This node's certificate, for calls to other agents. */
  identity: () => TlsIdentity;
  transport: Tunnels;
  clock: Clock;
  log: Logger;
}

const POLL_MS = 30_000;
const KEEPER_CHECK_MS = 500;
const RETRY_MS = 500;
const READ_TIMEOUT_MS = 5_000;
/** When a domain disappears, the agent waits this long for its event, which carries the reason. */
const EVENT_GRACE_MS = 300;
/** A timer that fires early would find nothing due yet. */
const TIMER_SLACK_MS = 5;

export class Agent {
  readonly #options: AgentOptions;
  readonly #deps: AgentDeps;
  readonly #log: Logger;
  readonly #hypervisor: Hypervisor;
  #executor: Executor | null = null;
  #running = false;
  /** The claims were read linearizably since this agent's start. */
  #hasCurrentClaims = false;
  /** Set when the node was removed, and called once none of its VMs is running here. */
  #onRetired: (() => void) | null = null;
  #loops?: Record<"reconciler" | "reporter" | "keeper" | "replacer" | "pauser" | "affinity" | "shares" | "devices", ControllerHandle>;
  /** VMs whose plan finished during the current pass, so that its observations of them may be stale. */
  readonly #finishedDuringPass = new Set<string>();
  readonly #missingSince = new Map<string, number>();
  readonly #cache: ReconcileCache;
  #stopWatching = (): void => {};
  readonly #propose: Propose;
  readonly #hello: NodeReporter;
  readonly #keeperSupervisor: KeeperSupervisor;
  readonly #replacer: KeeperReplacer;
  readonly #pauser: Omit<Controller, "duringReview">;
  readonly #confiner: CpuConfiner;
  readonly #shares: CpuShareEnforcer;
  readonly #devices: DeviceWatcher;
  readonly #killRecipe = (ref: DomainRef): KillRecipe => this.#deps.driver.killRecipe?.(ref) ?? { kind: "none", vmId: ref.vmId };
  readonly #ready = Promise.withResolvers<void>();
  /** Resolves after the node's first hello since `start`. */
  readonly ready = this.#ready.promise;

  constructor(options: AgentOptions, deps: AgentDeps) {
    this.#options = options;
    this.#deps = deps;
    this.#log = deps.log.child("agent");
    this.#cache = new ReconcileCache(deps.clock);
    const { nodeId, run, apiAddress, peerAddress } = options;
    const { store, driver, keeper, clock } = deps;
    this.#propose = (command) => store.propose(command, { actor: `node:${nodeId}` });
    const getSuspectMs = (): number => getSettings(store.view())["ha.suspectMs"];
    this.#hypervisor = new Hypervisor({ driver, clock, getSuspectMs, onChange: () => this.#onReadiness() });
    const nodeInfo = async (): Promise<NodeInfo> => {
      const { notReady } = this.#hypervisor;
      const cpuShareProblem = this.#shares.problem;
      const info = await deps.nodeInfo(notReady);
      const { oldKeeper } = this.#replacer;
      return { ...info, ...(notReady && { notReady }), ...(cpuShareProblem && { cpuShareProblem }), ...(oldKeeper && { oldKeeper }) };
    };
    this.#hello = new NodeReporter({ nodeId, run, apiAddress, peerAddress }, { keeper, nodeInfo, propose: this.#propose, log: this.#log });
    const local = { nodeId, hypervisor: this.#hypervisor, view: () => store.view(), clock };
    const forKeeper = {
      ...local,
      keeper,
      buildRegistration: (ref: DomainRef) => this.#buildRegistration(ref),
      isReady: () => this.#hello.isCurrent && this.#onRetired === null,
      requestReconcile: () => {
        this.requestReconcile();
        deps.edges?.requestReconcile();
      },
      log: this.#log,
    };
    this.#keeperSupervisor = new KeeperSupervisor({
      ...forKeeper,
      ensureKeeper: deps.ensureKeeper,
      listBusyVms: () => this.#executor?.busy.keys() ?? [],
      listEdges: () => deps.edges?.listRegistrations() ?? [],
      cache: this.#cache,
      volumes: deps.volumes,
      onNewKeeper: () => this.#loops?.replacer.wake(),
    });
    this.#replacer = new KeeperReplacer({
      ...forKeeper,
      processes: deps.keeperProcesses,
      isBusy: () => this.#executor?.busy.size !== 0 || deps.edges?.isBusy === true,
      reportInfo: () => this.reportInfo(),
    });
    this.#pauser = createKeeperPauser({ ...forKeeper, propose: this.#propose });
    this.#confiner = new CpuConfiner(local);
    this.#shares = new CpuShareEnforcer({ ...local, onProblemChanged: () => this.requestReport() });
    this.#devices = new DeviceWatcher({ ...local, propose: this.#propose, log: this.#log });
  }

  get hypervisor(): Pick<Hypervisor, "withSession" | "detachedDisks" | "notReady"> {
    return this.#hypervisor;
  }

  /** Why the hypervisor is unavailable, or null. */
  get hypervisorError(): string | null {
    const { notReady } = this.#hypervisor;
    return notReady?.blind === true ? notReady.why : null;
  }

  /** Starts the work that makes the node ready; see `ready`. */
  start(controllers: Controllers): void {
    this.#running = true;
    const { store, driver } = this.#deps;
    const resyncMs = this.#options.pollMs ?? POLL_MS;
    const isActive = (): boolean => this.#hasCurrentClaims && this.hypervisorError === null;
    this.#stopWatching = driver.watch((event) => this.#onEvent(event));
    this.#hypervisor.start(controllers);
    const start = (controller: Omit<Controller, "duringReview">) => controllers.start({ ...controller, duringReview: "runs" });
    // The loops that follow the reconciler are in no hurry: a millisecond for each VM.
    const restMs = (): number => store.view().claimsByNode.get(this.#options.nodeId)?.size ?? 0;
    this.#loops = {
      keeper: start({ name: "keeper-supervisor", resyncMs: KEEPER_CHECK_MS, reconcile: () => this.#checkKeeper() }),
      replacer: start({ name: "keeper-replacer", deadlineMs: MAX_TURN_MS, reconcile: ({ signal }) => this.#replacer.reconcile(signal) }),
      pauser: start(this.#pauser),
      reporter: start({ name: "node-reporter", resyncMs, reconcile: () => this.reportInfo() }),
      reconciler: start({
        name: "vm-reconciler",
        watches: (change) => this.#isRelevant(change),
        restMs: () => computeRestMs(store.view(), this.#options.nodeId),
        resyncMs,
        retryMs: { first: RETRY_MS, max: RETRY_MS },
        reconcile: () => this.#reconcile(),
      }),
      // Each pass of the reconciler wakes these.
      affinity: start({ name: "cpu-confiner", isActive, restMs, reconcile: () => this.#confiner.update(store.view()) }),
      shares: start({ name: "cpu-share-enforcer", isActive, restMs, reconcile: () => this.#shares.update() }),
      devices: start({
        name: "device-watcher",
        // Only a guest on this host has a PCI bus, and can release a device by itself.
        isActive: () => isActive() && runsOnHost(driver.kind),
        restMs,
        reconcile: () => this.#devices.check(),
      }),
    };
    runInBackground("reading claims", this.#readClaims());
  }

  /** Stops reconciling and waits for the current plans. The VMs and the keeper keep running. */
  async stop(): Promise<void> {
    this.#running = false;
    this.#stopWatching();
    for (const loop of Object.values(this.#loops ?? {})) loop.stop();
    await this.#hypervisor.stop();
    await this.#loops?.reconciler.settled();
    await this.#executor?.stop();
  }

  /** Parks the claims: the VMs keep running if an agent returns within the duration. */
  async park(durationMs: number, keepsQuorum = false, confirm?: () => Promise<void>): Promise<void> {
    try {
      await this.#hello.park(durationMs, keepsQuorum, confirm);
    } catch (error) {
      this.requestReconcile(); // another hello may be due
      throw error;
    }
  }

  /** Destroys all local VMs after this node was removed, because they may now run elsewhere. Resolves when none is left. */
  retire(): Promise<void> {
    const ended = new Promise<void>((resolve) => {
      this.#onRetired = resolve;
    });
    this.#hasCurrentClaims = true;
    this.requestReconcile();
    return ended;
  }

  /** Other nodes reach this node at a new address. Its next hello contains it. */
  setAddresses(addresses: Pick<AgentOptions, "apiAddress" | "peerAddress">): void {
    this.#hello.setAddresses(addresses);
  }

  /** Checks whether the host is shutting down and, if so, tells the cluster to start no more VMs here. */
  async checkHostShutdown(): Promise<boolean> {
    if (!(await this.#deps.isHostShuttingDown())) return false;
    this.beginHostShutdown(getSettings(this.#deps.store.view())["host.onShutdown"] === "migrate");
    return true;
  }

  /** Refuses further starts, and gives up the edges. With `migrates`, the cluster live-migrates the VMs that it can. */
  beginHostShutdown(migrates: boolean): void {
    this.#hypervisor.markHostShutdown(migrates);
    this.leaveEdges();
  }

  /** Stops and releases this node's edges, so that other nodes take them over at once. */
  leaveEdges(): void {
    this.#deps.edges?.leave();
  }

  get guests(): LocalGuests {
    return openLocalGuests(this.#hypervisor, () => this.#deps.store.view(), this.#cache, this.#log);
  }

  /** Has the node's info reported soon, if it has changed. */
  requestReport(): void {
    this.#loops?.reporter.wake();
  }

  /** Reports the node's info if it has changed. */
  async reportInfo(): Promise<void> {
    await this.#hello.report();
  }

  /** Receives a VM that another node's agent sends, if the cluster's state names this migration. */
  receiveMigration(from: string, stream: Duplex): void {
    const { store, volumes } = this.#deps;
    const { nodeId } = this.#options;
    const clusterId = store.view().cluster?.id ?? "";
    const place = { nodeId, clusterId, view: () => store.view(), serialLogPath: (vm: Vm) => this.#deps.serialLogPath(vm) };
    const received = receiveMigration(
      {
        nodeId,
        read: () => store.read({ timeoutMs: READ_TIMEOUT_MS }),
        findObstacle: async ({ vmId, generation }) => {
          const kept = [...(await this.#deps.keeper.list()).vms, this.#executor?.busy.get(vmId)];
          if (kept.some((old) => old?.vmId === vmId && old.generation < generation))
            return "it is still cleaning up after the VM's previous run";
          // Until its hello, the node does not know what earlier runs left behind.
          return !this.#running ? "its agent is stopping" : this.#hello.isDue ? "its agent has not finished starting" : null;
        },
        runExclusive: (ref, run) => this.#executor?.runExclusive({ ...ref, goal: "immigrate", job: null, actions: [] }, run) === true,
        prepareIncoming: (vm, signal, files) => volumes.prepareIncoming(vm, signal, files),
        receiveBootFiles: async (vm, offered, peer) => await volumes.receiveBootFiles?.(vm, offered, peer),
        onPaused: (ref, pausedMs) => (this.#cache.entry(ref).pausedAtMs = this.#deps.clock.monotonicMs() - pausedMs),
        transport: this.#deps.transport,
        nicsUp: this.#deps.nicsUp,
        flows: this.#deps.flows,
        spec: (vm, ref, attachments) => buildDomainSpec(vm, ref, attachments, place),
        log: this.#log,
      },
      from,
      stream,
    );
    runInBackground("receiving a migration", received);
  }

  /** Null while the agent is busy with the VM, or does not know yet what it may run. */
  holdVm(ref: DomainRef): VmHold | null {
    return this.#hasCurrentClaims && !this.#replacer.isSwitching ? (this.#executor?.hold(ref) ?? null) : null;
  }

  /** Requests a pass, soon or within the delay. Multiple requests are coalesced. */
  requestReconcile(delayMs?: number): void {
    this.#loops?.reconciler.wake(delayMs);
  }

  /** One pass: observe, decide, act, and register the node with the cluster (`node.hello`). */
  async #reconcile(): Promise<void> {
    const clusterId = this.#deps.store.view().cluster?.id;
    // The arrival of a state triggers another pass.
    if (clusterId === undefined) return;
    const executor = (this.#executor ??= this.#newExecutor(clusterId));
    const host = await this.#queryHost(executor, clusterId);
    // The end of the replacement triggers another pass.
    if (this.#replacer.isSwitching) return;

    // Nothing is awaited until the plans are submitted, so they follow from one version of the state.
    const view = this.#deps.store.view();
    const observed = observe(view, host, this.#describeSelf(clusterId));
    this.#remember(observed);
    this.#stopUnwantedPlans(view, observed, executor);
    const { plans, isGuarded } = decide(observed);
    this.#submit(plans, observed, executor);
    this.#scheduleNextPass(observed);
    this.#forgetDepartedVms(view, observed, executor);

    const isHostEmpty = observed.domains.length + observed.registered.size + executor.busy.size === 0;
    if (this.#onRetired !== null && isHostEmpty) return this.#onRetired();
    const isStale = this.#finishedDuringPass.size > 0;
    if (isStale) this.requestReconcile();
    if (!isGuarded || !this.#hasCurrentClaims || this.#onRetired !== null || this.#deps.edges?.isGuarded(host.keeper) === false) return;
    // Also after a stale pass, because on a busy node every pass is.
    if (!host.keeper.settled) await this.#deps.keeper.settled();
    // A hello offers the node's memory and devices, which a killed VM may not have returned yet.
    if (!isStale && listLeftovers(observed).length === 0) await this.#sendHelloIfDue(view.nodes.get(this.#options.nodeId));
  }

  async #queryHost(executor: Executor, clusterId: string): Promise<HostReport> {
    const { store, clock, volumes } = this.#deps;
    const { nodeId } = this.#options;
    this.#finishedDuringPass.clear();
    const running = executor.busy;
    const isBlind = this.#hypervisor.notReady?.blind === true;
    const domains = await this.#hypervisor.list();
    const keeper = await this.#keeperSupervisor.status();
    // The cluster must know before any start is rejected, or it would place the VM on this node again.
    if (this.#hypervisor.notReady !== null && this.#onRetired === null) await this.#hello.report();
    const paused = await judgePausedVms(store.view(), nodeId, clock.wallMs(), volumes);
    const idle = listClaimedVms(store.view(), nodeId).filter(({ id, claim }) => claim?.nodeId === nodeId && !running.has(id));
    const missedEnds = await findMissedEnds(idle, domains, { hypervisor: this.#hypervisor, log: this.#log });
    const host = { running, isBlind, domains, keeper, paused, missedEnds };
    if (keeper.settled) return host;
    const observed = observe(store.view(), host, this.#describeSelf(clusterId));
    const plans = [...running.values()];
    if (observed.hasCurrentClaims && keeper.armed) await this.#keeperSupervisor.killUnclaimed(listUnguarded(observed, plans));
    const unknown = listVmsToRegister(observed, plans);
    return unknown.length === 0 ? host : { ...host, keeper: await this.#keeperSupervisor.register(unknown) };
  }

  #buildRegistration(ref: DomainRef): Registration | null {
    const { store, edges } = this.#deps;
    const edge = edges?.listRegistrations().find(({ vmId, generation }) => vmId === ref.vmId && generation === ref.generation);
    return edge ?? buildRegistration(store.view(), ref, { nodeId: this.#options.nodeId, killRecipe: this.#killRecipe });
  }

  #describeSelf(clusterId: string): AgentStatus {
    const { driver, clock, listStranded } = this.#deps;
    return {
      clusterId,
      nodeId: this.#options.nodeId,
      run: this.#options.run,
      hasCurrentClaims: this.#hasCurrentClaims,
      isRetired: this.#onRetired !== null,
      notReady: this.#hypervisor.notReady,
      keeperCannotKill: driver.killRecipe === undefined,
      stranded: listStranded?.() ?? new Set(),
      cache: this.#cache.vms,
      nowMs: clock.monotonicMs(),
    };
  }

  /** Caches what later passes cannot observe any more: why a domain is gone, and since when a job has been waiting. */
  #remember(observed: Observation): void {
    const isBlind = this.#hypervisor.notReady?.blind === true;
    for (const [vmId, job] of observed.hasCurrentClaims ? observed.jobs : []) {
      // Their timeout runs even while no progress is possible.
      if (job.name === "wait-for-power-off" || isBlind) this.#cache.trackJob({ vmId, generation: job.generation }, job);
    }
    for (const { id, claim } of listLostWithHost(observed))
      this.#cache.recordGone({ vmId: id, generation: claim!.generation }, { kind: "gone", cause: "host-reset", detail: "it has rebooted" });
  }

  /** Ends the running plans whose job was cancelled, whose claim is gone, or whose migration was aborted or cannot finish. */
  #stopUnwantedPlans(view: View, { hasCurrentClaims, nodeId, jobs, cache, stranded }: Observation, executor: Executor): void {
    if (!hasCurrentClaims) return;
    executor.interrupt((plan) => !isStillWanted(view.vms.get(plan.vmId) ?? null, nodeId, plan, stranded?.has(plan.vmId)));
    // A removed node destroys its domains whatever else is under way.
    if (this.#onRetired !== null) return;
    for (const [vmId, plan] of executor.busy) {
      if (plan.goal !== "job") continue;
      const job = jobs.get(vmId);
      if (job === undefined || plan.job === null || jobId(job.key) !== jobId(plan.job.key)) {
        const claim = view.vms.get(vmId)?.claim;
        if (claim?.nodeId !== nodeId || claim.generation !== plan.generation) executor.drop(vmId, "its claim has expired");
        continue;
      }
      const cached = cache.get(vmId);
      // Once the guest may be running, the start is not cancelled. It is reported when it finishes, and then rolled back.
      const mayBeRunning = job.name === "power-on" && cached?.generation === plan.generation && cached.resumed;
      const cancellation = mayBeRunning ? null : planCancel(vmId, job);
      if (cancellation !== null) executor.submit(cancellation);
    }
  }

  #submit(plans: readonly Plan[], observed: Observation, executor: Executor): void {
    for (const plan of plans) {
      const { vmId } = plan;
      const isStale = observed.host.running.has(vmId) || this.#finishedDuringPass.has(vmId);
      if (!isStale && !this.#cache.isBackingOff(vmId) && !this.#isAwaitingEvent(plan, observed)) executor.submit(plan);
    }
  }

  #scheduleNextPass(observed: Observation): void {
    this.requestReconcile(Math.max(1, computeNextPassMs(observed) - observed.nowMs + TIMER_SLACK_MS));
    for (const name of ["affinity", "shares", "devices"] as const) this.#loops?.[name].wake();
  }

  #forgetDepartedVms(view: View, { nodeId, vms, jobs, domains, registered }: Observation, executor: Executor): void {
    const presentIds = new Set([...domains.map(({ vmId }) => vmId), ...registered.keys(), ...executor.busy.keys()]);
    this.#cache.prune((vmId, generation) => {
      const vm = view.vms.get(vmId);
      const isClaimed = vm !== undefined && findClaim(vm, nodeId)?.generation === generation;
      return isClaimed || jobs.get(vmId)?.generation === generation || presentIds.has(vmId);
    });
    for (const vmId of this.#missingSince.keys()) if (!vms.has(vmId)) this.#missingSince.delete(vmId);
  }

  /** Tells the cluster that VMs can no longer be started here, or can be again. */
  #onReadiness(): void {
    const { notReady } = this.#hypervisor;
    if (notReady === null) this.#log.info("node can start VMs again");
    else this.#log.error("node cannot start VMs", { reason: notReady.why });
    // Failed work may succeed now.
    this.#cache.retryNow();
    if (notReady?.blind === true) this.#executor?.interrupt(({ goal }) => goal === "emigrate" || goal === "immigrate");
    this.requestReport();
    this.requestReconcile();
  }

  /** The keeper must guard all VMs that run here. */
  async #sendHelloIfDue(node: Node | undefined): Promise<void> {
    // The cluster revoked the node's claims while it was unreachable. It must prove again that none of those VMs is left here.
    if (node?.state === "fenced") this.#hello.invalidate();
    // A park that timed out may have been applied only after the hello was written, which then did not end it.
    if ((node?.parkedMs ?? 0) > 0 && this.#hello.isCurrent) this.#hello.invalidate();
    // The leader ends the holds when it has acknowledged a heartbeat.
    if (!this.#hello.isDue || node === undefined || node.holds !== undefined) return;
    if (!(await this.#hello.sendHello(node))) {
      this.requestReconcile(RETRY_MS);
      return;
    }
    this.#ready.resolve();
    this.requestReconcile();
  }

  /** True while a missing domain is in its grace period, waiting for the event that explains why it stopped. */
  #isAwaitingEvent({ vmId, generation, actions }: Plan, { vms, cache, missedEnds, nowMs }: Observation): boolean {
    const cached = cache.get(vmId);
    const hasEvent = cached?.generation === generation && cached.gone !== null;
    const reportsCrash = actions.some(
      (action) => action.op === "report" && action.observed.kind === "gone" && action.observed.cause === "crashed",
    );
    if (!(reportsCrash || missedEnds?.has(vmId) === true) || hasEvent || vms.get(vmId)?.state !== "running") {
      this.#missingSince.delete(vmId);
      return false;
    }
    const sinceMs = this.#missingSince.get(vmId) ?? nowMs;
    this.#missingSince.set(vmId, sinceMs);
    const remainingMs = sinceMs + EVENT_GRACE_MS - nowMs;
    if (remainingMs > 0) this.requestReconcile(remainingMs + TIMER_SLACK_MS);
    return remainingMs > 0;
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
        killRecipe: this.#killRecipe,
        keeper,
        volumes,
        push: (session, vm, ref, signal) => {
          const { identity, transport, flows } = this.#deps;
          const source = { nodeId, view: () => store.view(), identity, transport, serialLogPath, propose: this.#propose, log: this.#log };
          const describeLocalFiles = volumes.describeLocalFiles?.bind(volumes) ?? (() => Promise.resolve([]));
          const detachedDisks = (domain: DomainRef) => this.#hypervisor.detachedDisks(domain);
          const offerBootFiles = volumes.offerBootFiles?.bind(volumes) ?? (() => Promise.resolve([]));
          return sendMigration({ ...source, driver, flows, describeLocalFiles, offerBootFiles, detachedDisks }, session, vm, ref, signal);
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

  #isRelevant({ changedIds, view }: Change): boolean {
    const { nodeId } = this.#options;
    return [...changedIds].some((id) => {
      const task = isTaskId(id) ? view.tasks.get(id) : undefined;
      if (task?.jobs.some((job) => job.nodeId === nodeId) === true) return true;
      // Only the VMs of other nodes, and their tasks, are known not to matter here.
      const vm = view.vms.get(task?.object.id ?? id);
      return vm === undefined || findClaim(vm, nodeId) !== null || vm.homeNodeId === nodeId;
    });
  }

  #onEvent(event: DomainEvent): void {
    this.#devices.onEvent(event);
    if (event.kind === "rebooted") this.#cache.entry(event).hasGuestRebooted = true;
    if (event.kind === "gone") {
      this.#cache.recordGone(event, toGone(this.#cache.wasStoppedByHost(event) ? { ...event, cause: "host" } : event));
      if (event.cause === "host") this.checkHostShutdown().catch(logFailure(this.#log, "failed to check for a host shutdown"));
    }
    // A hypervisor that has restarted may have another configuration or version.
    if (event.kind === "resync") this.requestReport();
    if (event.kind === "disconnected") this.#log.warn("hypervisor is unreachable", { reason: event.reason });
    else this.requestReconcile();
  }

  /** Reads the claims linearizably, before anything is destroyed or started. */
  async #readClaims(): Promise<void> {
    let lastReported = "";
    while (this.#running && !this.#hasCurrentClaims) {
      try {
        await this.#deps.store.read({ timeoutMs: READ_TIMEOUT_MS });
        this.#hasCurrentClaims = true;
      } catch (error) {
        const reason = asRoostError(error).message;
        // Log each reason once, ignoring its growing duration. A node that was excluded from a recovery waits forever.
        const kind = reason.replaceAll(/\d+/g, "");
        if (kind !== lastReported) this.#log.info("waiting for the cluster to confirm which VMs this node may run", { reason });
        lastReported = kind;
        this.requestReconcile(); // until then, register whatever matches the last known claims
        await delay(this.#deps.clock, RETRY_MS);
      }
    }
    this.requestReconcile();
  }

  async #checkKeeper(): Promise<void> {
    const status = await this.#keeperSupervisor.check();
    if (status !== null && this.#hello.noteKeeper(status)) this.requestReport();
  }
}
