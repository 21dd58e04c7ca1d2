/**
 * Writes may outlive the process that made them. On NFS the kernel goes on sending them after SIGKILL, even when /proc no longer shows the process.
 * They would overwrite what another host has written meanwhile.
 */
import { open } from "node:fs/promises";
import { nullIfMissing } from "../errors.ts";

/**
 * Resolves when no write of this host to the file is under way any more, whichever process made it. If the file's server does not answer, this may
 * hang, and it then blocks one of the few threads that all file calls of the process share. If the file does not exist, there are no writes.
 */
export async function waitForWrites(path: string): Promise<void> {
  await using handle = await nullIfMissing(open(path, "r"));
  if (handle === null) return;
  // The kernel's NFS client does not read through its page cache while direct writes to the file are under way (fs/nfs/io.c).
  await handle.read(Buffer.alloc(1), 0, 1, 0);
  // This writes what a process left in the page cache. File times do not matter, and syncing them would cost another write.
  await handle.datasync();
}
