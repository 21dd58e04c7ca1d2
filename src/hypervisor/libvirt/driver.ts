/**
 * The driver for QEMU through libvirt. Domains are transient: `define` stores the spec in memory, and `start` creates and runs the domain in
 * one call. So libvirt never has anything that it could autostart.
 */
import { existsSync } from "node:fs";
import { asRoostError, unavailable } from "../../base/errors.ts";
import { logFailure, markHandled } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import type { NotReadyReason } from "../../model/node/node.ts";
import { directSession } from "../partial-session.ts";
import type {
  Capabilities,
  DiskChain,
  DomainEnd,
  DomainEvent,
  DomainRef,
  DomainStatus,
  Driver,
  KillRecipe,
  OwnerFilter,
  Session,
} from "../driver.ts";
import { kill, listProcesses, waitForExit } from "../process/kill.ts";
import { refKey, SessionCounter } from "../driver-helpers.ts";
import { DEFAULT_CLIENT_OPTIONS, LibvirtClient, type LibvirtClientOptions } from "./rpc/client.ts";
import type { DomainMetadata } from "./xml/domain.ts";
import { readFeatures, readGuestCpus, readHostCpu, readHostUuid, readMachineTypes, readTopology } from "./xml/capabilities.ts";
import { ExitTracker } from "./stop-reason.ts";
import { isPausedForCapture } from "./backups.ts";
import { EventFeed } from "./events.ts";
import { LibvirtGuestAgents } from "./guest-agents.ts";
import { HealthChecker } from "./health.ts";
import { Inventory } from "./inventory.ts";
import { processMark, formatUuid } from "./domain-mark.ts";
import { probeAcceleration } from "./kvm-probe.ts";
import { constants } from "./rpc/protocol.gen.ts";
import type { LibvirtDriverContext } from "./context.ts";
import { LibvirtSession } from "./session.ts";
import { listDeviceGroups } from "./host-devices.ts";
import type { DetachedDisk } from "../../model/volume/detached-disks.ts";
import { type AccelerationMode, watchAcceleration } from "./acceleration.ts";
import { DiskChainReader } from "./disk-chains.ts";
import { readDomainEnd } from "./domain-log.ts";

export interface LibvirtDriverOptions {
  /** Only domains with the mark of this cluster are seen and touched. */
  clusterId: string;
  /** The nodes whose domains are seen and touched; default: all. */
  owns?: OwnerFilter;
  /** Overrides DEFAULT_CLIENT_OPTIONS. */
  client?: Partial<LibvirtClientOptions>;
  acceleration: AccelerationMode;
  /** As `passedPath` of the probe. */
  kvmPassedPath?: string;
  /** Default /usr/bin/qemu-system-<arch>. */
  emulatorPath?: string;
  /** As libvirt calls it; default x86_64. */
  arch?: string;
  /** The node's option `host-devices`; default: none. */
  hostDevices?: readonly string[];
  /** Default 64. */
  maxSessions?: number;
  /** Default /run/libvirt/roost, where AppArmor lets QEMU listen. It must be short, because the whole path of a socket may have 107 bytes. */
  migrationDir?: string;
  /** Time limit of a start whose caller names none; default 60 s, for a host with a slow disk after its boot. */
  startTimeoutMs?: number;
  /** Limit of a destroy with its retries; default 30 s. */
  destroyTimeoutMs?: number;
}

export class LibvirtDriver implements Driver {
  readonly kind = "libvirt";
  readonly guestAgents: LibvirtGuestAgents;
  private readonly context: LibvirtDriverContext;
  private readonly log: Logger;
  private readonly feed: EventFeed;
  private readonly counter: SessionCounter;
  private readonly health: HealthChecker;
  private readonly chains = new DiskChainReader();
  /** Whether a domain process was ever seen. If libvirt has its own /proc, as in a container, a missing process proves nothing. */
  private seesProcesses = false;
  /** With and without KVM. */
  private readonly known = new Map<boolean, Promise<Capabilities>>();

