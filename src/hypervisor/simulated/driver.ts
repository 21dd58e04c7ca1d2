/**
 * The simulated driver. It is deterministic, takes its clock as a dependency, and lets tests inject faults. Its domains are in a DomainStore,
 * in memory or in files. It follows the same contract as the real drivers, and passes the same suite.
 */
import { Semaphore } from "../../base/async/concurrency.ts";
import type { Clock } from "../../base/clock.ts";
import { asRoostError, invalid, notFound, precondition, RoostError, unavailable } from "../../base/errors.ts";
import { markHandled, runInBackground } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import type { DiskIoError } from "../../model/vm/records.ts";
import type { NotReadyReason } from "../../model/node/node.ts";
import { directSession, WITHOUT_OPEN_DISKS } from "../partial-session.ts";
import type {
  Capabilities,
  DomainEnd,
  DomainEvent,
  DomainRef,
  DomainSpec,
  DomainStats,
  DomainStatus,
  Driver,
  DriverAction,
  OutgoingMigration,
  IncomingMigration,
  KillRecipe,
  Session,
} from "../driver.ts";
import { definedStatus, domainRunningError, invalidImageError, noSuchDomain, refKey, SessionCounter } from "../driver-helpers.ts";
import { SimulatedBackups } from "./backups.ts";
import { ALL_ACTIONS, simulatedCapabilities, type SimulatedDriverOptions } from "./capabilities.ts";
import { type Operation, type InjectedFault, FaultInjector } from "./faults.ts";
import { blankScreen, echoLine, toDomainDevices, withDevice, withoutDevice } from "./devices.ts";
import { decodeHandshake, encodeHandshake, openMigrationSink, pushBytes } from "./migration.ts";
import { type DomainStore, type StoredDomain, storedDomain } from "./store.ts";
import { requireValidSpec } from "../validate-spec.ts";
import { type ImageFiles, REAL_IMAGE_FILES } from "./memory-images.ts";
import { simulateMirrors } from "./disk-mirrors.ts";

export interface SimulatedDriverDeps {
  clock: Clock;
  log: Logger;
  store: DomainStore;
  /** Default: real files. */
  images?: ImageFiles;
}

/** Changes to a shared store are coalesced for this long. */
const COALESCE_MS = 20;
/** A sync reads all domains, so with many, the changes are coalesced for longer. */
const COALESCE_MS_PER_DOMAIN = 0.5;

/** How long after a failed call its effect is applied. */
const LATE_EFFECT_MS = 20;

/** Number of bytes in a migration's stream for each MiB of the guest. */
const STREAM_BYTES_PER_MIB = 1024;

export class SimulatedDriver implements Driver {
  readonly kind = "simulated";
  private readonly options: SimulatedDriverOptions;
  private readonly clock: Clock;
  private readonly log: Logger;
  private readonly store: DomainStore;
  private readonly images: ImageFiles;
  private readonly counter: SessionCounter;
  private readonly defined = new Map<string, DomainSpec>();
  /** The logical CPUs of each confined VM, for tests. */
  readonly confined = new Map<string, readonly number[]>();
  /** How often each operation has changed something, by `OPERATION VM`. */
  private readonly effects = new Map<string, number>();
  private readonly listeners = new Set<(event: DomainEvent) => void>();
  private readonly backups = new SimulatedBackups();
  private readonly faults: FaultInjector;
  /** What the listeners believe to run; the difference to the store becomes events. */
  private readonly reported = new Map<string, StoredDomain>();
  private readonly powerOffs = new Map<string, () => void>();
  private stopWatching: (() => void) | null = null;
  private cancelPoll: (() => void) | null = null;
  private cancelSync: (() => void) | null = null;
  private syncing: Promise<void> | null = null;
  private dirty = false;
  /** Serializes changes and syncs, so that a sync never reports half of our own change as an external one. */
  private readonly lock = new Semaphore(1);
  private connected = true;
  private closed = false;

  constructor(options: SimulatedDriverOptions, deps: SimulatedDriverDeps) {
    this.options = options;
    this.clock = deps.clock;
    this.log = deps.log;
    this.store = deps.store;
    this.images = deps.images ?? REAL_IMAGE_FILES;
    this.counter = new SessionCounter(options.maxSessions ?? 64);
    this.faults = new FaultInjector(deps.clock);
  }

