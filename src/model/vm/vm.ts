/** A VM: the definition that users write, and the row that the cluster stores. */
import type { View } from "../view.ts";
import { storagePolicySchema } from "../pool/storage-policy.ts";
import { flag, objectSchema, list, nullable, number, object, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";
import type { Infer } from "../../base/schema.ts";
import type { Message, Text } from "../messages/message.ts";
import type { Proof } from "../ha/proof.ts";
import { countCpus } from "./cpu-share.ts";
import { countMemory } from "./memory.ts";
import { MAX_CPUS, MAX_MEMORY_MIB, VM_FIELD_SCHEMAS } from "./fields.ts";
import type {
  AssignedDevice,
  CloudFailure,
  DesiredState,
  DiskIoError,
  DiskMove,
  DiskTransfer,
  Guest,
  GuestCpu,
  HotAdd,
  MachineLayout,
  Membership,
  VmDecision,
  VmInstance,
  Booking,
} from "./records.ts";

/** The allowed values. Where the default is fixed, it comes first. */
export const VM_CHOICES = {
  restart: ["never", "on-failure", "always"],
  diskFormat: ["qcow2", "raw"],
  diskBus: ["virtio", "sata", "scsi", "ide", "nvme", "pvscsi", "fdc"],
  diskDevice: ["disk", "cdrom", "floppy"],
  diskType: ["disk", "cdrom", "floppy", "swap"],
  diskCache: ["default", "none", "writeback", "writethrough"],
  nicModel: ["virtio", "e1000", "e1000e", "vmxnet3"],
  onQuorumLoss: ["freeze", "kill", "keep"],
  numa: ["any", "one"],
  firmware: ["bios", "uefi", "uefi-secure"],
} as const;

export const DEFAULT_VDC = "default";

/** Files are named `POOL/FILE`, so that no path can lead out of a pool. roost stores each one's volume ID beside it (../volume/sources.ts). */
const boot = object({
  kernel: text,
  kernelId: optional(text),
  initrd: nullable(text),
  initrdId: optional(text),
  cmdline: text,
  /** See root-device.ts. */
  root: optional(text),
});

/** Per second. Absent: unlimited. */
const diskLimits = object({
  iops: optional(wholeNumber),
  readIops: optional(wholeNumber),
  writeIops: optional(wholeNumber),
  bandwidthBytes: optional(wholeNumber),
  readBandwidthBytes: optional(wholeNumber),
  writeBandwidthBytes: optional(wholeNumber),
});

/** Inbound is traffic to the guest. Absent: unlimited. */
const nicLimits = object({ inboundMbps: optional(wholeNumber), outboundMbps: optional(wholeNumber) });

const disk = object({
  /** The volume that holds the disk's data. Absent for a file that is used in place. */
  volumeId: optional(text),
  /** The pool of the disk's volume. */
  pool: text,
  /** On the VM's first own disk: the pool in which its UEFI and TPM state stayed during a live move. Absent: this disk's pool. Users cannot set it. */
  nvramPool: optional(text),
  /** The `POOL/FILE` that the disk is created from, or the path of a host block device; null for a blank disk. */
  source: nullable(text),
  /** The volume that `source` stands for. Users cannot set it. */
  sourceId: optional(text),
  /** Size in bytes; null: that of the source. */
  sizeBytes: nullable(wholeNumber),
  /** True: the VM gets its own copy, which is deleted with it. False: the VM uses the source itself. */
  clone: flag,
  format: oneOf(...VM_CHOICES.diskFormat),
  /** `vda`, `sdb`, …, unique in the VM. */
  target: text,
  bus: oneOf(...VM_CHOICES.diskBus),
  device: oneOf(...VM_CHOICES.diskDevice),
  /** It is created with a swap signature, and its content is not worth keeping. */
  type: optional(oneOf("swap")),
  /** The `POOL/FILE` that the disk is copied to when the VM is deleted. */
  save: optional(text),
  /** The volume that `save` stands for. Users cannot set it. */
  saveId: optional(text),
  readonly: flag,
  /** The serial number that the guest sees. Absent: see `diskSerial`. */
  serial: optional(text),
  /** Several VMs or nodes may write to the source at the same time, so no image lock guards it. Absent: no. */
  shareable: optional(oneOf(true)),
  /** Whether backups contain it. Absent: see `isBackedUp`. */
  backup: optional(flag),
  cache: oneOf(...VM_CHOICES.diskCache),
  /** The same as that of its volume. Absent: the pool's default. */
  policy: optional(storagePolicySchema),
  limits: optional(diskLimits),
});

const nic = object({
  /** Its virtual network. Absent if it is attached to a host bridge. */
  network: optional(text),
  /** The address that the VM has in the network. Absent: it has none, or it is chosen when the VM is created. */
  ip: optional(text),
  /** The bridge on the node, which roost creates for a virtual network. Only on a host bridge can it have VLANs (`NicVlans`). */
  bridge: text,
  vlan: optional(wholeNumber),
  trunks: optional(list(wholeNumber)),
  /** If empty, it is derived from the IP address when the VM is created. */
  mac: text,
  model: oneOf(...VM_CHOICES.nicModel),
  /** The name of a program that the node runs when the NIC comes up. */
  script: optional(text),
  /** Further addresses and CIDR blocks that it may send from. */
  allowedAddresses: optional(list(text)),
  /** The physical slot number of its PCIe root port, after which Linux names it. */
  slot: optional(wholeNumber),
  /** The name of its interface on the node. Only on a host bridge. */
  target: optional(text),
  limits: optional(nicLimits),
});

const context = object({
  /** Absent: the VM's name. */
  hostname: optional(text),
  /** The account that gets the keys and password. Absent: the image's default account. */
  user: optional(text),
  /** Public keys, one line each. */
  sshKeys: optional(list(text)),
  /** A crypt(5) hash. */
  password: optional(text),
  /** Passed to the guest verbatim; see user-data.ts. */
  userData: optional(text),
  /** Replaces large `userData`; see stored-user-data.ts. */
  userDataId: optional(text),
  /** Contents by absolute path in the guest. */
  files: optional(record(text)),
  /** The seed's format. Absent: NoCloud. */
  format: optional(oneOf("configdrive")),
  /** Number of times a cloud-init rerun was requested. */
  reruns: optional(wholeNumber),
});

const ha = object({
  /** Null: HA-protected if all its pools are shared, or its disks are replicated. */
  enabled: nullable(flag),
  /** VMs with a higher number are recovered first. */
  priority: number,
  /**
   * What happens at the VM's deadline when its node has lost quorum. `freeze`: it is paused until quorum returns. `kill`: it is terminated.
   * `keep`: it has no deadline, and fails over only after a release, power fencing or an operator's confirmation. `stop`: unset, so
   * `ha.onQuorumLoss` applies. Backups store this name, so it cannot change.
   */
  onQuorumLoss: oneOf("stop", ...VM_CHOICES.onQuorumLoss),
  /** A duration such as `5m`. It turns on the replication of local disks, and limits what an automatic failover may lose. */
  maxLoss: optional(text),
  /** The name of the node that holds the replica. Absent: the leader chooses. */
  replicaNode: optional(text),
});

const cpu = object({
  /** A model as libvirt names it (`qemu64`, `Skylake-Server`). `host`: the node's own model. Null, or a level such as `x86-64-v3`: the baseline. */
  model: nullable(text),
  /** Features that the node must have and the guest gets, by libvirt's names, sorted. */
  features: list(text),
});

/**
 * What the user asks for. It is driver-independent and round-trips through export. The fields are named as in the API message, so a row can be
 * sent as is. Optional fields are omitted while they are unset. Validation and defaults are in src/model/vm/validate.ts.
 */
export const vmDefinitionSchema = object({
  name: text,
  /** May span several lines. */
  description: optional(text),
  /** The tenant, which can have settings of its own; absent means `default`. */
  vdc: optional(text),
  cpus: wholeNumber,
  /** The CPU time that the vCPUs may use together, in CPUs. Absent: no limit. */
  cpuShare: optional(number),
  memoryMib: wholeNumber,
  /** CPU architecture as in `uname -m`. */
  arch: text,
  /** Direct boot; null boots from the first disk. */
  boot: nullable(boot),
  disks: list(disk),
  nics: list(nic),
  /** Names of the host devices to pass through, sorted. A name appears once for each device. */
  hostDevices: optional(list(text)),
  /** First-boot configuration. Absent: the VM gets no cloud-init seed. */
  context: optional(context),
  labels: record(text),
  /** The VM runs only on nodes in this partition. Absent: the unnamed partition. */
  partition: optional(text),
  /** Names of the clouds in which it may run if no host fits, or `any`. Absent: it runs only on hosts. */
  clouds: optional(list(text)),
  /** A condition over a node's values that must hold. */
  requirements: optional(nullable(text)),
  /** A number that replaces the score; the highest wins. */
  rank: optional(nullable(text)),
  /** Requests dedicated logical CPUs; absent or null shares them. `one`: CPUs and memory from one NUMA node. `any`: any free CPUs. */
  cpuPinning: optional(nullable(object({ numa: oneOf(...VM_CHOICES.numa) }))),
  /** The CPU that the guest sees; absent or null: the baseline of its possible nodes. */
  cpu: optional(nullable(cpu)),
  /** What the firmware tries first: targets of disks, or `cdrom`. Absent: the disks, then the CDs. */
  bootOrder: optional(list(text)),
  /** `uefi-secure` enables secure boot. Absent: BIOS. */
  firmware: optional(oneOf("uefi", "uefi-secure")),
  /** A versioned machine type, or `latest`. Absent: the VM keeps the one that it last ran with. */
  machineType: optional(text),
  /** The guest has a TPM 2.0. Absent: no. */
  tpm: optional(oneOf(true)),
  restart: oneOf(...VM_CHOICES.restart),
  ...VM_FIELD_SCHEMAS,
  ha,
  /** Deletion protection. */
  protected: optional(oneOf(true)),
});

export type VmDefinition = Infer<typeof vmDefinitionSchema>;
export type BootDefinition = Infer<typeof boot>;
export type DiskDefinition = Infer<typeof disk>;
export type NicDefinition = Infer<typeof nic>;
export type DiskLimits = Infer<typeof diskLimits>;
export type NicLimits = Infer<typeof nicLimits>;
export type ContextDefinition = Infer<typeof context>;
export type HaDefinition = Infer<typeof ha>;
export type CpuDefinition = Infer<typeof cpu>;
export type Firmware = NonNullable<VmDefinition["firmware"]>;

/** The states of a VM. src/model/vm/lifecycle.ts lists the allowed changes between them. */
export type VmState =
  | "pending"
  /** Shown as "preparing": it has a node, which is creating its disks. */
  | "prolog"
  /** Shown as "starting". */
  | "boot"
  | "running"
  | "paused"
  | "suspended"
  /** Shown as "stopping". */
  | "shutdown"
  /** Shown as "deleting": a node is deleting its disks. */
  | "epilog"
  | "stopped"
  | "migrating"
  /** Like `pending`, but in a failover, so it is placed first and may use the capacity that is reserved for that. */
  | "recovering"
  | "failed"
  /** Its node or hypervisor is not responding. It keeps its claim. */
  | "unknown"
  | "deleted";

/** A node's permission to run a VM. Each new placement has a higher generation. */
export interface Claim {
  nodeId: string;
  generation: number;
  /** True if the claim expires unless heartbeats renew it, as for most HA-protected VMs; see `shouldHaveDeadline`. */
  deadline: boolean;
  /** When HA was last turned off during this claim, as a Raft index. `isPending`: the keeper may still have the deadline. */
  disarmed?: { revision: number; isPending: boolean };
  /** Wall clock of the placement, ms. */
  sinceMs: number;
  /** Logical CPUs of the node that only this VM uses while it holds the claim: one for each vCPU, in their order. Absent: not pinned. */
  cpus?: number[];
  /** Why the VM runs without the dedicated CPUs that it requested: no node had enough during a failover. */
  unpinned?: string;
  /** The hardware that only this VM uses while it holds the claim. Absent: none. */
  hostDevices?: AssignedDevice[];
  /** What the guest has been started with. It follows a live migration. Absent until the node has reported it. */
  cpu?: GuestCpu;
  /** When the last reported freeze of the guest ended, by the node's boot clock, so that it is reported only once. */
  thawedAtMs?: number;
  /** When a migration from this node last failed although it had throttled the guest heavily. Wall clock, ms. */
  unconvergedAtMs?: number;
  /** It follows a live migration. See `getGuest` and `updateGuest`. */
  guest?: Guest;
}

/** What a node must have to continue a guest. See cpu-model.ts. */
export interface CpuNeeds {
  hardwareAccelerated: boolean;
  /** Those of the node that has run it. */
  cpuModel: string;
  cpuVendor?: string;
  cpu?: CpuDefinition;
}

/**
 * A live migration in progress. The source holds the VM's claim until it releases it. Then the target's `claim` replaces it, and this field is
 * removed.
 *
 * `aborting`: the VM stays on the source, and the target has not yet confirmed its cleanup. Until then the VM is not placed anywhere else, and a
 * failover needs a proof for both nodes.
 */
export interface Migration {
  phase: "incoming" | "aborting";
  /** The claim that the target will have, with the next generation. The target may prepare the guest, paused, but may not run it. */
  claim: Claim;
  /** Why the migration was aborted; null while it is in progress. */
  why: Message | null;
  /** The local disks that are copied to the target. */
  copies?: DiskTransfer[];
  /** The command that began the migration, and its purpose. After the hand-over this is the VM's last decision. */
  decided?: { index: number; atMs: number; for: Message };
}

/** The guest's memory and device state in a file. See memory-image.ts. */
export interface MemoryImage {
  /** Its role is `memory`. */
  volumeId: string;
  /** The generation that was saved. */
  generation: number;
  /** False while the VM is being suspended. */
  isComplete: boolean;
  /** The guest was shutting down for a restart. */
  wasRebooting?: true;
  /** What a node must have in common with the one that saved it. */
  host: CpuNeeds & { driver: string };
}

export interface HistoryEntry {
  state: VmState;
  atMs: number;
  nodeId: string | null;
  generation: number;
  /** Why the VM entered this state, for display. */
  why: Message;
}

/** Why nodes refused a VM that is `pending` or `recovering`: the reason's code, and how many nodes gave it. */
export interface PendingReason<Detail extends Text = string> {
  code: string;
  nodes: number;
  /** An example from one node: `n2: bridge br1 does not exist`. */
  detail: Detail;
}

export const pendingReasonSchema = objectSchema<PendingReason>({ code: text, nodes: wholeNumber, detail: text });

/** What a VM's row adds to its definition, so that the guest keeps the same virtual hardware. */
export interface Machine extends Pick<Vm, "hardware"> {
  layout?: MachineLayout;
}

/**
 * A VM's row. Its parts differ in who writes them, and in how long they last. What lasts only while the VM runs is in `claim`, and what lasts
 * for one operation is in that operation's record, so that ending either drops it.
 */
export interface Vm extends VmIdentity, VmSpec, VmHardware, VmStatus, VmOperations, VmDisks, StartBackoff {
  desired: DesiredState;
  /** The node that may run it. Null if none may. */
  claim: Claim | null;
  /** Set while it is to run again, until its next claim. */
  booking?: Booking;
  /** The highest generation that a claim has had. It never goes down. */
  generation: number;
  /** Raft index of the last change of this row. Updates use it as their etag. */
  revision: number;
}

/** What it is, and what it belongs to. */
interface VmIdentity {
  id: string;
  /** A small number in order of creation. It breaks ties in HA order. */
  number: number;
  createdAtMs: number;
  /** The volume that it booted from until that was removed, and its generation at that time. */
  formerBootDisk?: { volumeId: string; generation: number };
  /** When it last moved to another vdc. */
  movedAtMs?: number;
  /** The IDs under which it was backed up before it was restored in its own place. Those backups follow its name too. */
  formerIds?: string[];
  /** Set if the VM belongs to a service. */
  member?: Membership;
  /** Set while the VM exists in a cloud. */
  instance?: VmInstance;
  /** Set on the temporary VM that tests a backup. It is deleted when the task ends. */
  restoreTest?: { backupId: string; taskId: string; deadlineMs: number };
  /** It belongs to a self-test, which deletes it. It may run on a node that is disabled or in maintenance. */
  isCanary?: true;
}

/** What users have defined. A change passes through the other fields on its way to `definition`; see `redefineVm`. */
export interface VmSpec {
  /** The current definition. While the VM has a claim, this is what it is running with. */
  definition: VmDefinition;
  /** The definition that takes effect when a user restarts it, or when it stays off. Absent if no change is pending. */
  nextDefinition?: VmDefinition;
  /** The definition that last ran, while a restart tries `definition` for the first time. */
  fallbackDefinition?: VmDefinition;
  /** The configuration that a rollback or restore in progress will give it. It only holds addresses and quota until then. */
  reservedDefinition?: VmDefinition;
  /** Disks, NICs, vCPUs and memory that its node was asked to hot-plug, and may already have. */
  plugging?: Devices & HotAdd;
}

/** What roost adds to the definition, so that the guest finds the same machine at every start. */
interface VmHardware {
  /** For an imported VM: the hypervisor's original definition. */
  hardware?: string;
  /** The node that `hardware` came from. Only there may it use host resources. */
  adoptedFrom?: string;
  /**
   * For an imported VM that has not run yet: its node, whose hypervisor still has its own definition and could start it. The VM must start there
   * first, so that the driver can remove that definition.
   */
  definedOn?: string;
  /** Reported by the node that ran this generation. Absent until the VM has run. */
  layout?: MachineLayout & { generation: number };
  /** For a VM that was restored in place of another: the id that its guest knows, as its system UUID and its cloud-init instance id. Absent: its own. */
  instanceId?: string;
  /** When its disks last went back to an earlier state. The generation ID that its guest sees is derived from this and its id. */
  rewoundAtMs?: number;
  /** Host memory that it needs beyond its guest's. It counts against a node's capacity (`getVmSize`), but not in quotas or prices. */
  overheadMib?: number;
}

/** How it is doing, and why. */
interface VmStatus {
  state: VmState;
  stateSinceMs: number;
  /** Why the VM is in this state, if that is not obvious. */
  reason: Message | null;
  /** The I/O error that paused the VM. Cleared when the state changes. */
  diskTrouble?: DiskIoError;
  pendingReasons: PendingReason<Text>[];
  /** True if the VM is HA-protected, given its definition and pools. */
  underHa: boolean;
  /** Persistent warnings, such as why the VM is not HA-protected. */
  warnings: Message[];
  /** Raft index of the last user change to the definition. Absent if it is unchanged since creation. */
  definitionRevision?: number;
  /** It was cloned or restored as a new VM, so it may have the labels of another. */
  isCopy?: true;
  /** As in `RenameHistory`. */
  formerNames?: string[];
  /** The scheduler's last few decisions about the VM, oldest first; absent before the first. */
  decisions?: VmDecision[];
  history: HistoryEntry[];
  /** The current or most recent failover. */
  failover: Failover | null;
}

/** What is being done to it. Each is absent otherwise, and each can outlast a claim or precede one. */
interface VmOperations {
  migration?: Migration;
  /** A live disk move or a cold migration. */
  diskMove?: DiskMove;
  /** Set from the request to suspend the VM until its vCPUs may run again. */
  memoryImage?: MemoryImage;
  /** The VM is restarting to apply `nextDefinition` or to get other disks, so it starts again when it has stopped. */
  restartsAfterStop?: true;
  /** A start or stop that is carried out once the VM is no longer busy (state/vm/power-requests.ts). */
  deferredPower?: "on" | "off";
  /** It is not placed until this task has ended: a snapshot, clone or template that was requested before its start. */
  startsAfter?: string;
  /** Disks of backups, attached read-only for its current or else its next run. No definition, snapshot, clone or backup includes them. */
  backupDisks?: { target: string; backupId: string; disk: string }[];
}

/** Where its data is. */
interface VmDisks {
  /** The node of its last placement, which has its node-local volumes. It ties the VM only if it has any. Null if it was never placed. */
  homeNodeId: string | null;
}

/** Why its next start has to wait. */
interface StartBackoff {
  /** The firewalls that its record in a pool has named. It does not start without them, unless an admin consents (model/recovery/holds.ts). */
  awaitedFirewalls?: string[];
  /** The scheduler does not place the VM before this time, wall clock ms; 0: at once. */
  retryAtMs: number;
  /** Failed starts since the last stable run. Determines the backoff and when to give up. */
  failures: number;
  /**
   * How many times in a row the VM stopped soon after starting without a failure: its guest powered off despite `restart: always`, or its host
   * terminated it. Each time increases the backoff.
   */
  endedSoon?: number;
  /** Consecutive starts that found one of the VM's disks locked by another node. */
  heldTries?: number;
  /** The clouds in which it has failed to start since it last ran. */
  cloudFailures?: CloudFailure[];
}

/** The hot-pluggable devices. */
export type Devices = Pick<VmDefinition, "disks" | "nics">;

/** The VM's current, hot-plugging, next, fallback and reserved definitions. Anything that one of them refers to is in use. */
export function listDefinitions({ definition, nextDefinition, fallbackDefinition, plugging, reservedDefinition }: VmSpec): VmDefinition[] {
  return [
    definition,
    ...(plugging === undefined ? [] : [{ ...definition, ...plugging }]),
    ...(nextDefinition === undefined ? [] : [nextDefinition]),
    ...(fallbackDefinition === undefined ? [] : [fallbackDefinition]),
    ...(reservedDefinition === undefined ? [] : [reservedDefinition]),
  ];
}

/** The system UUID that the guest sees in SMBIOS. Licenses are bound to it. */
export function getSystemUuid({ id, instanceId, definition }: Pick<Vm, "id" | "instanceId" | "definition">): string {
  const isUuid = instanceId !== undefined && /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/.test(instanceId);
  return definition.smbiosUuid ?? (isUuid ? instanceId : id);
}

/** Rows are immutable, so comparing references is enough. */
export function isSameSpec(a: VmSpec | null, b: VmSpec | null): boolean {
  return (
    a?.definition === b?.definition &&
    a?.nextDefinition === b?.nextDefinition &&
    a?.fallbackDefinition === b?.fallbackDefinition &&
    a?.plugging === b?.plugging &&
    a?.reservedDefinition === b?.reservedDefinition
  );
}

/** The capacity that the VM uses on a node, with its overhead; `cpus` may be a fraction. A pending change uses none. */
export function getVmSize(vm: VmSpec & Pick<Vm, "overheadMib">): Pick<VmDefinition, "memoryMib" | "cpus"> {
  const { definition, plugging, overheadMib = 0 } = vm;
  const other = plugging === undefined ? (vm.fallbackDefinition ?? definition) : { ...definition, ...plugging };
  return {
    memoryMib: Math.max(countMemory(definition), countMemory(other)) + overheadMib,
    cpus: Math.max(countCpus(definition), countCpus(other)),
  };
}

/** The timeline of one VM's failover, in wall clock ms. `runningMs` is by the new node's clock, and the rest by the leader's. */
export interface Failover {
  fromNodeId: string;
  toNodeId: string | null;
  proof: Proof;
  /** Proof for the node to which the VM was migrating, if it was. Together with `proof` it frees the VM. */
  incomingProof?: Proof;
  lastHeartbeatMs: number;
  /** The leader that made the proof never received a heartbeat from the node, so the failover time includes an election. */
  leaderChanged: boolean;
  /** When the node was declared unreachable. */
  suspectMs: number;
  proofMs: number;
  plannedMs: number | null;
  startedMs: number | null;
  runningMs: number | null;
  /** Set if its claim was held before the proof: for how long. */
  heldMs?: number;
  /** Set if the VM switched to its disk replica: the span of writes that it lost. */
  lossMs?: number;
}

/** True from the proof until the VM runs again, also across failed starts. If the VM stops instead, its failover is dropped. */
export function isFailingOver({ failover }: Pick<Vm, "failover">): boolean {
  return failover !== null && failover.runningMs === null;
}

/** Limits for what a user can write. Violations name them. */
export const VM_LIMITS = {
  nameLength: 63,
  cpus: MAX_CPUS,
  memoryMib: MAX_MEMORY_MIB,
  disks: 32,
  nics: 16,
  labels: 64,
  descriptionLength: 1_000,
  cpuFeatures: 64,
  historyEntries: 64,
  /** How many VMs one request can create. The command must stay far below the largest size of a Raft entry. */
  batch: 500,
  /** The same for a tenant, who must not block the main thread of every node for long. */
  tenantBatch: 50,
  /** How many disks and NICs those may have together. */
  tenantBatchDevices: 800,
  /** Size limits of one definition as JSON, and of all together. Every node holds them in memory. */
  definitionBytes: 16 * 1024,
  definitionsBytes: 32 * 2 ** 20,
  /** The same for user data, which does not count toward the limits above if it is large. */
  userDataBytes: 256 * 1024,
  storedUserDataBytes: 32 * 2 ** 20,
} as const;

/** The VMs that have a claim on the node. */
export function listClaimedVms(view: Pick<View, "claimsByNode" | "vms">, nodeId: string): Vm[] {
  return Array.from(view.claimsByNode.get(nodeId) ?? [], (id) => view.vms.get(id)).filter((vm) => vm !== undefined);
}
