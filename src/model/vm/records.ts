/** What other features record in a VM's row. They are here because those features import the row. */
import type { Micros } from "../pricing/money.ts";
import type { Message, Text } from "../messages/message.ts";
import type { DeviceGroup } from "../node/host-hardware.ts";
import { flag, type Infer, list, nullable, object, oneOf, text, wholeNumber } from "../../base/schema.ts";

/** What the user wants. Appliers also turn `power` off when a VM stops for good, and clear `nodeId` once it runs. */
export interface DesiredState {
  power: "on" | "off";
  /** Its last start ended a stop for a drain or a cluster shutdown. */
  isReturning?: true;
  /** How the VM gets to `off`. */
  how: "graceful" | "force";
  deleted: boolean;
  /** For a deleted VM: its disks go into the trash. Absent: they are deleted at once. */
  keepDisks?: true;
  keepTpm?: true; // Its last deletion keeps its volumes. Read it with `findKeptTpm`.
  /** The scheduler does not place the VM until a user deploys it by hand. */
  hold: boolean;
  /** The node requested with `--node`. */
  nodeId: string | null;
}

/** A VM's instance. It is set from the placement until the cloud has confirmed its termination, and so also while the VM is stopped. */
export interface VmInstance {
  cloudId: string;
  /** The generation of the VM that launched it. */
  generation: number;
  /** Empty if the cloud has no instance types. */
  type: string;
  costPerHour: Micros;
  /** The cloud's own name of its image. */
  image: string;
  /** Set before the first launch request. Without it, the instance certainly does not exist. */
  isLaunched?: true;
  /** The cloud's own id. Absent until the launch is confirmed. */
  id?: string;
  /** The `HOST:PORT` at which the cloud gateway reaches the instance's WireGuard interface. Absent while it has none. */
  tunnelEndpoint?: string;
  /** roost did not create it, so it has no tag, and only this row makes it the cluster's. */
  isAdopted?: true;
  /** In a cloud that can resize it: the size that it last had for certain. */
  size?: InstanceSize;
}

export type InstanceSize = Infer<typeof instanceSizeSchema>;
export const instanceSizeSchema = object({
  cpus: wholeNumber,
  memoryMib: wholeNumber,
  /** Null: the size of the image. */
  diskBytes: nullable(wholeNumber),
});

/** The last failed start of a VM in one cloud. */
export interface CloudFailure {
  cloudId: string;
  /** In a row. */
  times: number;
  /** By the leader's wall clock. */
  retryAtMs: number;
  message: Text;
}

/** The hardware that a claim holds for one entry of the VM's `hostDevices`. */
export interface AssignedDevice {
  name: string;
  members: DeviceGroup["members"];
}

/** One VM's part of a plan. It is stored in the VM's row, so it outlives the certificate. */
export interface VmDecision {
  /** Raft index of the command that carried the decision, and of the view on which it was made. */
  index: number;
  viewIndex: number;
  atMs: number;
  /** Null if no node was suitable. */
  nodeId: string | null;
  score: number | null;
  refused: Record<string, number>;
  /** Best nodes at that moment, at most 5. */
  top: { nodeId: string; score: number }[];
  method: string;
  proven: boolean;
  /** Why the VM was live-migrated, such as `draining n1`. Such a decision records only this, the node and the indexes. */
  moved?: Message;
}

/** How many decisions a VM's row keeps. */
export const MAX_VM_DECISIONS = 3;

/** What the row of a member knows about its service. */
export interface Membership {
  serviceId: string;
  role: string;
  /** That of the role when the VM was created. */
  digest: string;
  /** The last generation of the VM that passed the readiness check. */
  readyGeneration?: number;
  /** Its history may no longer show that. */
  hasRun?: true;
  /** It is from a time when its role had a fixed count. */
  hasData?: true;
  /** Set once it is being removed. From then on, load balancers send it no new connections. */
  leaving?: { sinceMs: number; isDrained?: true };
  /** When the controller asked it to shut down. */
  stoppingSinceMs?: number;
  /** The service's `changedAtMs` when the controller last started it. */
  startedAfterMs?: number;
}

/** The new totals. A field is absent if it is not being raised. */
export interface HotAdd {
  cpus?: number;
  memoryMib?: number;
}

/** A disk, or UEFI or TPM state, that is being copied. */
export interface DiskTransfer {
  target: string;
  /** The row of the new file. It is `making` until the switch, and describes the old file afterwards. */
  copyId: string;
}

