/** The index of a disk in a backup. It is stored as chunks too, so backups share the pages that did not change. */
import { CHUNK_BYTES, type ChunkId, CHUNKS_PER_PAGE, type DiskRoot, ID_BYTES, ZERO_ID } from "./format.ts";
import type { Repository } from "./repository.ts";

export function countChunks(sizeBytes: number): number {
  return Math.ceil(sizeBytes / CHUNK_BYTES);
}

export function countPages(sizeBytes: number): number {
  return Math.ceil(countChunks(sizeBytes) / CHUNKS_PER_PAGE);
}

export function countPageEntries(sizeBytes: number, page: number): number {
  return Math.min(CHUNKS_PER_PAGE, countChunks(sizeBytes) - page * CHUNKS_PER_PAGE);
}

export function getChunkLength(sizeBytes: number, chunk: number): number {
  return Math.min(CHUNK_BYTES, sizeBytes - chunk * CHUNK_BYTES);
}

export function encodeIds(ids: readonly ChunkId[]): Buffer {
  return Buffer.from(ids.join(""), "hex");
}

/** The ids of the disk's pages. @throws RoostError `damaged` */
export function readPageIds(repository: Repository, { index, sizeBytes }: DiskRoot): Promise<ChunkId[]> {
  return readIds(repository, index, countPages(sizeBytes));
}

/** The ids of the data chunks in a page. @throws RoostError `damaged` */
export function readPage(repository: Repository, sizeBytes: number, page: number, pageId: ChunkId): Promise<ChunkId[]> {
  return readIds(repository, pageId, countPageEntries(sizeBytes, page));
}

async function readIds(repository: Repository, id: ChunkId, count: number): Promise<ChunkId[]> {
  if (id === ZERO_ID) return Array.from({ length: count }, () => ZERO_ID);
  const data = await repository.readChunk(id, count * ID_BYTES);
  return Array.from({ length: count }, (_, entry) => data.toString("hex", entry * ID_BYTES, (entry + 1) * ID_BYTES));
}
