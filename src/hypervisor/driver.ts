/**
 * The hypervisor driver contract. A driver controls one node's hypervisor, and knows nothing about claims, Raft or pools. It is told what
 * to run, and reports what is running. Every implementation passes the contract suite (contract/cases.ts, and test/contract/driver.ts for the optional parts).
 *
 * Rules for every driver:
 * - `define` is idempotent for the same spec, never starts anything, and never marks a domain for autostart.
 * - It lists and touches only domains that carry roost's mark for this cluster and this node, because two nodes may share a host.
 * - A call that may be slow has a `signal` or a timeout, and fails with a `timeout` error that names it.
 * - `capabilities().actions` omits unsupported operations. Calling one throws `unsupported`.
 */
import type { Duplex } from "node:stream";
import type { Clock } from "../base/clock.ts";
import type { NodeConfig } from "../model/node/config.ts";
import type { Logger } from "../base/log.ts";
import type { CpuTopology, NodeInfo, NotReadyReason } from "../model/node/node.ts";
import type { DiskAddress, NbdAddress } from "../model/volume/disk.ts";
import type { CpuDefinition, DiskLimits, Firmware, NicLimits, VmDefinition } from "../model/vm/vm.ts";
import type { DetachedDisk } from "../model/volume/detached-disks.ts";
import type { DiskBackups } from "./backups.ts";
import type { GuestAgents } from "./guest-agents.ts";
import type { DiskMirrors } from "./disk-mirrors.ts";
import type { DeviceGroup } from "../model/node/host-hardware.ts";
import type { VmFieldUsedBy } from "../model/vm/fields.ts";
import type { AssignedDevice, DiskIoError, GuestCpu, HotAdd, MachineLayout } from "../model/vm/records.ts";
import type { VmCounters } from "../model/health/vm-usage.ts";

export interface DriverContext {
  config: NodeConfig;
  clusterId: string;
  owns: OwnerFilter;
  clock: Clock;
  log: Logger;
}

export interface Driver {
  /** Its name in the table (drivers.ts). */
  readonly kind: string;
  /** These need no session, so that guests cannot exhaust the sessions. Absent if the hypervisor has no guest agents. */
  readonly guestAgents?: GuestAgents;
  /**
   * Opens a session, which all operations require. Sessions are limited in number. Use `direct` while the hypervisor daemon is unresponsive:
   * such a session lists domains as `unseen`, and can destroy and undefine them. Everything else fails with `unavailable`.
   */
  login(how?: "direct"): Promise<Session>;
  /**
   * Returns why domains cannot be started now, or null. Never throws, and always returns within seconds. With `start`, it also starts an empty
   * test domain and destroys it immediately.
   */
  check(how: "ask" | "start"): Promise<NotReadyReason | null>;
  /** The hypervisor's capabilities. It is quick after the first call. */
  capabilities(): Promise<Capabilities>;
  /** Sessions that are in use, and have been for at least this long. */
  sessions(minAgeMs?: number): number;
  /**
   * Calls `listener` for each lifecycle change of a roost domain, including changes that roost did not cause, until the returned function is
   * called. After a reconnect it sends `resync`, and the receiver must list the domains again.
   */
  watch(listener: (event: DomainEvent) => void): () => void;
  /**
   * How the local keeper can kill a domain without a session. Absent: it cannot, for example because the VM runs in a cloud. Such VMs have no
   * deadline, and the expiry of their node proves nothing.
   */
  killRecipe?(domain: DomainRef): KillRecipe;
  /**
   * Writable disks whose open file is no longer the one at their path. With `probe`, also those that are in place but cannot be read. It works
   * while the hypervisor daemon is unresponsive, and throws if it cannot tell. Absent: the driver keeps no files open.
   */
  detachedDisks?(domain: DomainRef, options?: { probe: boolean }): Promise<DetachedDisk[]>;
  /**
   * The files that the domain's disks consist of, or did when it ended, unless they are gone. Null if that is unknown. It works while the hypervisor daemon is
   * unresponsive, and returns the same array until the domain changes. Absent: no other tool can add a file.
   */
  diskChains?(domain: DomainRef): Promise<DiskChain[] | null>;
  /** Why a domain has ended, even if no driver was watching then. Null if that is unknown. It works while the hypervisor daemon is unresponsive. */
  findEnd?(domain: DomainRef): Promise<DomainEnd | null>;
  close(): Promise<void>;
}