  constructor(options: LibvirtDriverOptions, { log }: { log: Logger }) {
    this.log = log;
    const arch = options.arch ?? "x86_64";
    const emulatorPath = options.emulatorPath ?? `/usr/bin/qemu-system-${arch}`;
    const client = new LibvirtClient(
      { ...DEFAULT_CLIENT_OPTIONS, ...options.client },
      {
        log,
        listener: {
          lifecycle: (event) => this.feed.lifecycle(event),
          device: (dom) => this.feed.guestChanged(dom, "devices-changed"),
          monitor: ({ dom, event }) => {
            if (event === "RESET") this.feed.guestChanged(dom, "rebooted");
            else signs.onMonitorEvent(formatUuid(dom.uuid), event);
          },
          laneClosed: (lane) => {
            // The daemon drops its migrations when their connection closes.
            if (lane === "send") this.context.pushed.clear();
          },
          connected: () => {
            inventory.clearIds();
            // The daemon may have been restarted with another configuration, or another QEMU.
            this.known.clear();
            this.feed.enqueue({ kind: "resync" }, () => inventory.waitForReconnect());
          },
          disconnected: (reason) => {
            signs.onDisconnect();
            this.feed.enqueue({ kind: "disconnected", reason: reason.message });
          },
        },
      },
    );
    const isOurs = ({ clusterId, nodeId }: DomainMetadata): boolean =>
      clusterId === options.clusterId && (nodeId === undefined || options.owns?.(nodeId) !== false);
    const migrationDir = options.migrationDir ?? "/run/libvirt/roost";
    const inventory = new Inventory(client, isOurs, (ref) => isPausedForCapture(migrationDir, ref), log);
    const signs = new ExitTracker(() => performance.now());
    this.feed = new EventFeed(inventory, signs, log);
    this.counter = new SessionCounter(options.maxSessions ?? 64);
    const acceleration = watchAcceleration(options.acceleration, {
      hasDevice: () => existsSync("/dev/kvm"),
      probe: () => probeAcceleration({ emulatorPath, arch, timeoutMs: 60_000, log, passedPath: options.kvmPassedPath }),
      monotonicMs: () => performance.now(),
    });
    this.guestAgents = new LibvirtGuestAgents(client);
    this.context = {
      guestAgents: this.guestAgents,
      clusterId: options.clusterId,
      client,
      inventory,
      exits: signs,
      defined: new Map(),
      pushed: new Map(),
      arriving: new Set(),
      checked: new Set(),
      migrationDir,
      startTimeoutMs: options.startTimeoutMs ?? 60_000,
      destroyTimeoutMs: options.destroyTimeoutMs ?? 30_000,
      emulatorPath,
      arch,
      hostDevices: options.hostDevices ?? [],
      acceleration,
      onDomainsListed: () => {
        if (this.seesProcesses) return;
        listProcesses().then(
          (found) => (this.seesProcesses ||= found.length > 0),
          logFailure(log, "failed to list processes; will retry", { level: "debug" }),
        );
      },
    };
    this.health = new HealthChecker(client.options, this.context);
  }

  async login(how?: "direct"): Promise<Session> {
    const release = this.counter.acquire();
    if (how === "direct") {
      const undefine = async (ref: DomainRef): Promise<void> => {
        await waitForExit({ uuid: ref.vmId, processMark: processMark(ref) }, this.context.destroyTimeoutMs);
        this.context.defined.delete(refKey(ref));
      };
      return directSession({ list: () => this.listDirectly(), destroy: (ref) => this.destroyDirectly(ref), undefine }, release);
    }
    try {
      await this.context.client.connect();
    } catch (error) {
      release();
      throw error;
    }
    return new LibvirtSession(this.context, release);
  }

  check(how: "ask" | "start"): Promise<NotReadyReason | null> {
    return this.health.check(how);
  }

  sessions(minAgeMs?: number): number {
    return this.counter.countOpen(minAgeMs);
  }

  async capabilities(): Promise<Capabilities> {
    const { kvm, ...troubles } = await this.context.acceleration();
    const finding = this.known.get(kvm) ?? this.findCapabilities(kvm);
    this.known.set(kvm, finding);
    const found = await finding.catch((error: unknown) => {
      this.known.delete(kvm);
      throw error;
    });
    return { ...found, ...troubles, hardwareAccelerated: kvm && troubles.notReady === undefined };
  }

  watch(listener: (event: DomainEvent) => void): () => void {
    const stop = this.feed.watch(listener);
    // A watcher alone must keep the connection open. A failure is reported as `disconnected`, and tried again.
    markHandled(this.context.client.connect());
    return stop;
  }

  killRecipe(domain: DomainRef): KillRecipe {
    const { client } = this.context;
    return { kind: "libvirt", socketPath: client.socketPath, uri: client.options.uri, uuid: domain.vmId, processMark: processMark(domain) };
  }

  detachedDisks(domain: DomainRef, { probe } = { probe: false }): Promise<DetachedDisk[]> {
    return new LibvirtSession(this.context, () => {}).detachedDisks(domain, probe);
  }

  diskChains(domain: DomainRef): Promise<DiskChain[] | null> {
    return this.chains.read(domain);
  }

  findEnd(domain: DomainRef): Promise<DomainEnd | null> {
    return readDomainEnd(domain);
  }

  async close(): Promise<void> {
    await this.health.close();
    await this.context.client.close();
  }

