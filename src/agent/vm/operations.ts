/** The individual operations of a plan, each with a timeout. They are independent of the plan's goal. */
import { asRoostError, conflict, isRetryable, precondition, RoostError, unavailable } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import type { Clock } from "../../base/clock.ts";
import type { Attachments, DiskAttachment, DomainRef, DomainSpec, Driver, NicAttachment, Session } from "../../hypervisor/driver.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { STEPS } from "../../model/task/definitions.ts";
import { type JobProgress, mayBeStall, type TaskError, toStallError } from "../../model/task/task.ts";
import type { View } from "../../model/view.ts";
import type { NicDefinition, Vm } from "../../model/vm/vm.ts";
import type { RefusedDisk } from "../../model/vm/records.ts";
import type { Hypervisor } from "../hypervisor.ts";
import type { Keeper, KeeperReply } from "../keeper/client.ts";
import type { NicUpHook } from "../network/nic-scripts.ts";
import { sharedDiskPaths } from "./disks/pending-writes.ts";
import { type ReconcileCache, unreportedSteps } from "./reconcile-cache.ts";
import { type DeviceChanges, diffDevices, filterAttached, planUnplugs } from "./hotplug.ts";
import { buildRegistration } from "./keeper-registration.ts";
import { requireSafeToClose } from "./disks/only-copy.ts";
import type { StatusReporter } from "./status-reporter.ts";
import type { Action, Plan } from "./plan.ts";
import { formatDiscardHint, mayHaveImage, requireCurrentImage } from "../../model/vm/memory-image.ts";
import { type LocateCopy, switchDisks } from "./disks/switch-disks.ts";
import type { BootFileCarrier } from "../migration/boot-files.ts";
import type { LocalFile } from "../migration/local-disks.ts";
import { applyCaps } from "./device-watcher.ts";
import { getGuest } from "../../model/vm/guest.ts";
import { buildDomainSpec, toNicAttachment } from "./domain-spec.ts";

/** Prepares and deletes a VM's disks in their pools. All methods are idempotent. `createVmVolumes` wires them to disks/disks.ts. */
export interface VmVolumes extends Partial<BootFileCarrier> {
  prepare(vm: Vm, call: VolumeCall & { only?: string; onRefused?: (disk: RefusedDisk) => void }): Promise<Attachments>;
  /** Deletes what the VM's current generation created. */
  rollbackPrepare(vm: Vm, call: VolumeCall): Promise<void>;
  /** Deletes clones and swap, but never a disk that was not created for the VM. */
  clean(vm: Vm, call: VolumeCall): Promise<void>;
  /** The domain has opened the disks that were prepared for it. Absent on a node without network pools. */
  recordClients?(ref: DomainRef): void;
  /** Releases what `prepare` or `prepareIncoming` has set up on this node for the generation. Never throws. */
  detach(ref: DomainRef): Promise<void>;
  /** Absent: the hypervisor can enlarge every volume itself. */
  grow?(vm: Vm, disk: { target: string; sizeBytes: number }): Promise<void>;
  /** Records the length of the running VM's volumes. Never throws. */
  measure?(vm: Vm): Promise<void>;
  /** Records the external snapshots that the domain has, or had when it ended. Absent: the hypervisor has none. */
  recordOverlays?(vmId: string): Promise<void>;
  /** Resolves once this node has no writes in flight to these files. */
  waitForWrites(paths: readonly string[]): Promise<void>;
  /** True if the VM's pools are available and have free space for its writes. */
  poolsHealthy(vm: Vm): Promise<boolean>;
  /** Creates an empty file for the VM's memory image, and returns its path. */
  createMemoryImage(vm: Vm, signal: AbortSignal): Promise<string>;
  /** Null if the file does not exist. */
  findMemoryImage(vm: Vm, purpose: "inspect" | "restore"): Promise<string | null>;
  /** Copies the complete file into the VM's pool, unless it is there already. This and the next two are absent on a node without network pools. */
  storeMemoryImage?(vm: Vm): Promise<void>;
  /** Deletes the file if it is only a copy. Never throws. */
  unstageMemoryImage?(vmId: string): Promise<void>;
  /** The address of a copy that the domain is mirroring a disk to. */
  locateCopy?: LocateCopy;
  /** Returns the disks of an incoming live migration. Shared ones are open on another node. Only `files`, the local ones, are created. */
  prepareIncoming(vm: Vm, signal: AbortSignal, files: readonly LocalFile[]): Promise<Attachments>;
  /** The files that the target of the VM's migration must create. Absent: the node has no local pools. */
  describeLocalFiles?(vm: Vm, session: Session, ref: DomainRef): Promise<LocalFile[]>;
}