export interface DiskChain {
  target: string;
  /** The guest writes to the first, and each is backed by the next. */
  layers: { address: string; isFile: boolean; isExport: boolean }[];
}

/** One session, as callers see it. All calls throw RoostError. */
export type Session = CoreSession &
  Consoles &
  Hotplug &
  LiveMigration &
  Suspension &
  CpuPinning &
  CpuShares &
  UsageStats &
  BackedDisks &
  Adoption &
  DiskBackups &
  DiskMirrors;

/** What every driver implements. */
export interface CoreSession {
  list(): Promise<DomainStatus[]>;
  /** Defines the domain. For libvirt's transient domains, this only stores what `start` needs. */
  define(spec: DomainSpec): Promise<void>;
  /** Forgets a defined domain that is not running, once it has returned its memory, locks and devices. Succeeds if there is none. */
  undefine(ref: DomainRef): Promise<void>;
  /** Starts the domain. With `paused` its CPUs do not run until `resume` (start paused, check the claim, resume). */
  start(ref: DomainRef, options: { paused: boolean } & StartLimit): Promise<void>;
  /** Asks the guest to power off, and returns immediately. `watch` reports when it has stopped. */
  shutdown(ref: DomainRef): Promise<void>;
  /** Kills the domain. Succeeds if it is not running. When this returns, nothing of the domain is running. */
  destroy(ref: DomainRef): Promise<void>;
  /** Asks the guest to reboot, and returns immediately. Not idempotent. */
  reboot(ref: DomainRef): Promise<void>;
  /** True until the guest has obeyed `reboot`, whichever driver has called that. Absent: only the event `rebooted` tells. */
  isRebootPending?(ref: DomainRef): Promise<boolean>;
  /** Resets the guest, like the reset button. Not idempotent. */
  reset(ref: DomainRef): Promise<void>;
  pause(ref: DomainRef): Promise<void>;
  /** Also wakes a guest that has gone to sleep, which counts as paused. */
  resume(ref: DomainRef): Promise<void>;
  state(ref: DomainRef): Promise<DomainStatus | null>;
  /** The hot-pluggable devices of a running domain, excluding empty drives. */
  devices(ref: DomainRef): Promise<DomainDevices>;
  /** The machine type and PCI addresses of a running domain. Absent: this hypervisor has none. */
  layout?(ref: DomainRef): Promise<MachineLayout>;
  /** The CPU that a running domain has. Absent: this hypervisor does not say. */
  guestCpu?(ref: DomainRef): Promise<GuestCpu>;
  /** Makes the running domain's disks and NICs obey these limits. Idempotent. Absent: this hypervisor has none. */
  setLimits?(ref: DomainRef, limits: DomainLimits): Promise<void>;
  logout(): Promise<void>;
}

/** What a driver may leave out, part by part: `composeSession` supplies the fallbacks. */
export interface SessionParts {
  consoles: Consoles;
  hotplug: Hotplug;
  migration: LiveMigration;
  suspension: Suspension;
  mirrors: DiskMirrors;
  pinning: CpuPinning;
  cpuShares: CpuShares;
  usage: UsageStats;
  backedDisks: BackedDisks;
  adoption: Adoption;
  backups: DiskBackups;
}

interface Consoles {
  /**
   * Opens the guest's serial port for input. Several connections may be open. Drain the output, or the guest may block; `serialLogPath` has a
   * full copy. It closes with the domain, not with the session. Throws `precondition` if the domain has no serial port.
   */
  openSerial(ref: DomainRef): Promise<Duplex>;
  /** The guest's display, keyboard and mouse over VNC (RFC 6143). Closes with the domain. Throws `precondition` without a display. */
  openScreen(ref: DomainRef): Promise<Duplex>;
}

interface Hotplug {
  /**
   * Hot plugs a disk or a NIC. A CD-ROM replaces the medium in the drive with the same target. Throws `precondition` or `unsupported` if the
   * device can only be added at the next start.
   * @param beforeResume called if the driver had to pause the guest. If it rejects, the guest stays paused, as after `pauseForCapture`.
   */
  plug(ref: DomainRef, device: Device, beforeResume?: () => Promise<unknown>): Promise<void>;
  /** Detaches a device or ejects a medium, if present, from a running domain. Throws `precondition` if the guest holds on to it. */
  unplug(ref: DomainRef, device: DeviceName): Promise<void>;
  /** Grows a disk online. Does nothing if it already has that size. */
  grow(ref: DomainRef, disk: { target: string; sizeBytes: number }): Promise<void>;
  /** Adds vCPUs and memory until the domain has these totals. Throws `precondition` if that needs a restart. */
  hotAdd(ref: DomainRef, totals: HotAdd): Promise<void>;
}

