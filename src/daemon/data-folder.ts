/** Who may enter a node's data folder. QEMU runs as a user of its own, and must reach the pools in it and nothing else. */
import { chmod, readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import { errorCode } from "../storage/faults.ts";
import { POOL_DIRS } from "../storage/folders.ts";

/**
 * Closes all but the pools to other users, and then lets them pass the folder. Call it when the databases are open, because LevelDB makes its
 * folders readable to all. Whatever is made here later must be private by its own mode.
 * @throws if something cannot be closed; the folder's own mode is then unchanged
 */
export async function setDataDirPermissions(data: string): Promise<void> {
  for (const entry of await readdir(data, { withFileTypes: true })) {
    if (POOL_DIRS.includes(entry.name) || entry.isSymbolicLink()) continue;
    const path = join(data, entry.name);
    try {
      await chmod(path, (await stat(path)).mode & 0o700);
    } catch (error) {
      // A file that was being written has its final name by now.
      if (errorCode(error) !== "ENOENT") throw error;
    }
  }
  await chmod(data, 0o711);
}
