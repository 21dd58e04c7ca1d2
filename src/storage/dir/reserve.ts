/**
 * A file that keeps space for what a start must write: generation marks, and UEFI and TPM state. Guests and other programs can fill a pool to its
 * last block, and no VM could then start or fail over. The file exists while the pool has marks.
 */
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { asRoostError, getErrorCode, nullIfMissing } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { lstat, readdir, truncate, unlinkIfExists } from "../../base/files/no-follow.ts";
import { getSpaceLevel, type PoolSpace } from "../../model/pool/pool.ts";
import { writeAtomically } from "./atomic-files.ts";
import type { PoolDir } from "./downloads.ts";
import { isMarkName } from "./mark-files.ts";

export const RESERVE_NAME = ".roost-reserve";
/** Enough for a thousand marks. A VM keeps only two, so its later starts need no more space. */
const MAX_BYTES = 4 * 2 ** 20;
const MAX_SHARE = 0.02;
/** It is released in parts, because running guests take whatever is free. */
const STEP_BYTES = 256 * 2 ** 10;

export type ReservedDir = PoolDir & { reserve: PoolReserve };

export class PoolReserve {
  readonly #dir: () => PoolDir;
  readonly #readSpace: () => Promise<PoolSpace>;

  constructor(dir: () => PoolDir, readSpace: () => Promise<PoolSpace>) {
    this.#dir = dir;
    this.#readSpace = readSpace;
  }

  /** Repeats an idempotent write that finds the pool full, each time with more of the reserve released. */
  async use<T>(write: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await write();
      } catch (error) {
        if (getErrorCode(asRoostError(error).fault) !== "pool-full" || !(await this.#release())) throw error;
      }
    }
  }

  /** Creates, refills or deletes the file. Returns false if that must be repeated, because the pool is full or has failed. */
  async update(): Promise<boolean> {
    const dir = this.#dir();
    const work = async (): Promise<boolean> => {
      const path = join(dir.path, RESERVE_NAME);
      if (!(await readdir(dir.path)).some(isMarkName)) return await unlinkIfExists(path).then(() => true);
      const space = await this.#readSpace();
      if (getSpaceLevel(space) === "full") return false;
      const bytes = Math.min(MAX_BYTES, Math.floor(space.totalBytes * MAX_SHARE) || MAX_BYTES);
      // Random, so that a file system that compresses keeps the space too.
      if (((await nullIfMissing(lstat(path)))?.size ?? 0) < bytes)
        await writeAtomically(path, randomBytes(bytes), dir.nodeId, { replace: true });
      return true;
    };
    return await dir.withPool("updating the reserve", work).catch(ignore("RoostError", false));
  }

  /** Returns false if nothing is left. */
  #release(): Promise<boolean> {
    const dir = this.#dir();
    return dir.withPool("releasing the reserve", async () => {
      const path = join(dir.path, RESERVE_NAME);
      const { size = 0 } = (await nullIfMissing(lstat(path))) ?? {};
      // A copy-on-write file system may need space to truncate a file.
      const isShorter =
        size > STEP_BYTES && (await truncate(path, size - STEP_BYTES).then(() => true, ignore(["ENOSPC", "ENOENT"], false)));
      return isShorter || (await unlinkIfExists(path));
    });
  }
}
