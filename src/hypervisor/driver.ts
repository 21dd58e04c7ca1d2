/**
 * The contract of a hypervisor driver. A driver controls the hypervisor of one node, and knows nothing about claims, Raft or pools. It is
 * told what to run, and reports what runs. Every implementation passes the contract suite in test/contract/driver.ts.
 *
 * Rules that every driver keeps:
 * - `define` can be repeated with the same spec, never starts anything, and never marks a domain for autostart.
 * - It lists and touches only domains that carry roost's mark for this cluster and this node, because two nodes may share a host.
 * - A call that may take long has a `signal` or a time limit, and fails with a `timeout` fault that names it.
 * - `capabilities().actions` does not list unsupported operations. If such an operation is called, it throws `unsupported`.
 */
import type { Duplex } from "node:stream";
import type { Clock } from "../base/clock.ts";
import type { NodeConfig } from "../model/node/config.ts";
import type { Logger } from "../base/log.ts";
import type { MachineLayout } from "../model/vm/machine-layout.ts";
import type { CpuTopology, NotReadyReason } from "../model/node/node.ts";
import type { DiskAddress } from "../model/storage/disk.ts";
import type { DiskIoError } from "../model/storage/io-errors.ts";
import type { Counters } from "../model/health/usage.ts";
import type { CpuDefinition, Firmware } from "../model/vm/vm.ts";
import type { DetachedDisk } from "../model/storage/detached-disks.ts";
import type { GuestAgents } from "./guest-agents.ts";
import type { ProbeResult } from "./libvirt/kvm-probe.ts";

export interface DriverContext {
  config: NodeConfig;
  clusterId: string;
  owns: OwnerFilter;
  clock: Clock;
  log: Logger;
  /** Finds out whether guests get hardware virtualisation here, and caches the result in `path`. */
  probe: (options: { path: string; emulatorPath: string; arch: string }) => Promise<ProbeResult>;
}

export interface Driver {
  /** Its name in the table (drivers.ts). */
  readonly kind: string;
  /** They need no session, so that guests cannot use sessions up. Absent: this hypervisor has no way to them. */
  readonly guestAgents?: GuestAgents;
  /**
   * Opens a session, which all operations need. Sessions are counted. Use `direct` while the hypervisor's daemon does not answer. Such a
   * session works without the daemon: it lists domains as `unseen`, and can destroy and undefine them. Everything else fails with `unavailable`.
   */
  login(how?: "direct"): Promise<Session>;
  /**
   * Why no domain can be started now; null: domains can be started. Never throws, and answers within seconds in any case. With `start` it tries to
   * start an empty domain, which is ended at once.
   */
  check(how: "ask" | "start"): Promise<NotReadyReason | null>;
  /** What this hypervisor is and can do. Found out by trying, and stored after the first time. */
  capabilities(): Promise<Capabilities>;
  /** Sessions in use now. */
  sessions(): number;
  /**
   * Calls `listener` for each life-cycle change of a roost domain, also for changes that roost did not make, until the returned function is
   * called. After a reconnect it sends `resync`, and the receiver must list again.
   */
  watch(listener: (event: DomainEvent) => void): () => void;
  /**
   * How the local keeper can kill a domain without a session. Absent: it cannot, for example because the VM runs in a cloud. Such VMs have no
   * deadline, and the expiry of their node proves nothing.
   */
  killRecipe?(domain: DomainRef): KillRecipe;
  close(): Promise<void>;
}

/** One session, as callers see it. All calls throw RoostError. */
export type Session = CoreSession & Consoles & Hotplug & LiveMigration & CpuPinning & UsageStats & Adoption;

