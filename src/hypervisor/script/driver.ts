/**
 * The driver for compute plugins (docs/design/hypervisors.md). A plugin only lists domains and acts on them. Definitions, ownership, preconditions
 * and events are handled here, so that a plugin can be small, and can be killed at any time.
 */
import { once } from "node:events";
import { availableParallelism, machine, totalmem } from "node:os";
import { join } from "node:path";
import type { Duplex } from "node:stream";
import { SerialQueue } from "../../base/async/concurrency.ts";
import { asRoostError, precondition, RoostError, unavailable, type Violation } from "../../base/errors.ts";
import type { NotReadyReason } from "../../model/node/node.ts";
import { definedStatus, noSuchDomain, refKey, SessionCounter } from "../driver-helpers.ts";
import type {
  Capabilities,
  CoreSession,
  DomainEvent,
  DomainRef,
  DomainSpec,
  DomainStats,
  DomainStatus,
  Driver,
  DriverAction,
  DriverContext,
  Session,
} from "../driver.ts";
import { composeSession, directSession } from "../partial-session.ts";
import { requireValidSpec, UUID } from "../validate-spec.ts";
import { PluginConnection } from "./connection.ts";
import { clean, QUERY_TIMEOUT_MS } from "./plugin.ts";
import type { Method, PluginDomain, Result } from "./protocol.ts";
import { DomainRecords } from "./records.ts";
import { PLUGIN_FEATURES } from "../../model/placement/hypervisor.ts";
import { connectSocket } from "../../base/files/runtime-dirs.ts";
import { runInBackground } from "../../base/failures.ts";

const POLL_MS = 1_000;
const ACTION_TIMEOUT_MS = 120_000;
const MAX_SESSIONS = 64;
const REQUIRED_ACTIONS: DriverAction[] = ["start", "resume", "destroy"];
const OPTIONAL_ACTIONS: DriverAction[] = ["pause", "shutdown", "reboot", "reset", "stats", "console"];

export interface ScriptDriverOptions extends Pick<DriverContext, "clusterId" | "owns" | "clock" | "log"> {
  program: string;
  /** For the records and the plugin's state. */
  dir: string;
  pidPath?: string;
  queryTimeoutMs?: number;
  pollMs?: number;
}

export async function openScriptDriver(options: ScriptDriverOptions): Promise<Driver> {
  return new ScriptDriver(options, await DomainRecords.open(join(options.dir, "domains")));
}

/** It has no `killRecipe`: only the plugin can stop its guests, so the expiry of this node's claims proves nothing. */
class ScriptDriver implements Driver {
  readonly kind = "script";
  readonly #options: ScriptDriverOptions & { queryTimeoutMs: number };
  readonly #connection: PluginConnection;
  readonly #records: DomainRecords;
  readonly #counter = new SessionCounter(MAX_SESSIONS);
  readonly #defined = new Map<string, DomainSpec>();
  readonly #listeners = new Set<(event: DomainEvent) => void>();
  /** Lists run one at a time, so that an older one never overwrites a newer one. */
  readonly #lists = new SerialQueue();
  #nextList: Promise<PluginDomain[]> | null = null;
  /** This node's running and paused domains in the last list. Events are the differences between lists. */
  #live = new Map<string, PluginDomain>();
  /** Domains that are being started or destroyed. A list that lacks them does not mean that they ended by themselves. */
  readonly #changing = new Map<string, "start" | "destroy">();
  #capabilities: Capabilities | null = null;
  #isConnected = true;
  #cancelPoll = (): void => {};