  async login(how?: "direct"): Promise<Session> {
    const release = this.counter.acquire();
    if (how === "direct") return this.directSession(release);
    try {
      await this.applyFault("login", null);
      await this.begin();
    } catch (error) {
      release();
      throw error;
    }
    return this.session(release);
  }

  sessions(minAgeMs?: number): number {
    return this.counter.countOpen(minAgeMs);
  }

  capabilities(): Promise<Capabilities> {
    return Promise.resolve(simulatedCapabilities(this.options, this.counter.limit));
  }

  check(how: "ask" | "start"): Promise<NotReadyReason | null> {
    if (!this.connected) return Promise.resolve({ why: "the simulated hypervisor is not responding", blind: true });
    const fail = this.faults.permanentError("start");
    if (how === "ask" || fail === undefined) return Promise.resolve(null);
    return Promise.resolve({ why: `cannot start VMs: ${fail.message}`, blind: false });
  }

  watch(listener: (event: DomainEvent) => void): () => void {
    this.listeners.add(listener);
    this.begin().catch((error: unknown) =>
      this.log.warn("failed to watch the simulated hypervisor", { reason: asRoostError(error).message }),
    );
    return () => void this.listeners.delete(listener);
  }

  killRecipe({ vmId, generation }: DomainRef): KillRecipe {
    return { kind: "file", path: this.store.filePath(vmId), vmId, generation };
  }

  close(): Promise<void> {
    this.closed = true;
    this.stopWatching?.();
    this.cancelPoll?.();
    this.cancelSync?.();
    for (const cancel of this.powerOffs.values()) cancel();
    this.powerOffs.clear();
    return Promise.resolve();
  }

  // Simulation-only controls.

  /** Injects a fault. Faults are consumed in order. */
  injectFault(fault: InjectedFault): void {
    this.faults.inject(fault);
  }

  clearFaults(): void {
    this.faults.clear();
  }

  /** How often an operation had an effect, for one VM or for all. A repetition without an effect does not count. */
  countEffects(operation: Operation, vmId?: string): number {
    let sum = 0;
    for (const [key, count] of this.effects) if (key.startsWith(`${operation} ${vmId ?? ""}`)) sum += count;
    return sum;
  }

  /** Stops the domain from outside the driver. */
  end(ref: DomainRef, cause: DomainEnd["cause"], detail = ""): Promise<void> {
    return this.lock.run(async () => {
      const domain = await this.find(ref);
      if (domain !== null) await this.remove(domain, cause, detail);
    });
  }

  /** The hypervisor's daemon stops: calls fail, domains continue. */
  disconnect(reason: string): void {
    this.connected = false;
    this.emit({ kind: "disconnected", reason });
  }

  reconnect(): void {
    this.connected = true;
    this.emit({ kind: "resync" });
  }

  private directSession(release: () => void): Session {
    const list = async (): Promise<DomainStatus[]> =>
      (await this.store.list()).flatMap((domain) => {
        const status = this.status(domain);
        return status === null ? [] : [{ ...status, state: "unseen" as const }];
      });
    const destroy = (ref: DomainRef): Promise<void> => this.end(ref, "destroyed");
    return directSession({ list, destroy, undefine: (ref) => void this.defined.delete(refKey(ref)) }, release);
  }