/** What every driver implements. */
export interface CoreSession {
  list(): Promise<DomainStatus[]>;
  /** Makes the domain known (configure). For libvirt's transient domains this only stores what the start needs. */
  define(spec: DomainSpec): Promise<void>;
  /** Forgets a defined domain that does not run (unconfigure); no error if it is not there. */
  undefine(ref: DomainRef): Promise<void>;
  /** Starts the domain. With `paused` its CPUs do not run until `resume` (start paused, check the claim, resume). */
  start(ref: DomainRef, options: { paused: boolean }): Promise<void>;
  /** Asks the guest to power off, and returns at once. `watch` reports when it has ended. */
  shutdown(ref: DomainRef): Promise<void>;
  /** Ends the domain now. No error if it does not run. When this returns, nothing of the domain runs. */
  destroy(ref: DomainRef): Promise<void>;
  /** Asks the guest to reboot, and returns at once. Do not repeat it without need, because the guest would reboot again. */
  reboot(ref: DomainRef): Promise<void>;
  /** Resets the guest, like the reset button. Do not repeat it without need. */
  reset(ref: DomainRef): Promise<void>;
  pause(ref: DomainRef): Promise<void>;
  resume(ref: DomainRef): Promise<void>;
  state(ref: DomainRef): Promise<DomainStatus | null>;
  /** The devices of a running domain that can come and go. A drive without a medium is not among them. */
  devices(ref: DomainRef): Promise<DomainDevices>;
  /** The machine type and PCI addresses of a running domain. Absent: this hypervisor has none. */
  layout?(ref: DomainRef): Promise<MachineLayout>;
  /** Writable disks whose open file is no longer the one at their path. Absent: the driver keeps no files open. */
  detachedDisks?(ref: DomainRef): Promise<DetachedDisk[]>;
  logout(): Promise<void>;
}

/** What a driver may leave out, part by part: `composeSession` supplies the fallbacks. */
export interface SessionParts {
  consoles: Consoles;
  hotplug: Hotplug;
  migration: LiveMigration;
  pinning: CpuPinning;
  usage: UsageStats;
  adoption: Adoption;
}

interface Consoles {
  /**
   * The other end of the guest's serial line, for typing. Several may be open. The guest may wait until somebody takes what it prints, so read it;
   * `serialLogPath` has all of it. Ends with the domain, not with the session. Throws `precondition` if the domain has no such line.
   */
  openSerial(ref: DomainRef): Promise<Duplex>;
  /** The guest's screen, keyboard and mouse, by the protocol of VNC (RFC 6143). Ends with the domain. Throws `precondition` without a screen. */
  openScreen(ref: DomainRef): Promise<Duplex>;
}

interface Hotplug {
  /**
   * Gives a running domain a disk or a NIC. A cdrom is put into the domain's drive with this target, in place of what is in it. Throws
   * `precondition` or `unsupported` if the domain can have the device only from its next start on.
   */
  plug(ref: DomainRef, device: Device): Promise<void>;
  /** Detaches a device or ejects a medium, if present, from a running domain. Throws `precondition` if the guest holds on to it. */
  unplug(ref: DomainRef, device: DeviceName): Promise<void>;
  /** Makes a disk larger, which the guest sees at once; no effect if it is that large. */
  grow(ref: DomainRef, disk: { target: string; sizeBytes: number }): Promise<void>;
}

interface LiveMigration {
  /** Begins to move a running domain away. The guest notices nothing yet. A domain has at most one migration at a time. */
  migrateOut(ref: DomainRef): Promise<OutgoingMigration>;
  /**
   * Prepares for a domain that arrives from another node.
   * @param spec has the generation that the domain will have here. Both sides use its volumes, which are shared and never made here.
   * @param offer from the source's `OutgoingMigration`
   */
  migrateIn(spec: DomainSpec, offer: Uint8Array): Promise<IncomingMigration>;
}

interface CpuPinning {
  /** From now on its vCPUs, `vcpus` of them, and the hypervisor's threads for it use only these logical CPUs. */
  confine(ref: DomainRef, to: { vcpus: number; cpus: readonly number[] }): Promise<void>;
}