/** Moves a running domain to the node of `migration`. Resolves when the domain is paused here and complete there. `over` ends the connection. */
export type SendMigration = (session: Session, vm: Vm, ref: DomainRef, signal: AbortSignal) => Promise<{ over(): void }>;

interface VolumeCall {
  signal: AbortSignal;
  step: (name: string, detail: string) => void;
  progress: (progress: JobProgress) => void;
}

export interface OperationDeps {
  clusterId: string;
  nodeId: string;
  hypervisor: Pick<Hypervisor, "login" | "reportStartFailure" | "detachedDisks">;
  killRecipe: NonNullable<Driver["killRecipe"]>;
  keeper: Keeper;
  volumes: VmVolumes;
  push: SendMigration;
  reporter: StatusReporter;
  cache: ReconcileCache;
  /** The newest local state. */
  view: () => View;
  /** The file for the serial console; null for none. */
  serialLogPath: (vm: Vm) => string | null;
  nicsUp?: NicUpHook | undefined;
  clock: Clock;
}

type VolumeRunner = <T>(what: string, run: (call: VolumeCall) => Promise<T>) => Promise<T>;

/** Time limit for operations that belong to no job, or that must finish in any case. */
export const SHORT_TIMEOUT_MS = 15_000;

/** How long the hypervisor daemon may take to destroy a domain before its process is killed directly. */
const DESTROY_TIMEOUT_MS = 5_000;

export class KeeperRejectedError extends RoostError {
  readonly reply: KeeperReply & { ok: false };
  constructor(reply: KeeperReply & { ok: false }) {
    super({ kind: "conflict", code: "keeper-rejected", reason: `the keeper rejected the request: ${reply.detail}` });
    this.reply = reply;
  }
}

/** This node no longer has the claim for which the plan was made. */
export class ClaimLostError extends RoostError {}

/** The job timed out. The message names the operation that was running. */
export class JobTimeoutError extends RoostError {}

/** The limit in ms, or the rest of the job's time if that is less. */
type Timeout = number | "job";

/** With these, the disks of one domain may pass to another. */
function mayHandOverDisks({ op }: Action): boolean {
  return op === "report" || op === "report-saved" || op === "answer" || op === "plug" || op === "prepare-disks";
}

/** The session of one plan, and the results that its operations pass on. */
export class Operations {
  readonly #plan: Plan;
  readonly #deps: OperationDeps;
  readonly #signal: AbortSignal;
  /** Includes a session that is still opening, which must be closed even if the plan is superseded first. */
  #session: Promise<Session> | null = null;
  /** Stays open until the plan finishes. Closing it tells the peer that nothing more will come. */
  #migration: { over(): void } | null = null;
  #attachments: Attachments | null = null;
  /** Disks to hot plug. */
  #newDisks: DiskAttachment[] = [];
  /** Targets and MAC addresses of devices whose change has to wait for a restart. */
  readonly #skippedDevices = new Set<string>();
  readonly #refusedDisks: RefusedDisk[] = [];

  constructor(plan: Plan, deps: OperationDeps, signal: AbortSignal) {
    this.#plan = plan;
    this.#deps = deps;
    this.#signal = signal;
  }

