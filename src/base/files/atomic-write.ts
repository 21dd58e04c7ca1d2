/** Writes small files so that after a power cut they have either the old content or the new one. */
import { open, rename, rm, writeFile } from "node:fs/promises";
import { dirname } from "node:path";

/** Writes a file that only its owner can read. Resolves when it is on the disk under its name. */
export async function writeDurably(path: string, content: string | Uint8Array): Promise<void> {
  // A file left by an earlier attempt may be readable by others, and would stay so.
  await rm(`${path}.new`, { force: true });
  await writeFile(`${path}.new`, content, { flag: "wx", mode: 0o600, flush: true });
  await rename(`${path}.new`, path);
  await syncDir(dirname(path));
}

/** After this, file names that were added to the directory or removed from it survive a power cut. */
export async function syncDir(path: string): Promise<void> {
  await using dir = await open(path, "r");
  await dir.sync();
}
