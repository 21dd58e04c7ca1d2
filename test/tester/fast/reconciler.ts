/** Carries out the plans of the product's VM reconciler on a host in memory. It stands in for the agent's loop, its executor and the hypervisor. */
import { DiskLostError } from "../../../src/agent/vm/disks/errors.ts";
import { waitForImages } from "../../../src/agent/vm/disks/wait-for-images.ts";
import { type DeviceChanges, diffDevices } from "../../../src/agent/vm/hotplug.ts";
import { ClaimLostError } from "../../../src/agent/vm/operations.ts";
import { listDispatchedJobs } from "../../../src/agent/vm/pending-jobs.ts";
import type { Action, Plan } from "../../../src/agent/vm/plan.ts";
import { ReconcileCache } from "../../../src/agent/vm/reconcile-cache.ts";
import { planCancel, reconcile } from "../../../src/agent/vm/reconcile.ts";
import { createStatusReporter, type StatusReporter } from "../../../src/agent/vm/status-reporter.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { asRoostError, conflict, unavailable } from "../../../src/base/errors.ts";
import { runInBackground } from "../../../src/base/failures.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { findClaim, shouldHaveDeadline } from "../../../src/model/ha/claim.ts";
import { toTaskError } from "../../../src/model/task/task.ts";
import type { View } from "../../../src/model/view.ts";
import { mayHaveImage, requireCurrentImage } from "../../../src/model/vm/memory-image.ts";
import type { DiskDefinition, Vm } from "../../../src/model/vm/vm.ts";
import { resolveTransfers } from "../../../src/model/volume/disk-transfer.ts";
import { listNvramDisks, listPossibleNvramDisks } from "../../../src/model/volume/nvram.ts";
import { isOwnDisk } from "../../../src/model/volume/own-disk.ts";
import { findAttachedVolume, locateDisk, mustExist } from "../../../src/model/volume/volume.ts";
import { currentProcess, takeTime } from "../platform/kernel.ts";
import type { Agent } from "./cluster.ts";
import type { Domain, Drive } from "./host.ts";
import type { File, Place } from "./storage.ts";

/** The operations that take time, and how much at most. Other plans and faults come between them. */
const DURATIONS_MS: Partial<Record<Action["op"], number>> = {
  "prepare-disks": 100,
  "start-paused": 100,
  resume: 20,
  save: 300,
  shutdown: 200,
  destroy: 20,
  plug: 100,
  "clean-disks": 50,
  push: 600,
  report: 50,
  answer: 20,
};
const RETRY_MS = 500;

/** What the operations of one plan pass on. */
interface Progress {
  drives: Map<string, Drive>;
  /** The devices whose change has to wait for a restart. */
  left: string[];
}

export class Reconciler {
  readonly #agent: Agent;
  readonly #view: View;
  readonly #cache = new ReconcileCache(systemClock);
  readonly #reporter: StatusReporter;
  readonly #process = currentProcess();
  /** For the plans that wait for an image, by VM. */
  readonly #imageWaits = new Map<string, { plan: Plan; abort: AbortController }>();
  #isDue = false;

  constructor(agent: Agent) {
    const { host, store, run, propose } = agent;
    this.#agent = agent;
    this.#view = store.view();
    const getPreviousRun = (): string | null => this.#view.nodes.get(host.nodeId)?.run ?? null;
    this.#reporter = createStatusReporter({ nodeId: host.nodeId, run }, getPreviousRun, propose, silentLogger);
    store.subscribe(({ tables }) => (tables.has("vms") || tables.has("tasks")) && this.wake());
    host.onDomainEvent = () => this.#process.run(() => this.wake());
  }