interface UsageStats {
  /** What the running domains have used so far. One that is busy at this moment is left out. */
  stats(): Promise<DomainStats[]>;
}

interface Adoption {
  /** Domains on this host that no roost has made, running or not. */
  listUnmanaged(): Promise<UnmanagedDomain[]>;
  /**
   * What such a domain is, so that a VM can be made of it.
   * @param name or id
   * @throws RoostError `precondition` if it runs, or has more than its disks: a saved memory, snapshots
   */
  describeUnmanaged(name: string): Promise<UnmanagedDefinition>;
}

/** A domain that belongs to no roost. */
export interface UnmanagedDomain {
  id: string;
  name: string;
  isRunning: boolean;
  memoryMib: number;
  cpus: number;
}

export interface UnmanagedDefinition {
  id: string;
  name: string;
  cpus: number;
  memoryMib: number;
  arch: string;
  /** Its hardware clock shows local time. */
  isLocalTime: boolean;
  disks: (Pick<DiskAttachment, "target" | "bus" | "device" | "readonly"> & { path: string; format: "raw" | "qcow2" })[];
  nics: { mac: string; bridge: string; model: NicAttachment["model"] }[];
  /** Parts that only this host has, for people: `its TPM`. */
  bound: string[];
  /** Why roost cannot run it as it is, for people. */
  faults: string[];
  /** What it will not have any more, for people. */
  leftOut: string[];
  /** The hypervisor's own definition, for `DomainSpec.hardware`. */
  hardware: string;
}

/**
 * A live migration has two parts, and the driver on each node does its own. The messages between them are opaque bytes, and the hypervisors exchange
 * a stream of bytes. The caller transports both, and has checked which node is at the other end:
 *
 *     source                          target
 *     migrateOut → offer         →    migrateIn → ticket, stream
 *     push(ticket, stream)       ⇄    stream
 *     receipt                    →    complete(receipt)
 *     (who may run is decided)
 *     destroy                         resume
 *
 * Until `push` has ended, an abort leaves the source's domain running and destroys the target's. After it both domains are paused and complete. They
 * stay so, whatever happens to drivers and daemons, until one of them is resumed and the other destroyed.
 */
export interface OutgoingMigration {
  readonly offer: Uint8Array;
  /**
   * Sends the domain's memory through `stream`. At the end the domain is paused here, and the returned receipt is for the other side's `complete`. If
   * this fails, or `signal` is given, the domain runs on here. If libvirt cannot say how far it came, the domain is paused and needs `resume`.
   */
  push(ticket: Uint8Array, stream: Duplex, options: PushOptions): Promise<Uint8Array>;
  /** Gives the migration up, in any state. A domain that `push` has paused stays paused. */
  close(): Promise<void>;
}

export interface IncomingMigration {
  readonly ticket: Uint8Array;
  /** Where the source's stream goes. */
  readonly stream: Duplex;
  /** Waits until the complete domain is here, paused. If this fails, nothing of it is left. */
  complete(receipt: Uint8Array): Promise<void>;
  /** Ends an incoming domain that is not complete. A complete one stays as it is. */
  close(): Promise<void>;
}

export interface PushOptions {
  signal: AbortSignal;
  /** null: as fast as it goes. */
  bandwidthMibPerSecond: number | null;
  /** How long the guest may be paused for the last part. A busy guest is slowed down until this is enough. */
  downtimeMs: number;
  /** The generation that the domain has on the other node. */
  generation: number;
  progress: (progress: PushProgress) => void;
}

export interface PushProgress {
  /** Bytes sent so far, and bytes that are still to be sent. A guest that writes increases the latter. */
  sentBytes: number;
  leftBytes: number;
}

export interface DomainRef {
  /** The VM's id, a UUID; the domain's UUID is the same. */
  vmId: string;
  /** The generation of the placement to which the domain belongs. */
  generation: number;
}

