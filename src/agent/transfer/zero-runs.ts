/**
 * Carries a stream's runs of zeros as their length. It is lossless and knows no protocol, so it serves every source that cannot skip them
 * itself: a block device, a disk that its guest has zeroed, and the file of a raw image.
 *
 * A frame is a number of zeros and a number of bytes, 32 bits each, and then those bytes.
 */
import { generateZeros, isAllZeros } from "../../base/zeros.ts";

/** Its name in TLS's protocol negotiation (ALPN). With a node that does not know it, the stream is carried as it is. */
export const ZERO_RUNS_PROTOCOL = "roost-zero-runs";

/** A frame for a shorter run within data would cost more time than it saves. */
const BLOCK_BYTES = 2 ** 14;
const HEADER_BYTES = 8;

/** Holds nothing back, because the other side may be waiting for these bytes. The result contains views of them. */
export function* encodeZeroRuns(input: Buffer): Generator<Buffer> {
  const skipBlocks = (from: number, areZeros: boolean): number => {
    let at = from;
    while (at < input.length && (input[at] === 0 && isAllZeros(input.subarray(at, at + BLOCK_BYTES))) === areZeros) at += BLOCK_BYTES;
    return Math.min(at, input.length);
  };
  for (let done = 0; done < input.length;) {
    let start = skipBlocks(done, true);
    while (input[start] === 0) start++;
    let end = skipBlocks(start, false);
    while (end > start && input[end - 1] === 0) end--;
    const header = Buffer.allocUnsafe(HEADER_BYTES);
    header.writeUInt32BE(start - done, 0);
    header.writeUInt32BE(end - start, 4);
    yield header;
    if (end > start) yield input.subarray(start, end);
    done = end;
  }
}

/** For one connection. */
export class ZeroRunDecoder {
  readonly #header = Buffer.alloc(HEADER_BYTES);
  #headerBytes = 0;
  /** How many bytes of the current frame are still to come. */
  #dataBytes = 0;

  /** It is lazy, because a few bytes can stand for terabytes. Consume each result before the next. */
  *push(input: Buffer): Generator<Buffer> {
    for (let at = 0; at < input.length;) {
      if (this.#dataBytes > 0) {
        const data = input.subarray(at, at + this.#dataBytes);
        at += data.length;
        this.#dataBytes -= data.length;
        yield data;
        continue;
      }
      const copied = input.copy(this.#header, this.#headerBytes, at);
      at += copied;
      this.#headerBytes = (this.#headerBytes + copied) % HEADER_BYTES;
      if (this.#headerBytes > 0) continue;
      this.#dataBytes = this.#header.readUInt32BE(4);
      yield* generateZeros(this.#header.readUInt32BE(0));
    }
  }
}
