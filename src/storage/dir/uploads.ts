/** Stages uploads in a pool's directory until they are imported as images. An upload that is idle for a day is deleted. */
import { createHash } from "node:crypto";
import { join } from "node:path";
import { lstat, readdir, truncate, unlinkIfExists, writeFile } from "../../base/files/no-follow.ts";
import { nullIfMissing, precondition } from "../../base/errors.ts";
import { ANY_OPERATIONAL, ignore, settled } from "../../base/failures.ts";
import { formatBytes } from "../../base/units.ts";
import { isAllZeros } from "../../base/zeros.ts";
import { verifyChecksum } from "../images/checksum.ts";
import type { PoolDir } from "./downloads.ts";
import { identifyImage, verifyImage } from "../images/header.ts";
import type { CallOptions, ForeignFile, Uploads, VolumeLocation } from "../pool.ts";

const RETENTION_MS = 86_400_000;
/** Time stamps of files are coarser than clocks. */
const MTIME_SLACK_MS = 1_000;
const NAME = "the uploaded file";

/** The last work on each file, by path. */
const pendingByPath = new Map<string, Promise<number>>();

export class DirUploads implements Uploads {
  readonly #dir: PoolDir;
  #nextSweep: NodeJS.Timeout | undefined;

  constructor(dir: PoolDir) {
    this.#dir = dir;
  }

  async add(name: string, piece: Parameters<Uploads["add"]>[1]): Promise<number> {
    const path = this.#path(name);
    // A client whose connection dropped may retry while its first call is still writing.
    const work = settled(pendingByPath.get(path)).then(() => this.#add(path, piece));
    pendingByPath.set(path, work);
    try {
      return await work;
    } finally {
      if (pendingByPath.get(path) === work) pendingByPath.delete(path);
    }
  }

  async #add(path: string, { offset, data, zeroBytes = 0, isForeign }: Parameters<Uploads["add"]>[1]): Promise<number> {
    const work = "receiving an upload";
    const size = await this.#dir.withPool(work, () => fileSize(path));
    const end = offset + data.length + zeroBytes;
    if (end === offset || offset !== size) return size;
    await this.#dir.requireSpace(data.length, work);
    return await this.#dir.withPool(work, async () => {
      await (offset > 0 && isAllZeros(data) ? truncate(path, end) : writeFile(path, data, "a"));
      if (offset === 0) {
        // Fail early, before the client sends gigabytes for nothing.
        if (isForeign !== true)
          await identifyImage(path, NAME).catch(async (thrown: unknown) => {
            await unlinkIfExists(path);
            throw thrown;
          });
        await this.sweep();
      }
      return end;
    });
  }

  async get(
    name: string,
    { bytes, checksum, isForeign }: Parameters<Uploads["get"]>[1],
    options?: CallOptions,
  ): Promise<VolumeLocation | ForeignFile> {
    const path = this.#path(name);
    const work = "opening an upload";
    const size = await this.#dir.withPool(work, () => fileSize(path));
    if (size !== bytes) {
      const hint = "retry the upload; it will resume where it left off";
      throw precondition("upload-incomplete", `the upload is incomplete: received ${formatBytes(size)} of ${formatBytes(bytes)}`, hint);
    }
    if (checksum !== null)
      await verifyChecksum(path, { name: NAME, checksum, hint: "the file changed during the upload; upload it again" }, options);
    if (isForeign === true) return { kind: "foreign", path };
    return await verifyImage(await this.#dir.withPool(work, () => identifyImage(path, NAME)), NAME, options);
  }

  async drop(name: string): Promise<void> {
    const path = this.#path(name);
    // A chunk that is still being written would create the file again.
    await settled(pendingByPath.get(path));
    await this.#dir.withPool("deleting an upload", () => unlinkIfExists(path));
  }

  /** Deletes uploads that have been idle for a day, and schedules a sweep for the rest. The caller has verified the pool's directory. */
  async sweep(): Promise<void> {
    let nextMs = Infinity;
    for (const name of await readdir(this.#dir.path)) {
      if (!name.startsWith(this.#prefix())) continue;
      const path = join(this.#dir.path, name);
      const leftMs = (await modifiedMs(path)) + RETENTION_MS - Date.now();
      if (leftMs <= 0) await unlinkIfExists(path);
      else nextMs = Math.min(nextMs, leftMs);
    }
    clearTimeout(this.#nextSweep);
    if (nextMs === Infinity) return;
    const again = (): void => void this.#dir.withPool("deleting old uploads", () => this.sweep()).catch(ignore(ANY_OPERATIONAL));
    this.#nextSweep = setTimeout(again, nextMs + MTIME_SLACK_MS).unref();
  }

  /** The leading dot keeps it from being a volume. Each node deletes only its own files. */
  #prefix(): string {
    return `.roost-upload.${this.#dir.nodeId}.`;
  }

  #path(name: string): string {
    return join(this.#dir.path, this.#prefix() + createHash("sha256").update(name).digest("hex").slice(0, 32));
  }
}

/** 0 if nothing has arrived. */
async function fileSize(path: string): Promise<number> {
  return (await nullIfMissing(lstat(path)))?.size ?? 0;
}

/** Returns the current time for a file that has just disappeared. */
async function modifiedMs(path: string): Promise<number> {
  return (await nullIfMissing(lstat(path)))?.mtimeMs ?? Date.now();
}
