/** Validates the CPU topology, hot-add maximums, rate limits and NIC placement of a VM definition. */
import type { Violation } from "../../base/errors.ts";
import { toYamlKey } from "../../base/text/input-shape.ts";
import { formatMib } from "../../base/units.ts";
import type { ReceivedDefinition } from "./definition-format.ts";
import { validateDiskSize } from "./disk-types.ts";
import { DEFAULT_HYPERVISOR, MAX_HOTPLUG_CPUS } from "./fields.ts";
import { isQ35, LATEST_MACHINE_TYPE } from "./machine-layout.ts";
import { quote, type Validator } from "./validator.ts";
import type { DiskDefinition, NicDefinition, VmDefinition } from "./vm.ts";
import { isValidSerial, SEED_TARGET } from "../volume/disk.ts";

/** PCIe has 13 bits for the physical slot number. */
const MAX_SLOT = 8_191;
/** QEMU's CPU models have 40 address bits. Memory slots, PCI devices and AMD's reserved range take the rest of that 1 TiB. */
const MAX_ADDRESSABLE_MIB = 960 * 1_024;
const LIMIT_RANGES = {
  iops: [1, 10_000_000, "a number of operations per second"],
  bandwidth: [2 ** 16, 2 ** 40, "a number of bytes per second"],
  mbps: [1, 100_000, "a number of Mbit/s"],
} as const;

type DiskInput = ReceivedDefinition["disks"][number];
type NicInput = ReceivedDefinition["nics"][number];

export function validateDiskSerial({ serial, bus }: DiskInput, field: string, errors: Validator): Pick<DiskDefinition, "serial"> {
  const rule = "up to 20 letters, digits, dots, dashes or underscores, or 36 on a SCSI bus";
  if (serial !== "" && !isValidSerial(serial, bus)) errors.add(`${field}.serial`, `expected ${rule}, not ${quote(serial)}`);
  return serial === "" ? {} : { serial };
}

export function validateDiskLimits({ limits, bus, device }: DiskInput, field: string, errors: Validator): Pick<DiskDefinition, "limits"> {
  const set = validateLimits(limits, `${field}.limits`, errors);
  if (set === null) return {};
  const hasBoth = (total?: number, read?: number, write?: number): boolean => total !== undefined && (read ?? write) !== undefined;
  if (hasBoth(set.iops, set.readIops, set.writeIops)) errors.add(`${field}.limits.iops`, "cannot be combined with read-iops or write-iops");
  if (hasBoth(set.bandwidthBytes, set.readBandwidthBytes, set.writeBandwidthBytes))
    errors.add(`${field}.limits.bandwidth`, "cannot be combined with read-bandwidth or write-bandwidth");
  if (bus === "nvme" || device === "cdrom") errors.add(`${field}.limits`, "not supported for NVMe disks and CD-ROM drives");
  return { limits: set };
}

export function validateNicHardware(nic: NicInput, field: string, errors: Validator): Pick<NicDefinition, "slot" | "target" | "limits"> {
  const limits = validateLimits(nic.limits, `${field}.limits`, errors);
  // A reserved prefix keeps the name apart from the host's own interfaces, which libvirt would take over, and from libvirt's and roost's.
  if (nic.target !== "" && !/^(?:tap|vm-)[A-Za-z0-9_-]{1,12}$/.test(nic.target))
    errors.add(`${field}.target`, `expected up to 15 letters, digits or dashes that start with tap or vm-, not ${quote(nic.target)}`);
  if (nic.target !== "" && (nic.network !== "" || nic.bridge === ""))
    errors.add(
      `${field}.target`,
      "requires `bridge`; on a virtual network, roost names the interface, because its security rules match that name",
    );
  return {
    ...(nic.slot !== 0 && { slot: errors.integer(`${field}.slot`, nic.slot, 1, MAX_SLOT, "a PCI slot number") }),
    ...(nic.target !== "" && { target: nic.target }),
    ...(limits !== null && { limits }),
  };
}

/** Returns the limits that are set, or null if there are none. */
function validateLimits<T extends object>(limits: T | null, field: string, errors: Validator): Partial<T> | null {
  const set = Object.entries(limits ?? {}).filter(([, value]) => value !== 0);
  for (const [name, value] of set) {
    const [min, max, what] = LIMIT_RANGES[name.endsWith("Bytes") ? "bandwidth" : name.endsWith("Mbps") ? "mbps" : "iops"];
    errors.integer(`${field}.${toYamlKey(name)}`, Number(value), min, max, what);
  }
  return set.length === 0 ? null : (Object.fromEntries(set) as Partial<T>);
}

