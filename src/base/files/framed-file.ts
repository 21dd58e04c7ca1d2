/**
 * A file format that detects corruption: a magic line, frames of `length u32 · crc u32 · payload`, then an empty frame
 * and the SHA-256 of everything before it. Each CRC-32 (as in zlib) covers its payload and is seeded with the previous
 * CRC, so a missing, duplicated or reordered frame is detected where it occurs.
 */
import { createHash } from "node:crypto";
import { crc32 } from "node:zlib";
import { damaged, type RoostError } from "../errors.ts";

const HEADER_BYTES = 8;
const HASH_BYTES = 32;
/** Keeps a corrupt length field from exhausting memory. */
const MAX_FRAME_BYTES = 16 * 2 ** 20;

export class FrameWriter {
  readonly #hash = createHash("sha256");
  #crc = 0;

  begin(magic: string): Uint8Array {
    return this.#addToHash(Buffer.from(`${magic}\n`));
  }

  frame(payload: Uint8Array): Uint8Array {
    this.#crc = crc32(payload, this.#crc);
    const out = Buffer.alloc(HEADER_BYTES + payload.length);
    out.writeUInt32BE(payload.length, 0);
    out.writeUInt32BE(this.#crc, 4);
    out.set(payload, HEADER_BYTES);
    return this.#addToHash(out);
  }

  end(): Uint8Array {
    const last = this.frame(new Uint8Array());
    return Buffer.concat([last, this.#hash.digest()]);
  }

  #addToHash(bytes: Buffer): Buffer {
    this.#hash.update(bytes);
    return bytes;
  }
}

/** Parses the format incrementally, from chunks of any size. `what` names the file in errors. */
export class FrameReader {
  readonly #what: string;
  readonly #magic: Buffer;
  readonly #hash = createHash("sha256");
  #rest: Buffer = Buffer.alloc(0);
  #offset = 0;
  #crc = 0;
  #begun = false;
  #ending = false;
  #ended = false;

  constructor(what: string, magic: string) {
    this.#what = what;
    this.#magic = Buffer.from(`${magic}\n`);
  }

  /**
   * Returns the payloads that these bytes complete.
   * @throws `damaged` with the offset
   */
  push(bytes: Uint8Array): Uint8Array[] {
    this.#rest = this.#rest.length === 0 ? Buffer.from(bytes) : Buffer.concat([this.#rest, bytes]);
    const payloads: Uint8Array[] = [];
    if (!this.#begun) {
      if (this.#rest.length < this.#magic.length) return payloads;
      const head = this.#take(this.#magic.length, true);
      if (!head.equals(this.#magic)) throw this.#corruptionError(0, "invalid header");
      this.#begun = true;
    }
    while (!this.#ending && this.#rest.length >= HEADER_BYTES) {
      const length = this.#rest.readUInt32BE(0);
      if (length > MAX_FRAME_BYTES) throw this.#corruptionError(this.#offset, `invalid frame length ${length}`);
      if (this.#rest.length < HEADER_BYTES + length) break;
      const at = this.#offset;
      const frame = this.#take(HEADER_BYTES + length, true);
      const payload = frame.subarray(HEADER_BYTES);
      this.#crc = crc32(payload, this.#crc);
      if (frame.readUInt32BE(4) !== this.#crc) throw this.#corruptionError(at, `checksum mismatch in a frame of ${length} bytes`);
      if (length === 0) this.#ending = true;
      else payloads.push(payload);
    }
    if (this.#ending && !this.#ended && this.#rest.length >= HASH_BYTES) {
      const at = this.#offset;
      if (!this.#take(HASH_BYTES, false).equals(this.#hash.digest())) throw this.#corruptionError(at, "file hash mismatch");
      this.#ended = true;
    }
    if (this.#ended && this.#rest.length > 0) throw this.#corruptionError(this.#offset, "unexpected trailing data");
    return payloads;
  }

  /**
   * Call it after the last bytes.
   * @throws `damaged` unless the file was complete
   */
  finish(): void {
    const isShort = !this.#begun && !this.#magic.subarray(0, this.#rest.length).equals(this.#rest);
    if (isShort) throw this.#corruptionError(0, "invalid header");
    if (!this.#ended) throw this.#corruptionError(this.#offset + this.#rest.length, "unexpected end of file");
  }

  #take(length: number, counted: boolean): Buffer {
    const taken = this.#rest.subarray(0, length);
    this.#rest = this.#rest.subarray(length);
    this.#offset += length;
    if (counted) this.#hash.update(taken);
    return taken;
  }

  #corruptionError(offset: number, why: string): RoostError {
    return damaged(`${this.#what} (${why} at byte ${offset})`, "use another copy of the file");
  }
}

/** First line of a backup (`roost state backup`). */
export const STATE_BACKUP_MAGIC = "roost backup 1";
/** First line of a state backup that is encrypted as a whole. */
export const SEALED_STATE_BACKUP_MAGIC = "roost sealed backup 1";