interface LiveMigration {
  /** Starts an outgoing migration, without affecting the guest yet. A domain has at most one migration at a time. */
  migrateOut(ref: DomainRef, options?: Pick<IncomingOptions, "disks">): Promise<OutgoingMigration>;
  /**
   * Prepares for an incoming migration.
   * @param spec has the domain's generation on this node. Its volumes must exist, and are shared with the source unless they are copied.
   * @param offer from the source's `OutgoingMigration`
   */
  migrateIn(spec: DomainSpec, offer: Uint8Array, options?: IncomingOptions): Promise<IncomingMigration>;
}

interface Suspension {
  /**
   * Pauses the domain, writes its memory into the existing file, and ends it. If this fails or is aborted, the domain stays paused until `resume`,
   * whatever happens to drivers and daemons, because the file may be complete all the same.
   */
  save(ref: DomainRef, path: string, options: SaveOptions): Promise<void>;
  /** Resolves when no save of the domain is in progress, including one that an earlier driver began. The domain is then paused or gone. */
  abortSave(ref: DomainRef): Promise<void>;
  /** True if the file is a complete and durable image of this domain. */
  isSaved(ref: DomainRef, path: string): Promise<boolean>;
  /**
   * Starts a defined domain from an image, paused. The image stays usable. Its content is untrusted: throws `invalid` unless it is an image of this
   * VM and generation that needs no host resources besides those of the spec.
   */
  restore(ref: DomainRef, image: SavedDomain): Promise<void>;
}

export type SaveOptions = Pick<PushOptions, "signal" | "progress">;

export interface SavedDomain {
  path: string;
  /** The generation of the domain that was saved. */
  generation: number;
}

interface CpuPinning {
  /** Restricts the domain's `vcpus` vCPUs and its emulator threads to these logical CPUs. */
  confine(ref: DomainRef, to: { vcpus: number; cpus: readonly number[] }): Promise<void>;
}

/** `vcpus` vCPUs that together may use the time of `share` CPUs. */
export interface CpuShare {
  share: number;
  vcpus: number;
}

interface CpuShares {
  /** Limits the CPU time of a running domain. Null removes the limit. */
  setCpuShare(ref: DomainRef, limit: CpuShare | null): Promise<void>;
}

interface BackedDisks {
  /**
   * Where to serve an NBD export for one of the domain's disks, so that the domain may connect to it. The path stays the same while the domain
   * runs. `owner` must own the socket. Null if the hypervisor reads no disks.
   */
  findExportSocket(domain: DomainRef & { name: string }, target: string): Promise<ExportSocket | null>;
  /** Starts copying the disk's `backing` into its file, in the background. The domain drops the backing when it has all blocks. */
  startPull(ref: DomainRef, target: string): Promise<void>;
  getPull(ref: DomainRef, target: string): Promise<PullStatus>;
}

export interface ExportSocket {
  path: string;
  owner: { uid: number; gid: number } | null;
}

export type PullStatus =
  | { state: "running"; doneBytes: number; totalBytes: number }
  /** `idle`: not started, or failed. `done`: the file is complete and flushed. `closed`: the domain does not have the file open. */
  | { state: "idle" | "done" | "closed" };

interface UsageStats {
  /** Cumulative usage of the running domains. Domains that are busy are omitted. */
  stats(): Promise<DomainStats[]>;
}

interface Adoption {
  /** Domains on this host that roost did not create, running or not. */
  listUnmanaged(): Promise<UnmanagedDomain[]>;
  /**
   * Describes an unmanaged domain so that it can be imported.
   * @param name its name or ID
   * @throws RoostError `precondition` if it is running, or has a saved state or snapshots
   */
  describeUnmanaged(name: string): Promise<UnmanagedDefinition>;
}

/** A domain that is not managed by roost, in any cluster. */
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
  /** Descriptions of the parts that tie it to this host, such as `its TPM`. */
  bound: string[];
  /** Reasons why roost cannot run it as it is. */
  faults: string[];
  /** Descriptions of the parts that are not imported. */
  leftOut: string[];
  /** The hypervisor's own definition, for `DomainSpec.hardware`. */
  hardware: string;
}

