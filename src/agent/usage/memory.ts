/** How much of this host's memory is in use (proc(5)). */
import { readFile } from "node:fs/promises";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";

/** Both leave out huge pages, which the kernel sets aside whether or not anything uses them. */
export interface HostMemory {
  totalBytes: number;
  /** Includes the caches that give way to programs. */
  availableBytes: number;
}

/**
 * Null if the kernel does not say.
 * @param root for tests: the directory that has `proc`
 */
export async function readHostMemory(root = ""): Promise<HostMemory | null> {
  const read = (path: string): Promise<string> => readFile(`${root}/proc/${path}`, "utf8").catch(ignore(ANY_ERRNO, ""));
  const [meminfo, arcstats] = await Promise.all([read("meminfo"), read("spl/kstat/zfs/arcstats")]);
  const getMeminfo = (name: string): number => 1024 * Number(new RegExp(`^${name}:\\s+(\\d+) kB$`, "m").exec(meminfo)?.[1]);
  const getArcstat = (name: string): number => Number(new RegExp(`^${name}\\s+\\d+\\s+(\\d+)$`, "m").exec(arcstats)?.[1] ?? 0);
  const totalBytes = getMeminfo("MemTotal") - (getMeminfo("Hugetlb") || 0);
  // The kernel counts ZFS's cache as used, although it shrinks to `c_min` under pressure.
  const availableBytes = getMeminfo("MemAvailable") + Math.max(0, getArcstat("size") - getArcstat("c_min"));
  return Number.isNaN(totalBytes + availableBytes) ? null : { totalBytes, availableBytes: Math.min(availableBytes, totalBytes) };
}
