/** Diffs a running domain's disks and NICs against its row. Pure, so crash-safe. Unknown devices, such as the seed, are kept. */
import type { DomainDevices, NicAttachment } from "../../hypervisor/driver.ts";
import { classifyDiskChange, needsRestartForNic } from "../../model/vm/hotplug.ts";
import type { DiskDefinition, NicDefinition, Vm } from "../../model/vm/vm.ts";
import { getGuest } from "../../model/vm/guest.ts";

export interface DeviceChanges {
  /** Targets of disks to remove, and of drives to eject. */
  removedDisks: string[];
  /** MAC addresses. */
  removedNics: string[];
  grownDisks: { target: string; sizeBytes: number }[];
  /** Includes media for existing drives. */
  addedDisks: DiskDefinition[];
  addedNics: NicAttachment[];
  /** Targets of disks and MAC addresses of NICs whose change takes effect at the next start. */
  left: string[];
}

/** @param attachmentOf how the node connects a NIC */
export function diffDevices(
  vm: Pick<Vm, "definition" | "plugging">,
  has: DomainDevices,
  attachmentOf: (nic: NicDefinition) => NicAttachment,
): DeviceChanges {
  const { definition, plugging: desired = definition } = vm;
  const changes: DeviceChanges = { removedDisks: [], removedNics: [], grownDisks: [], addedDisks: [], addedNics: [], left: [] };
  for (const { target } of definition.disks)
    if (has.disks.includes(target) && !desired.disks.some((disk) => disk.target === target)) changes.removedDisks.push(target);
  for (const disk of desired.disks) {
    const { target, sizeBytes } = disk;
    const before = definition.disks.find((one) => one.target === target);
    const change = before === undefined ? "none" : classifyDiskChange(before, disk);
    if (!has.disks.includes(target) || change === "medium") changes.addedDisks.push(disk);
    else if (change === "grow") changes.grownDisks.push({ target, sizeBytes: sizeBytes! });
    else if (change === "restart") changes.left.push(target);
  }
  const wanted = desired.nics.map(attachmentOf);
  const isThere = (nic: NicAttachment): boolean =>
    has.nics.some(({ mac, bridge, port }) => mac === nic.mac && bridge === nic.bridge && (nic.port === undefined || nic.port === port));
  for (const before of definition.nics) {
    const { mac } = before;
    if (!has.nics.some((nic) => nic.mac === mac)) continue;
    const after = wanted.find((nic) => nic.mac === mac);
    if (after !== undefined && needsRestartForNic(before, after, !isThere(after))) changes.left.push(mac);
    else if (after === undefined || !isThere(after)) changes.removedNics.push(mac);
  }
  changes.addedNics.push(...wanted.filter((nic) => !isThere(nic)));
  return changes;
}

/** What a change of devices means for unplug requests, which QEMU cannot withdraw. */
export interface UnplugPlan {
  /** Devices that the guest has been asked to release although the VM is to keep them. Any PCI hot plug or unplug would make it release them. */
  endangered: string[];
  /** Devices that must not be plugged or unplugged now, because of `endangered`. */
  blocked: string[];
  /** All requests that are outstanding once the guest has been asked for the other removals. */
  pending: string[];
}

export function planUnplugs(vm: Pick<Vm, "definition" | "claim">, has: DomainDevices, changes: DeviceChanges): UnplugPlan {
  const isPci = ({ bus }: DiskDefinition): boolean => bus === "virtio";
  const removedDisks = vm.definition.disks.filter((disk) => isPci(disk) && changes.removedDisks.includes(disk.target));
  const removed = [...removedDisks.map(({ target }) => target), ...changes.removedNics];
  const earlier = filterAttached(getGuest(vm).pendingUnplugs ?? [], has);
  const endangered = earlier.filter((name) => !removed.includes(name));
  if (endangered.length === 0) return { endangered, blocked: [], pending: removed };
  const added = [...changes.addedDisks.filter(isPci).map(({ target }) => target), ...changes.addedNics.map(({ mac }) => mac)];
  return { endangered, blocked: [...new Set([...removed, ...added])], pending: earlier };
}

/** @param names disk targets and MAC addresses */
export function filterAttached(names: readonly string[], has: DomainDevices): string[] {
  return names.filter((name) => has.disks.includes(name) || has.nics.some(({ mac }) => mac === name));
}
