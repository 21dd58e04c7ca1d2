/**
 * Snapshots that other tools have made of a volume: `virsh snapshot-create-as --disk-only`, and backup tools that use it. Such a snapshot is a qcow2
 * file on top of the volume, and from then on the guest writes to it. If somebody opened the volume itself again, everything that was written since
 * would be lost, and the snapshot would be useless.
 */
import { readdir, realpath, stat } from "node:fs/promises";
import { dirname, isAbsolute, join } from "node:path";
import { errorCode } from "./faults.ts";
import { readBackingName } from "./image.ts";

/** Volumes of VMs, as roost makes them, are complete files. Most files of a pool are such volumes and need not be read. */
const MADE_WHOLE = /^vm-[0-9a-f-]{36}-[a-z]+\.(?:raw|qcow2)$/;

/**
 * The file in the same folder that has newer data than the volume at `path`; null if there is none. A file that is older than the volume was already
 * merged into it.
 */
export async function newerOverlay(path: string): Promise<string | null> {
  const folder = dirname(path);
  const { mtimeMs } = await stat(path);
  for (const entry of await readdir(folder, { withFileTypes: true })) {
    // A guest decides how a raw disk begins, and could imitate the header of a snapshot.
    if (!entry.isFile() || entry.name.startsWith(".") || entry.name.endsWith(".raw") || MADE_WHOLE.test(entry.name)) continue;
    const other = join(folder, entry.name);
    try {
      if (other === path || (await stat(other)).mtimeMs < mtimeMs) continue;
      const backing = await readBackingName(other);
      if (backing !== null && (await realpath(isAbsolute(backing) ? backing : join(folder, backing))) === path) return other;
    } catch (error) {
      // The file, or its backing file, has disappeared meanwhile.
      if (errorCode(error) !== "ENOENT") throw error;
    }
  }
  return null;
}
