/** Before a backup is committed, it reads back the chunks that it reuses. That is when the VM can still replace the damaged ones. */
import { forEachConcurrently } from "../../base/async/concurrency.ts";
import { ChunkChecker } from "./chunk-checker.ts";
import type { ChunkWriter } from "./chunk-writer.ts";
import { getChunkLength, readPage, readPageIds } from "./disk-index.ts";
import { type ChunkId, CHUNKS_PER_PAGE, type DiskRoot, ZERO_ID } from "./format.ts";
import { nullIfDamaged, type Repository } from "./repository.ts";

/** So that the time of a backup does not grow with its disks. A scrub reads the rest. There is no limit once damage has been found. */
const MAX_CHUNKS = 256;
const LANES = 6;

export interface ReadBackResult {
  damaged: ChunkId[];
  /** False if it has checked only a random sample. */
  isComplete: boolean;
}

/** @param onChunk called before each chunk is checked; may throw */
export async function readBackShared(
  repository: Repository,
  writer: Pick<ChunkWriter, "hasWritten">,
  disks: readonly DiskRoot[],
  onChunk: (plainBytes: number) => void,
): Promise<ReadBackResult> {
  const checker = new ChunkChecker(repository);
  const damaged = new Set<ChunkId>();
  const pages: { sizeBytes: number; page: number; id: ChunkId }[] = [];
  for (const disk of disks) {
    const ids = await nullIfDamaged(readPageIds(repository, disk));
    if (ids === null) damaged.add(disk.index);
    for (const [page, id] of ids?.entries() ?? []) if (id !== ZERO_ID) pages.push({ sizeBytes: disk.sizeBytes, page, id });
  }
  let left = MAX_CHUNKS;
  for (const { sizeBytes, page, id: pageId } of shuffle(pages)) {
    const ids = await nullIfDamaged(readPage(repository, sizeBytes, page, pageId));
    if (ids === null) damaged.add(pageId);
    const lengths = new Map(ids?.map((id, entry) => [id, getChunkLength(sizeBytes, page * CHUNKS_PER_PAGE + entry)]));
    const shared = shuffle([...lengths].filter(([id]) => id !== ZERO_ID && !writer.hasWritten(id)));
    const check = (chunks: typeof shared): Promise<void> =>
      forEachConcurrently(chunks, LANES, async ([id, length]) => {
        onChunk(length);
        if (!(await checker.isIntact(id, length))) damaged.add(id);
      });
    const sample = shared.splice(0, left);
    left -= sample.length;
    await check(sample);
    if (shared.length > 0 && damaged.size === 0) return { damaged: [], isComplete: false };
    await check(shared);
  }
  return { damaged: [...damaged], isComplete: true };
}

function shuffle<T>(items: readonly T[]): T[] {
  return items
    .map((item) => ({ item, key: Math.random() }))
    .toSorted((a, b) => a.key - b.key)
    .map(({ item }) => item);
}
