/** A backup store in a directory, which may be on NFS. */
import { randomUUID } from "node:crypto";
import { constants } from "node:fs";
import { type FileHandle, lstat, mkdir, open, readdir, readFile, readlink, realpath, rename, rm, unlink } from "node:fs/promises";
import { basename, dirname, join, resolve } from "node:path";
import { forEachConcurrently, Semaphore } from "../../../base/async/concurrency.ts";
import { SerialQueue } from "../../../base/async/serial-queue.ts";
import { asRoostError, nullIfMissing, RoostError, unavailable } from "../../../base/errors.ts";
import { syncPath } from "../../../base/files/atomic-write.ts";
import { errorCode } from "../../dir/errors.ts";
import { type Backend, type Content, HEADER_KEY, type ObjectInfo, TEMPORARY_PREFIX } from "./backend.ts";

const TIMEOUT_MS = 120_000;
const STAT_BATCH = 256;
/** Whoever can write to the store must not be able to make us follow a link or wait on a FIFO. */
const READ_FLAGS = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK;
/** Linux's `O_PATH`, which Node does not export. It resolves a path without opening the file on an NFS server. */
const O_PATH = 0o10000000;

/**
 * A call on a hung mount occupies one of the 16 threads that the Raft log also needs. So it keeps its slot until it really returns, and one
 * store cannot take all slots.
 */
const CALLS_PER_STORE = 4;
const allSlots = new Semaphore(6);
const mounts = new Map<string, { slots: Semaphore; hungCalls: number }>();

/** The limits above are lost if this thread exits. */
export function hasHungCalls(): boolean {
  return [...mounts.values()].some(({ hungCalls }) => hungCalls > 0);
}

export class DirBackend implements Backend {
  readonly description: string;
  readonly #root: string;
  readonly #timeoutMs: number;
  readonly #unsyncedDirs = new Set<string>();
  readonly #syncs = new SerialQueue();
  #realRoot: string | undefined;

  constructor(root: string, timeoutMs = TIMEOUT_MS) {
    this.description = `backup store ${root}`;
    this.#root = root;
    this.#timeoutMs = timeoutMs;
  }