export interface DomainSpec extends DomainRef {
  clusterId: string;
  /** The node that runs it. Absent in old marks, which did not name the node. */
  nodeId?: string;
  /** The VM's name, for people. The domain's own name is made from it, and is unique. */
  name: string;
  cpus: number;
  /** Divides `cpus`. Absent: the hypervisor's default, or the topology in `hardware`. */
  sockets?: number;
  /** Absent: the hypervisor's newest, or the one in `hardware`. */
  machineType?: string;
  /** From an earlier run. The devices that it names keep their addresses. */
  layout?: MachineLayout;
  /** The CPU that the guest sees. Absent or null: the best one here. */
  cpu?: CpuDefinition | null;
  /** Where its vCPUs may run; absent or null: anywhere. */
  cpuPlacement?: CpuPlacement | null;
  memoryMib: number;
  boot: DirectBoot | null;
  disks: DiskAttachment[];
  nics: NicAttachment[];
  /** What the firmware tries first: targets of disks, or `cdrom`. */
  bootOrder?: readonly string[];
  /** The guest's hardware clock shows the node's local time; absent: UTC. */
  clock?: "local";
  /** The guest is started by UEFI. Absent: by a BIOS, or it boots a kernel directly. */
  firmware?: FirmwareSpec;
  /** The guest has a TPM 2.0 whose state is in this file on the node. Absent: none. */
  tpm?: { statePath: string };
  /** The guest gets Hyper-V's interface and its clocks. Absent: it does not. */
  os?: "windows";
  /** The guest gets a watchdog device: once it has started it and stops feeding it, the domain ends. Absent: none. */
  watchdog?: true;
  /** The guest has a screen, a keyboard and a pointer (`openScreen`). Absent: none. */
  screen?: true;
  /** Of an adopted VM: the definition that it had before. Its guest keeps that machine. Absent: the driver decides. */
  hardware?: string;
  /** The file on the node to which the serial console is appended; null for none. */
  serialLogPath: string | null;
}

export type CpuPlacement =
  /** Logical CPUs of its own: one for each vCPU, in their order. Its memory comes from this NUMA node, unless that is null. */
  | { kind: "pinned"; cpus: number[]; numaNode: number | null }
  /** It shares these CPUs with other VMs. The remaining ones belong to single VMs. */
  | { kind: "shared"; cpus: number[] };

/** Direct kernel boot; absolute paths on the node, made by the pool. */
export interface DirectBoot {
  kernelPath: string;
  initrdPath: string | null;
  cmdline: string;
}

/** `nvramPath`: the file on the node in which the firmware keeps its settings. */
export interface FirmwareSpec {
  kind: Firmware;
  nvramPath: string;
}

/** What of a VM the node's pools supply. */
export type Attachments = Pick<DomainSpec, "boot" | "disks" | "firmware" | "tpm">;

/** How a disk is attached, as the pool says. */
export interface DiskAttachment {
  source: DiskAddress & { format: "raw" | "qcow2" };
  target: string;
  bus: "virtio" | "sata" | "scsi" | "ide";
  device: "disk" | "cdrom";
  readonly: boolean;
  /** Other VMs also write to it, so no image lock is taken. */
  shareable?: true;
  cache: "none" | "writeback" | "writethrough" | "default";
}

export interface NicAttachment {
  mac: string;
  /** Null: the hypervisor lets the VM reach other networks, but nobody can reach the VM. */
  bridge: string | null;
  model: "virtio" | "e1000" | "e1000e";
  /** In a virtual network: the name of the VM's interface on the node, and the largest packet in bytes. Absent: the hypervisor's defaults. */
  port?: string;
  mtu?: number;
}

export type Device = { disk: DiskAttachment } | { nic: NicAttachment };

/** The target of a disk, or the MAC address of a NIC. */
export type DeviceName = { disk: string } | { nic: string };

export interface DomainDevices {
  /** Targets. */
  disks: string[];
  nics: Pick<NicAttachment, "mac" | "bridge" | "port">[];
}