  private session(release: () => void): Session {
    let open = true;
    /** Runs an operation with its injected faults. Throws after logout. */
    const run = async <T>(operation: Operation, ref: DomainRef | null, action: DriverAction | null, body: () => Promise<T>): Promise<T> => {
      if (!open) throw precondition("session-closed", "the hypervisor session is closed");
      if (action !== null && !(this.options.actions ?? ALL_ACTIONS).includes(action)) {
        throw new RoostError({ kind: "unsupported", what: `${action} on this simulated hypervisor` });
      }
      const { fail, at = "before" } = await this.faults.next(operation, ref);
      if (fail !== undefined && at === "before") throw fail;
      this.requireDaemon();
      if (fail !== undefined && at === "during") {
        this.clock.after(LATE_EFFECT_MS, () => markHandled(this.lock.run(body))); // nobody waits for it any more
        throw fail;
      }
      const result = await this.lock.run(body);
      if (fail !== undefined) throw fail;
      return result;
    };
    const count = (operation: Operation, { vmId }: DomainRef): void => {
      const key = `${operation} ${vmId}`;
      this.effects.set(key, (this.effects.get(key) ?? 0) + 1);
    };
    /** Runs an operation that has an effect whenever it succeeds. */
    const runCounted = (operation: Operation, ref: DomainRef, action: DriverAction | null, body: () => Promise<unknown>): Promise<void> =>
      run(operation, ref, action, async () => {
        await body();
        count(operation, ref);
      });
    return {
      ...this.backups.sessionPart({ run, require: (ref) => this.require(ref), pause: (ref) => this.change(ref, "paused", "capture") }),
      ...WITHOUT_OPEN_DISKS,
      list: () => run("list", null, null, () => this.list()),
      define: (spec) =>
        run("define", spec, null, () => {
          requireValidSpec(spec, this.options.clusterId);
          this.defined.set(refKey(spec), structuredClone(spec));
          return Promise.resolve();
        }),
      undefine: (ref) =>
        run("undefine", ref, null, async () => {
          if ((await this.find(ref)) !== null) throw domainRunningError(ref);
          this.defined.delete(refKey(ref));
        }),
      start: (ref, options) => runCounted("start", ref, "start", () => this.start(ref, options.paused)),
      shutdown: (ref) => runCounted("shutdown", ref, "shutdown", () => this.shutdown(ref)),
      destroy: (ref) =>
        run("destroy", ref, "destroy", async () => {
          const domain = await this.find(ref);
          if (domain === null) return;
          await this.remove(domain, "destroyed");
          count("destroy", ref);
        }),
      confine: (ref, { cpus }) =>
        run("confine", ref, null, async () => {
          const { vmId } = await this.require(ref);
          this.confined.set(vmId, [...cpus]);
        }),
      setCpuShare: async (ref) => void (await this.require(ref)),
      reboot: (ref) => runCounted("reboot", ref, "reboot", () => this.reboot(ref)),
      reset: (ref) => runCounted("reset", ref, "reset", () => this.reboot(ref)),
      pause: (ref) =>
        run("pause", ref, "pause", async () => {
          if (await this.change(ref, "paused")) count("pause", ref);
        }),
      resume: (ref) =>
        run("resume", ref, "resume", async () => {
          if (await this.change(ref, "running")) count("resume", ref);
        }),
      save: (ref, path, { signal }) =>
        run("save", ref, "suspend", async () => {
          await this.change(ref, "paused");
          signal.throwIfAborted();
          await this.images.write(path, refKey(ref));
          await this.remove(await this.require(ref), "unknown");
        }),
      abortSave: (ref) => run("abortSave", ref, "suspend", () => Promise.resolve()),
      isSaved: (ref, path) => run("isSaved", ref, "suspend", async () => (await this.images.read(path)) === refKey(ref)),
      restore: (ref, { path, generation }) =>
        runCounted("restore", ref, "suspend", async () => {
          if ((await this.images.read(path)) !== refKey({ vmId: ref.vmId, generation })) throw invalidImageError(path);
          await this.start(ref, true);
        }),
      state: (ref) => run("state", ref, null, () => this.state(ref)),
      stats: () => run("stats", null, "stats", () => this.stats()),
      openSerial: (ref) => run("openSerial", ref, "console", async () => echoLine(this, await this.require(ref))),
      openScreen: (ref) => run("openScreen", ref, "console", async () => blankScreen(this, await this.require(ref))),
      devices: (ref) => run("devices", ref, null, async () => toDomainDevices(await this.require(ref))),
      plug: (ref, device) => runCounted("plug", ref, null, () => this.alter(ref, (domain) => withDevice(domain, device))),
      unplug: (ref, device) =>
        runCounted("unplug", ref, null, async () => {
          await this.alter(ref, (domain) => withoutDevice(domain, device));
          if ("disk" in device) this.backups.end(ref);
        }),
      hotAdd: (ref) => runCounted("hotAdd", ref, null, () => this.require(ref)),
      grow: (ref) => runCounted("grow", ref, null, async () => this.backups.end(await this.require(ref))),
      ...simulateMirrors({ run, require: (ref) => this.require(ref), alter: (ref, to) => this.alter(ref, to) }),
      listUnmanaged: () => Promise.resolve([]),
      describeUnmanaged: (name) => Promise.reject(notFound("domain", name)),
      migrateOut: (ref, options) => run("emigrate", ref, "migrate", () => this.migrateOut(ref, options?.disks ?? [])),
      migrateIn: (spec, offer, options) => run("immigrate", spec, "migrate", () => this.migrateIn(spec, offer, options?.disks ?? [])),
      logout: () => {
        open = false;
        release();
        return Promise.resolve();
      },
    };
  }

