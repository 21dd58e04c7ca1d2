/**
 * The `dir` pool driver: qcow2 and raw files in a local directory or on a shared mount such as NFS. Its volumes are full copies, never
 * overlays, because an overlay breaks as soon as its template changes.
 */
import { access, constants, statfs } from "node:fs/promises";
import { dirname, isAbsolute, join } from "node:path";
import {
  listRegularFiles,
  lstat,
  mkdir,
  resolveLinks,
  syncDirectory,
  syncFile,
  truncate,
  unlinkIfExists,
} from "../../base/files/no-follow.ts";
import { alreadyExists, assert, denied, exhausted, invalid, notFound, nullIfMissing, RoostError, unavailable } from "../../base/errors.ts";
import { ANY_OPERATIONAL, ignore, settled } from "../../base/failures.ts";
import { formatBytes, formatBytesExact } from "../../base/units.ts";
import { formatCount } from "../../base/text/words.ts";
import type { PoolStatus } from "../../model/node/node.ts";
import { formatDiskAddress, type FileAddress } from "../../model/volume/disk.ts";
import { formatPoolSpace, getSpaceLevel, type Pool, type PoolSpace } from "../../model/pool/pool.ts";
import { measureVolume } from "../copy/copy-volume.ts";
import { runTool, type ToolCommand, type ToolFiles } from "../confine.ts";
import { toQemuImage } from "../../model/volume/qemu-image.ts";
import { removeBitmaps } from "../images/bitmaps.ts";
import { requireEqual } from "../images/checksum.ts";
import { DirDownloads } from "./downloads.ts";
import { DirFiles } from "./files.ts";
import { createOverlays } from "./backed-volumes.ts";
import { FileGuard } from "./io-timeout.ts";
import { errorCode, toPoolError } from "./errors.ts";
import { publish, sweepTemps, TempFile } from "./atomic-files.ts";
import { type HostDirs, allowPathHint, defaultPoolPath, checkResolvedPath } from "./allowed-paths.ts";
import type { GenerationMarks } from "../generation-marks.ts";
import { requireUsableImage } from "../images/header.ts";
import { requireUnlocked, type LockScope } from "./image-locks.ts";
import { checkMarker, type PoolWithPath, takeOver, writeMarker } from "./pool-marker.ts";
import { createFileRecords } from "./records.ts";
import type { PoolRecords } from "../records.ts";
import { writeTags } from "./tags.ts";
import type { OwnerContext, OwnerProblem } from "../ownership.ts";
import { createFileMarks, isMarkName } from "./mark-files.ts";
import { checkMounted, isWithin, protectMount, readMount, unprotectMount } from "./mount.ts";
import { ensureNfsMount, unmountNfs } from "./nfs.ts";
import { checkFileName, checkVolumeName } from "../names.ts";
import {
  type AttachRequest,
  type CallOptions,
  type Increments,
  type Overlays,
  checkSize,
  type DeleteOptions,
  MAX_LISTED_VOLUMES,
  type CreateVolumeOptions,
  type PoolLimits,
  rejectShrinking,
  type ResolvedOpenOptions,
  type StoragePool,
  type VolumeFormat,
  type VolumeInfo,
  type VolumeLocation,
} from "../pool.ts";
import { DirUploads } from "./uploads.ts";
import { fileStamp, type VolumeFile, toVolumeInfo, inspectVolumeFile, resolveFiles } from "./volume-file.ts";
import { createIncrements } from "./increments.ts";
import { PoolReserve, type ReservedDir } from "./reserve.ts";

const FULL_RULE = "the last 5% is reserved so that running VMs can keep writing";
const FULL_HINT = "free up space (see `roost trash list` and `roost trash empty`), or use another pool";

/** How often the progress of a copy is checked. */
const COPY_POLL_MS = 500;

export function openDirPool(pool: Pool, options: ResolvedOpenOptions): Promise<StoragePool> {
  if (pool.path !== undefined) return DirPool.open({ ...pool, path: pool.path }, options);
  // No API user chose this directory, so the allow list does not apply. It is as private as the node's keys next to it.
  const { hostDirs, protectsMounts: _, ...others } = options;
  return DirPool.open({ ...pool, path: hostDirs === undefined ? "" : defaultPoolPath(hostDirs) }, others);
}