  wake(): void {
    if (this.#isDue) return;
    this.#isDue = true;
    queueMicrotask(() => this.#runPass());
  }

  #runPass(): void {
    this.#isDue = false;
    const { host, run } = this.#agent;
    const { nodeId, domains, registered, busy } = host;
    const view = this.#view;
    const jobs = listDispatchedJobs(view, nodeId);
    const vmIds = [...(view.claimsByNode.get(nodeId) ?? []), ...domains.keys(), ...registered.keys(), ...jobs.keys()];
    const vms = new Map([...view.vms].filter(([id]) => vmIds.includes(id)));
    for (const [vmId, { plan, abort }] of this.#imageWaits) {
      const job = jobs.get(vmId);
      if (job?.generation !== plan.generation || planCancel(vmId, job) !== null) abort.abort(conflict("superseded", "the job has ended"));
    }
    const observed = { vms, jobs, domains: [...domains.values()], registered, cache: this.#cache.vms };
    const { id: clusterId, generation: clusterGeneration } = view.cluster!;
    const node = { clusterId, clusterGeneration, nodeId, run, hasCurrentClaims: true, notReady: null, nowMs: systemClock.monotonicMs() };
    for (const plan of reconcile({ ...node, ...observed }))
      if (!busy.has(plan.vmId) && !this.#isArriving(plan.vmId)) runInBackground("running a plan", this.#runPlan(plan));
  }

  /** The target of a migration leaves the domain alone for as long as the source is connected. */
  #isArriving(vmId: string): boolean {
    const { host, cluster } = this.#agent;
    const { migration, claim } = this.#view.vms.get(vmId) ?? {};
    if (migration?.phase !== "incoming" || migration.claim.nodeId !== host.nodeId) return false;
    return claim?.nodeId !== undefined && cluster.getHost(claim.nodeId).busy.has(vmId);
  }

  async #runPlan(plan: Plan): Promise<void> {
    const { host, cluster } = this.#agent;
    host.busy.add(plan.vmId);
    if (plan.job !== null) this.#cache.trackJob(plan, plan.job);
    const progress: Progress = { drives: new Map(), left: [] };
    for (const action of plan.actions) {
      try {
        const maxMs = DURATIONS_MS[action.op];
        if (maxMs !== undefined) await takeTime(maxMs);
        await this.#perform(action, plan, progress);
      } catch (thrown) {
        await this.#onFailure(action, plan, thrown);
        break;
      }
    }
    host.busy.delete(plan.vmId);
    this.wake();
    if (plan.goal === "emigrate") for (const other of cluster.hosts) other.onDomainEvent();
  }

  /** The next pass reports the failure of a job, or tries again. */
  async #onFailure({ op }: Action, plan: Plan, thrown: unknown): Promise<void> {
    const error = asRoostError(thrown);
    if (error.fault.kind === "internal") throw thrown;
    const isTransient = thrown instanceof ClaimLostError || ["begin", "report", "answer", "resume"].includes(op);
    if (op === "push") await this.#reporter.report(plan.vmId, plan.generation, { kind: "not-migrated", detail: error.message });
    else if (plan.job === null || isTransient) await takeTime(RETRY_MS);
    else this.#cache.fail(plan, plan.job, toTaskError(error, thrown instanceof DiskLostError ? "disk-lost" : undefined));
  }

