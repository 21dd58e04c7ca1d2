/** Host block devices. The node's own option decides which ones VMs may use, whatever the cluster's state says. */
import { readFile, realpath, stat } from "node:fs/promises";
import { basename } from "node:path";
import { openExclusively } from "../../../base/files/open-device.ts";
import { invalid } from "../../../base/errors.ts";
import { ANY_ERRNO, ignore } from "../../../base/failures.ts";
import type { DiskAttachment } from "../../../hypervisor/driver.ts";
import type { NodeInfo } from "../../../model/node/node.ts";
import { devicesOverlap } from "../../../model/volume/host-disk.ts";
import type { View } from "../../../model/view.ts";
import type { DiskDefinition } from "../../../model/vm/vm.ts";
import { readOsdUuid } from "../../ceph/disks.ts";

type OfferedDevices = NonNullable<NodeInfo["blockDevices"]>;

/**
 * The cluster keeps two VMs from writing to the same path, so a second name for the same blocks is left out.
 * @param option the value of `--block-devices`
 */
export async function listOfferedDevices(option: string): Promise<OfferedDevices> {
  const offered: OfferedDevices = [];
  for (const path of option.split(",").filter((one) => one !== "")) {
    if ((await stat(path).catch(ignore(ANY_ERRNO)))?.isBlockDevice() !== true) continue;
    const device = await realpath(path);
    if (!offered.some((other) => devicesOverlap(other.device, device))) offered.push({ path, device });
  }
  return offered;
}

/** Whether guests may use any part of this device. Their data need not have a signature, so it can look empty. */
export async function isOffered(option: string, path: string): Promise<boolean> {
  const real = await realpath(path).catch(ignore("ENOENT", path));
  return (await listOfferedDevices(option)).some(({ device }) => devicesOverlap(device, real));
}

/** sysfs counts in sectors of 512 bytes, whatever the device's own are. */
export async function readDeviceBytes(path: string): Promise<number> {
  return 512 * Number(await readFile(`/sys/class/block/${basename(await realpath(path))}/size`, "utf8"));
}

export interface HostDiskOptions {
  /** The node's option `--block-devices`. */
  blockDevices?: string;
  cephDisks?: View["cephDisks"];
}

export async function attachHostDisk(
  disk: DiskDefinition,
  { blockDevices = "", cephDisks }: HostDiskOptions,
): Promise<DiskAttachment["source"]> {
  const { source, target } = disk;
  const refuse = (why: string, hint: string): Error => invalid(`disks[${target}].source`, `cannot use ${source}: ${why}`, hint);
  const path = (await listOfferedDevices(blockDevices)).find((offered) => offered.path === source)?.path;
  if (path === undefined) throw refuse("this node does not offer it", "check the device, and the node's option `--block-devices`");
  // Nothing holds such a disk while its daemon is down, and names like /dev/sdb change at a reboot.
  if (cephDisks?.has((await readOsdUuid(path)) ?? "") === true)
    throw refuse("it belongs to the cluster storage", "name the intended device by its path in /dev/disk/by-id");
  try {
    // This fails if the device or one of its partitions is mounted, or belongs to LVM, a RAID array or the cluster storage.
    await (await openExclusively(path)).close();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EBUSY") throw refuse("the host is using it", `find out what with \`lsblk ${path}\``);
    throw error;
  }
  return { kind: "block", path, format: "raw" };
}
