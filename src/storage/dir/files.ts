/** Scratch files and reflinks of a directory pool. Scratch files are temporary files (atomic-files.ts), so they are swept after a crash. */
import { join } from "node:path";
import { copyFile, lstatExact, readFile, syncFile, truncate, writeFile } from "../../base/files/no-follow.ts";
import { nullIfMissing } from "../../base/errors.ts";
import { ANY_OPERATIONAL, ignore } from "../../base/failures.ts";
import type { FileVersion, OverlayFile, PoolFiles, ScratchFile, ScratchUsage } from "../pool.ts";
import { listTemps, sweepTemps, TempFile } from "./atomic-files.ts";
import { errorCode, toPoolError } from "./errors.ts";
import type { FileGuard } from "./io-timeout.ts";
import { MARKER_NAME, type PoolWithPath } from "./pool-marker.ts";
import { createFileMarks } from "./mark-files.ts";
import type { GenerationMarks } from "../generation-marks.ts";
import { readMount } from "./mount.ts";
import { isNetworkMount } from "../../model/pool/mount.ts";
import { isTruncated, hasQcow2Magic } from "../images/truncation.ts";
import { findOverlays } from "./overlays.ts";
import type { ReservedDir } from "./reserve.ts";

/** What file systems without reflinks answer. */
const NO_REFLINK = ["ENOTSUP", "EOPNOTSUPP", "ENOTTY", "EINVAL", "EXDEV", "ENOSYS", "EPERM"];

const FLUSH_TIMEOUT_MS = 120_000;
/** After a crash, all tables of a large image may have to be read. */
const SCAN_TIMEOUT_MS = 600_000;
const MAX_COMPARED_BYTES = 2 ** 26;

export class DirFiles implements PoolFiles {
  readonly #dir: ReservedDir;
  readonly #guard: FileGuard;
  readonly #pool: PoolWithPath;
  readonly #rawPaths: () => Promise<ReadonlySet<string>>;
  #hasReflink: boolean | null = null;

  constructor(dir: ReservedDir, guard: FileGuard, pool: PoolWithPath, rawPaths: () => Promise<ReadonlySet<string>>) {
    this.#dir = dir;
    this.#guard = guard;
    this.#pool = pool;
    this.#rawPaths = rawPaths;
  }

  /** Tries it, because XFS, ZFS and NFS have reflinks only in some versions and configurations. */
  async hasReflink(): Promise<boolean> {
    return (this.#hasReflink ??= await this.#dir.withPool("testing for reflink support", async () => {
      const { path, nodeId } = this.#dir;
      using tempFile = new TempFile(nodeId);
      const temp = await tempFile.createIn(path);
      try {
        await copyFile(join(path, MARKER_NAME), temp, "reflink");
        return true;
      } catch (error) {
        if (NO_REFLINK.includes(errorCode(error))) return false;
        throw error;
      } finally {
        await tempFile.remove();
      }
    }));
  }

  async isExposed(): Promise<boolean> {
    const mount = await readMount(this.#dir.path);
    return this.#pool.shared || mount === null || isNetworkMount(mount);
  }

  async version(name: string): Promise<FileVersion | null> {
    const found = await this.#dir.withPool(`inspecting ${name}`, async () => await nullIfMissing(lstatExact(await this.#dir.locate(name))));
    return found === null ? null : { inode: String(found.ino), modified: `${found.mtimeNs} ${found.size}` };
  }

  async listTruncated(names: readonly string[]): Promise<string[]> {
    const scan = async (): Promise<string[]> => {
      const truncated: string[] = [];
      for (const name of names) {
        const path = await this.#dir.locate(name);
        if (await nullIfMissing(isTruncated(path, path.endsWith(".raw") ? "tpm" : "qcow2"))) truncated.push(name);
      }
      return truncated;
    };
    return await this.#run("checking the length of images", scan, SCAN_TIMEOUT_MS);
  }

  looksLikeQcow2(name: string): Promise<boolean> {
    return this.#dir.withPool(`inspecting ${name}`, async () => await hasQcow2Magic(await this.#dir.locate(name)));
  }

  listOverlays(names: readonly string[]): Promise<OverlayFile[]> {
    return this.#dir.withPool("searching for external snapshots", async () => {
      const bases = new Map<string, string>();
      for (const name of names) bases.set(await this.#dir.locate(name), name);
      return await findOverlays(bases, await this.#rawPaths());
    });
  }

  async flush(name: string): Promise<void> {
    await this.#run(`flushing ${name}`, async () => await syncFile(await this.#dir.locate(name)), FLUSH_TIMEOUT_MS);
  }

  async reserveScratch(): Promise<ScratchFile> {
    const work = "creating a scratch file";
    await this.#dir.requireSpace(0, work);
    using onFailure = new DisposableStack();
    const tempFile = onFailure.use(new TempFile(this.#dir.nodeId));
    const path = await this.#dir.withPool(work, async () => {
      await this.#dir.protect();
      const temp = await tempFile.createIn(this.#dir.path);
      await tempFile.remove();
      return temp;
    });
    const reservation = onFailure.move();
    return {
      path,
      copyFrom: (source, how) => this.#run(work, () => copyFile(source, path, how)),
      createBlank: (sizeBytes) => this.#run(work, () => writeFile(path, "").then(() => truncate(path, sizeBytes))),
      equals: (other) =>
        this.#run(work, async () => (await readFile(path, MAX_COMPARED_BYTES)).equals(await readFile(other, MAX_COMPARED_BYTES))),
      remove: async () => {
        using _ = reservation;
        // `sweepScratch` deletes what is left.
        await this.#run("deleting a scratch file", () => tempFile.remove()).catch(ignore(ANY_OPERATIONAL));
      },
    };
  }

  openMarks(nodeId: string, poolName: string): GenerationMarks {
    return createFileMarks(this.#dir, nodeId, poolName);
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
