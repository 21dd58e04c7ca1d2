/** A VM's disk as pools, hypervisors and guests see it: its address, its cache mode and its serial number. */
import type { DiskDefinition } from "../vm/vm.ts";

/** Where a disk's bytes are, in words that pools and hypervisors share. */
export type DiskAddress = FileAddress | BlockAddress | NetworkAddress;

/** A file that this node sees. The path is absolute, without links. */
export interface FileAddress {
  kind: "file";
  path: string;
}

/** A device of this node: a logical volume, or a LUN that the host itself is logged in to. */
export interface BlockAddress {
  kind: "block";
  path: string;
}

/** The VM's own process speaks to the storage, and the host has no device of it. */
export interface NetworkAddress {
  kind: "network";
  protocol: "rbd" | "iscsi";
  /** `pool/image` of RBD, `target IQN/LUN` of iSCSI. */
  name: string;
  hosts: { name: string; port: number }[];
  /** Who logs in. The secret is one that the hypervisor knows by its id (a UUID). */
  auth?: { user: string; secretId: string };
  /** Of iSCSI: the IQN that the VM's process logs in as. */
  initiator?: string;
}

/** For people. */
export function formatDiskAddress(address: DiskAddress): string {
  return address.kind === "network" ? `${address.protocol}:${address.name}` : address.path;
}

/** What a dead node still had in its page cache would be written after the next owner began: none, where a second node can open the disk. */
export function getCacheMode(disk: Pick<DiskDefinition, "cache">, pool: { shared: boolean }): DiskDefinition["cache"] {
  return disk.cache === "default" && pool.shared ? "none" : disk.cache;
}

// How a guest tells its virtio disks apart. It names them vda, vdb and so on by the order in which it finds them, so its vdb may be roost's vdc.

/** @param target the disk's name in roost: `vdb` */
export function diskSerial(target: string): string {
  return `roost-${target}`;
}

/** The link that udev makes of the serial number in a Linux guest. */
export function guestDiskPath(target: string): string {
  return `/dev/disk/by-id/virtio-${diskSerial(target)}`;
}
