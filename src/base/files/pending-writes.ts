/**
 * Writes can outlive the process that issued them. On NFS the kernel keeps sending them after SIGKILL, even when the process is gone from /proc,
 * and they could overwrite what another host has written since.
 */
import { open } from "node:fs/promises";
import { nullIfMissing } from "../errors.ts";

/**
 * Resolves when this host has no writes to the file in flight, from any process. If the file server is unresponsive, this may hang and block one
 * of libuv's few file I/O threads. Resolves immediately if the file does not exist.
 */
export async function waitForWrites(path: string): Promise<void> {
  await using handle = await nullIfMissing(open(path, "r"));
  if (handle === null) return;
  // The NFS client blocks buffered reads while direct writes to the file are in flight (fs/nfs/io.c).
  await handle.read(Buffer.alloc(1), 0, 1, 0);
  // Flush what a process left in the page cache. Timestamps do not matter, and syncing them would cost another write.
  await handle.datasync();
}
