/** How full a pool may become (STO-13). Guests need the rest for their disks, so no new volumes are made long before the pool is full. Pure. */
import { formatBytes } from "../../base/units.ts";

/** Shares of a pool's size. */
const WARN_RATIO = 0.8;
const FULL_RATIO = 0.95;

export interface PoolSpace {
  totalBytes: number;
  freeBytes: number;
}

/** `full`: no new volumes are made. `low`: an operator should know. */
export function getSpaceLevel({ totalBytes, freeBytes }: PoolSpace): "enough" | "low" | "full" {
  // Some remote file systems do not report a size.
  const used = totalBytes === 0 ? 0 : 1 - freeBytes / totalBytes;
  return used >= FULL_RATIO ? "full" : used >= WARN_RATIO ? "low" : "enough";
}

/** `97 % full, 1.2GiB free of 40GiB`. */
export function formatPoolSpace({ totalBytes, freeBytes }: PoolSpace): string {
  const percent = Math.floor(100 * (1 - freeBytes / Math.max(1, totalBytes)));
  return `${percent} % full, ${formatBytes(freeBytes)} free of ${formatBytes(totalBytes)}`;
}