  /** For operations that have no effect when they fail. */
  private async applyFault(operation: Operation, ref: DomainRef | null): Promise<void> {
    const { fail } = await this.faults.next(operation, ref);
    if (fail !== undefined) throw fail;
    this.requireDaemon();
  }

  private requireDaemon(): void {
    if (this.closed) throw unavailable("hypervisor-unavailable", "the simulated hypervisor driver is closed");
    if (!this.connected) throw unavailable("hypervisor-unavailable", "the simulated hypervisor is disconnected");
  }

  private async list(): Promise<DomainStatus[]> {
    const running = (await this.store.list()).map((domain) => this.status(domain)).filter((status) => status !== null);
    const there = new Set(running.map(refKey));
    for (const spec of this.defined.values()) if (!there.has(refKey(spec))) running.push(definedStatus(spec));
    return running;
  }

  private async start(ref: DomainRef, paused: boolean): Promise<void> {
    const spec = this.defined.get(refKey(ref));
    if (spec === undefined) throw noSuchDomain(ref);
    const other = await this.store.get(ref.vmId);
    if (other !== null) {
      throw precondition("domain-running", `this VM is already running as domain ${refKey(other)}`);
    }
    const { vmId, generation } = spec;
    const domain = storedDomain(spec, paused ? "paused" : "running", this.clock.wallMs());
    await this.store.create(domain);
    this.reported.set(vmId, domain);
    this.emit({ kind: "started", vmId, generation });
    if (paused) this.emit({ kind: "paused", vmId, generation });
  }

  private async migrateOut(ref: DomainRef, copied: readonly string[]): Promise<OutgoingMigration> {
    const { vmId, generation, memoryMib, state, disks = [] } = await this.require(ref);
    if (state !== "running" && state !== "paused")
      throw precondition("domain-not-running", `domain ${refKey(ref)} is ${state}, not running`);
    this.backups.end(ref);
    const words = { vmId, generation, totalBytes: memoryMib * STREAM_BYTES_PER_MIB };
    let over = false;
    return {
      offer: encodeHandshake(words),
      push: async (ticket, openChannel, options) => {
        if (over) throw precondition("migration-aborted", "the migration was aborted");
        decodeHandshake(ticket);
        await this.applyFault("push", ref);
        const local = disks.filter(({ target }) => copied.includes(target));
        await pushBytes(openChannel, words.totalBytes, this.options.pushStepMs ?? 5, this.clock, { ...options, disks: local });
        await this.lock.run(() => this.change(ref, "paused", "migration"));
        return encodeHandshake(words);
      },
      close: () => {
        over = true;
        return Promise.resolve();
      },
    };
  }

