/** Keeps a file short that others append to. */
import { open, stat, truncate, writeFile } from "node:fs/promises";

/**
 * A file of more than `maxBytes` begins anew; its end is kept beside it, as `.0`. Who has it open for appending goes on at the beginning. The few
 * bytes that come while the end is read are lost.
 */
export async function rotateFile(path: string, maxBytes: number): Promise<void> {
  const { size } = await stat(path);
  if (size <= maxBytes) return;
  const end = await readFrom(path, size - maxBytes, maxBytes);
  // Made short first: where the disk is full there is room for the end only then.
  await truncate(path);
  await writeFile(`${path}.0`, end, { mode: 0o600 });
}

async function readFrom(path: string, offset: number, bytes: number): Promise<Buffer> {
  await using file = await open(path, "r");
  const { bytesRead, buffer } = await file.read(Buffer.alloc(bytes), 0, bytes, offset);
  return buffer.subarray(0, bytesRead);
}
