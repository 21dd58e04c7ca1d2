/** Scratch files and reflinks of a directory pool. Scratch files are temporary files (atomic-files.ts), so they are swept after a crash. */
import { constants, copyFile, readFile, stat, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { nullIfMissing } from "../../base/errors.ts";
import { syncPath } from "../../base/files/atomic-write.ts";
import type { FileVersion, PoolFiles, ScratchFile, ScratchUsage } from "../pool.ts";
import { createTemp, listTemps, removeTemp, sweepTemps, unlinkIfExists } from "./atomic-files.ts";
import type { PoolDir } from "./downloads.ts";
import { errorCode, toPoolError } from "./errors.ts";
import type { FileGuard } from "./io-timeout.ts";
import { MARKER_NAME, type PoolWithPath } from "./pool-marker.ts";

/** What file systems without reflinks answer. */
const NO_REFLINK = ["ENOTSUP", "EOPNOTSUPP", "ENOTTY", "EINVAL", "EXDEV", "ENOSYS", "EPERM"];

const FLUSH_TIMEOUT_MS = 120_000;

export class DirFiles implements PoolFiles {
  readonly #dir: PoolDir;
  readonly #guard: FileGuard;
  readonly #pool: PoolWithPath;
  #hasReflink: boolean | null = null;

  constructor(dir: PoolDir, guard: FileGuard, pool: PoolWithPath) {
    this.#dir = dir;
    this.#guard = guard;
    this.#pool = pool;
  }

  /** Tries it, because XFS, ZFS and NFS have reflinks only in some versions and configurations. */
  async hasReflink(): Promise<boolean> {
    const { path, nodeId } = this.#dir;
    return (this.#hasReflink ??= await this.#dir.withPool("testing for reflink support", async () => {
      const temp = await createTemp(path, nodeId);
      try {
        await copyFile(join(path, MARKER_NAME), temp, constants.COPYFILE_FICLONE_FORCE);
        return true;
      } catch (error) {
        if (NO_REFLINK.includes(errorCode(error))) return false;
        throw error;
      } finally {
        await removeTemp(temp);
      }
    }));
  }

  async version(name: string): Promise<FileVersion | null> {
    const found = await this.#dir.withPool(`inspecting ${name}`, () => nullIfMissing(stat(join(this.#dir.path, name), { bigint: true })));
    return found === null ? null : { inode: String(found.ino), modified: `${found.mtimeNs} ${found.size}` };
  }

  async flush(name: string): Promise<void> {
    await this.#run(`flushing ${name}`, () => syncPath(join(this.#dir.path, name)), FLUSH_TIMEOUT_MS);
  }

  async reserveScratch(): Promise<ScratchFile> {
    const work = "creating a scratch file";
    await this.#dir.requireSpace(0, work);
    const path = await this.#dir.withPool(work, async () => {
      const temp = await createTemp(this.#dir.path, this.#dir.nodeId);
      await unlinkIfExists(temp);
      return temp;
    });
    return {
      path,
      copyFrom: (source, how) => this.#run(work, () => copyFile(source, path, how === "reflink" ? constants.COPYFILE_FICLONE_FORCE : 0)),
      createBlank: (sizeBytes) => this.#run(work, () => writeFile(path, "", { mode: 0o600 }).then(() => truncate(path, sizeBytes))),
      equals: (other) => this.#run(work, async () => (await readFile(path)).equals(await readFile(other))),
      // `sweepScratch` deletes what is left.
      remove: () => this.#run("deleting a scratch file", () => removeTemp(path)).catch(() => {}),
    };
  }

  listScratch(): Promise<ScratchUsage[]> {
    return this.#dir.withPool("listing scratch files", () => listTemps(this.#dir.path));
  }

  async sweepScratch(nodeId: string): Promise<void> {
    await this.#dir.withPool("deleting scratch files", () => sweepTemps(this.#dir.path, nodeId));
  }

  /** Does not check again that the directory is the pool, because a guest may be paused and waiting. */
  async #run<T>(work: string, act: () => Promise<T>, limitMs?: number): Promise<T> {
    return await this.#guard.run(work, act, limitMs).catch((error: unknown) => {
      throw toPoolError(error, this.#pool, work);
    });
  }
}
