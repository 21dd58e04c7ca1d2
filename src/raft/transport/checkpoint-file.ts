/**
 * The checkpoint file format. Each chunk is preceded by its length and the running CRC-32, and an empty end mark comes last. After an
 * interrupted transfer, the file is valid up to the last complete chunk, and the transfer resumes from there.
 */
import { type FileHandle, mkdir, open, readdir, rename, rm, statfs } from "node:fs/promises";
import { dirname, join } from "node:path";
import { crc32 } from "node:zlib";
import { damaged } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { syncPath } from "../../base/files/atomic-write.ts";
import type { CheckpointChunk, CheckpointInbox } from "./links.ts";
import { removeTree } from "../../base/files/runtime-dirs.ts";

/** Maximum chunk size. A larger length from the network or disk is rejected. */
export const MAX_CHUNK_BYTES = 16 * 2 ** 20;
/** Sync after this much, so that the Raft log's fsyncs never wait behind more. */
const SYNC_BYTES = 2 ** 20;
const HEADER_BYTES = 8;

/** A checkpoint that is being received or written. A path may have only one at a time. */
export class PartialCheckpoint {
  /** Number of whole chunks in the file. */
  chunks: number;
  bytes: number;
  readonly #path: string;
  readonly #file: FileHandle;
  /** CRC-32 of all chunks in the file. */
  crc: number;
  #end: number;
  #unsynced = 0;

