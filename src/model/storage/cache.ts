/** How the host caches a disk. */
import type { DiskDefinition } from "../vm.ts";

/** What a dead node still had in its page cache would be written after the next owner began: none, where a second node can open the disk. */
export function getCacheMode(disk: Pick<DiskDefinition, "cache">, pool: { shared: boolean }): DiskDefinition["cache"] {
  return disk.cache === "default" && pool.shared ? "none" : disk.cache;
}