/**
 * A live migration has two sides, each handled by that node's driver. They exchange opaque messages, and the hypervisors talk over
 * Unix sockets. The caller transports both, and has authenticated the peer node:
 *
 *     source                          target
 *     migrateOut → offer         →    migrateIn → ticket, socket
 *     push(ticket, channel)      ⇄    socket
 *     receipt                    →    complete(receipt)
 *     (the cluster decides the owner)
 *     destroy                         resume
 *
 * Until `push` finishes, an abort leaves the source's domain running and destroys the target's. Afterwards both domains are paused and
 * complete. They stay that way, whatever happens to drivers and daemons, until one is resumed and the other destroyed.
 */
export interface OutgoingMigration {
  readonly offer: Uint8Array;
  /**
   * Sends the domain's memory through the channel, leaves the domain paused, and returns the receipt for the target's `complete`. On failure or
   * abort, the domain keeps running here. If libvirt cannot tell how far it got, the domain is paused and needs `resume`.
   */
  push(ticket: Uint8Array, openChannel: OpenChannel, options: PushOptions): Promise<Uint8Array>;
  /** Changes `downtimeMs` during `push`. Absent if the driver never throttles. */
  setDowntime?(downtimeMs: number): Promise<void>;
  /** Aborts the migration, in any state. A domain that `push` has paused stays paused. */
  close(): Promise<void>;
}

/**
 * Opens a Unix socket whose connections reach a socket on the target, and returns its path. The driver proposes a path that its hypervisor
 * may use, and names the user that connects (null for the agent's). The caller closes the socket when the migration is over.
 */
export type OpenChannel = (place: { socketPath: string; owner: { uid: number; gid: number } | null }) => Promise<string>;

export interface StartLimit {
  /** How long the caller waits for the domain's process. The driver must not give up earlier, because a large VM takes minutes. */
  timeoutMs?: number | undefined;
}

export interface IncomingOptions extends StartLimit {
  /** How many connections carry memory in parallel. Default: 1. */
  streams?: number;
  /** The targets of the disks that are copied from the source, over the content of their volumes here. Default: none. */
  disks?: readonly string[];
  /** Ends the wait if the driver has queued the start of the domain. */
  signal?: AbortSignal;
}

export interface IncomingMigration {
  readonly ticket: Uint8Array;
  /** Where the source's channel leads. It accepts connections until `complete` or `close`. */
  readonly socketPath: string;
  /** The same for the disks' channel, if any are copied. */
  readonly diskSocketPath?: string;
  /** Waits until the complete domain is here, paused. If this fails, nothing of it is left. */
  complete(receipt: Uint8Array): Promise<void>;
  /** Destroys an incomplete incoming domain. A complete one is left as it is. */
  close(): Promise<void>;
}

export interface PushOptions {
  signal: AbortSignal;
  /** Required if disks are copied. */
  openDiskChannel?: OpenChannel;
  /** Null for no limit. */
  bandwidthMibPerSecond: number | null;
  /** The maximum pause for the final transfer. A busy guest is throttled until that is enough. */
  downtimeMs: number;
  /** The generation that the domain has on the other node. */
  generation: number;
  progress: (progress: PushProgress) => void;
}

export interface PushProgress {
  /** Bytes sent so far, and bytes that are still to be sent. A guest that writes increases the latter. */
  sentBytes: number;
  leftBytes: number;
  /** The share of their time that the vCPUs are held back. Absent: none. */
  throttlePercent?: number;
}

export interface DomainRef {
  /** The VM's id, a UUID; the domain's UUID is the same. */
  vmId: string;
  /** The generation of the placement to which the domain belongs. */
  generation: number;
}

