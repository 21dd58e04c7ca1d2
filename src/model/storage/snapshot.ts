/** Snapshots and templates. Each owns complete copies of its disks, so it depends on neither its source nor another snapshot. Pure. */
import type { MachineLayout } from "../vm/machine-layout.ts";
import type { Vm, VmDefinition } from "../vm/vm.ts";

/** What a VM's row adds to its definition, so that the guest keeps the same virtual hardware. */
export interface Machine extends Pick<Vm, "hardware" | "singleSocket"> {
  layout?: MachineLayout;
}

/** Everything besides its disks that is needed to rebuild a VM. */
export interface VmConfig extends Machine {
  definition: VmDefinition;
}

/**
 * The state of a guest's file systems in a copy. `stopped`: no guest was using the disks. `quiesced`: the guest agent had flushed and frozen
 * them. `crash`: as after a power failure.
 */
export type CopyConsistency = "stopped" | "quiesced" | "crash";

export interface SnapshotDisk {
  /** `vda`, or one of the NVRAM targets (nvram.ts). Empty in a volume's snapshot. */
  target: string;
  /** The copy. Its row has `snapshotId`. */
  volumeId: string;
  /** The volume that was copied. It may no longer exist. */
  sourceVolumeId: string;
}

export interface Snapshot {
  id: string;
  /** Unique for its source. A template's name is unique in the cluster. */
  name: string;
  kind: "vm" | "volume" | "template";
  /** The VM or volume that was copied, with its name at that time. It may no longer exist. */
  source: { id: string; name: string };
  vdc: string;
  description: string;
  /** Null in a volume's snapshot. */
  config: VmConfig | null;
  disks: SnapshotDisk[];
  /** `making`: its disks are being copied, and the row is deleted if that fails. */
  state: "making" | "ready";
  /** Null until it is ready. */
  consistency: CopyConsistency | null;
  /** It holds what a rollback or restore replaced, and is deleted `trash.keepMs` after `createdAtMs`. */
  inTrash?: true;
  createdAtMs: number;
  createdBy: string;
  revision: number;
}

/** The configuration that the VM is running with, or would start with if it is stopped. */
export function toVmConfig(vm: Vm): VmConfig {
  return { definition: vm.definition, ...toMachine(vm) };
}

export function toMachine({ hardware, singleSocket, layout }: Machine): Machine {
  return {
    ...(hardware !== undefined && { hardware }),
    ...(singleSocket !== undefined && { singleSocket }),
    ...(layout !== undefined && { layout: { machineType: layout.machineType, addresses: layout.addresses } }),
  };
}