/** A move to another pool, or the cold migration of a VM with local disks. */
export interface DiskMove {
  taskId: string;
  /** The generation of the claim that a live move runs under; null if the VM is stopped. */
  generation: number | null;
  /**
   * `copying`: the guest writes to the old files. `switching`: the guest may be paused, and QEMU may have either file open, so it must not run.
   * `resuming`: the rows name the files that QEMU has open. Only a live move has the last two.
   */
  phase: "copying" | "switching" | "resuming";
  /** The targets of the disks whose file the pool has lost, so that the move saves what QEMU holds. Whatever is at their old paths is not the VM's. */
  rescued?: string[];
  copies: DiskTransfer[];
}

export interface GuestAddress {
  mac: string;
  ip: string;
}

/** A request to freeze the guest's file systems. It is committed before the freeze and removed after the thaw. */
export interface QuiesceRequest {
  /** The requesting actor, who alone may thaw early. */
  owner: string;
  /** Wall clock: the time of the request, or of the freeze if that was slow. */
  sinceMs: number;
  forMs: number;
  /** Raft index of the request. */
  index: number;
}

/** A guest from its start to its end, on whichever node it runs. */
export interface Guest {
  /** As last reported by the guest, which is untrusted. Absent if its agent has never responded. */
  addresses?: GuestAddress[];
  /** What a LAN's own DHCP server last assigned to each NIC, as seen by the node. */
  leases?: GuestAddress[];
  quiesced?: QuiesceRequest;
  /**
   * Disk targets and MAC addresses that it was asked to release and still has. QEMU cannot withdraw such a request, and the guest acts on it
   * at the next PCI hot plug or reset.
   */
  pendingUnplugs?: string[];
  /** Disks and NICs of the definition that it has released. */
  detachedDevices?: string[];
  /** If it still powers off soon afterwards, that counts as intended. */
  shutdownTimedOutAtMs?: number;
  /**
   * It was asked to reboot, and has not yet. It does so by powering off, and only the libvirt of this generation knows to start it again. Also set
   * at a handover, if the host's shutdown has asked it to power off.
   */
  rebootRequest?: { generation: number; atMs: number };
  /** The IDs of the disks that only QEMU holds, and that a user has agreed to lose (storage/data-loss.ts). */
  acceptedLosses?: string[];
  /** When its node last refused to stop it, because that would have destroyed an only copy. */
  stopRefusedAtMs?: number;
  /** A recovery has ended its stop or its deletion. It may keep running, but is not started again when its claim ends, unless a user asks for that. */
  staysOff?: true;
  /** What a recovery has ended in the middle. Removed when its node reports the guest. */
  interrupted?: "start" | "disk-switch";
}

export type PciAssignment = Infer<typeof pciAssignmentSchema>;
const pciAssignmentSchema = object({ device: text, address: text });

/** What the hypervisor assigned when the VM last ran. The next start reuses it, because guests name NICs and disks after their PCI addresses. */
export type MachineLayout = Infer<typeof machineLayoutSchema>;
export const machineLayoutSchema = object({
  /** Such as `pc-i440fx-7.2`. */
  machineType: text,
  /** `device` is the driver's own name for it. `address` is `BUS:SLOT.FUNCTION` in hexadecimal, as lspci prints it. */
  addresses: list(pciAssignmentSchema),
});

/** The CPU of a running domain. `model` is `host` if it is passed through, and `features` are those that it has explicitly. */
export type GuestCpu = Infer<typeof guestCpuSchema>;
export const guestCpuSchema = object({ kvm: flag, model: text, features: list(text) });

export type DiskIoError = Infer<typeof diskIoErrorSchema>;
export const diskIoErrorSchema = object({
  /** `io-error` is anything other than a full pool. */
  cause: oneOf("no-space", "io-error"),
  /** Disk targets; empty if the hypervisor did not report them. */
  disks: list(text),
});

/** A disk that a node could not add or grow. */
export const refusedDiskSchema = object({
  target: text,
  /** The size that it has kept. Null: it could not be added. */
  sizeBytes: nullable(wholeNumber),
  reason: text,
});

export type RefusedDisk = Infer<typeof refusedDiskSchema>;

/** Capacity that is kept for a VM's next run. Unlike a claim, it permits nothing, so it has no generation, deadline or proof. */
export interface Booking {
  nodeId: string;
  /** As in `getVmSize`. */
  memoryMib: number;
  cpus: number;
  pinnedCpus?: number[];
  /** Their names, once for each. */
  hostDevices?: string[];
  hugePagesMib?: number;
  /** The node does not suit the VM at present, so the booking does not tie its same-node group there. */
  isRefused?: true;
}
