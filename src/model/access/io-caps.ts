/** A vdc's caps on the I/O of each disk and NIC. The node applies them on top of a VM's own limits, so no way to define a VM can lift them. */
import { type Infer, object, optional, wholeNumber } from "../../base/schema.ts";
import type { View } from "../view.ts";
import { DEFAULT_VDC, type DiskLimits, type NicLimits, type Vm } from "../vm/vm.ts";

export const ioCapsSchema = object({
  diskIops: optional(wholeNumber),
  /** Per second. */
  diskBandwidthBytes: optional(wholeNumber),
  /** In each direction. */
  nicMbps: optional(wholeNumber),
});

export type IoCaps = Infer<typeof ioCapsSchema>;

export function findIoCaps({ vdcs }: Pick<View, "vdcs">, { definition }: Pick<Vm, "definition">): IoCaps {
  return vdcs.get(definition.vdc ?? DEFAULT_VDC)?.ioCaps ?? {};
}

export function hasDiskCaps({ diskIops, diskBandwidthBytes }: IoCaps = {}): boolean {
  return diskIops !== undefined || diskBandwidthBytes !== undefined;
}

/** QEMU cannot limit an NVMe disk. */
export function capDisks<T extends { device: string; bus: string; limits?: DiskLimits }>(disks: readonly T[], caps: IoCaps): T[] {
  const isCapped = ({ device, bus }: T): boolean => hasDiskCaps(caps) && device === "disk" && bus !== "nvme";
  return disks.map((disk) => (isCapped(disk) ? { ...disk, limits: capDiskLimits(disk.limits, caps) } : disk));
}

function capDiskLimits(own: DiskLimits = {}, { diskIops, diskBandwidthBytes }: IoCaps): DiskLimits {
  const limits = { ...own };
  for (const [cap, total, read, write] of [
    [diskIops, "iops", "readIops", "writeIops"],
    [diskBandwidthBytes, "bandwidthBytes", "readBandwidthBytes", "writeBandwidthBytes"],
  ] as const) {
    const reads = own[read] ?? Infinity;
    const writes = own[write] ?? Infinity;
    if (cap === undefined || reads + writes <= cap) continue;
    // QEMU takes either a total or separate limits.
    if (Math.min(reads, writes) === Infinity) limits[total] = Math.min(own[total] ?? cap, cap);
    else {
      const lower = Math.min(reads, writes, Math.ceil(cap / 2));
      const higher = Math.max(1, cap - lower);
      [limits[read], limits[write]] = reads <= writes ? [lower, higher] : [higher, lower];
    }
  }
  return limits;
}

export function capNicLimits(own: NicLimits = {}, cap: number): NicLimits {
  return { inboundMbps: Math.min(own.inboundMbps ?? cap, cap), outboundMbps: Math.min(own.outboundMbps ?? cap, cap) };
}
