/** A VM's disk as pools, hypervisors and guests see it: its address and its serial number. */

/** A disk's location, in terms shared by pools and hypervisors. */
export type DiskAddress = FileAddress | BlockAddress | NetworkAddress | NbdAddress;

/** A file on this node. The path is absolute, with symlinks resolved. */
export interface FileAddress {
  kind: "file";
  path: string;
}

/** A device of this node: a logical volume, or a LUN that the host itself is logged in to. */
export interface BlockAddress {
  kind: "block";
  path: string;
}

/** QEMU connects to the storage directly, without a device on the host. */
export interface NetworkAddress {
  kind: "network";
  protocol: "rbd" | "iscsi";
  /** `pool/image` or `pool/image@snapshot` of RBD, `target IQN/LUN` of iSCSI. */
  name: string;
  hosts: { name: string; port: number }[];
  /**
   * Credentials. `secretPath` is a file that only the agent can read, with the cephx key in base64 or the CHAP password (no newline). Addresses are logged, so
   * they never contain the secret itself. `secretId` is the UUID under which the hypervisor stores it.
   */
  auth?: { user: string; secretId: string; secretPath: string };
  /** For iSCSI: the initiator IQN. */
  initiator?: string;
}

/** An export of an NBD server on this node. It presents the guest's view of a disk, whatever the format behind it. */
export interface NbdAddress {
  kind: "nbd";
  socketPath: string;
  exportName: string;
}

/** In the URI format that QEMU's tools accept. */
export function formatNbdUri({ socketPath, exportName }: NbdAddress): string {
  return `nbd+unix:///${encodeURIComponent(exportName)}?socket=${socketPath}`;
}

export function formatDiskAddress(address: DiskAddress): string {
  if (address.kind === "nbd") return formatNbdUri(address);
  return address.kind === "network" ? `${address.protocol}:${address.name}` : address.path;
}

/** @param address as `formatDiskAddress` gives it */
export function isDevicePath(address: string): boolean {
  return /^\/dev\/(?!shm\/)/.test(address);
}

/** The files of this node that a program needs in order to open the disk. */
export function listLocalPaths(volume: DiskAddress): string[] {
  if (volume.kind === "network") return volume.auth === undefined ? [] : [volume.auth.secretPath];
  return [volume.kind === "nbd" ? volume.socketPath : volume.path];
}

// Serial numbers identify virtio disks to the guest. It names them in discovery order, so its vdb may be roost's vdc.

type NamedDisk = { target: string; serial?: string };

export function diskSerial({ target, serial }: NamedDisk): string {
  return serial || `roost-${target}`;
}

/** The symlink that udev derives from the serial number in a Linux guest. */
export function guestDiskPath(disk: NamedDisk): string {
  return `/dev/disk/by-id/virtio-${diskSerial(disk)}`;
}

/** QEMU would cut off a longer one. */
export function isValidSerial(serial: string, bus: string): boolean {
  return /^[\w.-]+$/.test(serial) && serial.length <= (bus.endsWith("scsi") ? 36 : 20);
}

/** Of the cloud-init disk. The last target, so that disks added later cannot displace it. Virtio, because Debian's cloud kernel lacks SATA and IDE. */
export const SEED_TARGET = "vdz";
