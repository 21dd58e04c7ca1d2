/** Writes files so that after a power cut they have either the old content or the new one. */
import { chmod, copyFile, mkdir, open, rename, rm, writeFile } from "node:fs/promises";
import { dirname } from "node:path";

/** Writes a file that only its owner can read. Resolves once its contents and name are durable. */
export async function writeDurably(path: string, content: string | Uint8Array): Promise<void> {
  // A leftover from an earlier attempt may be world-readable, and would keep its mode.
  await rm(`${path}.new`, { force: true });
  await writeFile(`${path}.new`, content, { flag: "wx", mode: 0o600, flush: true });
  await rename(`${path}.new`, path);
  await syncPath(dirname(path));
}

/** Installs a program. Running processes keep using the previous one, whose file is merely unlinked. */
export async function copyProgramDurably(from: string, path: string): Promise<void> {
  await mkdir(dirname(path), { recursive: true });
  await copyFile(from, `${path}.new`);
  await chmod(`${path}.new`, 0o755);
  await syncPath(`${path}.new`);
  await rename(`${path}.new`, path);
  await syncPath(dirname(path));
}

/** Makes the bytes of a file, or the names in a directory, durable. */
export async function syncPath(path: string): Promise<void> {
  await using handle = await open(path, "r");
  await handle.sync();
}