/** `unseen`: the domain's process exists, but only the hypervisor's daemon could say more, and it does not answer. */
export type DomainState = "defined" | "running" | "paused" | "shutting-down" | "unseen" | "gone";

export interface DomainStatus extends DomainRef {
  /** The cluster in the domain's mark. */
  clusterId: string;
  name: string;
  state: DomainState;
  /**
   * Of a paused one: a migration stopped its CPUs, or a keeper did (src/hypervisor/process/freeze.ts), or a disk that failed, not somebody who wants them to stand still.
   * `signal`, of one that runs as far as the hypervisor knows: somebody sent its process SIGSTOP.
   */
  stoppedBy?: "migration" | "freeze" | "signal" | DiskIoError;
}

/** Whether this agent may see and end the domains of a node on this host. It may for its own node, and for a node that was removed. */
export type OwnerFilter = (nodeId: string) => boolean;

export interface DomainEnd {
  /**
   * `shutdown`: the guest powered off, by itself or because this driver asked it to. `host`: something else on the host caused this, for example a
   * shutdown of the host. It pressed the power button, or told the hypervisor's process to end. `destroyed`: somebody ended the domain at once.
   * `crashed`: the hypervisor's process died, the guest's kernel panicked, or its watchdog ran out.
   */
  cause: "shutdown" | "host" | "destroyed" | "crashed" | "unknown";
  /** What is known beyond the cause, for people; may be empty. */
  detail: string;
}

export type DomainEvent =
  | ({ kind: "started" | "resumed" | "paused" } & DomainRef)
  | ({ kind: "gone" } & DomainEnd & DomainRef)
  /** The guest has released a device, or has refused to. */
  | ({ kind: "devices-changed" } & DomainRef)
  | { kind: "resync" }
  | { kind: "disconnected"; reason: string };

export type DomainStats = DomainRef & Counters;

export type DriverAction =
  | "start"
  | "shutdown"
  | "destroy"
  | "reboot"
  | "reset"
  | "pause"
  | "resume"
  /** For the keeper, by `src/hypervisor/process/freeze.ts`. */
  | "freeze"
  | "suspend"
  | "snapshot"
  | "migrate"
  | "console"
  | "stats";

export interface Capabilities {
  hypervisor: string;
  version: string;
  arch: string;
  /** True only if a guest has really run with hardware virtualisation here. Otherwise guests are emulated. */
  hardwareAccelerated: boolean;
  cpus: number;
  memoryMib: number;
  cpuModel: string;
  /** null: not found out. */
  cpuTopology: CpuTopology | null;
  /** The CPU models and features that guests can have, sorted; null: not known. */
  cpuModels: string[] | null;
  cpuFeatures: string[] | null;
  /** Versioned PC machine types, sorted. Absent: not known. */
  machineTypes?: string[];
  actions: DriverAction[];
  diskBuses: DiskAttachment["bus"][];
  /** Sessions that may be open at once. */
  maxSessions: number;
  /** The driver knows vdcs, so that a limit can apply to each of them. Absent: no. */
  vdcs?: boolean;
  /** The driver of a cloud, which also handles network devices over the same connection. Absent: no. */
  devices?: boolean;
}

/**
 * Data with which the keeper can end a domain, without a driver: first through the hypervisor with a short time limit, then by killing the process.
 * The process is found by a string that only its command line contains.
 */
export type KillRecipe = (
  | { kind: "libvirt"; socketPath: string; uri: string; uuid: string; processMark: string }
  | { kind: "file"; path: string; vmId: string; generation: number }
  /** For a driver without `killRecipe`. The keeper tracks the domain, and only the agent can end it. */
  | { kind: "none"; vmId: string }
) & {
  /** Paths of disks to which other nodes write next. The domain has gone only when its last writes to them have ended. Absent: none. */
  disks?: readonly string[];
};