export class DirPool implements StoragePool {
  readonly pool: PoolWithPath;
  readonly marks: GenerationMarks;
  readonly records: PoolRecords;
  readonly downloads: DirDownloads;
  readonly uploads: DirUploads;
  readonly files: DirFiles;
  readonly overlays: Overlays;
  readonly increments: Increments;
  readonly #nodeId: string;
  readonly #viewer: OwnerContext;
  readonly #limits: PoolLimits;
  readonly #guard: FileGuard;
  readonly #allowedDirs: HostDirs | undefined;
  readonly #rawFiles: () => readonly string[];
  readonly #dir: ReservedDir & { path: string };
  ownerProblem: OwnerProblem | null = null;
  #swept = false;
  /** False at first, and after the pool has been full. */
  #isReserveCurrent = false;
  /** A status call that has not returned. The next caller waits for the same one, so that no second thread hangs. */
  #pendingStatus: Promise<PoolStatus> | null = null;

  private constructor(pool: PoolWithPath, options: ResolvedOpenOptions) {
    this.pool = pool;
    this.#nodeId = options.nodeId;
    this.#viewer = options;
    this.#limits = options.limits;
    this.#allowedDirs = options.hostDirs;
    this.#rawFiles = options.rawFiles ?? (() => []);
    this.#guard = new FileGuard({
      limitMs: options.limits.fileMs,
      where: `pool ${JSON.stringify(pool.name)} (${pool.path})`,
      path: pool.path,
    });
    const dir: ReservedDir = (this.#dir = {
      path: pool.path,
      nodeId: options.nodeId,
      locate: (name) => this.#locate(name),
      protect: () => (options.protectsMounts === true ? protectMount(dir.path, pool.shared) : Promise.resolve()),
      withPool: (work, act) => this.#withPool(work, act),
      requireSpace: (bytes, work) => this.#requireSpace(bytes, work),
      reserve: new PoolReserve(
        () => this.#dir,
        () => this.#readSpace(),
      ),
    });
    this.marks = createFileMarks(dir, options.nodeId, pool.name);
    this.records = createFileRecords(dir);
    this.downloads = new DirDownloads(dir);
    this.uploads = new DirUploads(dir);
    this.files = new DirFiles(dir, this.#guard, pool, () => this.#rawPaths());
    this.overlays = createOverlays(this, dir, (...args) => this.#createAtomically(...args), options.limits);
    this.increments = createIncrements(this, dir, (...args) => this.#createAtomically(...args), options.limits);
  }

  static async open(pool: PoolWithPath, options: ResolvedOpenOptions): Promise<DirPool> {
    // The node's name is between dots in the names of unfinished files. If it contained a dot, a node could delete the files of another.
    assert(/^[A-Za-z0-9_-]+$/.test(options.nodeId), `node id ${JSON.stringify(options.nodeId)} fits in a file name`);
    const self = new DirPool(pool, options);
    if (!isAbsolute(pool.path)) return self;
    const opening = self.#guard.run("opening", async () => {
      const { path, problem } = await self.#checkAccess();
      if (problem !== null) return;
      // Not for shared pools, where a missing directory means that the mount is missing.
      if (options.mayInitialise && !pool.shared) await mkdir(path);
      if (options.mayInitialise) await writeMarker({ ...pool, path }, options.nodeId);
      if (options.takeOver === true) await takeOver({ ...pool, path }, options);
      if ((await self.#checkHealth()) === null) await self.#sweep();
    });
    // Every call of `status` checks again, and says what is wrong.
    await settled(opening);
    return self;
  }

  async status(): Promise<PoolStatus> {
    this.#pendingStatus ??= this.#readStatus()
      .then(async (status) => {
        const canFill = status.available && getSpaceLevel(status) !== "full";
        this.#isReserveCurrent = canFill && (this.#isReserveCurrent || (await this.#dir.reserve.update()));
        return status;
      })
      .finally(() => (this.#pendingStatus = null));
    return await this.#pendingStatus;
  }

  async #readStatus(): Promise<PoolStatus> {
    const status = { poolId: this.pool.id, available: false, problem: "", totalBytes: 0, freeBytes: 0 };
    const work = async (): Promise<PoolStatus> => {
      const problem = await this.#checkHealth();
      if (problem !== null) return { ...status, problem };
      const { pool } = this;
      await access(this.#dir.path, constants.W_OK);
      const mount = pool.shared ? await readMount(this.#dir.path) : null;
      return {
        ...status,
        available: true,
        ...(await this.#readSpace()),
        ...(mount === null ? {} : { mount }),
      };
    };
    try {
      return await this.#guard.run("checking the pool", work, this.#limits.statusMs);
    } catch (error) {
      const poolError = toPoolError(error, this.pool, "checking the pool");
      return { ...status, problem: poolError.hint === undefined ? poolError.message : `${poolError.message}: ${poolError.hint}` };
    }
  }

  /** Counted like `df` does: space that is reserved for root is neither free nor part of the total. */
  async #readSpace(): Promise<PoolSpace> {
    const { bsize, blocks, bfree, bavail } = await statfs(this.#dir.path);
    return { totalBytes: (blocks - bfree + bavail) * bsize, freeBytes: bavail * bsize };
  }

  /** Checks that this much more leaves enough space for the guests that write there. Throws `exhausted` if there is not enough already. */
  async #hasSpace(bytes: number, work: string): Promise<boolean> {
    const space = await this.#withPool(work, () => this.#readSpace());
    if (getSpaceLevel(space) === "full") throw this.#poolFullError(work, space);
    return getSpaceLevel({ ...space, freeBytes: space.freeBytes - bytes }) !== "full";
  }

  async #requireSpace(bytes: number, work: string): Promise<void> {
    if (await this.#hasSpace(bytes, work)) return;
    throw this.#poolFullError(work, await this.#withPool(work, () => this.#readSpace()), `, with ${formatBytes(bytes)} still to write`);
  }

  #poolFullError(work: string, space: PoolSpace, more = ""): RoostError {
    const where = `pool ${JSON.stringify(this.pool.name)} (${this.pool.path})`;
    return exhausted("pool-full", `${work}: ${where} is ${formatPoolSpace(space)}${more}; ${FULL_RULE}`, FULL_HINT);
  }

  /** Resolves the directory's path. `problem` says why it must not be accessed at all, whatever it contains. */
  async #checkAccess(): Promise<{ path: string; problem: string | null }> {
    const { path: given, settings } = this.pool;
    const unmounted = await checkMounted(given);
    if (unmounted !== null) return { path: given, problem: unmounted };
    const path = await resolveLinks(given);
    if (this.#allowedDirs !== undefined) {
      const why = checkResolvedPath(given, path, this.#allowedDirs);
      if (why !== null) return { path, problem: `${why}; ${allowPathHint(given, this.#allowedDirs)}` };
    }
    return { path, problem: settings?.["nfs"] === undefined ? null : await ensureNfsMount(settings["nfs"], path) };
  }

  tag: NonNullable<StoragePool["tag"]> = (tags) => writeTags(this.#dir, tags);

  async forget(): Promise<void> {
    const source = this.pool.settings?.["nfs"];
    await (source === undefined ? unprotectMount(this.#dir.path) : unmountNfs(source, this.#dir.path));
  }

  /** Null if the directory exists and belongs to this pool. */
  async #checkHealth(): Promise<string | null> {
    const name = JSON.stringify(this.pool.name);
    if (!isAbsolute(this.pool.path)) return `the path ${JSON.stringify(this.pool.path)} of pool ${name} must be absolute`;
    const { path, problem } = await this.#checkAccess();
    if (problem !== null) return problem;
    const found = await nullIfMissing(lstat(path));
    if (found === null) {
      this.ownerProblem = null;
      return `directory ${this.pool.path} of pool ${name} does not exist on this node; create it, or mount the share there`;
    }
    if (!found.isDirectory()) return `${this.pool.path} is not a directory`;
    this.ownerProblem = await checkMarker({ ...this.pool, path }, this.#viewer);
    if (this.ownerProblem === null) this.#dir.path = path;
    return this.ownerProblem?.text ?? null;
  }

  /** Deletes unfinished files of an earlier process of this node that was killed. */
  async #sweep(): Promise<void> {
    await sweepTemps(this.#dir.path, this.#nodeId);
    await this.uploads.sweep();
    this.#swept = true;
  }

  /** Runs file operations after checking that the directory is the pool. `work` names them in errors. */
  async #withPool<T>(work: string, act: () => Promise<T>, limitMs?: number): Promise<T> {
    try {
      return await this.#guard.run(
        work,
        async () => {
          const problem = await this.#checkHealth();
          if (problem !== null) throw unavailable("pool-unavailable", `${work}: ${problem}`);
          return await act();
        },
        limitMs,
      );
    } catch (error) {
      throw toPoolError(error, this.pool, work);
    }
  }

  async #runTool(
    work: string,
    command: ToolCommand,
    files: ToolFiles,
    options?: CallOptions,
    timeoutMs = this.#limits.toolMs,
  ): Promise<void> {
    const what = `${work} in pool ${JSON.stringify(this.pool.name)}`;
    await runTool(command, { ...files, what, timeoutMs, signal: options?.signal }).catch((error: unknown) => {
      throw toPoolError(error, this.pool, work);
    });
  }

  async list(): Promise<VolumeInfo[]> {
    return await this.#withPool("listing volumes", async () => {
      const found: VolumeInfo[] = [];
      const rawPaths = await this.#rawPaths();
      for (const name of (await listRegularFiles(this.#dir.path)).sort()) {
        if (isMarkName(name)) continue;
        const info = await this.#statOrNull(name, rawPaths);
        if (info === null) continue;
        if (found.length === MAX_LISTED_VOLUMES)
          throw exhausted(
            "too-many-volumes",
            `pool ${JSON.stringify(this.pool.name)} has more than ${formatCount(MAX_LISTED_VOLUMES, "volume")}`,
          );
        found.push(info);
      }
      return found;
    });
  }

  async #statOrNull(name: string, rawPaths: ReadonlySet<string>): Promise<VolumeInfo | null> {
    try {
      return toVolumeInfo(name, await this.#find(name, rawPaths));
    } catch (error) {
      // Leaves out names that are not volume names, other files, and files that have disappeared meanwhile.
      if (error instanceof RoostError && ["not-found", "invalid"].includes(error.fault.kind)) return null;
      throw error;
    }
  }

  async stat(name: string): Promise<VolumeInfo | null> {
    checkFileName(name);
    return await this.#withPool(`inspecting ${name}`, async () => {
      return await this.#find(name).then((file) => toVolumeInfo(name, file), ignore("not-found", null));
    });
  }

  async create(name: string, want: { format: VolumeFormat; sizeBytes: number }, options: CreateVolumeOptions): Promise<VolumeInfo> {
    checkSize(want.sizeBytes);
    await this.#hasSpace(0, `creating ${name}`);
    return await this.#createAtomically(name, `creating ${name}`, options, async (temp) => {
      if (want.format === "raw") await this.#withPool(`creating ${name}`, () => truncate(temp, want.sizeBytes));
      else
        await this.#runTool(
          `creating ${name}`,
          ["qemu-img", "create", "-q", "-f", want.format, temp, String(want.sizeBytes)],
          { write: [temp] },
          options,
        );
    });
  }

  readonly clone: StoragePool["clone"] = (source, name, want, options) => {
    const copy = (): Promise<VolumeInfo> => this.#clone(source, name, want, options);
    return options.mayUseReserve === true ? this.#dir.reserve.use(copy) : copy();
  };

  async #clone(
    source: VolumeLocation,
    name: string,
    want: { format: VolumeFormat; sizeBytes: number | null },
    options: CreateVolumeOptions,
  ): Promise<VolumeInfo> {
    const work = `copying ${formatDiskAddress(source)} to ${name}`;
    if (want.sizeBytes !== null) checkSize(want.sizeBytes);
    if (source.kind !== "file") return await this.#cloneRemote(source, name, want, options);
    const from = await this.#withPool(work, () => inspectVolumeFile(source.path, source.path, source.format === "raw"));
    const usable = requireUsableImage(source.path, from.header, source.format);
    if (want.sizeBytes !== null && want.sizeBytes < usable.sizeBytes) throw tooSmallError(want.sizeBytes, source.path, usable.sizeBytes);
    await this.#requireUnused(source.path, "writers", work, options);
    const fits = options.mayUseReserve === true || (await this.#hasSpace(from.allocatedBytes, work));
    const tooLarge = async (): Promise<RoostError> => {
      const space = await this.#withPool(work, () => this.#readSpace());
      return this.#poolFullError(work, space, `, and the copy requires ${formatBytes(from.allocatedBytes)}`);
    };
    if (!fits && source.format !== want.format) throw await tooLarge();
    return await this.#createAtomically(name, work, options, async (temp) => {
      // `cp` shares blocks if the file system can (XFS, btrfs, NFS 4.2), which takes no space, and keeps holes. qemu-img is needed only for another
      // format.
      const command: ToolCommand =
        source.format === want.format
          ? ["cp", ...(fits ? ["--reflink=auto", "--sparse=always"] : ["--reflink=always"]), "--", source.path, temp]
          : ["qemu-img", "convert", "-q", "-f", source.format, "-O", want.format, source.path, temp];
      const stopWatching = this.#watchCopy(temp, from.allocatedBytes, options);
      try {
        await this.#runTool(work, command, { read: [source], write: [temp] }, options, this.#limits.copyMs);
      } catch (error) {
        throw fits || options.signal?.aborted === true ? error : await tooLarge();
      } finally {
        stopWatching();
      }
      const limit = { what: work, timeoutMs: this.#limits.copyMs, signal: options.signal };
      // In the same format, even the metadata must match.
      const format = (actual: VolumeFormat): VolumeFormat => (source.format === want.format ? "raw" : actual);
      if (options.compare === true)
        await requireEqual({ ...source, format: format(source.format) }, { kind: "file", path: temp, format: format(want.format) }, limit);
      if (usable.hasBitmaps === true && want.format === "qcow2" && options.keepBitmaps !== true) await removeBitmaps(temp, "all");
      if (want.sizeBytes !== null && want.sizeBytes > usable.sizeBytes) await this.#grow(temp, want.format, want.sizeBytes, work, options);
      if (want.format === "raw") await this.#requireRawHeader(temp, name, source.path, work);
    });
  }

  readonly createFile: NonNullable<StoragePool["createFile"]> = async (name, format, options, write) => {
    const work = `creating ${name}`;
    await this.#hasSpace(0, work);
    return await this.#createAtomically(name, work, options, async (temp) => {
      await write(temp);
      if (format === "raw") await this.#requireRawHeader(temp, name, "the disk", work);
    });
  };

  async #cloneRemote(
    source: VolumeLocation,
    name: string,
    want: { format: VolumeFormat; sizeBytes: number | null },
    options: CreateVolumeOptions,
  ): Promise<VolumeInfo> {
    const work = `copying a disk to ${name}`;
    const limit = { what: work, timeoutMs: this.#limits.copyMs, signal: options.signal };
    const from = await measureVolume(source, limit);
    if (want.sizeBytes !== null && want.sizeBytes < from.sizeBytes) throw tooSmallError(want.sizeBytes, "disk", from.sizeBytes);
    await this.#requireSpace(from.dataBytes, work);
    return await this.#createAtomically(name, work, options, async (temp) => {
      const stopWatching = this.#watchCopy(temp, from.dataBytes, options);
      const { objects, filename } = toQemuImage(source);
      const convert = (...flags: string[]): Promise<void> => {
        const command = ["qemu-img", "convert", ...objects, ...flags, "-q", "-O", want.format, filename, temp] as const;
        return this.#runTool(work, command, { read: [source], write: [temp] }, options, this.#limits.copyMs);
      };
      // Direct writes reach the disk while the source is still busy, and not in one flush at the end. Some file systems have none.
      await convert("-t", "none", "-W")
        .catch((error: Error) => (error.message.includes("O_DIRECT") ? convert() : Promise.reject(error)))
        .finally(stopWatching);
      if (options.compare === true) await requireEqual(source, { kind: "file", path: temp, format: want.format }, limit);
      if (want.sizeBytes !== null && want.sizeBytes > from.sizeBytes) await this.#grow(temp, want.format, want.sizeBytes, work, options);
      if (want.format === "raw") await this.#requireRawHeader(temp, name, "the disk", work);
    });
  }

  /** Without the extension `.raw` the format is probed from the content, which a guest may have written. */
  async #requireRawHeader(temp: string, name: string, source: string, work: string): Promise<void> {
    if (name.endsWith(".raw")) return;
    const { header } = await this.#withPool(work, () => inspectVolumeFile(temp, name, false));
    if (header.format === "raw") return;
    throw invalid(
      "format",
      `${source} is raw, but starts with the header of another image format`,
      "copy it to a volume whose name ends in .raw",
    );
  }

  /** Reports the progress of a copy, by the space that it takes so far. Returns a function that stops this. */
  #watchCopy(temp: string, totalBytes: number, options: CreateVolumeOptions): () => void {
    const tell = options.progress;
    if (tell === undefined) return () => {};
    let asking = false;
    const timer = setInterval(() => {
      if (asking) return;
      asking = true;
      this.#guard
        .run("checking copy progress", () => lstat(temp))
        .then(({ blocks }) => tell(Math.min(blocks * 512, totalBytes), totalBytes))
        .catch(ignore(ANY_OPERATIONAL)) // only this sample is lost; the copy reports its own errors
        .finally(() => (asking = false));
    }, COPY_POLL_MS);
    return () => clearInterval(timer);
  }

  /** Fills a temporary file, and then gives it its name. So the name never refers to an incomplete volume, wherever this stops. */
  async #createAtomically(
    name: string,
    work: string,
    options: CreateVolumeOptions,
    fill: (temp: string) => Promise<void>,
  ): Promise<VolumeInfo> {
    (options.mayNest === true ? checkFileName : checkVolumeName)(name);
    const taken = (): RoostError => alreadyExists(`volume in pool ${JSON.stringify(this.pool.name)}`, name);
    using tempFile = new TempFile(this.#nodeId);
    const temp = await this.#withPool(work, async () => {
      if (!this.#swept) await this.#sweep();
      if (options.replace !== true && (await nullIfMissing(lstat(join(this.#dir.path, name)))) !== null) throw taken();
      await this.#dir.protect();
      if (name.includes("/")) await mkdir(dirname(join(this.#dir.path, name)));
      return await tempFile.createIn(this.#dir.path);
    });
    try {
      await fill(temp);
      // Syncing writes what the copy has left in memory, so it may take as long as the copy.
      const stamp = await this.#withPool(work, () => syncFile(temp).then(() => fileStamp(temp)), this.#limits.copyMs);
      await options.confirm?.(stamp);
      const published = await this.#withPool(work, () => publish(temp, name, options.replace));
      if (!published) throw taken();
      return await this.#withPool(work, async () => toVolumeInfo(name, await this.#find(name)));
    } finally {
      // If this fails, `roost doctor` reports the file, and the next process of this node deletes it.
      await settled(this.#guard.run(work, () => tempFile.remove()));
    }
  }

  async resize(name: string, sizeBytes: number, options?: CallOptions): Promise<VolumeInfo> {
    checkSize(sizeBytes);
    const work = `resizing ${name}`;
    const at = await this.attach(name, { format: null, exclusive: true }, options);
    const now = await this.#withPool(work, async () => toVolumeInfo(name, await this.#find(name)));
    rejectShrinking(name, now.sizeBytes, sizeBytes);
    if (sizeBytes > now.sizeBytes) {
      await this.#grow(at.path, at.format, sizeBytes, work, options);
      await this.#withPool(work, () => syncFile(at.path));
    }
    return await this.#withPool(work, async () => toVolumeInfo(name, await this.#find(name)));
  }

  async #grow(path: string, format: VolumeFormat, sizeBytes: number, work: string, options: CallOptions | undefined): Promise<void> {
    if (format === "raw") await this.#withPool(work, () => truncate(path, sizeBytes));
    else await this.#runTool(work, ["qemu-img", "resize", "-q", "-f", format, path, String(sizeBytes)], { write: [path] }, options);
  }

  async delete(name: string, options?: DeleteOptions): Promise<boolean> {
    checkFileName(name);
    const work = `deleting ${name}`;
    const path = await this.#withPool(work, async () => {
      try {
        return await this.#resolve(name);
      } catch (error) {
        if (error instanceof RoostError && error.fault.kind === "not-found") return null;
        // This deletes only the link, not the file to which it leads. So a VM can be deleted even if somebody has moved its disk elsewhere.
        const path = join(this.#dir.path, name);
        const isLinkHere = !name.includes("/") && (await lstat(path)).isSymbolicLink();
        if (error instanceof RoostError && error.fault.kind === "denied" && isLinkHere) return path;
        throw error;
      }
    });
    if (path === null) return false;
    if ((await this.#withPool(work, () => nullIfMissing(lstat(path))))?.isFile() === true)
      await this.#requireUnused(path, "anyone", work, options);
    return await this.#withPool(work, async () => {
      if (options?.stamp !== undefined && (await fileStamp(path)) !== options.stamp) return false;
      // The path of the name itself, not of the file to which a link leads.
      const deleted = await unlinkIfExists(join(this.#dir.path, name));
      if (deleted) await syncDirectory(dirname(join(this.#dir.path, name)));
      return deleted;
    });
  }

  async attach(name: string, want: AttachRequest, options?: CallOptions): Promise<FileAddress & { format: VolumeFormat }> {
    checkFileName(name);
    const work = `opening ${name}`;
    const found = await this.#withPool(work, () => this.#find(name));
    const { format, hasBitmaps } = requireUsableImage(name, found.header, want.format, want.hasBacking);
    const location = { kind: "file" as const, path: found.path, format };
    if (want.exclusive) await this.#requireUnused(found.path, "anyone", work, options);
    // A broken bitmap prevents resizing, but must not prevent a start.
    if (want.exclusive && hasBitmaps === true) await removeBitmaps(found.path, "broken").catch(ignore(ANY_OPERATIONAL));
    return location;
  }

  async file(name: string): Promise<string> {
    checkFileName(name);
    return await this.#withPool(`opening ${name}`, () => this.#resolve(name));
  }

  /** A file needs no login, and QEMU's lock ends with its process. */
  async detach(): Promise<void> {}

  /** The real path of a file of the pool. Throws `not-found`, or `denied` if a link leads out of the pool. */
  async #resolve(name: string): Promise<string> {
    const path = await this.#locate(name);
    const found = await nullIfMissing(lstat(path));
    if (found === null || found.isSymbolicLink()) throw this.#notFoundError(name);
    if (!found.isFile()) throw invalid("name", `${name} in pool ${JSON.stringify(this.pool.name)} is not a regular file`);
    await this.#dir.protect();
    return path;
  }

  async #locate(name: string): Promise<string> {
    const path = await resolveLinks(join(this.#dir.path, name)).catch((error: unknown) => {
      throw errorCode(error) === "ENOTDIR" ? this.#notFoundError(name) : error;
    });
    if (isWithin(path, this.#dir.path)) return path;
    const hint = "copy the file into the pool";
    throw denied("path-not-allowed", `${name} is a symbolic link that points outside pool ${JSON.stringify(this.pool.name)}`, hint);
  }

  #notFoundError(name: string): RoostError {
    return notFound(`file in pool ${JSON.stringify(this.pool.name)} (${this.pool.path})`, name, `copy it to ${join(this.pool.path, name)}`);
  }

  async #find(name: string, rawPaths?: ReadonlySet<string>): Promise<VolumeFile> {
    checkFileName(name);
    const path = await this.#resolve(name);
    return await inspectVolumeFile(path, name, (rawPaths ?? (await this.#rawPaths())).has(path));
  }

  #rawPaths(): Promise<Set<string>> {
    return resolveFiles(this.#dir.path, this.#rawFiles());
  }

  async #requireUnused(path: string, users: LockScope, work: string, options: CallOptions | undefined): Promise<void> {
    await requireUnlocked(path, users, { work, timeoutMs: this.#limits.toolMs, signal: options?.signal });
  }
}

function tooSmallError(sizeBytes: number, source: string, sourceBytes: number): RoostError {
  return invalid(
    "sizeBytes",
    `${formatBytesExact(sizeBytes)} is smaller than the source ${source} (${formatBytesExact(sourceBytes)})`,
    "specify a size at least as large as the source, or omit the size",
  );
}