  get ref(): DomainRef {
    return { vmId: this.#plan.vmId, generation: this.#plan.generation };
  }

  /** @param always the operation must be done even if another plan replaces this one */
  async run(action: Action, always = false): Promise<void> {
    const { hypervisor, keeper, volumes, reporter, cache } = this.#deps;
    const { ref } = this;
    const { job } = this.#plan;
    const limit: Timeout = always || job === null ? SHORT_TIMEOUT_MS : "job";
    if (mayHandOverDisks(action))
      await this.#withTimeout("recording external snapshots", SHORT_TIMEOUT_MS, null, async () => await volumes.recordOverlays?.(ref.vmId));
    const awaitReport = (what: Promise<void>): Promise<void> =>
      this.#withTimeout("reporting to the cluster", SHORT_TIMEOUT_MS, null, () => what);
    const inSession = async (what: string, run: (session: Session) => Promise<void>): Promise<void> => {
      await this.#withTimeout(what, limit, always ? null : this.#signal, async () => run(await this.session()));
    };
    const onVolumes = async <T>(what: string, run: (call: VolumeCall) => Promise<T>): Promise<T> => {
      const progress = (now: JobProgress): void => {
        if (job !== null) cache.trackJob(ref, job).progress = now;
      };
      const step = (name: string, detail: string): void => this.#step(name, detail);
      return await this.#withTimeout(what, limit, this.#signal, () => run({ signal: this.#signal, step, progress }));
    };
    switch (action.op) {
      case "prepare-disks":
        this.#attachments = await onVolumes("preparing disks", (call) =>
          volumes.prepare(this.#requireVm(), { ...call, onRefused: (disk) => this.#refuse(disk) }),
        );
        if (job?.name === "configure") this.#step(STEPS.disksReady, this.#attachments.disks.map(({ target }) => target).join(", "));
        return;
      case "prepare-devices":
        return await this.#prepareDevices(onVolumes);
      case "plug":
        await inSession("updating devices", (session) => this.#hotplug(session));
        return volumes.recordClients?.(ref);
      case "switch-disks": {
        const vm = this.#requireVm();
        if (vm.diskMove?.phase !== "switching") return;
        let targets: string[] = [];
        await inSession(
          "switching disks",
          async (session) => void (targets = await switchDisks(session, this.#deps.view(), vm, ref, volumes.locateCopy)),
        );
        volumes.recordClients?.(ref);
        return await awaitReport(reporter.report(ref.vmId, ref.generation, { kind: "disks-switched", targets }));
      }
      case "clean-made":
        await volumes.detach(ref);
        await onVolumes("rolling back disks", (call) => volumes.rollbackPrepare(this.#requireVm(), call));
        return this.#step(STEPS.disksDeleted, "disks created by this start");
      case "clean-disks": {
        const vm = this.#deps.view().vms.get(ref.vmId);
        if (vm !== undefined) await onVolumes("deleting disks", (call) => volumes.clean(vm, call));
        return this.#step(STEPS.disksDeleted, "");
      }
      case "register": {
        const registration = buildRegistration(this.#deps.view(), ref, this.#deps);
        if (registration === null)
          throw new ClaimLostError(conflict("no-claim", `generation ${ref.generation} no longer belongs to this node`).fault);
        await this.#callKeeper(keeper.register(registration));
        return this.#step(STEPS.registered, "");
      }
      case "begin":
        if (job === null) throw new RoostError({ kind: "internal", reason: "no job to start" });
        await awaitReport(reporter.begin(job));
        return this.#step(STEPS.begun, "");
      case "define": {
        const vm = this.#requireVm();
        await inSession("defining the domain", (session) => session.define(this.#spec(vm)));
        return this.#step(STEPS.defined, "");
      }
      case "start-paused":
        try {
          await inSession("starting the domain", (session) => this.#startPaused(session));
        } catch (error) {
          hypervisor.reportStartFailure();
          throw error;
        }
        volumes.recordClients?.(ref);
        if (this.#deps.nicsUp !== undefined)
          await inSession("connecting NICs", (session) => this.#nicsUp(session, this.#requireVm().definition.nics));
        return this.#step(STEPS.startedPaused, "");
      case "confirm":
        this.#requireVm();
        await this.#callKeeper(keeper.confirm(ref));
        return this.#step(STEPS.confirmed, "");
      case "resume":
        // For a domain that has arrived by live migration.
        volumes.recordClients?.(ref);
        await inSession("resuming the domain", (session) => {
          if (mayHaveImage(this.#deps.view(), ref.vmId)) throw unavailable("memory-image-exists", "the VM still has a memory image");
          Object.assign(cache.entry(ref), { resumed: true, ended: false });
          return session.resume(ref);
        });
        return this.#step(STEPS.resumed, "");
      case "pause":
        await inSession("pausing the domain", (session) => session.pause(ref));
        return this.#step(STEPS.paused, "");
      case "discard-image":
        return await awaitReport(reporter.report(ref.vmId, ref.generation, { kind: "image-obsolete" }));
      case "save":
        return await onVolumes("saving the VM's memory", (call) => this.#save(call));
      case "abort-save":
        return await inSession("aborting the suspend", async (session) => {
          if (!(await this.#abortSave(session))) throw unavailable("domain-ended", "the domain ended before the suspend was aborted");
          await volumes.unstageMemoryImage?.(ref.vmId);
        });
      case "report-saved":
        return await inSession("checking the memory image", async (session) => {
          const path = await volumes.findMemoryImage(this.#requireVm(), "inspect");
          const isComplete = path !== null && (await session.isSaved(ref, path));
          if (isComplete) await volumes.storeMemoryImage?.(this.#requireVm());
          await reporter.report(ref.vmId, ref.generation, isComplete ? { kind: "saved" } : action.otherwise);
          await volumes.unstageMemoryImage?.(ref.vmId);
        });
      case "check-only-copy":
        return await this.#requireSafeToClose(() => true);
      case "shutdown":
        cache.entry(ref).shutdownAskedMs = this.#deps.clock.monotonicMs();
        await inSession("asking the guest to shut down", (session) => session.shutdown(ref));
        return this.#step(STEPS.askedToPowerOff, "");
      case "reboot":
        await inSession("asking the guest to reboot", (session) => {
          if (job !== null) cache.trackJob(ref, job).acted = true;
          cache.entry(ref).hasGuestRebooted = false;
          return session.reboot(ref);
        });
        return this.#step(STEPS.askedToReboot, "");
      case "reset":
        await inSession("resetting the domain", (session) => {
          if (job !== null) cache.trackJob(ref, job).acted = true;
          return session.reset(ref);
        });
        return this.#step(STEPS.reset, "");
      case "destroy": {
        const was = await this.#destroy(limit, always ? null : this.#signal);
        const disks = this.#sharedDisks();
        await this.#withTimeout("waiting for pending writes", limit, always ? null : this.#signal, () => volumes.waitForWrites(disks));
        cache.entry(ref).ended = true;
        if (was) this.#step(STEPS.ended, "");
        return;
      }
      case "undefine":
        await inSession("undefining the domain", (session) => session.undefine(ref));
        return await volumes.detach(ref);
      case "unregister":
        await this.#callKeeper(keeper.unregister(ref));
        return this.#step(STEPS.unregistered, "");
      case "push": {
        const vm = this.#requireVm();
        this.#migration = await this.#deps.push(await this.session(), vm, ref, this.#signal);
        return;
      }
      case "report-reboot":
        return await inSession("checking for a reboot", async (session) => {
          // Only the hypervisor that was asked knows of the request.
          const wasAskedHere = getGuest(this.#requireVm()).rebootRequest?.generation === ref.generation;
          if (cache.entry(ref).hasGuestRebooted || (wasAskedHere && (await session.isRebootPending?.(ref)) === false))
            await reporter.report(ref.vmId, ref.generation, { kind: "rebooted" });
        });
      case "report":
        return await awaitReport(reporter.report(ref.vmId, ref.generation, cache.complete(ref, action.observed)));
      case "answer": {
        if (job === null) throw new RoostError({ kind: "internal", reason: "no job to report on" });
        const error = job.name === "configure" || job.name === "power-on" ? await this.#blameStalledPool(action.error) : action.error;
        return await awaitReport(
          reporter.answer(job, error, unreportedSteps(cache.trackJob(ref, job)), [...this.#skippedDevices], this.#refusedDisks),
        );
      }
    }
  }

  /** QEMU and its tools hang without saying why, so the pools are asked. */
  async #blameStalledPool(error: TaskError | null): Promise<TaskError | null> {
    const vm = this.#deps.view().vms.get(this.ref.vmId);
    if (error === null || vm === undefined || !mayBeStall(error) || (await this.#deps.volumes.poolsHealthy(vm))) return error;
    return toStallError(error);
  }

  async #startPaused(session: Session): Promise<void> {
    const vm = this.#deps.view().vms.get(this.ref.vmId);
    if (vm?.memoryImage === undefined) return await session.start(this.ref, { paused: true, timeoutMs: this.#plan.job?.limitMs });
    requireCurrentImage(this.#deps.view(), vm);
    const path = await this.#deps.volumes.findMemoryImage(vm, "restore");
    const { name } = vm.definition;
    if (path === null)
      throw precondition("memory-image-lost", `the file with the saved memory of VM ${name} no longer exists`, formatDiscardHint(name));
    try {
      await session.restore(this.ref, { path, generation: vm.memoryImage.generation });
    } finally {
      await this.#deps.volumes.unstageMemoryImage?.(vm.id);
    }
    this.#step(STEPS.restored, "");
  }

  async #save({ signal, progress }: VolumeCall): Promise<void> {
    const session = await this.session();
    // An earlier attempt may just have finished, and its file must not be replaced.
    if (!(await this.#abortSave(session))) return;
    const path = await this.#deps.volumes.createMemoryImage(this.#requireVm(), signal);
    await session.save(this.ref, path, {
      signal,
      progress: ({ sentBytes, leftBytes }) =>
        progress({ what: "saving memory", done: sentBytes, total: sentBytes + leftBytes, unit: "bytes" }),
    });
  }

  /** Returns false if the domain is gone. */
  async #abortSave(session: Session): Promise<boolean> {
    await session.abortSave(this.ref);
    const { state = "gone" } = (await session.state(this.ref)) ?? {};
    return state !== "gone" && state !== "defined";
  }

  async #prepareDevices(onVolumes: VolumeRunner): Promise<void> {
    const vm = this.#requireVm();
    const { addedDisks } = await this.#deviceChanges(await this.session());
    const { definition, plugging = definition } = vm;
    const others = definition.disks.filter(({ target }) => !plugging.disks.some((disk) => disk.target === target));
    const whole: Vm = { ...vm, definition: { ...definition, disks: [...plugging.disks, ...others] } };
    for (const { target } of addedDisks) {
      const prepare = async (): Promise<void> => {
        const { disks } = await onVolumes(`preparing disk ${target}`, (call) =>
          this.#deps.volumes.prepare(whole, { ...call, only: target }),
        );
        this.#newDisks.push(...disks);
      };
      await this.#tryOrSkip(target, prepare, (reason) => this.#refuse({ target, sizeBytes: null, reason }));
    }
  }

  #refuse(disk: RefusedDisk): void {
    this.#refusedDisks.push(disk);
    this.#step(STEPS.diskRefused, `${disk.target}: ${disk.reason}`);
  }

  async #hotplug(session: Session): Promise<void> {
    const { ref } = this;
    const changes = await this.#deviceChanges(session);
    // A disk that could not be added may have been meant to replace these.
    if (this.#refusedDisks.length > 0) for (const target of changes.removedDisks.splice(0)) this.#skippedDevices.add(target);
    const { removedDisks, removedNics, grownDisks, addedNics, left } = changes;
    const { endangered, blocked, pending } = planUnplugs(this.#requireVm(), await session.devices(ref), changes);
    const reason = `cannot hot-plug right now: the guest would also release ${endangered.join(", ")}, because an earlier unplug request is still pending`;
    const change = (name: string, step: string, work: () => Promise<void>): Promise<void> =>
      this.#tryOrSkip(name, async () => {
        if (blocked.includes(name)) throw precondition("unplug-pending", reason);
        await work();
        this.#step(step, name);
      });
    const refuse = () => Promise.reject(precondition("vm-running", "this cannot be changed while the VM is running"));
    for (const target of left) await this.#tryOrSkip(target, refuse);
    await this.#recordUnplugs(pending);
    for (const disk of removedDisks) await change(disk, STEPS.unplugged, () => this.#unplugDisk(session, disk));
    for (const nic of removedNics) await change(nic, STEPS.unplugged, () => session.unplug(ref, { nic }));
    if (pending.length > 0) await this.#recordUnplugs(filterAttached(pending, await session.devices(ref)));
    for (const disk of grownDisks)
      await change(disk.target, STEPS.diskGrown, async () => {
        await this.#deps.volumes.grow?.(this.#requireVm(), disk);
        await session.grow(ref, disk);
        await this.#deps.volumes.measure?.(this.#requireVm());
      });
    const confirm = (): Promise<unknown> => this.#callKeeper(this.#deps.keeper.confirm(ref));
    for (const disk of this.#newDisks) await change(disk.target, STEPS.plugged, () => session.plug(ref, { disk }, confirm));
    // Skip a NIC if one with the same MAC address could not be removed.
    for (const nic of addedNics.filter(({ mac }) => !this.#skippedDevices.has(mac)))
      await change(nic.mac, STEPS.plugged, () => this.#plugNic(session, nic));
    // The device watcher waits for this task, and a tenant could keep queueing more.
    await applyCaps(session, ref, this.#requireVm(), this.#deps.view());
    const { cpus, memoryMib } = this.#requireVm().plugging ?? {};
    if (cpus !== undefined) await change("cpus", STEPS.plugged, () => session.hotAdd(ref, { cpus }));
    if (memoryMib !== undefined) await change("memory", STEPS.plugged, () => session.hotAdd(ref, { memoryMib }));
  }

  async #unplugDisk(session: Session, disk: string): Promise<void> {
    await this.#requireSafeToClose((target) => target === disk);
    await session.unplug(this.ref, { disk });
  }

  #requireSafeToClose(closes: (target: string) => boolean): Promise<void> {
    return requireSafeToClose({ vm: this.#requireVm(), closes }, () => this.#deps.hypervisor.detachedDisks(this.ref));
  }

  async #recordUnplugs(devices: readonly string[]): Promise<void> {
    const { reporter } = this.#deps;
    if (isDeepEqual(devices, getGuest(this.#requireVm()).pendingUnplugs ?? [])) return;
    await reporter.pendingUnplugs(this.ref.vmId, this.ref.generation, devices);
  }

  /** A NIC whose VLANs or script fail is unplugged again. */
  async #plugNic(session: Session, nic: NicAttachment): Promise<void> {
    const requested = this.#requireVm().plugging?.nics.filter(({ mac }) => mac === nic.mac) ?? [];
    await session.plug(this.ref, { nic });
    try {
      await this.#nicsUp(session, requested);
    } catch (thrown) {
      await session.unplug(this.ref, { nic: nic.mac });
      throw thrown;
    }
  }

  async #nicsUp(session: Session, nics: readonly NicDefinition[]): Promise<void> {
    await this.#deps.nicsUp?.(this.#requireVm(), nics, () => session.devices(this.ref), this.#signal);
  }

  async #deviceChanges(session: Session): Promise<DeviceChanges> {
    const { view, nodeId } = this.#deps;
    return diffDevices(this.#requireVm(), await session.devices(this.ref), (nic) =>
      toNicAttachment(view(), { nodeId, vmId: this.ref.vmId }, nic),
    );
  }

  /** A device that cannot be changed now does not block the others. */
  async #tryOrSkip(
    name: string,
    work: () => Promise<void>,
    onSkipped = (reason: string): void => this.#step(STEPS.left, `${name}: ${reason}`),
  ): Promise<void> {
    try {
      await work();
    } catch (thrown) {
      const error = asRoostError(thrown);
      if (isRetryable(error.fault) || this.#signal.aborted) throw thrown;
      this.#skippedDevices.add(name);
      onSkipped(error.message);
    }
  }

  /** Destroys the domain through the daemon, or directly if the daemon is too slow. Returns true if there was a domain. */
  async #destroy(limit: Timeout, signal: AbortSignal | null): Promise<boolean> {
    const { ref } = this;
    const end = async (session: Session): Promise<boolean> => {
      const status = this.#plan.job === null ? null : await session.state(ref);
      await session.destroy(ref);
      return status !== null && status.state !== "defined";
    };
    try {
      return await this.#withTimeout("destroying the domain", DESTROY_TIMEOUT_MS, signal, async () => end(await this.session()));
    } catch (error) {
      if (signal?.aborted === true || !isRetryable(asRoostError(error).fault)) throw error;
      const session = await this.#deps.hypervisor.login("direct");
      try {
        return await this.#withTimeout("killing the domain's process", limit, signal, () => end(session));
      } finally {
        await session.logout();
      }
    }
  }

  /** Logs out of the hypervisor, if the plan had logged in. */
  async close(): Promise<void> {
    this.#migration?.over();
    const session = await settled(this.#session);
    this.#session = null;
    if (session) await this.#withTimeout("disconnecting from the hypervisor", SHORT_TIMEOUT_MS, null, () => session.logout());
  }

  async session(): Promise<Session> {
    const opening = (this.#session ??= this.#deps.hypervisor.login());
    try {
      return await opening;
    } catch (error) {
      // The next operation retries.
      if (this.#session === opening) this.#session = null;
      throw error;
    }
  }

  /** If the cluster has no row of the VM, no other node will write to its disks. */
  #sharedDisks(): string[] {
    const view = this.#deps.view();
    const vm = view.vms.get(this.ref.vmId);
    return vm === undefined ? [] : sharedDiskPaths(view, vm);
  }

  #step(name: string, detail: string): void {
    const { job } = this.#plan;
    if (job !== null) this.#deps.cache.step(this.ref, job, name, detail);
  }

  async #callKeeper(request: Promise<KeeperReply>): Promise<void> {
    const reply = await request;
    if (!reply.ok) throw new KeeperRejectedError(reply);
  }

  /** The VM's row, if this node still has the claim of this generation. An incoming claim does not count. */
  #requireVm(): Vm {
    const { vmId, generation } = this.ref;
    const vm = this.#deps.view().vms.get(vmId);
    if (vm?.claim?.nodeId !== this.#deps.nodeId || vm.claim.generation !== generation)
      throw new ClaimLostError(conflict("no-claim", `generation ${generation} is no longer claimed by this node`).fault);
    return vm;
  }

  #spec(vm: Vm): DomainSpec {
    if (this.#attachments === null)
      throw new RoostError({ kind: "internal", reason: "cannot define a domain before its disks are prepared" });
    return buildDomainSpec(vm, this.ref, this.#attachments, this.#deps);
  }

  /** Waits until the timeout or the signal. The work itself may continue; the next pass picks up its result. */
  async #withTimeout<T>(what: string, limit: Timeout, signal: AbortSignal | null, run: () => Promise<T>): Promise<T> {
    const { clock, cache } = this.#deps;
    const { job } = this.#plan;
    const ofJob = limit === "job" && job !== null ? { ...job, sinceMs: cache.trackJob(this.ref, job).sinceMs } : null;
    const afterMs =
      limit !== "job" ? limit : ofJob === null ? SHORT_TIMEOUT_MS : Math.max(1, ofJob.sinceMs + ofJob.limitMs - clock.monotonicMs());
    let cancel = (): void => {};
    let onAbort = (): void => {};
    const guard = new Promise<never>((_, reject) => {
      cancel = clock.after(afterMs, () => {
        if (ofJob === null) reject(new RoostError({ kind: "timeout", what, afterMs }));
        else reject(new JobTimeoutError({ kind: "timeout", what, afterMs: ofJob.limitMs, setting: ofJob.setting }));
      });
      onAbort = (): void => reject(asRoostError(signal?.reason));
      signal?.addEventListener("abort", onAbort, { once: true });
    });
    try {
      return await Promise.race([run(), guard]);
    } finally {
      cancel();
      signal?.removeEventListener("abort", onAbort);
    }
  }
}
