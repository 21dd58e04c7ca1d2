/** How a guest tells its virtio disks apart. It names them vda, vdb and so on by the order in which it finds them, so its vdb may be roost's vdc. */

/** @param target the disk's name in roost: `vdb` */
export function diskSerial(target: string): string {
  return `roost-${target}`;
}

/** The link that udev makes of the serial number in a Linux guest. */
export function guestDiskPath(target: string): string {
  return `/dev/disk/by-id/virtio-${diskSerial(target)}`;
}