/** It also has the fields of the definition that model/vm/fields.ts declares for the hypervisor. */
export interface DomainSpec extends DomainRef, Pick<VmDefinition, VmFieldUsedBy<"hypervisor">> {
  clusterId: string;
  /** The node that runs it. Absent for a probe, which belongs to no node. */
  nodeId?: string;
  /** The VM's display name. The domain's unique name is derived from it. */
  name: string;
  cpus: number;
  /** Divides `maxCpus`, or else `cpus`. `threads` requires it. Absent: the hypervisor's default, or the topology in `hardware`. */
  sockets?: number;
  /** Absent: `vmId`. */
  smbiosUuid?: string;
  /** A UUID that changes whenever its disks go back in time. The guest sees it, unless its `hardware` has no such device. */
  generationId?: string;
  /** Absent: the hypervisor's newest, or the one in `hardware`. */
  machineType?: string;
  /** From an earlier run. The devices that it names keep their addresses. */
  layout?: MachineLayout;
  /** The CPU that the guest sees. Absent or null: the best one here. `isBaseline`: this node has reported that it has all of it. */
  cpu?: (CpuDefinition & { isBaseline?: true }) | null;
  /** Where its vCPUs may run; absent or null: anywhere. */
  cpuPlacement?: CpuPlacement | null;
  memoryMib: number;
  boot: DirectBoot | null;
  disks: DiskAttachment[];
  nics: NicAttachment[];
  /** What the firmware tries first: targets of disks, or `cdrom`. */
  bootOrder?: readonly string[];
  /** UEFI firmware. If absent, the guest uses BIOS or boots a kernel directly. */
  firmware?: FirmwareSpec;
  /** The guest has a TPM 2.0 with this raw volume as its state. Absent: none. */
  tpm?: { state: DiskAddress };
  /** PCI and USB devices to pass through. */
  hostDevices?: readonly AssignedDevice[];
  /** The guest has a screen, a keyboard and a pointer (`openScreen`). Absent: none. */
  screen?: true;
  /** For an imported VM: its original definition, whose virtual hardware it keeps. If absent, the driver decides. */
  hardware?: string;
  /** `hardware` came from this host, so it may use the host's resources. Anywhere else it is not trusted. */
  isOriginalHost?: true;
  /** Its memory must not be merged with that of other VMs. */
  isTenantOwned?: true;
  /** The file on the node to which the serial console is appended; null for none. */
  serialLogPath: string | null;
  /** A file with an Ignition config, which the guest reads from its firmware. */
  ignitionPath?: string;
}

export type CpuPlacement =
  /** Dedicated logical CPUs, one per vCPU, in order. Memory comes from `numaNode`, unless that is null or out of huge pages. */
  | { kind: "pinned"; cpus: number[]; numaNode: number | null }
  /** CPUs that it shares with other VMs. The remaining ones are dedicated to pinned VMs. */
  | { kind: "shared"; cpus: number[] };

/** Direct kernel boot; absolute paths on the node, made by the pool. */
export interface DirectBoot {
  kernelPath: string;
  initrdPath: string | null;
  cmdline: string;
}

/** `nvram`: the raw volume that stores the firmware's variables. */
export interface FirmwareSpec {
  kind: Firmware;
  nvram: DiskAddress;
}

/** The parts of a VM that the node's pools provide. */
export type Attachments = Pick<DomainSpec, "boot" | "disks" | "firmware" | "tpm" | "ignitionPath">;

/** How a disk is attached, as the pool says. */
export interface DiskAttachment {
  source: DiskAddress & { format: "raw" | "qcow2" };
  /** Supplies the blocks that a qcow2 `source` does not have yet. */
  backing?: NbdAddress;
  target: string;
  bus: "virtio" | "sata" | "scsi" | "ide" | "nvme" | "pvscsi" | "fdc";
  device: "disk" | "cdrom" | "floppy";
  readonly: boolean;
  /** Other VMs also write to it, so no image lock is taken. */
  shareable?: true;
  /** Its space stays allocated, so the guest's discards are ignored. */
  thick?: true;
  /** It is in a pool that only this node can write to. */
  isLocal?: true;
  serial?: string;
  cache: "none" | "writeback" | "writethrough" | "default";
  limits?: DiskLimits;
}

export interface NicAttachment {
  mac: string;
  /** Null for outbound-only user-mode networking. */
  bridge: string | null;
  model: "virtio" | "e1000" | "e1000e" | "vmxnet3";
  /** The physical slot number that the guest sees. */
  slot?: number;
  /** The name of the VM's interface on the node, and its MTU. If absent, the hypervisor's defaults apply. */
  port?: string;
  mtu?: number;
}

export interface DomainLimits {
  /** Disks that are not listed keep their limits. */
  disks: readonly { target: string; limits?: DiskLimits }[];
  nics: readonly { mac: string; limits?: NicLimits }[];
}

export type Device = { disk: DiskAttachment } | { nic: NicAttachment };

/** The target of a disk, or the MAC address of a NIC. */
export type DeviceName = { disk: string } | { nic: string };