  async #perform(action: Action, plan: Plan, progress: Progress): Promise<void> {
    const { host, storage } = this.#agent;
    const { vmId, generation } = plan;
    const domain = host.domains.get(vmId);
    switch (action.op) {
      case "prepare-disks":
        return await this.#prepareDisks(plan, progress);
      case "register":
        return this.#register(plan);
      case "begin":
        return await this.#reporter.begin(plan.job!);
      case "start-paused":
        return this.#startPaused(plan, progress);
      case "discard-image":
        return await this.#reporter.report(vmId, generation, { kind: "image-obsolete" });
      case "confirm":
        return void this.#requireVm(plan);
      case "resume":
        if (mayHaveImage(this.#view, vmId)) throw unavailable("memory-image-exists", "the VM still has a memory image");
        this.#cache.entry(plan).resumed = true;
        return this.#resume(this.#requireDomain(plan));
      case "pause":
        this.#requireDomain(plan).state = "paused";
        return;
      case "save":
        this.#requireDomain(plan);
        storage.create(host.name, this.#locateMemoryImage(plan), { content: "", sizeBytes: 512 });
        return void host.domains.delete(vmId);
      case "report-saved": {
        const isSaved = storage.find(host.name, this.#locateMemoryImage(plan)) !== undefined;
        return await this.#reporter.report(vmId, generation, isSaved ? { kind: "saved" } : action.otherwise);
      }
      case "shutdown":
        this.#cache.recordGone(plan, { kind: "gone", cause: "shutdown", detail: "" });
        return void host.domains.delete(vmId);
      case "reboot":
      case "reset":
        this.#cache.trackJob(plan, plan.job!).acted = true;
        this.#requireDomain(plan).bootId = `${host.machine.simulation.nowMs}`;
        this.#cache.entry(plan).hasGuestRebooted = true;
        return;
      case "destroy":
        if (plan.goal === "emigrate" && this.#view.vms.get(vmId)?.claim?.generation === generation)
          this.#agent.judge.fail(`disruption: ${host.name} destroys VM ${domain?.name}, which it has not handed over`);
        if (domain?.generation === generation) host.domains.delete(vmId);
        return;
      case "unregister":
        return void host.registered.delete(vmId);
      case "prepare-devices":
        return this.#prepareDevices(plan, progress);
      case "plug":
        return this.#hotplug(plan, progress);
      case "switch-disks":
        return await this.#switchDisks(plan);
      case "clean-made":
        return this.#deleteDisks(this.#requireVm(plan), (_, file) => file.createdBy === generation);
      case "clean-disks":
        return this.#deleteOwnDisks(vmId);
      case "push":
        return this.#push(plan);
      case "report-reboot":
        return await this.#reporter.report(vmId, generation, { kind: "rebooted" });
      case "report":
        return await this.#reporter.report(vmId, generation, action.observed);
      case "answer":
        return await this.#reporter.answer(plan.job!, action.error, [], progress.left);
      case "define":
      case "undefine":
      case "abort-save":
      case "check-only-copy":
        return;
    }
  }

  async #prepareDisks(plan: Plan, { drives }: Progress): Promise<void> {
    const { host, store } = this.#agent;
    const abort = new AbortController();
    this.#imageWaits.set(plan.vmId, { plan, abort });
    await waitForImages(store, host.nodeId, this.#requireVm(plan), abort.signal).finally(() => this.#imageWaits.delete(plan.vmId));
    const vm = this.#requireVm(plan);
    for (const disk of [...vm.definition.disks, ...listNvramDisks(vm.definition)]) drives.set(disk.target, this.#prepareDisk(vm, disk));
  }

  #prepareDisk(vm: Vm, disk: DiskDefinition): Drive {
    const { host, storage } = this.#agent;
    const place = locateDisk(this.#view, vm.id, disk);
    let file = isOwnDisk(disk) ? storage.find(host.name, place) : storage.require(host.name, place);
    if (file === undefined) {
      if (mustExist(this.#view, vm, disk)) throw storage.toLostError(vm, disk);
      file = storage.create(host.name, place, storage.readSource(host.name, disk));
      file.createdBy = vm.claim!.generation;
    }
    file.sizeBytes = Math.max(file.sizeBytes, disk.sizeBytes ?? 0);
    return { file };
  }

  #register(plan: Plan): void {
    const { vmId, generation } = plan;
    const { nodeId, registered } = this.#agent.host;
    const vm = this.#view.vms.get(vmId);
    const claim = vm === undefined ? null : findClaim(vm, nodeId);
    if (vm === undefined || claim?.generation !== generation) throw toClaimLostError(plan);
    registered.set(vmId, {
      vmId,
      generation,
      deadline: claim.deadline || shouldHaveDeadline(this.#view, vm, nodeId),
      phase: "live",
      why: "",
    });
  }

  #startPaused(plan: Plan, { drives }: Progress): void {
    const { host, storage } = this.#agent;
    const { vmId, generation } = plan;
    const vm = this.#requireVm(plan);
    if (vm.memoryImage !== undefined) {
      requireCurrentImage(this.#view, vm);
      storage.require(host.name, this.#locateMemoryImage(plan));
    }
    const identity = { vmId, generation, clusterId: this.#view.cluster!.id, name: vm.definition.name };
    host.domains.set(vmId, { ...identity, state: "paused", bootId: `${host.machine.simulation.nowMs}`, drives });
  }

  #resume(domain: Domain): void {
    const { host, cluster, judge } = this.#agent;
    const twin = cluster.hosts.find((other) => other !== host && other.domains.get(domain.vmId)?.state === "running");
    if (twin !== undefined) judge.fail(`twice: VM ${domain.name} is running on ${host.name} and ${twin.name}`);
    domain.state = "running";
    delete domain.stoppedBy;
    host.useDisks(domain);
  }

  /** A disk that cannot be created does not block the other changes. */
  #prepareDevices(plan: Plan, { drives, left }: Progress): void {
    const vm = this.#requireVm(plan);
    const withNewDisks = { ...vm, definition: { ...vm.definition, ...vm.plugging } };
    for (const disk of this.#diffDisks(plan).addedDisks)
      try {
        drives.set(disk.target, this.#prepareDisk(withNewDisks, disk));
      } catch (thrown) {
        if (asRoostError(thrown).fault.kind === "internal") throw thrown;
        left.push(disk.target);
      }
  }

  #hotplug(plan: Plan, progress: Progress): void {
    const { drives } = this.#requireDomain(plan);
    const { left, removedDisks, grownDisks } = this.#diffDisks(plan);
    progress.left.push(...left);
    for (const target of removedDisks) drives.delete(target);
    for (const { target, sizeBytes } of grownDisks) drives.get(target)!.file.sizeBytes = sizeBytes;
    for (const [target, drive] of progress.drives) drives.set(target, drive);
  }

  #diffDisks(plan: Plan): DeviceChanges {
    const attached = { disks: [...this.#requireDomain(plan).drives.keys()], nics: [] };
    return diffDevices(this.#requireVm(plan), attached, ({ mac, model, bridge }) => ({ mac, model, bridge }));
  }

  async #switchDisks(plan: Plan): Promise<void> {
    if (this.#requireVm(plan).diskMove?.phase !== "switching") return;
    const { host, storage } = this.#agent;
    const domain = this.#requireDomain(plan);
    domain.state = "paused";
    for (const [target, { file, mirror }] of domain.drives)
      if (mirror !== undefined) domain.drives.set(target, { file: Object.assign(mirror, { content: file.content }) });
    const vm = this.#requireVm(plan);
    const targets = resolveTransfers(this.#view, vm, vm.diskMove!.copies)
      .filter(({ disk, copy }) => domain.drives.get(disk.target)?.file === storage.find(host.name, copy))
      .map(({ disk }) => disk.target);
    await this.#reporter.report(plan.vmId, plan.generation, { kind: "disks-switched", targets });
  }

  /** Leaves the domain paused on both nodes. */
  #push(plan: Plan): void {
    const { cluster, storage } = this.#agent;
    const vm = this.#requireVm(plan);
    const domain = this.#requireDomain(plan);
    if (vm.migration?.phase !== "incoming") throw conflict("superseded", "the migration was aborted");
    const { nodeId, generation, deadline } = vm.migration.claim;
    const target = cluster.getHost(nodeId);
    if (target.silentSinceMs !== null || target.domains.has(vm.id)) throw unavailable("unreachable", `${target.name} refused the VM`);
    const drives = new Map([...domain.drives].map(([name, { file }]) => [name, { file }]));
    for (const { disk, copy } of resolveTransfers(this.#view, vm, vm.migration.copies ?? []))
      drives.set(disk.target, { file: storage.create(target.name, copy, domain.drives.get(disk.target)!.file) });
    Object.assign(domain, { state: "paused", stoppedBy: "migration" });
    target.domains.set(vm.id, { ...domain, generation, drives });
    target.registered.set(vm.id, { vmId: vm.id, generation, deadline, phase: "live", why: "" });
  }

  #deleteOwnDisks(vmId: string): void {
    const vm = this.#view.vms.get(vmId);
    if (vm === undefined) return;
    this.#deleteDisks(vm, (disk) => disk.volumeId === undefined || findAttachedVolume(this.#view, vmId, disk)?.role.kind !== "standalone");
  }

  #deleteDisks(vm: Vm, isMeant: (disk: DiskDefinition, file: File) => boolean): void {
    const { host, storage } = this.#agent;
    const { disks } = vm.definition;
    for (const disk of [...disks.filter(isOwnDisk), ...listPossibleNvramDisks(disks)]) {
      if (disk.volumeId !== undefined && findAttachedVolume(this.#view, vm.id, disk) === undefined) continue;
      const place = locateDisk(this.#view, vm.id, disk);
      const file = storage.find(host.name, place);
      if (file !== undefined && isMeant(disk, file)) storage.delete(host.name, place);
    }
  }

  #locateMemoryImage(plan: Plan): Place {
    const volume = this.#view.volumes.get(this.#requireVm(plan).memoryImage?.volumeId ?? "");
    if (volume === undefined) throw conflict("memory-image-discarded", "the saved memory was discarded");
    return volume;
  }

  #requireVm(plan: Plan): Vm {
    const vm = this.#view.vms.get(plan.vmId);
    if (vm?.claim?.nodeId !== this.#agent.host.nodeId || vm.claim.generation !== plan.generation) throw toClaimLostError(plan);
    return vm;
  }

  /** Without it, the next pass makes another plan. */
  #requireDomain(plan: Plan): Domain {
    const domain = this.#agent.host.domains.get(plan.vmId);
    if (domain?.generation !== plan.generation) throw toClaimLostError(plan);
    return domain;
  }
}

function toClaimLostError({ generation }: Plan): Error {
  return new ClaimLostError(conflict("no-claim", `generation ${generation} is no longer on this node`).fault);
}