  prepare(): Promise<boolean> {
    return this.#run(async () => {
      await mkdir(this.#root, { recursive: true, mode: 0o700 });
      const isEmpty = (await readdir(this.#root)).every((name) => name.startsWith(".") || name === "lost+found");
      if (isEmpty) await syncPath(dirname(this.#root)).catch(() => {}); // the parent may not be readable
      return isEmpty;
    });
  }

  get(key: string, maxBytes: number): Promise<Buffer | null> {
    const path = join(this.#root, key);
    const toDamage = (): RoostError => new RoostError({ kind: "damaged", what: `${key} in ${this.description}` });
    const read = async (): Promise<Buffer> => {
      await using file = await open(path, READ_FLAGS).catch((error: unknown) => {
        throw errorCode(error) === "ELOOP" ? toDamage() : error;
      });
      const stats = await file.stat();
      if (!stats.isFile() || stats.size > maxBytes) throw toDamage();
      return await readFully(file, stats.size);
    };
    return this.#run(() =>
      read().catch(async (error: unknown) => {
        // This is how a bad sector shows, and a checksum error on ZFS or Btrfs.
        if (errorCode(error) === "EIO" && key !== HEADER_KEY) {
          await readFile(join(this.#root, HEADER_KEY)); // unless the whole store is failing
          throw toDamage();
        }
        if (errorCode(error) !== "ENOENT" && errorCode(error) !== "ESTALE") throw error;
        // NFS caches lookups, including failed ones, until their directory is opened again.
        await (await nullIfMissing(open(dirname(path), constants.O_DIRECTORY)))?.close();
        const data = await nullIfMissing(read());
        if (data === null && key !== HEADER_KEY) await this.#requireMounted();
        return data;
      }),
    );
  }

  has(key: string): Promise<boolean> {
    return this.#run(async () => {
      // Unlike stat, open always asks an NFS server.
      await using file = await nullIfMissing(open(join(this.#root, key), READ_FLAGS));
      if (file === null || (await file.stat()).size === 0) return false;
      this.#markUnsynced(key);
      return true;
    });
  }

  put(key: string, content: Content): Promise<void> {
    const temporary = key === HEADER_KEY ? `.${randomUUID()}` : TEMPORARY_PREFIX + randomUUID();
    return this.#run(async () => {
      await using from = await this.#pinOrCreateDir(dirname(temporary));
      const path = toPinnedPath(from, temporary);
      try {
        {
          await using file = await open(path, "wx", 0o600);
          await writeFully(file, typeof content === "function" ? content() : content);
          await file.datasync();
        }
        await using to = await this.#pinOrCreateDir(dirname(key));
        await rename(path, toPinnedPath(to, key));
        this.#markUnsynced(key);
      } catch (error) {
        await rm(path, { force: true }).catch(() => {}); // garbage collection removes it later
        throw error;
      }
    });
  }

  remove(key: string): Promise<{ mayRecur: boolean }> {
    return this.#run(async () => {
      await using dir = await this.#pinDir(dirname(key));
      if (dir === null || (await nullIfMissing(unlink(toPinnedPath(dir, key)))) === null) await this.#requireMounted();
      else this.#markUnsynced(key);
      return { mayRecur: false };
    });
  }

  async *list(prefix: string): AsyncGenerator<ObjectInfo> {
    const names = await this.#run(async () => {
      const dir = resolve(this.#root, prefix);
      // Following a link would let whoever controls the store make us delete this host's files.
      if ((await nullIfMissing(lstat(dir)))?.isSymbolicLink() === true) throw toLinkError(dir);
      return (await nullIfMissing(readdir(dir))) ?? [];
    });
    for (let start = 0; start < names.length; start += STAT_BATCH) {
      const batch = await this.#run(async () => {
        const found = [];
        for (const name of names.slice(start, start + STAT_BATCH))
          found.push({ key: prefix + name, stats: await nullIfMissing(lstat(join(this.#root, prefix, name))) });
        return found;
      });
      for (const { key, stats } of batch) {
        if (stats?.isDirectory() === true) yield* this.list(`${key}/`);
        else if (stats !== null) yield { key, sizeBytes: stats.size, modifiedMs: stats.mtimeMs, version: `${stats.ino}-${stats.ctimeMs}` };
      }
    }
    await this.#run(() => this.#requireMounted());
  }

  /** Queued, because an earlier call may still be syncing a directory that this caller depends on. */
  sync(): Promise<void> {
    return this.#syncs.run(() =>
      forEachConcurrently([...this.#unsyncedDirs], CALLS_PER_STORE, async (dir) => {
        this.#unsyncedDirs.delete(dir);
        await this.#run(() => syncPath(join(this.#root, dir))).catch((error: unknown) => {
          this.#unsyncedDirs.add(dir);
          throw error;
        });
      }),
    );
  }

  /** Includes the ancestors, because the directory itself may be new. */
  #markUnsynced(key: string): void {
    for (let dir = key; dir !== ".";) this.#unsyncedDirs.add((dir = dirname(dir)));
  }