  /** Opens the file at `path`, cut to its last whole chunk, or starts a new one. */
  static async open(path: string): Promise<PartialCheckpoint> {
    await mkdir(dirname(path), { recursive: true, mode: 0o700 });
    const created = await open(path, "a", 0o600);
    await created.close();
    const file = await open(path, "r+");
    const partial = new PartialCheckpoint(path, file);
    try {
      for (let chunk = await readChunk(file, 0, 0); chunk?.bytes.length; chunk = await readChunk(file, partial.#end, partial.crc)) {
        partial.#recordChunk(chunk);
      }
      await file.truncate(partial.#end);
    } catch (thrown) {
      await file.close();
      throw thrown;
    }
    return partial;
  }

  private constructor(path: string, file: FileHandle) {
    this.#path = path;
    this.#file = file;
    this.chunks = 0;
    this.bytes = 0;
    this.crc = 0;
    this.#end = 0;
  }

  /**
   * Appends the next chunk.
   * @throws RoostError `damaged` if it does not follow the last one; an Error with code ENOSPC if the disk is full.
   */
  async append(chunk: CheckpointChunk): Promise<void> {
    if (chunk.bytes.length === 0 || chunk.bytes.length > MAX_CHUNK_BYTES || crc32(chunk.bytes, this.crc) !== chunk.crc) {
      throw damaged(`chunk ${this.chunks} of an incoming checkpoint`);
    }
    await writeAll(this.#file, [header(chunk.bytes.length, chunk.crc), chunk.bytes], this.#end);
    this.#recordChunk(chunk);
    this.#unsynced += chunk.bytes.length;
    if (this.#unsynced < SYNC_BYTES) return;
    this.#unsynced = 0;
    await this.#file.datasync();
    if (await isNearlyFull(dirname(this.#path)))
      throw Object.assign(new Error("the remaining disk space is reserved for the log and state"), { code: "ENOSPC" });
  }

  /** Call this after the last chunk: makes the checkpoint durable under `path`, and closes it. */
  async finish(crc: number, path: string): Promise<void> {
    if (crc !== this.crc) throw damaged("an incoming checkpoint (checksum mismatch)");
    await writeAll(this.#file, [header(0, crc)], this.#end);
    await this.#file.sync();
    await this.#file.close();
    await rename(this.#path, path);
    await syncPath(dirname(path));
  }

  /** Closes the file so that the transfer can resume later. */
  async close(): Promise<void> {
    await this.#file.close();
  }

  /** Deletes the file, abandoning the transfer. */
  async discard(): Promise<void> {
    await rm(this.#path, { force: true });
  }

  #recordChunk(chunk: CheckpointChunk): void {
    this.chunks++;
    this.bytes += chunk.bytes.length;
    this.crc = chunk.crc;
    this.#end += HEADER_BYTES + chunk.bytes.length;
  }
}

/** With less free space than this, neither the Raft log nor the state can be opened again, because they are written to at their start. */
const RESERVE_BYTES = 64 * 2 ** 20;

async function isNearlyFull(dir: string): Promise<boolean> {
  const { bavail, bsize } = await statfs(dir);
  return bavail * bsize < RESERVE_BYTES;
}

/** Deletes received checkpoints if the disk is nearly full. They can be sent again, but nothing can be opened without free space. */
export async function reclaimSpace(dir: string): Promise<void> {
  if (await isNearlyFull(dirname(dir))) await removeTree(dir);
}

/** Receives checkpoints into a directory. Each file is named after the checkpoint's ID, with a `.part` suffix until it is complete. */
export function checkpointInbox(dir: string): CheckpointInbox {
  /** Name of the checkpoint that was received last. It may still wait to be installed when the next one is offered. */
  let whole = "";
  const clean = async (...keep: string[]): Promise<void> => {
    const names = await readdir(dir).catch(ignore("ENOENT", []));
    for (const name of names) if (!keep.includes(name)) await rm(join(dir, name), { force: true });
  };
  return {
    async open(id) {
      // The id comes from another node, and must not lead out of the directory.
      if (!/^[A-Za-z0-9-]{1,64}$/.test(id)) throw damaged("the checkpoint ID");
      const part = `${id}.part`;
      await clean(part, whole);
      const partial = await PartialCheckpoint.open(join(dir, part));
      return {
        get chunks() {
          return partial.chunks;
        },
        get bytes() {
          return partial.bytes;
        },
        get crc() {
          return partial.crc;
        },
        append: (chunk) => partial.append(chunk),
        async finish(crc) {
          const path = join(dir, id);
          await partial.finish(crc, path);
          whole = id;
          return path;
        },
        close: () => partial.close(),
        discard: () => partial.discard(),
      };
    },
    clear: () => clean(),
  };
}

/**
 * Reads the chunks of a whole checkpoint, one at a time.
 * @throws RoostError `damaged` as soon as something is wrong, or if the end is missing.
 */
export async function* readCheckpointFile(path: string): AsyncGenerator<Uint8Array> {
  const file = await open(path, "r");
  try {
    let crc = 0;
    let at = 0;
    for (let number = 0; ; number++) {
      const chunk = await readChunk(file, at, crc);
      if (chunk === null) throw damaged(`the checkpoint ${path} (chunk ${number} at byte ${at})`);
      if (chunk.bytes.length === 0) return;
      yield chunk.bytes;
      crc = chunk.crc;
      at += HEADER_BYTES + chunk.bytes.length;
    }
  } finally {
    await file.close();
  }
}

/** Reads the chunk at an offset. The end mark is a chunk without bytes. null if there is no whole chunk. */
async function readChunk(file: FileHandle, at: number, crcBefore: number): Promise<CheckpointChunk | null> {
  const head = await readAll(file, HEADER_BYTES, at);
  if (head === null) return null;
  const view = new DataView(head.buffer);
  const length = view.getUint32(0);
  const crc = view.getUint32(4);
  if (length > MAX_CHUNK_BYTES) return null;
  const bytes = await readAll(file, length, at + HEADER_BYTES);
  if (bytes === null || crc32(bytes, crcBefore) !== crc) return null;
  return { bytes, crc };
}

async function readAll(file: FileHandle, length: number, at: number): Promise<Uint8Array<ArrayBuffer> | null> {
  const bytes = new Uint8Array(length);
  for (let done = 0; done < length;) {
    const { bytesRead } = await file.read(bytes, done, length - done, at + done);
    if (bytesRead === 0) return null;
    done += bytesRead;
  }
  return bytes;
}

async function writeAll(file: FileHandle, parts: Uint8Array[], at: number): Promise<void> {
  const total = parts.reduce((sum, part) => sum + part.length, 0);
  const { bytesWritten } = await file.writev(parts, at);
  // Only a full disk writes less than it was given.
  if (bytesWritten !== total) throw Object.assign(new Error("no space left on device"), { code: "ENOSPC" });
}

function header(length: number, crc: number): Uint8Array {
  const bytes = new Uint8Array(HEADER_BYTES);
  const view = new DataView(bytes.buffer);
  view.setUint32(0, length);
  view.setUint32(4, crc);
  return bytes;
}