  private async migrateIn(spec: DomainSpec, offer: Uint8Array, copied: readonly string[]): Promise<IncomingMigration> {
    requireValidSpec(spec, this.options.clusterId);
    const { vmId, generation } = spec;
    const words = decodeHandshake(offer);
    if (words.vmId !== vmId) throw invalid("vmId", `the source sent VM ${words.vmId}`);
    const other = await this.store.get(vmId);
    if (other !== null) throw precondition("domain-running", `this VM is already running as domain ${refKey(other)}`);
    const domain = storedDomain(spec, "paused", this.clock.wallMs());
    await this.store.create({ ...domain, incoming: true });
    this.reported.set(vmId, domain);
    this.emit({ kind: "started", vmId, generation });
    this.emit({ kind: "paused", vmId, generation });
    const sink = await openMigrationSink((domain.disks ?? []).filter(({ target }) => copied.includes(target)));
    let stage: "incoming" | "complete" | "over" = "incoming";
    const close = async (): Promise<void> => {
      if (stage !== "incoming") return;
      stage = "over";
      sink.close();
      await this.end(spec, "destroyed");
    };
    const complete = async (receipt: Uint8Array): Promise<void> => {
      if (stage !== "incoming") throw precondition("migration-aborted", "the migration was aborted");
      try {
        await this.applyFault("complete", spec);
        if ((await this.find(spec)) === null) throw noSuchDomain(spec);
        sink.requireBytes(decodeHandshake(receipt).totalBytes);
        sink.close();
        if (!(await this.lock.run(() => this.store.update(domain)))) throw noSuchDomain(spec);
        stage = "complete";
      } catch (error) {
        await close();
        throw error;
      }
    };
    return { ticket: encodeHandshake({ vmId, generation, totalBytes: words.totalBytes }), ...sink.paths, complete, close };
  }

  /** Pauses the guest, as a hypervisor does when a disk has failed. */
  async stop(ref: DomainRef, by: DiskIoError): Promise<void> {
    await this.change(ref, "paused", by);
  }

  private async shutdown(ref: DomainRef): Promise<void> {
    const domain = await this.require(ref);
    // A paused guest does not notice the power button, as on a real machine.
    if (domain.state === "paused") return;
    await this.change(ref, "shutting-down");
    this.powerOffLater(domain);
  }

  private powerOffLater(domain: StoredDomain): void {
    if (this.powerOffs.has(domain.vmId)) return;
    const cancel = this.clock.after(this.options.shutdownDelayMs ?? 100, () => {
      this.powerOffs.delete(domain.vmId);
      this.end(domain, "shutdown").catch((error: unknown) =>
        this.log.error("failed to stop a simulated guest", { reason: asRoostError(error).message }),
      );
    });
    this.powerOffs.set(domain.vmId, cancel);
  }

  private async alter(ref: DomainRef, to: (domain: StoredDomain) => StoredDomain): Promise<void> {
    const changed = to(await this.require(ref));
    if (!(await this.store.update(changed))) throw noSuchDomain(ref);
    this.reported.set(ref.vmId, changed);
  }

  /** Returns false if it is already in that state. */
  private async change(ref: DomainRef, state: StoredDomain["state"], by?: DomainStatus["stoppedBy"]): Promise<boolean> {
    const domain = await this.require(ref);
    if (domain.incoming === true) throw precondition("domain-incoming", `domain ${refKey(ref)} is still migrating to this node`);
    const takesOverPause = domain.stoppedBy === "capture" && by === undefined;
    if ((domain.state === state && !takesOverPause) || (domain.state === "shutting-down" && state === "running")) return false;
    const { stoppedBy: _, ...rest } = domain;
    const changed: StoredDomain = { ...rest, state, ...(by === undefined ? {} : { stoppedBy: by }) };
    if (!(await this.store.update(changed))) throw noSuchDomain(ref);
    this.reported.set(domain.vmId, changed);
    const { vmId, generation } = domain;
    if (state === "paused") this.emit({ kind: "paused", vmId, generation });
    if (state === "running") this.emit({ kind: "resumed", vmId, generation });
    return true;
  }

  private async state(ref: DomainRef): Promise<DomainStatus | null> {
    const domain = await this.find(ref);
    if (domain !== null) return this.status(domain);
    const spec = this.defined.get(refKey(ref));
    return spec === undefined ? null : definedStatus(spec);
  }

  private async stats(): Promise<DomainStats[]> {
    return (await this.store.list())
      .filter((domain) => this.status(domain) !== null)
      .map(({ vmId, generation, cpus, memoryMib, startedWallMs }) => ({
        vmId,
        generation,
        cpus,
        cpuTimeNs: Math.max(0, this.clock.wallMs() - startedWallMs) * 1_000_000 * cpus,
        memoryBytes: memoryMib * 2 ** 20,
        diskReadBytes: 0,
        diskWriteBytes: 0,
        netRxBytes: 0,
        netTxBytes: 0,
      }));
  }