  /**
   * Opens a directory of the store, or returns null if it is missing. Files are changed only through such a handle, because whoever can write to the
   * store could replace the directory with a link to this host's files at any time.
   */
  async #pinDir(dir: string): Promise<FileHandle | null> {
    const handle = await nullIfMissing(open(join(this.#root, dir), O_PATH | constants.O_DIRECTORY));
    if (handle === null) return null;
    try {
      this.#realRoot ??= await realpath(this.#root);
      if ((await readlink(`/proc/self/fd/${handle.fd}`)) === resolve(this.#realRoot, dir)) return handle;
      throw toLinkError(join(this.#root, dir));
    } catch (error) {
      await handle.close();
      throw error;
    }
  }

  async #pinOrCreateDir(dir: string): Promise<FileHandle> {
    const existing = await this.#pinDir(dir);
    if (existing !== null) return existing;
    await this.#requireMounted();
    if (dir !== ".") {
      await using parent = await this.#pinOrCreateDir(dirname(dir));
      await mkdir(toPinnedPath(parent, dir), 0o700).catch((error: unknown) => {
        if (errorCode(error) !== "EEXIST") throw error;
      });
    }
    const created = await this.#pinDir(dir);
    if (created === null) throw toLinkError(join(this.#root, dir));
    return created;
  }

  /** Without this check, a store that was unmounted would look empty, and we would write to the mount point. */
  async #requireMounted(): Promise<void> {
    if ((await nullIfMissing(lstat(join(this.#root, HEADER_KEY)))) === null)
      throw unavailable(`${this.description} is missing its ${HEADER_KEY}`, "check that its file system is mounted");
  }

  async #run<T>(work: () => Promise<T>): Promise<T> {
    const mount = mounts.get(this.#root) ?? { slots: new Semaphore(CALLS_PER_STORE), hungCalls: 0 };
    mounts.set(this.#root, mount);
    const toHungError = (): RoostError => unavailable(`${this.description} is not responding`, "check the storage server and the mount");
    if (mount.hungCalls > 0) throw toHungError();
    const late = Promise.withResolvers<never>();
    let isLate = false;
    const done = mount.slots.run(() => allSlots.run(() => (isLate ? late.promise : work())));
    const timer = setTimeout(() => {
      isLate = true;
      mount.hungCalls++;
      void done.catch(() => {}).then(() => mount.hungCalls--);
      late.reject(toHungError());
    }, this.#timeoutMs);
    try {
      return await Promise.race([done, late.promise]);
    } catch (error) {
      throw this.#toStoreError(error);
    } finally {
      clearTimeout(timer);
    }
  }

  #toStoreError(cause: unknown): RoostError {
    if (cause instanceof RoostError) return cause;
    switch (errorCode(cause)) {
      case "ENOSPC":
      case "EDQUOT":
        return new RoostError({ kind: "exhausted", reason: `${this.description} is full` }, "add space, or delete backups", { cause });
      case "EROFS":
        return unavailable(`${this.description} is mounted read-only`, "remount it read-write, and check `dmesg`", { cause });
      case "EACCES":
      case "EPERM":
        return unavailable(`${this.description} denies access to the agent`, "check its permissions (on NFS, use no_root_squash)", {
          cause,
        });
      default:
        return unavailable(`${this.description}: ${asRoostError(cause).message}`, "check the mount and `dmesg`", { cause });
    }
  }
}

/** Stands in for `openat` and its relatives, which Node lacks. */
function toPinnedPath(dir: FileHandle, key: string): string {
  return `/proc/self/fd/${dir.fd}/${basename(key)}`;
}

function toLinkError(dir: string): RoostError {
  return unavailable(`${dir} must not be a symbolic link`);
}

async function readFully(file: FileHandle, sizeBytes: number): Promise<Buffer> {
  const data = Buffer.allocUnsafeSlow(sizeBytes);
  for (let at = 0; at < sizeBytes;) {
    const { bytesRead } = await file.read(data, at, sizeBytes - at, at);
    if (bytesRead === 0) return data.subarray(0, at);
    at += bytesRead;
  }
  return data;
}

async function writeFully(file: FileHandle, parts: readonly Buffer[]): Promise<void> {
  const { bytesWritten } = await file.writev(parts);
  // A full file system first causes a short write. Writing the rest reports the error.
  if (bytesWritten < parts.reduce((sum, part) => sum + part.length, 0)) await file.writeFile(Buffer.concat(parts).subarray(bytesWritten));
}