/** Checks the fields that depend on each other. */
export function validateHardware(definition: VmDefinition, errors: Validator): void {
  const { arch, cpus, maxCpus, sockets = 1, threads = 1, memoryMib, maxMemoryMib, disks, nics } = definition;
  const total = `${maxCpus === undefined ? "cpus" : "max-cpus"} (${maxCpus ?? cpus})`;
  if ((maxCpus ?? cpus) % sockets !== 0) errors.add("sockets", `expected a number that divides evenly into ${total}, not ${sockets}`);
  else if ((maxCpus ?? cpus) % (sockets * threads) !== 0)
    errors.add("threads", `expected sockets times threads to divide evenly into ${total}, not ${sockets * threads}`);
  if (maxCpus !== undefined && maxCpus < cpus) errors.add("max-cpus", `expected at least cpus (${cpus}), not ${maxCpus}`);
  if (maxCpus !== undefined && definition.cpuPinning) errors.add("max-cpus", "cannot be combined with `cpu-pinning`");
  if (maxMemoryMib !== undefined && maxMemoryMib < memoryMib)
    errors.add("max-memory", `expected at least memory (${formatMib(memoryMib)}), not ${formatMib(maxMemoryMib)}`);
  for (const field of ["maxCpus", "maxMemoryMib", "smbiosUuid"] as const)
    if (definition[field] !== undefined && arch !== "x86_64") errors.add(toYamlKey(field), `only supported on x86_64, not on ${arch}`);
  if (definition.hugePages === true && memoryMib % 2 !== 0) errors.add("memory", "expected a multiple of 2 MiB for huge pages");
  if (definition.guestNuma === true && memoryMib < 2 * sockets) errors.add("memory", "expected at least 2 MiB for each NUMA node");
  disks.forEach(({ bus, device, readonly, serial }, i) => {
    const first = disks.findIndex((other) => other.serial === serial);
    if (serial !== undefined && first < i) errors.add(`disks[${i}].serial`, `${serial} is already used by disks[${first}]`);
    if (bus === "nvme" && (device !== "disk" || readonly)) errors.add(`disks[${i}].bus`, "nvme is only available for writable disks");
  });
  const pvscsi = disks.findIndex(({ bus }) => bus === "pvscsi");
  if (pvscsi >= 0 && disks.some(({ bus }) => bus === "scsi"))
    errors.add(`disks[${pvscsi}].bus`, "pvscsi cannot be combined with scsi, because a VM has one SCSI controller");
  if (definition.firmware !== undefined && disks.length > 0 && disks.every(({ bus }) => bus === "pvscsi"))
    errors.add("disks[0].bus", "UEFI firmware cannot boot from pvscsi; use sata, scsi or virtio for the boot disk");
  nics.forEach((nic, i) => {
    for (const key of ["slot", "target"] as const) {
      const first = nics.findIndex((other) => other[key] === nic[key]);
      if (nic[key] !== undefined && first < i) errors.add(`nics[${i}].${key}`, `${nic[key]} is already used by nics[${first}]`);
    }
  });
  validateSlots(definition, errors);
  validateDrives(definition, errors);
}

/** What QEMU refuses on the PC machines that roost builds. An adopted VM, a plugin or a cloud may allow more. */
export function validateMachineLimits(definition: VmDefinition): Violation[] {
  const { hypervisor = DEFAULT_HYPERVISOR, arch, cpu, cpus, memoryMib, maxMemoryMib, machineType = "" } = definition;
  if (hypervisor !== DEFAULT_HYPERVISOR || arch !== "x86_64") return [];
  const violations: Violation[] = [];
  if (cpus > MAX_HOTPLUG_CPUS) violations.push({ field: "cpus", message: `expected at most ${MAX_HOTPLUG_CPUS}, not ${cpus}` });
  if ((maxMemoryMib ?? memoryMib) > MAX_ADDRESSABLE_MIB && cpu?.model !== "host") {
    const message = `expected at most ${formatMib(MAX_ADDRESSABLE_MIB)}, because only the CPU model \`host\` can address more`;
    violations.push({ field: maxMemoryMib === undefined ? "memory" : "max-memory", message });
  }
  if (/^pc-\w+-(?:1\.\d|2\.[0-4])$/.test(machineType))
    violations.push({ field: "machine-type", message: "expected version 2.5 or later, which the VM generation ID needs" });
  return violations;
}

/** The node would refuse these only at the VM's next start, which may be a failover. */
function validateDrives(definition: VmDefinition, errors: Validator): void {
  const { disks, context } = definition;
  for (const [i, disk] of disks.entries()) {
    const { bus, device, target, serial } = disk;
    validateDiskSize(disk, `disks[${i}]`, errors);
    const notReadonly = checkReadonly(definition, disk);
    if (notReadonly !== null) errors.add(`disks[${i}].readonly`, notReadonly);
    if (bus === "ide" && /[e-z]$/.test(target))
      errors.add(`disks[${i}].bus`, `ide has only the positions a to d, so ${target} does not fit; use sata`);
    if (device === "floppy" && serial !== undefined) errors.add(`disks[${i}].serial`, "not supported for a floppy");
    if (target === SEED_TARGET && context !== undefined) errors.add(`disks[${i}].target`, `${target} is reserved for the cloud-init seed`);
  }
}

/** Why a read-only disk cannot be that, or null. */
export function checkReadonly({ hypervisor = DEFAULT_HYPERVISOR }: VmDefinition, { readonly, device, bus }: DiskDefinition): string | null {
  const isUnsupported = readonly && device === "disk" && (bus === "sata" || bus === "ide") && hypervisor === DEFAULT_HYPERVISOR;
  return isUnsupported ? `not supported for a hard disk on the ${bus} bus; use virtio or scsi` : null;
}

/** Slot numbers belong to PCIe root ports, which only the q35 machine has. */
function validateSlots({ arch, disks, nics, machineType = LATEST_MACHINE_TYPE }: VmDefinition, errors: Validator): void {
  const index = nics.findIndex(({ slot }) => slot !== undefined);
  if (index < 0) return;
  const field = `nics[${index}].slot`;
  if (arch !== "x86_64") errors.add(field, `only supported on x86_64, not on ${arch}`);
  if (machineType !== LATEST_MACHINE_TYPE && !isQ35(machineType)) errors.add(field, "requires a q35 machine type, such as pc-q35-7.2");
  if (disks.some(({ bus }) => bus === "ide")) errors.add(field, "requires the q35 machine, which has no IDE bus; use sata for the disks");
}
