/** What a running VM's hardware allows: hot-add of vCPUs and memory, live changes of limits, and saving its state. */
import type { Devices, DiskDefinition, VmDefinition } from "./vm.ts";
import type { HotAdd } from "./records.ts";
import { hasVlans, pickVlans } from "../network/vlans.ts";

export const HOT_ADD_FIELDS = ["cpus", "memoryMib"] as const;

/** The increases that fit within the maximums with which the VM was started. Anything else needs a restart. */
export function findHotAdd(running: VmDefinition, wanted: HotAdd): HotAdd {
  const { cpus = 0, memoryMib = 0 } = wanted;
  return {
    ...(cpus > running.cpus && cpus <= (running.maxCpus ?? 0) && { cpus }),
    ...(memoryMib > running.memoryMib && memoryMib <= (running.maxMemoryMib ?? 0) && { memoryMib }),
  };
}

/** Allowed addresses only change the node's rules, so they need no hot plug. */
export function applyAllowedAddresses(running: Devices["nics"], wanted: Devices["nics"]): Devices["nics"] {
  return running.map((nic) => {
    const { allowedAddresses: _, ...rest } = nic;
    const { allowedAddresses } = wanted.find(({ mac, network }) => mac === nic.mac && network === nic.network) ?? nic;
    return allowedAddresses === undefined ? rest : { ...rest, allowedAddresses };
  });
}

/** A NIC that has VLANs gets others without a hot plug. Its first VLAN, or the removal of its last, replaces its interface on the node. */
export function applyVlans(running: Devices["nics"], wanted: Devices["nics"]): Devices["nics"] {
  return running.map((nic) => {
    const after = wanted.find(({ mac, bridge }) => mac === nic.mac && bridge === nic.bridge);
    const { vlan: _vlan, trunks: _trunks, ...rest } = nic;
    return after !== undefined && hasVlans(nic) && hasVlans(after) ? { ...rest, ...pickVlans(after) } : nic;
  });
}

/** The running disks or NICs with the limits that are wanted for them. The node enforces limits without a hot plug. */
export function applyLimits<T extends Devices["disks" | "nics"][number]>(running: T[], wanted: T[]): T[] {
  const keyOf = (device: Devices["disks" | "nics"][number]): string => ("mac" in device ? device.mac : device.target);
  return running.map((device) => {
    const { limits } = wanted.find((one) => keyOf(one) === keyOf(device)) ?? device;
    // A disk keeps its bus until the restart.
    if (limits === device.limits || ("bus" in device && device.bus === "nvme")) return device;
    return { ...withoutLimits(device), ...(limits && { limits }) } as T;
  });
}

/** The running disks with all that can change without a hot plug. */
export function applyLiveDiskFields(running: DiskDefinition[], wanted: DiskDefinition[]): DiskDefinition[] {
  return applyLimits(running, wanted).map((disk) => {
    const isSame = ({ target, source, volumeId }: DiskDefinition): boolean =>
      target === disk.target && source === disk.source && volumeId === disk.volumeId;
    const { backup } = wanted.find(isSame) ?? disk;
    const { backup: before, ...rest } = disk;
    return backup === before ? disk : { ...rest, ...(backup !== undefined && { backup }) };
  });
}

export function withoutLiveFields({ backup: _, ...disk }: DiskDefinition): Omit<DiskDefinition, "backup" | "limits"> {
  return withoutLimits(disk);
}

function withoutLimits<T extends { limits?: unknown }>({ limits: _, ...device }: T): Omit<T, "limits"> {
  return device;
}

/** Why the running VM can be neither live-migrated nor suspended, or null. */
export function findUnsavableDevice({ disks }: Devices): string | null {
  const disk = disks.find(({ bus }) => bus === "nvme");
  return disk === undefined ? null : `QEMU cannot save the state of its NVMe disk ${disk.target}`;
}

/**
 * Definition fields that let Windows install with only its built-in drivers, which do not include virtio. Windows 11 also requires secure boot
 * and a TPM.
 */
export const WINDOWS_PRESET = {
  machine: { os: "windows", firmware: "uefi-secure", tpm: true, clock: "local" },
  disk: { bus: "sata" },
  nic: { model: "e1000e" },
  /** The minimum requirements of Windows 11. */
  least: { memoryMib: 4_096, diskBytes: 64 * 2 ** 30 },
} as const;
