/** Copy-and-truncate rotation for files that other processes append to. */
import { open, stat, truncate, writeFile } from "node:fs/promises";

/**
 * Truncates a file larger than `maxBytes` and saves its tail as `.0`. Writers in append mode continue at the start. Bytes written while the tail
 * is being read are lost.
 */
export async function rotateFile(path: string, maxBytes: number): Promise<void> {
  const { size } = await stat(path);
  if (size <= maxBytes) return;
  const end = await readFrom(path, size - maxBytes, maxBytes);
  // Truncate first: on a full disk, that frees the space for the tail.
  await truncate(path);
  await writeFile(`${path}.0`, end, { mode: 0o600 });
}

async function readFrom(path: string, offset: number, bytes: number): Promise<Buffer> {
  await using file = await open(path, "r");
  const { bytesRead, buffer } = await file.read(Buffer.alloc(bytes), 0, bytes, offset);
  return buffer.subarray(0, bytesRead);
}