  private async remove(domain: StoredDomain, cause: DomainEnd["cause"], detail = ""): Promise<void> {
    this.powerOffs.get(domain.vmId)?.();
    this.powerOffs.delete(domain.vmId);
    this.backups.end(domain);
    await this.store.remove(domain.vmId);
    this.reported.delete(domain.vmId);
    this.emit({ kind: "gone", cause, detail, vmId: domain.vmId, generation: domain.generation });
  }

  /** The running domain that matches `ref` exactly and belongs to this agent. */
  private async find(ref: DomainRef): Promise<StoredDomain | null> {
    const domain = await this.store.get(ref.vmId);
    return domain !== null && domain.generation === ref.generation && this.isOurs(domain) ? domain : null;
  }

  private async require(ref: DomainRef): Promise<StoredDomain> {
    const domain = await this.find(ref);
    if (domain === null) throw noSuchDomain(ref);
    return domain;
  }

  private isOurs({ clusterId, nodeId }: StoredDomain): boolean {
    return clusterId === this.options.clusterId && (nodeId === undefined || this.options.owns?.(nodeId) !== false);
  }

  private status(domain: StoredDomain): DomainStatus | null {
    if (!this.isOurs(domain)) return null;
    const { vmId, generation, name, state, stoppedBy } = domain;
    return { vmId, generation, clusterId: this.options.clusterId, name, state, ...(stoppedBy === undefined ? {} : { stoppedBy }) };
  }

  private async reboot(ref: DomainRef): Promise<void> {
    const { vmId, generation } = await this.require(ref);
    this.emit({ kind: "rebooted", vmId, generation });
  }

  private emit(event: DomainEvent): void {
    for (const listener of this.listeners) listener(event);
  }

  /** On first use, loads the domains that are already running and starts watching for external changes. */
  private async begin(): Promise<void> {
    if (this.stopWatching !== null || this.closed) return;
    this.stopWatching = () => {};
    await this.lock.run(async () => {
      for (const domain of await this.store.list()) {
        if (this.status(domain) === null) continue;
        this.reported.set(domain.vmId, domain);
        // The previous driver exited while the guest was powering off.
        if (domain.state === "shutting-down") this.powerOffLater(domain);
      }
    });
    this.stopWatching = this.store.watch(() => (this.store.shared ? this.scheduleSync() : void this.sync()));
    if (this.store.shared) this.poll();
  }

  /** The file system reports every change, including ours. With hundreds of domains, syncing after each would take all the time. */
  private scheduleSync(): void {
    this.cancelSync ??= this.clock.after(Math.max(COALESCE_MS, this.reported.size * COALESCE_MS_PER_DOMAIN), () => {
      this.cancelSync = null;
      runInBackground("reading simulated domains", this.sync());
    });
  }

  private poll(): void {
    if (this.closed) return;
    this.cancelPoll = this.clock.after(this.options.pollMs ?? 250, () =>
      runInBackground(
        "polling the simulated domains",
        this.sync().then(() => this.poll()),
      ),
    );
  }

  /** Compares the store with what was reported. Runs one sync at a time, and another if something changed during it. */
  private sync(): Promise<void> {
    if (this.syncing !== null) {
      this.dirty = true;
      return this.syncing;
    }
    this.syncing = this.lock
      .run(() => this.compare())
      .catch((error: unknown) => this.log.warn("failed to read simulated domains", { reason: asRoostError(error).message }))
      .then(() => {
        this.syncing = null;
        if (!this.dirty) return;
        this.dirty = false;
        return this.sync();
      });
    return this.syncing;
  }

  private async compare(): Promise<void> {
    const there = new Map((await this.store.list()).map((domain) => [domain.vmId, domain]));
    if (this.closed || !this.connected) return;
    for (const [vmId, { generation }] of this.reported) {
      if (there.get(vmId)?.generation === generation) continue;
      this.reported.delete(vmId);
      this.powerOffs.get(vmId)?.();
      this.powerOffs.delete(vmId);
      this.emit({ kind: "gone", cause: "destroyed", detail: "", vmId, generation });
    }
    for (const [vmId, domain] of there) {
      if (this.status(domain) === null || this.reported.has(vmId)) continue;
      this.reported.set(vmId, domain);
      this.emit({ kind: "started", vmId, generation: domain.generation });
    }
  }
}
