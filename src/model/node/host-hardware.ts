/** The PCI and USB devices of a host. */
import { type Infer, list, object, text } from "../../base/schema.ts";
import { formatList } from "../../base/text/words.ts";

export interface HostHardware {
  /** `0000:01:00.0` for PCI. For USB, the bus and port: `1-2.3`. */
  address: string;
  /** The bus, vendor and product: `pci:10de:2204`, `usb:046d:c52b`. */
  id: string;
  /** The kind of device: `display`, `network`, `storage`, `bridge`, `hub`… */
  kind: string;
  /** The vendor and product names, if the host knows them. */
  description: string;
  /** The kernel driver that is bound to it; empty if none is. */
  driver: string;
  /** Absent for USB devices, and if the IOMMU is off. */
  iommuGroup?: number;
}

export const PCI_ADDRESS = /^[0-9a-f]{4,8}:[0-9a-f]{2}:[01][0-9a-f]\.[0-7]$/;
export const USB_ADDRESS = /^\d{1,3}-\d{1,3}(?:\.\d{1,3}){0,6}$/;
export const HARDWARE_ID = /^(?:pci|usb):[0-9a-f]{4}:[0-9a-f]{4}$/;

export function isHardwareAddress(word: string): boolean {
  return PCI_ADDRESS.test(word) || USB_ADDRESS.test(word);
}

/** What one VM can get: a USB device, or the PCI devices of one IOMMU group, which the IOMMU cannot isolate from each other. */
export type DeviceGroup = Infer<typeof deviceGroupSchema>;
export const deviceGroupSchema = object({
  members: list(object({ address: text, id: text })),
  /** Why it cannot be passed through; empty if it can. */
  problem: text,
});

/** Every report of the node includes all of them. */
const MAX_GROUPS = 256;
const MAX_GROUP_MEMBERS = 64;
const MAX_PROBLEM_LENGTH = 300;

/** Drops what a hostile node could add to its report. The scheduler scans the groups for every VM, and claims copy their members. */
export function sanitizeDeviceGroups(groups: readonly DeviceGroup[]): DeviceGroup[] {
  const isValid = ({ address, id }: DeviceGroup["members"][number]): boolean => isHardwareAddress(address) && HARDWARE_ID.test(id);
  return groups
    .slice(0, MAX_GROUPS)
    .filter(({ members }) => members.length > 0 && members.length <= MAX_GROUP_MEMBERS && members.every(isValid))
    .map(({ members, problem }) => ({ members, problem: problem.slice(0, MAX_PROBLEM_LENGTH) }));
}

/** @param allowed the IDs and addresses in the node's option `host-devices` */
export function groupAllowedHardware(hardware: readonly HostHardware[], allowed: readonly string[]): DeviceGroup[] {
  const isAllowed = ({ id, address }: HostHardware): boolean => allowed.includes(id) || allowed.includes(address);
  // VFIO leaves bridges with the host, and a hub cannot be passed through.
  const endpoints = hardware.filter(({ kind }) => kind !== "bridge" && kind !== "hub");
  const groups = [...Map.groupBy(endpoints, ({ iommuGroup, address }) => iommuGroup ?? address).values()];
  return groups
    .filter((group) => group.some(isAllowed))
    .slice(0, MAX_GROUPS)
    .map((group) => ({
      members: group.filter(isAllowed).map(({ address, id }) => ({ address, id })),
      problem: checkIsolation(group, isAllowed),
    }));
}

function checkIsolation(group: readonly HostHardware[], isAllowed: (device: HostHardware) => boolean): string {
  const { address, iommuGroup } = group[0]!;
  if (!PCI_ADDRESS.test(address)) return "";
  if (iommuGroup === undefined) return "the IOMMU is off; enable it in the firmware and on the kernel command line";
  const others = group.filter((device) => !isAllowed(device)).map((device) => device.address);
  return others.length === 0 ? "" : `IOMMU group ${iommuGroup} also contains ${formatList(others)}, which the node does not allow`;
}
