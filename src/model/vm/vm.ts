/** What a VM is: the definition that users write, and the row that the cluster keeps. */
import { flag, objectSchema, list, nullable, number, object, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";
import type { Infer } from "../../base/schema.ts";
import type { Guest } from "./guest-agent.ts";
import type { MachineLayout } from "./machine-layout.ts";
import type { VmDecision } from "../placement/plan-record.ts";
import type { Proof } from "../ha/proof.ts";
import type { DiskIoError } from "../storage/io-errors.ts";

/** What a user may choose, the default first where it is always the same. */
export const VM_CHOICES = {
  restart: ["never", "on-failure", "always"],
  diskFormat: ["qcow2", "raw"],
  diskBus: ["virtio", "sata", "scsi", "ide"],
  diskDevice: ["disk", "cdrom"],
  diskCache: ["default", "none", "writeback", "writethrough"],
  nicModel: ["virtio", "e1000", "e1000e"],
  onQuorumLoss: ["freeze", "kill", "keep"],
  numa: ["any", "one"],
  clock: ["utc", "local"],
  firmware: ["bios", "uefi", "uefi-secure"],
  os: ["other", "windows"],
} as const;

export const DEFAULT_VDC = "default";

/** Files are references to volumes, `POOL/FILE`, so that no path can lead out of a pool. */
const boot = object({
  kernel: text,
  initrd: nullable(text),
  cmdline: text,
});

const disk = object({
  /** The volume that holds the disk's data. Absent for a file that is used in place, and below feature level 5. */
  volumeId: optional(text),
  /** The pool where the disk's volume is, or will be made. */
  pool: text,
  /** The `POOL/FILE` from which the disk is made; null for an empty disk. */
  source: nullable(text),
  /** Size in bytes; null: that of the source. */
  sizeBytes: nullable(wholeNumber),
  /** True: the VM gets its own copy, which is deleted with it. False: the VM uses the source itself. */
  clone: flag,
  format: oneOf(...VM_CHOICES.diskFormat),
  /** `vda`, `sdb`, …, unique in the VM. */
  target: text,
  bus: oneOf(...VM_CHOICES.diskBus),
  device: oneOf(...VM_CHOICES.diskDevice),
  readonly: flag,
  /** Several VMs or nodes may write to the source at the same time, so no image lock guards it. Absent: no. */
  shareable: optional(oneOf(true)),
  cache: oneOf(...VM_CHOICES.diskCache),
});

const nic = object({
  /** The virtual network that it is on. Absent: it is on a bridge that the nodes' operator made. */
  network: optional(text),
  /** The address that the VM has in the network. Absent: it has none, or it is chosen when the VM is created. */
  ip: optional(text),
  /** The bridge on the node. That of a virtual network is made by roost. */
  bridge: text,
  /** Empty: it follows from the address, which is chosen when the VM is created. */
  mac: text,
  model: oneOf(...VM_CHOICES.nicModel),
  /** The name of a program that the node runs when the NIC comes up. */
  script: optional(text),
});

const context = object({
  /** Absent: the VM's name. */
  hostname: optional(text),
  /** The account that keys and password are for. Absent: the image's own. */
  user: optional(text),
  /** Public keys, one line each. */
  sshKeys: optional(list(text)),
  /** Its hash, as crypt(5) has it. */
  password: optional(text),
  /** For cloud-init, as it is. */
  userData: optional(text),
  /** Contents by absolute path in the guest. */
  files: optional(record(text)),
  /** Of the seed. Absent: NoCloud. */
  format: optional(oneOf("configdrive")),
  /** How often cloud-init was asked to do its work again. Absent: never. */
  reruns: optional(wholeNumber),
});

const ha = object({
  /** Null: under HA if the VM can be recovered, which is so if all its pools are shared. */
  enabled: nullable(flag),
  /** VMs with a higher number are recovered first. */
  priority: number,
  /**
   * What happens to the VM at its deadline, when its node has had no quorum for that long. `freeze`: it stands still until there is a quorum
   * again. `kill`: it is ended. `keep`: the VM has no deadline, and is placed elsewhere only after a release, a fence or an operator's word.
   * `stop`: nothing was said, so the setting `ha.onQuorumLoss` decides. Older programs have no other word for it.
   */
  onQuorumLoss: oneOf("stop", ...VM_CHOICES.onQuorumLoss),
});

const cpu = object({
  /** A model as libvirt names it (`qemu64`, `Skylake-Server`). `host`: the node's own model. Null: the driver decides. */
  model: nullable(text),
  /** Features that the node must have and the guest gets, by libvirt's names, sorted. */
  features: list(text),
});

/**
 * What a user asks for. It does not depend on the driver, fits on a page, and can be exported and read back unchanged.
 * The fields have the names of the API's message, so a row is sent as it is. Rows of older programs lack newer fields: those are optional.
 * src/model/vm/validate.ts has the check and the default of each field.
 */
export const vmDefinitionSchema = object({
  name: text,
  /** For people; may have lines. Absent: none. */
  description: optional(text),
  /** The tenant, which can have settings of its own; absent means `default`. */
  vdc: optional(text),
  cpus: wholeNumber,
  /** CPU sockets, among which the vCPUs are divided as cores. Absent: see `Vm.singleSocket`. */
  sockets: optional(wholeNumber),
  memoryMib: wholeNumber,
  /** CPU architecture as in `uname -m`. */
  arch: text,
  /** Direct boot; null boots from the first disk. */
  boot: nullable(boot),
  disks: list(disk),
  nics: list(nic),
  /** What the guest is told at its first boot. Absent: it gets no seed. */
  context: optional(context),
  labels: record(text),
  /** The VM may only be on nodes of this partition. Absent: the partition without a name. */
  partition: optional(text),
  /** A condition over a node's values that must hold. */
  requirements: optional(nullable(text)),
  /** A number that replaces the score; the highest wins. */
  rank: optional(nullable(text)),
  /** Requests dedicated logical CPUs; absent or null shares them. `one`: CPUs and memory from one NUMA node. `any`: any free CPUs. */
  cpuPinning: optional(nullable(object({ numa: oneOf(...VM_CHOICES.numa) }))),
  /** The CPU that the guest sees; absent or null: the driver decides. */
  cpu: optional(nullable(cpu)),
  /** What the firmware tries first: targets of disks, or `cdrom`. Absent: the disks, then the CDs. */
  bootOrder: optional(list(text)),
  /** The guest's hardware clock shows the node's local time. Absent: UTC. */
  clock: optional(oneOf("local")),
  /** What starts the guest. `uefi-secure`: with secure boot. Absent: a BIOS. */
  firmware: optional(oneOf("uefi", "uefi-secure")),
  /** A versioned machine type, or `latest`. Absent: the VM keeps the one that it last ran with. */
  machineType: optional(text),
  /** The guest has a TPM 2.0. Absent: no. */
  tpm: optional(oneOf(true)),
  /** The guest is told that it runs on Hyper-V, whose interface Windows knows. Absent: it is not. */
  os: optional(oneOf("windows")),
  /** The guest has a watchdog device. If the guest stops feeding it, the guest has crashed. Absent: no. */
  watchdog: optional(oneOf(true)),
  restart: oneOf(...VM_CHOICES.restart),
  ha,
  /** The VM cannot be deleted until this is removed. Absent: no. */
  protected: optional(oneOf(true)),
});

export type VmDefinition = Infer<typeof vmDefinitionSchema>;
export type BootDefinition = Infer<typeof boot>;
export type DiskDefinition = Infer<typeof disk>;
export type NicDefinition = Infer<typeof nic>;
export type ContextDefinition = Infer<typeof context>;
export type HaDefinition = Infer<typeof ha>;
export type CpuDefinition = Infer<typeof cpu>;
export type Firmware = NonNullable<VmDefinition["firmware"]>;

/** The states of a VM. src/model/vm/lifecycle.ts lists the allowed changes between them. */
export type VmState =
  | "pending"
  | "prolog"
  | "boot"
  | "running"
  | "paused"
  | "suspended"
  | "shutdown"
  | "epilog"
  | "stopped"
  | "migrating"
  | "recovering"
  | "failed"
  | "unknown"
  | "deleted";

/** A node's right to run a VM. Each new placement has a higher generation. */
export interface Claim {
  nodeId: string;
  generation: number;
  /** True for VMs under HA: the right ends at a deadline, which heartbeats renew. */
  deadline: boolean;
  /** Wall clock of the placement, ms. */
  sinceMs: number;
  /** Logical CPUs of the node that only this VM uses while it holds the claim: one for each vCPU, in their order. Absent: not pinned. */
  cpus?: number[];
  /** Why the VM got no CPUs of its own although it asked: an HA recovery found no node with enough free ones. */
  unpinned?: string;
}

/**
 * A live migration under way. The VM's claim is the source's until the source has released
 * it. Then the target's `claim` takes its place, and this field is removed.
 *
 * `aborting`: the source keeps the VM, and the target has not confirmed yet that nothing is left of what had arrived. Until then the VM is placed
 * nowhere else: a recovery needs proof for both nodes.
 */
export interface Migration {
  phase: "incoming" | "aborting";
  /** The claim that the target will have, with the next generation. The target may prepare the guest, paused, but may not run it. */
  claim: Claim;
  /** Why the migration is given up; null while it goes on. */
  why: string | null;
  /** Migrate even if QEMU holds the only current copy of a disk. Since level 5. */
  force?: true;
  /** The command that began the migration, and its purpose. After the hand-over this is the VM's last decision. */
  decided?: { index: number; atMs: number; for: string };
}

/** What the user wants. Only API commands write it. */
export interface DesiredState {
  power: "on" | "off";
  /** How the VM gets to `off`. */
  how: "graceful" | "force";
  deleted: boolean;
  /** For a deleted VM: its disks go into the trash. Absent: they are deleted at once. */
  keepDisks?: true;
  /** The scheduler does not place the VM until a user deploys it by hand. */
  hold: boolean;
  /** The only node that will do; from `--node`. */
  nodeId: string | null;
}

export interface HistoryEntry {
  state: VmState;
  atMs: number;
  nodeId: string | null;
  generation: number;
  /** Who or what moved the VM there, and why; for people. */
  why: string;
}

/** Why nodes refused a VM that is `pending` or `recovering`: the reason's code, and how many nodes gave it. */
export interface PendingReason {
  code: string;
  nodes: number;
  /** An example with numbers: `n2: needs 512 MiB, 200 MiB free of 2048`. */
  detail: string;
}

export const pendingReasonSchema = objectSchema<PendingReason>({ code: text, nodes: wholeNumber, detail: text });

export interface Vm {
  id: string;
  /** A small number in order of creation. It breaks ties in HA order. */
  number: number;
  /** What the VM is. While a node has a claim for it, this is what it runs with. */
  definition: VmDefinition;
  /** Of an adopted VM: the hypervisor's own definition that it had before. Its guest keeps that machine. Absent: roost made the VM. */
  hardware?: string;
  /**
   * Of an adopted VM that has not run since: its node, whose hypervisor still has a definition of its own and could start that. So the VM starts only
   * there, and the driver then takes that definition away. Absent: nobody else can start it.
   */
  definedOn?: string;
  /** What the VM will be when its claim has ended, and what it starts with next. Absent: no change waits for that. */
  nextDefinition?: VmDefinition;
  /** Its node was asked to give the running VM these disks and NICs, and may have done so. Absent: no. */
  plugging?: Devices;
  /**
   * Disk targets and MAC addresses that the guest was asked to release and still has. QEMU cannot withdraw such a request, and the guest acts on it at
   * the next PCI hot plug or reset. The list follows a live migration and ends with the claim.
   */
  pendingUnplugs?: string[];
  /** Disks and NICs of the definition that the running guest has released. Ends with the claim. */
  detachedDevices?: string[];
  /** Reported by the node that ran this generation. Absent until the VM has run at feature level 5. */
  layout?: MachineLayout & { generation: number };
  /** The VM has one CPU socket unless its definition says otherwise. Absent: one socket per vCPU, or an adopted VM's own topology. */
  singleSocket?: true;
  /** Raft index of the last change of what users want the VM to be. Absent: it is as it was created. */
  definitionRevision?: number;
  /** Somebody restarts the VM so that it takes its next definition: when its claim ends, it starts again. Absent: no. */
  renews?: true;
  createdAtMs: number;
  /** Raft index of the last change of this row. Updates use it as their etag. */
  revision: number;
  desired: DesiredState;
  state: VmState;
  stateSinceMs: number;
  /** Why the VM is in this state, if that is not obvious; for people. */
  reason: string | null;
  pendingReasons: PendingReason[];
  /** The scheduler's last few decisions about the VM, oldest first; absent before the first. */
  decisions?: VmDecision[];
  claim: Claim | null;
  /** Absent if no migration is under way. */
  migration?: Migration;
  /** Highest generation ever given; never goes down. */
  generation: number;
  /** Disks to which a guest may have written, by target, with the first generation that may have; see src/model/storage/written-disks.ts. */
  written?: Record<string, number>;
  /** Targets of disks whose data an operator gave up, so that the next start may make them anew. Absent: none. */
  givenUp?: string[];
  /** For a paused VM: the disk trouble because of which its hypervisor stopped it. Removed when the state changes. */
  diskTrouble?: DiskIoError;
  /** The last time that the VM was frozen, so that it is told once. `endedMs`: by its node's boot clock. Absent: never. */
  frozen?: { generation: number; endedMs: number };
  /** Goes along in a live migration, and ends with the claim. Absent: nothing is known. */
  guest?: Guest;
  /** The node that has the VM's node-local volumes; null if the VM never ran or has none. */
  homeNodeId: string | null;
  /** True if the VM is under HA, according to its definition and its pools. */
  underHa: boolean;
  /** Warnings that last: `disks are local to n1: cannot be recovered elsewhere`. */
  warnings: string[];
  /** Starts that failed since the VM last ran well. They decide how long the next pause is, and when to give up. */
  failures: number;
  /**
   * How many times in a row the VM ended soon after its start although nothing was wrong with it: its guest powered off although it is to run
   * always, or its host ended it. Each time the next start waits longer. Absent: not the last time.
   */
  endedSoon?: number;
  /** The guest was asked to power off and did not do so in time. If it still does, that is what the user wanted. Absent: no. */
  mayStillObey?: true;
  /** How many times in a row another node had one of the VM's disks open. Absent: not the last time. */
  heldTries?: number;
  /** The scheduler does not place the VM before this time, wall clock ms; 0: at once. */
  retryAtMs: number;
  history: HistoryEntry[];
  /** The failover under way, or the last one. */
  failover: Failover | null;
}

/** What a VM can get and lose while it runs. */
export type Devices = Pick<VmDefinition, "disks" | "nics">;

/** What users have made of the VM. */
export type VmSpec = Pick<Vm, "definition" | "nextDefinition" | "plugging">;

/** What the VM is, what it may be by now, and what it will be, as far as they differ. Whatever one of them names is in use. */
export function listDefinitions({ definition, nextDefinition, plugging }: VmSpec): VmDefinition[] {
  return [
    definition,
    ...(plugging === undefined ? [] : [{ ...definition, ...plugging }]),
    ...(nextDefinition === undefined ? [] : [nextDefinition]),
  ];
}

/** Rows are never changed in place, so the same objects say the same. */
export function isSameSpec(a: VmSpec | null, b: VmSpec | null): boolean {
  return a?.definition === b?.definition && a?.nextDefinition === b?.nextDefinition && a?.plugging === b?.plugging;
}

/** The room that the VM takes. If a change waits for its next start, the larger amount counts, so that the VM can start again wherever it may be. */
export function getVmSize({
  definition,
  nextDefinition,
}: Pick<Vm, "definition" | "nextDefinition">): Pick<VmDefinition, "memoryMib" | "cpus"> {
  if (nextDefinition === undefined) return definition;
  return {
    memoryMib: Math.max(definition.memoryMib, nextDefinition.memoryMib),
    cpus: Math.max(definition.cpus, nextDefinition.cpus),
  };
}

/** The time line of one VM's recovery, in wall clock ms of the leader. `lastHeartbeatMs` is computed from its monotonic clock. */
export interface Failover {
  fromNodeId: string;
  toNodeId: string | null;
  proof: Proof;
  /** Proof for the node to which the VM was migrating, if it was. Together with `proof` it frees the VM. */
  incomingProof?: Proof;
  lastHeartbeatMs: number;
  /** The leader that made the proof had never heard of the node: the leader before it died too, so an election is part of the time. */
  leaderChanged: boolean;
  suspectMs: number;
  proofMs: number;
  plannedMs: number | null;
  startedMs: number | null;
  runningMs: number | null;
}

/** Limits for what a user can write. Violations name them. */
export const VM_LIMITS = {
  nameLength: 63,
  cpus: 512,
  memoryMib: 16 * 1024 * 1024,
  disks: 32,
  nics: 16,
  labels: 64,
  descriptionLength: 1_000,
  cpuFeatures: 64,
  historyEntries: 64,
  /** Most bytes of one definition as JSON, and of all definitions together. Each node keeps them in memory. */
  definitionBytes: 16 * 1024,
  definitionsBytes: 32 * 2 ** 20,
} as const;
