/**
 * A replica's files may be many syncs ahead of a recovered state, which then cannot say whether an increment beside them is complete. So before a
 * committed sync is merged, its number is marked in the pool. The increments of the highest mark are all there, and those of the next may not be.
 */
import { unavailable } from "../../base/errors.ts";
import type { Volume } from "../../model/volume/volume.ts";
import type { StoragePool } from "../../storage/pool.ts";
import { ignore } from "../../base/failures.ts";

interface MarkedFile {
  volume: Pick<Volume, "file">;
  pool: Pick<StoragePool, "marks">;
}

/**
 * Returns the number of the last complete sync, once all files bear its mark.
 * @param committed the last one that the state knows
 * @throws RoostError `unavailable` if no sync has left all files at one instant
 */
export async function markLastSync(files: readonly MarkedFile[], committed: number): Promise<number> {
  const numbers = await Promise.all(files.map((file) => readLastSync(file, committed)));
  const last = Math.max(committed, ...numbers);
  // A crash while marking leaves some files one sync behind. One that is further behind was no longer a part of the replica.
  if (numbers.some((number) => number < last - 1))
    throw unavailable("replica-inconsistent", "the files of the replica are from different syncs", "restore the VM from a backup");
  for (const { pool, volume } of files) {
    const owner = toSyncOwner(volume.file);
    // The mark may be that of a node from which this one has inherited the pool.
    if ((await pool.marks.read(owner, last)) === null) await pool.marks.add(owner, last);
  }
  return last;
}

async function readLastSync(file: MarkedFile, atLeast: number): Promise<number> {
  const isAtMost = (number: number): Promise<boolean> =>
    file.pool.marks.check(toSyncOwner(file.volume.file), number, "none above").then(() => true, ignore("conflict", false));
  // Not every pool can list its marks.
  let low = atLeast;
  let high = atLeast;
  while (!(await isAtMost(high))) [low, high] = [high + 1, 2 * high + 1];
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    if (await isAtMost(middle)) high = middle;
    else low = middle + 1;
  }
  return high;
}

/** It follows from the file, because an orphan gets a row with another ID. */
export function toSyncOwner(file: string): string {
  return `sync-${file.replaceAll(/^vol-|\.\w+$/g, "")}`;
}