  /** A command line does not name the cluster. The caller knows only the VMs of its own cluster. */
  private async listDirectly(): Promise<DomainStatus[]> {
    const { clusterId, client } = this.context;
    if (!client.options.uri.startsWith("qemu"))
      throw unavailable(
        "hypervisor-unavailable",
        `libvirt is not responding, and the domains of ${client.options.uri} cannot be listed without it`,
      );
    const found = await listProcesses();
    this.seesProcesses ||= found.length > 0;
    if (!this.seesProcesses && this.context.inventory.hasKnown())
      throw unavailable("hypervisor-unavailable", "libvirt is not responding, and the agent cannot see the processes of its domains");
    return found.map((domain) => ({ ...domain, clusterId, state: "unseen" }));
  }

  private async destroyDirectly(ref: DomainRef): Promise<void> {
    await kill(this.killRecipe(ref), { ...DIRECT_KILL, log: this.log });
  }

  /** The CPU models and features available to guests. If the host cannot report them, no VM is rejected on that basis. */
  private async guestCpus(kvm: boolean): Promise<Pick<Capabilities, "cpuModels" | "cpuFeatures" | "cpuVendor">> {
    const { client, emulatorPath, arch } = this.context;
    const shape = { arch, machine: "pc", virttype: kvm ? "kvm" : "qemu" };
    try {
      const found = await client.call("CONNECT_GET_DOMAIN_CAPABILITIES", { ...shape, emulatorbin: emulatorPath, flags: 0 });
      const { models, hostCpu, vendor } = readGuestCpus(found.capabilities);
      if (hostCpu === null) return { cpuModels: models, cpuFeatures: null };
      const args = { ...shape, emulator: emulatorPath, xmlCPUs: [hostCpu], flags: EXPAND_FEATURES };
      const { cpu } = await client.call("CONNECT_BASELINE_HYPERVISOR_CPU", args);
      return { cpuModels: models, cpuFeatures: readFeatures(cpu), ...(kvm && models !== null && vendor !== null && { cpuVendor: vendor }) };
    } catch (error) {
      // The result is kept, and a daemon that is only slow must not leave the node's CPU unknown.
      if (asRoostError(error).fault.kind === "timeout") throw error;
      this.log.warn("failed to get the supported CPU models from libvirt", { reason: asRoostError(error).message });
      return { cpuModels: null, cpuFeatures: null };
    }
  }

  private async findCapabilities(kvm: boolean): Promise<Capabilities> {
    const { client } = this.context;
    await client.connect();
    const [type, version, info, host, memoryKib] = await Promise.all([
      client.call("CONNECT_GET_TYPE", null),
      client.call("CONNECT_GET_VERSION", null),
      client.call("NODE_GET_INFO", null),
      client.call("CONNECT_GET_CAPABILITIES", null),
      hostMemoryKib(client),
    ]);
    const cpu = readHostCpu(host.capabilities);
    const machineTypes = readMachineTypes(host.capabilities);
    const guest = await this.guestCpus(kvm);
    return {
      hypervisor: type.type,
      version: formatVersion(Number(version.hv_ver)),
      arch: cpu.arch,
      hardwareAccelerated: kvm,
      cpus: info.cpus,
      memoryMib: Math.floor(memoryKib / 1024),
      cpuModel: cpu.model,
      ...readHostUuid(host.capabilities),
      cpuTopology: readTopology(host.capabilities),
      ...guest,
      ...(machineTypes.length === 0 ? {} : { machineTypes }),
      deviceGroups: await listDeviceGroups(this.context.hostDevices),
      actions: ["start", "shutdown", "destroy", "reboot", "reset", "pause", "resume", "freeze", "suspend", "stats", "migrate", "console"],
      maxSessions: this.counter.limit,
    };
  }
}

/** Still tries the daemon briefly, because it may have recovered. */
const DIRECT_KILL = { libvirtTimeoutMs: 200, timeoutMs: 10_000 };

/** EXPAND_FEATURES of virConnectBaselineHypervisorCPU (libvirt-host.html). */
const EXPAND_FEATURES = 1;

/** All of the host's memory. Not from NODE_GET_INFO, which leaves out what belongs to no NUMA cell. */
async function hostMemoryKib(client: LibvirtClient): Promise<number> {
  const all = { cellNum: constants.VIR_NODE_MEMORY_STATS_ALL_CELLS, flags: 0 };
  const { nparams } = await client.call("NODE_GET_MEMORY_STATS", { ...all, nparams: 0 });
  const { params } = await client.call("NODE_GET_MEMORY_STATS", { ...all, nparams });
  return Number(params.find((param) => param.field === "total")?.value ?? 0n);
}

/** libvirt packs versions as major × 1,000,000 + minor × 1,000 + release. */
function formatVersion(packed: number): string {
  return `${Math.floor(packed / 1_000_000)}.${Math.floor(packed / 1000) % 1000}.${packed % 1000}`;
}
