/** Which changes a hot plug can apply to a running VM. The node follows it, and previews and events predict with it. Pure. */
import { hasVlans } from "../network/vlans.ts";
import { isOwnDisk } from "../volume/own-disk.ts";
import { findHotAdd, withoutLiveFields } from "./hardware.ts";
import { isDeepEqual } from "./validate.ts";
import type { Devices, DiskDefinition, NicDefinition, VmDefinition } from "./vm.ts";

/** Linux brings memory online in blocks of this size, and ignores a module that is not aligned to them. */
export const MEMORY_BLOCK_MIB = 128;

/** Compares two disks with the same target. Limits and the backup setting need no hot plug. */
export function classifyDiskChange(before: DiskDefinition, after: DiskDefinition): "none" | "medium" | "grow" | "restart" {
  const isSame = (other: DiskDefinition): boolean => isDeepEqual(withoutLiveFields(other), withoutLiveFields(after));
  if (isSame(before)) return "none";
  if (before.device === "cdrom" && isDeepEqual(withoutMedium(before), withoutMedium(after))) return "medium";
  return isOwnDisk(after) && after.sizeBytes !== null && isSame({ ...before, sizeBytes: after.sizeBytes }) ? "grow" : "restart";
}

function withoutMedium(drive: DiskDefinition): DiskDefinition {
  return { ...drive, source: "", sourceId: "", pool: "" };
}

type GuestNic = { model: string; slot?: number };

/** @param isReconnected it moves to another bridge or port, so it is replaced in any case */
export function needsRestartForNic(before: GuestNic, after: GuestNic, isReconnected: boolean): boolean {
  return before.slot !== after.slot || (before.model !== after.model && !isReconnected);
}

/**
 * The definition after a hot plug in which the guest and the node cooperate. Where it differs from `wanted`, a restart is needed.
 * @param running has the wanted values of the fields that need no hot plug
 */
export function predictHotplug(running: VmDefinition, wanted: VmDefinition): VmDefinition {
  const left = new Set([...listColdDisks(running, wanted), ...listColdNics(running, wanted)]);
  const added = findHotAdd(running, wanted);
  if ((wanted.memoryMib - running.memoryMib) % MEMORY_BLOCK_MIB !== 0) delete added.memoryMib;
  return { ...running, ...added, ...resolveDevices(running, wanted, left) };
}

function listColdDisks(running: Devices, wanted: Devices): string[] {
  const isFixed = ({ device, bus }: DiskDefinition): boolean => device === "disk" && ["sata", "ide", "nvme"].includes(bus);
  const lacksController = ({ bus }: DiskDefinition): boolean =>
    (bus === "scsi" || bus === "pvscsi") && !running.disks.some((disk) => disk.bus === bus || disk.bus === "pvscsi");
  const removed = running.disks.filter((before) => isFixed(before) && !wanted.disks.some(({ target }) => target === before.target));
  const changed = wanted.disks.filter((after) => {
    const before = running.disks.find(({ target }) => target === after.target);
    // A CD may go into a drive that was emptied, which only the node knows.
    if (before === undefined) return isFixed(after) || (after.device === "disk" && lacksController(after));
    const change = classifyDiskChange(before, after);
    return change === "restart" || (change === "grow" && after.bus === "nvme");
  });
  return [...removed, ...changed].map(diskKey);
}

function listColdNics(running: Devices, wanted: Devices): string[] {
  const getAttachment = (nic: NicDefinition): unknown => hasVlans(nic) || [nic.bridge, nic.ip, nic.target];
  return wanted.nics.flatMap((after) => {
    const before = running.nics.find(({ mac }) => mac === after.mac);
    return before && needsRestartForNic(before, after, !isDeepEqual(getAttachment(before), getAttachment(after))) ? after.mac : [];
  });
}

export const diskKey = ({ target }: DiskDefinition): string => target;
export const nicKey = ({ mac }: NicDefinition): string => mac;

/** The targets and MAC addresses of the devices that are added, removed or changed. */
export function listChangedDeviceKeys(before: Devices, after: Devices): string[] {
  const index = ({ disks, nics }: Devices): Map<string, unknown> =>
    new Map<string, unknown>([...disks.map((disk) => [diskKey(disk), disk] as const), ...nics.map((nic) => [nicKey(nic), nic] as const)]);
  const was = index(before);
  const is = index(after);
  return [...new Set([...was.keys(), ...is.keys()])].filter((key) => !isDeepEqual(was.get(key), is.get(key)));
}

/** @param left the targets and MAC addresses of the devices that stay as they were */
export function resolveDevices(before: Devices, requested: Devices, left: ReadonlySet<string>): Devices {
  // The order matters: the first disk boots and holds the firmware's state, and the first NIC has the default route.
  const mix = <T>(had: readonly T[], wants: readonly T[], keyOf: (device: T) => string): T[] => {
    const devices = wants.filter((device) => !left.has(keyOf(device)));
    for (const [i, device] of had.entries()) if (left.has(keyOf(device))) devices.splice(i, 0, device);
    return devices;
  };
  return { disks: mix(before.disks, requested.disks, diskKey), nics: mix(before.nics, requested.nics, nicKey) };
}
