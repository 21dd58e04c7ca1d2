/** Uploads an image in chunks. An interrupted upload resumes where it stopped. */
import { createHash } from "node:crypto";
import { asRoostError, conflict, invalid, isRetryable, unavailable } from "../../base/errors.ts";
import { formatBytes } from "../../base/units.ts";
import { sleep } from "../../base/async/timeout.ts";
import { isAllZeros, MAX_ZERO_RUN_BYTES } from "../../base/zeros.ts";
import type { UploadImageResponse__Output } from "../../gen/roost/v1/image.ts";
import { EXIT, Exit } from "../exit.ts";
import type { UploadSource } from "../handlers.ts";
import { getCallLimits, type Session } from "./session.ts";
import { TRANSFER_RETRY_MS, TRANSFER_TIMEOUT_MS, TransferProgress } from "../output/transfer-progress.ts";

const CHUNK_BYTES = 2 ** 20;
/** Generous, for slow links. */
const CHUNK_TIMEOUT_MS = 60_000;

interface UploadTarget {
  /** The name of the new image. Empty for a template's disk. */
  image: string;
  anyContent?: boolean;
  /** For messages. Default: the image's name. */
  label?: string;
  pool: string;
  node?: string;
}

type Piece = { offset: number } & ({ data: Uint8Array } | { zeroBytes: number });

/** What ImportImage needs to turn the upload into an image. */
export interface UploadResult {
  source: string;
  checksum: string;
  node: string;
  pool: string;
}

/**
 * The upload is named after the file's hash and its owner, so running the same command again resumes it.
 * @param owner what the file becomes. An import deletes its upload when it ends, so two imports of one file must not share it.
 */
export async function uploadFile(
  session: Session,
  { sha256, size, read }: UploadSource,
  owner: string,
  place: UploadTarget,
): Promise<UploadResult> {
  const sender = new Uploader(session, createHash("sha256").update(`${sha256} ${owner}`).digest("hex"), place, size);
  for (let at = await sender.queryOffset(); at < size;) {
    const piece = await read(at, CHUNK_BYTES);
    if (piece.length === 0) throw conflict("file-changed", "the file was truncated during the upload");
    at = await sender.send(at, piece);
  }
  return sender.result(size, sha256);
}

export async function uploadStream(
  session: Session,
  input: AsyncIterable<Uint8Array>,
  place: UploadTarget,
  size: number | null = null,
): Promise<UploadResult> {
  const { io } = session;
  const sender = new Uploader(session, io.newId().replaceAll(/[^\w-]/g, "-"), place, size);
  const hash = createHash("sha256");
  let sent = 0;
  for await (const piece of rechunk(input, CHUNK_BYTES)) {
    hash.update(piece);
    for (const end = sent + piece.length; sent < end;) {
      const received = await sender.send(sent, piece.subarray(piece.length - (end - sent)));
      // A pipe cannot be rewound.
      if (received < sent) throw unavailable("upload-incomplete", "the node lost part of the upload", "run the command again");
      sent = received;
    }
  }
  await sender.flush(sent); // the import notices if the node has lost a part
  return sender.result(sent, hash.digest("hex"));
}

class Uploader {
  readonly #session: Session;
  readonly #target: { upload: string; image: string; anyContent: boolean };
  readonly #label: string;
  readonly #size: number | null;
  readonly #progress: TransferProgress;
  #at: { node: string; pool: string };
  #zeros = { offset: 0, length: 0 };

  constructor(
    session: Session,
    upload: string,
    { image, anyContent = false, label = image, pool, node = "" }: UploadTarget,
    size: number | null,
  ) {
    this.#session = session;
    this.#target = { upload, image, anyContent };
    this.#label = label;
    this.#size = size;
    this.#at = { node, pool };
    this.#progress = new TransferProgress(session.io, label, "sent");
  }

  /** Returns how many bytes the node has from an earlier attempt. */
  async queryOffset(): Promise<number> {
    const received = await this.send(0, new Uint8Array());
    if (received > 0) this.#session.io.err(`${this.#label}: resuming the upload at ${formatBytes(received)}\n`);
    return received;
  }

  /** Returns where to continue. Zeros are held back until their run ends. */
  async send(offset: number, data: Uint8Array): Promise<number> {
    const end = offset + data.length;
    if (offset > 0 && end !== this.#size && isAllZeros(data) && this.#zeros.length + data.length <= MAX_ZERO_RUN_BYTES) {
      this.#zeros = { offset: offset - this.#zeros.length, length: this.#zeros.length + data.length };
      return end;
    }
    const received = await this.flush(offset);
    return received === offset ? await this.#send({ offset, data }) : received;
  }

  /** Sends the zeros that are held back, which end at this offset. Returns how many bytes the node now has. */
  async flush(end: number): Promise<number> {
    const { offset, length } = this.#zeros;
    if (length === 0) return end;
    this.#zeros = { offset: 0, length: 0 };
    let received = await this.#send({ offset, zeroBytes: length });
    // A node of an earlier release ignores the field.
    while (received >= offset && received < end)
      received = await this.#send({ offset: received, data: Buffer.alloc(Math.min(CHUNK_BYTES, end - received)) });
    return received;
  }

  async #send(piece: Piece): Promise<number> {
    const { receivedBytes, node, pool } = await this.#call(piece);
    this.#at = { node, pool };
    this.#progress.report(receivedBytes, this.#size);
    return receivedBytes;
  }

  result(bytes: number, checksum: string): UploadResult {
    if (bytes === 0) throw invalid("source", "the file is empty");
    return { source: `upload:${this.#target.upload}/${bytes}`, checksum, ...this.#at };
  }

  async #call(piece: Piece): Promise<UploadImageResponse__Output> {
    const { client, io } = this.#session;
    const startedMs = io.nowMs();
    const request = { ...this.#target, ...piece, ...this.#at };
    for (let isFirst = true; ; isFirst = false) {
      try {
        return await client.call("ImageService", "UploadImage", request, getCallLimits(this.#session, CHUNK_TIMEOUT_MS));
      } catch (thrown) {
        if (io.signal.aborted) throw new Exit(EXIT.interrupted);
        const { fault, message } = asRoostError(thrown);
        // If even the first call fails, there is no progress worth waiting for.
        if (!isRetryable(fault) || this.#at.node === "" || io.nowMs() - startedMs > TRANSFER_TIMEOUT_MS) throw thrown;
        if (isFirst) io.err(`${this.#label}: ${message}; retrying\n`);
        await sleep(TRANSFER_RETRY_MS, io.signal);
      }
    }
  }
}

/** Regroups a stream into chunks of this size; the last may be shorter. */
export async function* rechunk(parts: AsyncIterable<Uint8Array>, chunkBytes: number): AsyncGenerator<Buffer> {
  let waiting: Uint8Array[] = [];
  let bytes = 0;
  for await (const part of parts) {
    waiting.push(part);
    bytes += part.length;
    if (bytes < chunkBytes) continue;
    const all = Buffer.concat(waiting);
    const whole = bytes - (bytes % chunkBytes);
    for (let at = 0; at < whole; at += chunkBytes) yield all.subarray(at, at + chunkBytes);
    waiting = [all.subarray(whole)];
    bytes -= whole;
  }
  if (bytes > 0) yield Buffer.concat(waiting);
}
