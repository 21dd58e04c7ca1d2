/** Hashes, compresses and encrypts the objects of a store (docs/reference/backup-format.md). */
import { createCipheriv, createDecipheriv, createHash, createHmac, hkdfSync, randomBytes } from "node:crypto";
import { promisify } from "node:util";
import { constants, zstdCompress, zstdDecompress } from "node:zlib";
import { Semaphore } from "../../base/async/concurrency.ts";

const CIPHER = "aes-256-gcm";
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
const HASH_CHARS = 64;

/** zstd runs in the thread pool that the whole process shares. */
const zstdSlots = new Semaphore(2);
const compress = promisify(zstdCompress);
const decompress = promisify(zstdDecompress);

/** The most that a chunk of this length takes in the store. */
export function maxEncodedBytes(plainBytes: number): number {
  return plainBytes + (plainBytes >> 7) + 1_024;
}

export class Codec {
  /** Recorded in the store's header, to tell a wrong key from damage. Null without encryption. */
  readonly keyCheck: string | null;
  readonly #keys: { hash: Buffer; cipher: Buffer } | null;

  constructor(key: string | null) {
    const derive = (purpose: string): Buffer => Buffer.from(hkdfSync("sha256", key!, "", `roost backup 1 ${purpose}`, 32));
    this.keyCheck = key === null ? null : derive("check").toString("hex");
    this.#keys = key === null ? null : { hash: derive("hash"), cipher: derive("cipher") };
  }

  /** Keyed in an encrypted store, so that names do not reveal whether it holds some known data. */
  hash(data: Buffer): string {
    return (this.#keys === null ? createHash("sha256") : createHmac("sha256", this.#keys.hash)).update(data).digest("hex");
  }

  async encodeChunk(hash: string, data: Buffer): Promise<Buffer[]> {
    const options = { chunkSize: maxEncodedBytes(data.length), params: { [constants.ZSTD_c_compressionLevel]: 1 } };
    return this.#encrypt(hash, await zstdSlots.run(() => compress(data, options)));
  }

  /** Null unless the result has this hash and length. */
  async decodeChunk(hash: string, stored: Buffer, plainBytes: number): Promise<Buffer | null> {
    const frame = this.#decrypt(hash, stored);
    if (frame === null) return null;
    const options = { chunkSize: plainBytes + 64, maxOutputLength: plainBytes, params: { [constants.ZSTD_d_windowLogMax]: 23 } };
    const data = await zstdSlots.run(() => decompress(frame, options)).catch(() => null);
    return data?.length === plainBytes && this.hash(data) === hash ? data : null;
  }

  /** Without encryption, the result is readable text: a checksum line, then JSON. */
  encodeDocument(key: string, value: unknown): Buffer[] {
    const json = Buffer.from(`${JSON.stringify(value)}\n`);
    return this.#encrypt(key, Buffer.concat([Buffer.from(`${this.hash(json)}\n`), json]));
  }

  /** Undefined if it is damaged, or was encrypted under another name. */
  decodeDocument(key: string, stored: Buffer): unknown {
    const text = this.#decrypt(key, stored);
    if (text === null) return undefined;
    const json = text.subarray(HASH_CHARS + 1);
    try {
      return text.toString("latin1", 0, HASH_CHARS) === this.hash(json) ? JSON.parse(json.toString()) : undefined;
    } catch {
      return undefined;
    }
  }

  #encrypt(name: string, data: Buffer): Buffer[] {
    if (this.#keys === null) return [data];
    const nonce = randomBytes(NONCE_BYTES);
    const cipher = createCipheriv(CIPHER, this.#keys.cipher, nonce).setAAD(Buffer.from(name));
    const encrypted = cipher.update(data);
    cipher.final();
    return [nonce, encrypted, cipher.getAuthTag()];
  }

  #decrypt(name: string, stored: Buffer): Buffer | null {
    if (this.#keys === null) return stored;
    if (stored.length < NONCE_BYTES + TAG_BYTES) return null;
    const decipher = createDecipheriv(CIPHER, this.#keys.cipher, stored.subarray(0, NONCE_BYTES));
    const data = decipher
      .setAAD(Buffer.from(name))
      .setAuthTag(stored.subarray(-TAG_BYTES))
      .update(stored.subarray(NONCE_BYTES, -TAG_BYTES));
    try {
      decipher.final();
      return data;
    } catch {
      return null;
    }
  }
}
