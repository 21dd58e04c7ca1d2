/** Block devices of a node that VMs use as disks (docs/design/hypervisors.md). Pure. */
import type { Node } from "../node/node.ts";
import type { DiskDefinition, VmDefinition } from "../vm/vm.ts";

/** Such a disk is used in place, and has neither a pool nor a volume. */
export function isHostDisk({ source }: Pick<DiskDefinition, "source">): boolean {
  return source?.startsWith("/dev/") === true;
}

export function isDevicePath(path: string): boolean {
  return path.length <= 255 && /^\/dev(?:\/\w[\w.:+@=-]*)+$/.test(path);
}

/** The paths of the host block devices that a VM uses. */
export function listHostDisks({ disks }: Pick<VmDefinition, "disks">): string[] {
  return disks.filter(isHostDisk).flatMap(({ source }) => source ?? []);
}

export function offersHostDisk(node: Node | undefined, path: string): boolean {
  return node?.info?.blockDevices?.some((offered) => offered.path === path) === true;
}

/** Whether two kernel names, such as /dev/sdb and /dev/sdb1, share any blocks. */
export function devicesOverlap(a: string, b: string): boolean {
  const [disk, part] = a.length <= b.length ? [a, b] : [b, a];
  return a === b || (part.startsWith(disk) && (/\d$/.test(disk) ? /^p\d+$/ : /^\d+$/).test(part.slice(disk.length)));
}

/** Why the cluster storage must not erase the device with this kernel name, or null. */
export function checkErasable(node: Node | undefined, device: string): string | null {
  const isReserved = node?.info?.blockDevices?.some((offered) => offered.path === device || devicesOverlap(offered.device, device));
  return isReserved === true ? "it is reserved for VMs by the node's option `--block-devices`" : null;
}

/** Names what `findLocalPool` found: `pool default` or `host block device /dev/sdb`. */
export function describeLocalStorage(name: string): string {
  return `${isHostDisk({ source: name }) ? "host block device" : "pool"} ${name}`;
}

/** Names such as /dev/sdb can mean another disk after the host was reinstalled. */
export function isStableDevicePath(path: string): boolean {
  return /^\/dev\/disk\/by-(?:id|uuid|partuuid)\//.test(path);
}