export interface DomainDevices {
  /** Targets. */
  disks: string[];
  nics: Pick<NicAttachment, "mac" | "bridge" | "port">[];
}

/** `unseen`: the domain's process exists, but its state is unknown because the hypervisor daemon is unresponsive. */
export type DomainState = "defined" | "running" | "paused" | "shutting-down" | "unseen" | "gone";

export interface DomainStatus extends DomainRef {
  /** The cluster in the domain's mark. */
  clusterId: string;
  name: string;
  state: DomainState;
  /**
   * Set if something other than a user paused the domain: a migration, a capture, a keeper (src/hypervisor/process/freeze.ts) or an I/O error.
   * `start`: it is still being created, or loading its memory image. `signal`: the hypervisor reports it as running, but its process received SIGSTOP.
   * `sleep`: the guest has entered ACPI S3. A resume, shutdown, reboot, save or migration wakes it.
   */
  stoppedBy?: "migration" | "capture" | "start" | "freeze" | "signal" | "sleep" | DiskIoError;
}

/** Whether this agent may see and destroy a node's domains on this host. True for its own node and for removed nodes. */
export type OwnerFilter = (nodeId: string) => boolean;

export interface DomainEnd {
  /**
   * `shutdown`: the guest powered off, on its own or at this driver's request. `host`: something else on the host, such as a host shutdown,
   * pressed the power button or terminated the hypervisor process. `destroyed`: the domain was forced off. `crashed`: the hypervisor process
   * died, the guest kernel panicked, or its watchdog expired.
   */
  cause: "shutdown" | "host" | "destroyed" | "crashed" | "unknown";
  /** A human-readable detail; may be empty. */
  detail: string;
}

export type DomainEvent =
  | ({ kind: "started" | "resumed" | "paused" } & DomainRef)
  | ({ kind: "gone" } & DomainEnd & DomainRef)
  /** The guest has released a device, or has refused to. */
  | ({ kind: "devices-changed" } & DomainRef)
  /** The guest boots again in the same domain. Only a driver that can migrate has to send it. */
  | ({ kind: "rebooted" } & DomainRef)
  | { kind: "resync" }
  | { kind: "disconnected"; reason: string };

export type DomainStats = DomainRef & VmCounters;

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

export interface Capabilities extends Pick<NodeInfo, "computePlugin" | "cpuVendor" | "notReady" | "problems"> {
  /** libvirt migrates only between hosts on which this differs. */
  hostUuid?: string;
  hypervisor: string;
  version: string;
  arch: string;
  /** True if a guest has run with hardware virtualization here, or the operator vouches for it. Otherwise guests are emulated, unless `notReady`. */
  hardwareAccelerated: boolean;
  cpus: number;
  /** Its guests run on another machine, so `cpus` counts instead of this host's CPUs. */
  isRemote?: boolean;
  /** The memory for guests, if they do not take it from this host's kernel. */
  guestMemoryMib?: number;
  memoryMib: number;
  cpuModel: string;
  /** Null if unknown. */
  cpuTopology: CpuTopology | null;
  /** The CPU models and features that guests can have, sorted; null: not known. */
  cpuModels: string[] | null;
  cpuFeatures: string[] | null;
  /** Versioned PC machine types, sorted. Absent: not known. */
  machineTypes?: string[];
  /** The PCI and USB devices that guests may use. Absent: none. */
  deviceGroups?: DeviceGroup[];
  actions: DriverAction[];
  /** Sessions that may be open at once. */
  maxSessions: number;
}

/**
 * What the keeper needs to kill a domain without a driver: first through the hypervisor with a short timeout, then by signal. The process is
 * found by a string that is unique to its command line.
 */
export type KillRecipe = (
  | { kind: "libvirt"; socketPath: string; uri: string; uuid: string; processMark: string }
  | { kind: "file"; path: string; vmId: string; generation: number }
  /** For an edge, which is gone once these network interfaces are. */
  | { kind: "ports"; vmId: string; ports: readonly string[] }
  /** For a driver without `killRecipe`. The keeper tracks the domain, but only the agent can stop it. */
  | { kind: "none"; vmId: string }
) & {
  /** Paths of disks that other nodes may write to next. The domain counts as gone only once its pending writes to them have completed. */
  disks?: readonly string[];
  /** A storage fence covers all of its writable disks, so SIGSTOP alone freezes it. */
  hasStorageFence?: true;
};