  constructor(options: ScriptDriverOptions, records: DomainRecords) {
    this.#options = { queryTimeoutMs: QUERY_TIMEOUT_MS, ...options };
    this.#records = records;
    this.#connection = new PluginConnection(
      { ...this.#options, stateDir: join(options.dir, "state") },
      { clock: options.clock, onFailure: (error) => this.#disconnect(error) },
    );
  }

  async login(how?: "direct"): Promise<Session> {
    const release = this.#counter.acquire();
    return await Promise.resolve(how === "direct" ? this.#directSession(release) : this.#session(release));
  }

  sessions(minAgeMs?: number): number {
    return this.#counter.countOpen(minAgeMs);
  }

  check(): Promise<NotReadyReason | null> {
    return this.#refresh().then(
      () => null,
      (thrown: unknown) => ({ why: asRoostError(thrown).message, blind: true }),
    );
  }

  async capabilities(): Promise<Capabilities> {
    const connected = await this.#connection
      .get()
      .catch((thrown: unknown) => (this.#capabilities === null ? Promise.reject(thrown) : null));
    if (connected === null) return this.#capabilities!;
    const { hello, compute } = connected;
    const actions = OPTIONAL_ACTIONS.filter((action) => compute.actions?.includes(action));
    const features = PLUGIN_FEATURES.filter((feature) => compute.features?.includes(feature));
    return (this.#capabilities = {
      computePlugin: { family: toFamily(compute.family ?? hello.name), features: [...features, ...actions] },
      hypervisor: clean(compute.hypervisor, 63),
      version: `(plugin ${`${hello.name} ${hello.version}`.trim()})`,
      arch: clean(compute.arch ?? machine(), 20),
      hardwareAccelerated: compute.hardwareAccelerated === true,
      cpus: clamp(compute.cpus ?? availableParallelism(), 8_192),
      ...(compute.cpus !== undefined && { isRemote: true }),
      ...(compute.memoryMib !== undefined && { guestMemoryMib: clamp(compute.memoryMib, 2 ** 26) }),
      memoryMib: Math.floor(totalmem() / 2 ** 20),
      cpuModel: "",
      cpuTopology: null,
      cpuModels: null,
      cpuFeatures: null,
      actions: [...REQUIRED_ACTIONS, ...actions],
      maxSessions: MAX_SESSIONS,
    });
  }

  watch(listener: (event: DomainEvent) => void): () => void {
    this.#listeners.add(listener);
    this.#schedulePoll();
    return () => void this.#listeners.delete(listener);
  }

  close(): Promise<void> {
    this.#listeners.clear();
    this.#cancelPoll();
    this.#connection.close();
    return Promise.resolve();
  }

  #session(release: () => void): Session {
    let isOpen = true;
    /** Refuses a call after the logout, and an action that the plugin did not declare. */
    const guard =
      <A extends unknown[], T>(action: DriverAction | null, run: (...args: A) => Promise<T> | T) =>
      async (...args: A): Promise<T> => {
        if (!isOpen) throw precondition("session-closed", "the hypervisor session is closed");
        if (action !== null && !(await this.capabilities()).actions.includes(action))
          throw new RoostError({ kind: "unsupported", what: `\`${action}\` with this node's driver plugin` });
        return await run(...args);
      };
    const act = (action: DriverAction & Method, unlessState?: PluginDomain["state"]) =>
      guard(action, async ({ vmId, generation }: DomainRef) => {
        if ((await this.#require({ vmId, generation })).state === unlessState) return;
        await this.#call(action, { vmId, generation });
        await this.#refresh();
      });
    const core: CoreSession = {
      list: guard(null, () => this.#list()),
      state: guard(null, async (ref: DomainRef) => (await this.#list()).find((one) => refKey(one) === refKey(ref)) ?? null),
      define: guard(null, (spec: DomainSpec) => {
        requireValidSpec(spec, this.#options.clusterId, validateDiskFormats(spec));
        this.#defined.set(refKey(spec), structuredClone(spec));
      }),
      undefine: guard(null, async (ref: DomainRef) => {
        await this.#refresh();
        if (this.#live.has(refKey(ref))) throw precondition("domain-running", `domain ${refKey(ref)} is running`);
        this.#defined.delete(refKey(ref));
      }),
      start: guard("start", async (ref: DomainRef, { paused }: { paused: boolean }) => {
        await this.#start(ref);
        if (!paused) await core.resume(ref);
      }),
      destroy: guard("destroy", (ref: DomainRef) => this.#destroy(ref)),
      resume: act("resume", "running"),
      pause: act("pause", "paused"),
      shutdown: act("shutdown"),
      reboot: act("reboot"),
      reset: act("reset"),
      devices: guard(null, (ref: DomainRef) => this.#records.find(ref)?.devices ?? Promise.reject(noSuchDomain(ref))),
      logout: () => {
        isOpen = false;
        return Promise.resolve(release());
      },
    };
    return composeSession(core, {
      usage: { stats: guard(null, () => this.#stats()) },
      consoles: {
        openSerial: guard("console", async (ref: DomainRef) => connect((await this.#require(ref)).serialSocket, "serial")),
        openScreen: guard("console", async (ref: DomainRef) => connect((await this.#require(ref)).vncSocket, "graphical")),
      },
    });
  }

  /** Without the plugin, every domain that may be running is listed, and none of them can be stopped. */
  #directSession(release: () => void): Session {
    const { clusterId } = this.#options;
    const list = (): Promise<DomainStatus[]> => {
      const known = new Map([...this.#records.list(), ...this.#live.values()].map((one) => [refKey(one), one]));
      return Promise.resolve(
        [...known.values()].map(({ vmId, generation, name }) => ({ vmId, generation, clusterId, name, state: "unseen" })),
      );
    };
    return directSession(
      { list, destroy: (ref) => this.#destroy(ref), undefine: (ref) => void this.#defined.delete(refKey(ref)) },
      release,
    );
  }

  async #list(): Promise<DomainStatus[]> {
    await this.#refresh();
    const live = [...this.#live.values()].map(({ vmId, generation, clusterId, name, state }) => ({
      vmId,
      generation,
      clusterId,
      name,
      state,
    }));
    return [...live, ...[...this.#defined].flatMap(([key, spec]) => (this.#live.has(key) ? [] : definedStatus(spec)))];
  }

  async #require(ref: DomainRef): Promise<PluginDomain> {
    await this.#refresh();
    return this.#live.get(refKey(ref)) ?? Promise.reject(noSuchDomain(ref));
  }

  async #start(ref: DomainRef): Promise<void> {
    const spec = this.#defined.get(refKey(ref));
    if (spec === undefined) throw noSuchDomain(ref);
    const { vmId, generation, name, disks, nics } = spec;
    for (const other of (await this.#refresh()).filter((domain) => domain.vmId === vmId)) {
      if (other.state !== "gone" || !this.#owns(other))
        throw precondition("domain-running", `this VM is already running as domain ${refKey(other)}`);
      await this.#destroy(other);
    }
    const devices = {
      disks: disks.map(({ target }) => target),
      nics: nics.map(({ mac, bridge, port }) => ({ mac, bridge, ...(port !== undefined && { port }) })),
    };
    await this.#change(ref, "start", async () => {
      await this.#records.put({ vmId, generation, name, devices, plugin: (await this.#connection.get()).hello.name });
      await this.#call("start", { spec });
    });
    if (this.#live.get(refKey(ref))?.state === "paused") return;
    await this.#destroy(ref);
    throw precondition("plugin-failed", "the driver plugin did not list the domain as paused after `start`");
  }

  /** Also lets the plugin clean up after a domain that has ended by itself. */
  async #destroy({ vmId, generation }: DomainRef): Promise<void> {
    const ref = { vmId, generation };
    if (!(await this.#refresh()).some((domain) => refKey(domain) === refKey(ref) && this.#owns(domain))) return;
    await this.#change(ref, "destroy", () => this.#call("destroy", ref));
    if (this.#live.has(refKey(ref))) throw unavailable("plugin-failed", "the driver plugin still lists the domain after `destroy`");
  }

  async #change(ref: DomainRef, how: "start" | "destroy", run: () => Promise<unknown>): Promise<void> {
    this.#changing.set(refKey(ref), how);
    try {
      await run();
      await this.#refresh();
    } finally {
      this.#changing.delete(refKey(ref));
    }
  }

  async #stats(): Promise<DomainStats[]> {
    if (!(await this.capabilities()).actions.includes("stats")) return [];
    const { domains } = await this.#call("stats", {}, this.#options.queryTimeoutMs);
    return domains
      .filter((domain) => this.#live.has(refKey(domain)))
      .map(({ vmId, generation, cpus, cpuTimeNs, memoryBytes, diskReadBytes = 0, diskWriteBytes = 0, netRxBytes = 0, netTxBytes = 0 }) => {
        return { vmId, generation, cpus, cpuTimeNs, memoryBytes, diskReadBytes, diskWriteBytes, netRxBytes, netTxBytes };
      });
  }

  async #call<M extends Method>(method: M, params: object, timeoutMs = ACTION_TIMEOUT_MS): Promise<Result<M>> {
    return await (await this.#connection.get()).plugin.call(method, params, { timeoutMs });
  }

  /** Returns all of the plugin's domains, from a list that begins after this call. Concurrent callers share it. */
  #refresh(): Promise<PluginDomain[]> {
    return (this.#nextList ??= this.#lists.run(async () => {
      this.#nextList = null;
      try {
        const { hello } = await this.#connection.get();
        const other = this.#records.list().find(({ plugin }) => plugin !== hello.name);
        if (other !== undefined)
          throw unavailable(
            "driver-changed",
            `VM ${other.name} was started by the plugin ${other.plugin}, so the plugin ${hello.name} would not see it`,
          );
        const { domains } = await this.#call("list", {}, this.#options.queryTimeoutMs);
        await this.#update(domains);
        return domains;
      } catch (thrown) {
        this.#disconnect(asRoostError(thrown));
        throw thrown;
      } finally {
        this.#schedulePoll();
      }
    }));
  }

  async #update(domains: readonly PluginDomain[]): Promise<void> {
    const own = new Map(domains.filter((domain) => this.#owns(domain)).map((one) => [refKey(one), { ...one, name: clean(one.name) }]));
    const before = this.#live;
    this.#live = new Map([...own].filter(([, { state }]) => state !== "gone"));
    for (const [key, { vmId, generation, state }] of this.#live) {
      const was = before.get(key)?.state;
      if (was === undefined) this.#emit({ kind: "started", vmId, generation });
      if (state !== was) this.#emit({ kind: state === "paused" ? "paused" : "resumed", vmId, generation });
    }
    // A record is also a domain that ended while the agent was not running.
    const recorded = this.#records.list().filter((record) => this.#changing.get(refKey(record)) !== "start");
    for (const [key, { vmId, generation }] of new Map([...before.values(), ...recorded].map((one) => [refKey(one), one]))) {
      if (this.#live.has(key)) continue;
      const { cause = "unknown", detail = "" } =
        this.#changing.get(key) === "destroy" ? { cause: "destroyed" as const } : (own.get(key) ?? {});
      if (before.has(key) || own.has(key)) this.#emit({ kind: "gone", vmId, generation, cause, detail: clean(detail) });
      if (this.#changing.get(key) !== "start") await this.#records.delete({ vmId, generation });
    }
    if (this.#isConnected) return;
    this.#isConnected = true;
    this.#emit({ kind: "resync" });
  }

  #owns({ vmId, clusterId, nodeId }: PluginDomain): boolean {
    return UUID.test(vmId) && clusterId === this.#options.clusterId && this.#options.owns(nodeId);
  }

  #disconnect({ message }: RoostError): void {
    if (this.#isConnected) this.#emit({ kind: "disconnected", reason: message });
    this.#isConnected = false;
  }

  #emit(event: DomainEvent): void {
    for (const listener of this.#listeners) listener(event);
  }

  #schedulePoll(): void {
    this.#cancelPoll();
    if (this.#listeners.size > 0)
      this.#cancelPoll = this.#options.clock.after(this.#options.pollMs ?? POLL_MS, () =>
        runInBackground("polling the driver plugin", this.check()),
      );
  }
}

/** Placement keeps such VMs away (`shared-qcow2`). This also covers the disks that the agent adds or resolves itself. */
function validateDiskFormats({ disks }: DomainSpec): Violation[] {
  const message = "a plugin gets only raw disks from shared pools; move the disk to a local pool, or create it with `format: raw`";
  return disks.flatMap(({ source, isLocal }, i) => (source.format === "raw" || isLocal === true ? [] : { field: `disks[${i}]`, message }));
}

/** Makes any name one that a VM definition accepts. */
function toFamily(name: string): string {
  return /[a-z][a-z0-9-]{0,30}/.exec(name.toLowerCase())?.[0] ?? "plugin";
}

function clamp(count: number, max: number): number {
  return Math.max(1, Math.min(count, max));
}

async function connect(path: string | undefined, kind: string): Promise<Duplex> {
  if (path?.startsWith("/") !== true) throw precondition("no-console", `the VM has no ${kind} console`);
  const socket = connectSocket(path);
  await once(socket, "connect").catch((thrown: unknown) => {
    throw unavailable("console-failed", `cannot connect to the VM's ${kind} console: ${clean(asRoostError(thrown).message)}`);
  });
  return socket;
}
