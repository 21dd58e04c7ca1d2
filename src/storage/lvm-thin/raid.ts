/**
 * The LVM RAID below a thin pool. LVM calls a thin pool `partial` as soon as one of its disks is missing, whether or not the others have all of
 * its data, and then activates its volumes only if it is forced to.
 */
import type { VolumeGroup } from "../lvm/volume-group.ts";

/** `degraded`: all data is there, with less redundancy than it should have. `lost`: some data may be missing. */
export type RaidHealth = "healthy" | "degraded" | "lost";

export async function readRaidHealth(group: Pick<VolumeGroup, "name" | "report">, thinPool: string): Promise<RaidHealth> {
  const rows = await group.report("lv", ["lv_name", "segtype", "lv_health_status"], "--all", group.name);
  // Hidden volumes are listed in brackets.
  const volumes = new Map(rows.map((row) => [row.lv_name.replaceAll(/[[\]]/g, ""), row]));
  const judge = (name: string): RaidHealth => {
    const volume = volumes.get(name);
    if (volume === undefined) return "lost";
    if (volume.lv_health_status !== "partial") return /needed/.test(volume.lv_health_status) ? "degraded" : "healthy";
    const images = [...volumes.keys()].filter((other) => other.startsWith(`${name}_rimage_`) && /_rimage_\d+$/.test(other));
    const isIntact = (part: string): boolean => volumes.has(part) && volumes.get(part)!.lv_health_status !== "partial";
    const failed = images.filter((image) => !isIntact(image) || !isIntact(image.replace(/_rimage_(?=\d+$)/, "_rmeta_")));
    const numbers = failed.map((image) => Number(image.slice(image.lastIndexOf("_") + 1)));
    return failed.length > 0 && hasAllData(volume.segtype, images.length, numbers) ? "degraded" : "lost";
  };
  const parts = [judge(`${thinPool}_tdata`), judge(`${thinPool}_tmeta`)];
  return parts.includes("lost") ? "lost" : parts.includes("degraded") ? "degraded" : "healthy";
}

function hasAllData(segmentType: string, images: number, failed: readonly number[]): boolean {
  // LVM's RAID 10 mirrors image 0 to 1, 2 to 3, and so on. With an odd number of images, the copies overlap in another way.
  const isPaired = /^raid10(?:_near)?$/.test(segmentType) && images % 2 === 0;
  if (isPaired) return new Set(failed.map((image) => Math.floor(image / 2))).size === failed.length;
  return failed.length <= countTolerated(segmentType, images);
}

/** How many images may fail, whichever they are. */
function countTolerated(segmentType: string, images: number): number {
  if (segmentType === "raid1") return images - 1;
  if (segmentType.startsWith("raid6")) return 2;
  return /^raid(?:4|5|10)/.test(segmentType) ? 1 : 0;
}
