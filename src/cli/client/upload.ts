/** Sends an image to a node, in pieces. After a break it goes on with what the node does not have yet. */
import { createHash } from "node:crypto";
import { asRoostError, invalid, isRetryable, RoostError, unavailable } from "../../base/errors.ts";
import { formatBytes } from "../../base/units.ts";
import { sleep } from "../../base/async/sleep.ts";
import type { UploadImageResponse__Output } from "../../gen/roost/v1/image.ts";
import { EXIT, Exit } from "../exit.ts";
import type { UploadSource } from "../handlers.ts";
import type { Session } from "./session.ts";
import { TRANSFER_RETRY_MS, TRANSFER_TIMEOUT_MS, TransferProgress } from "../output/transfer-progress.ts";

const CHUNK_BYTES = 2 ** 20;
/** A slow line needs this long for a piece. */
const CHUNK_TIMEOUT_MS = 60_000;

interface UploadTarget {
  /** Of the image that is to be made. */
  image: string;
  pool: string;
}

/** What ImportImage needs to make an image of it. */
export interface UploadResult {
  source: string;
  checksum: string;
  node: string;
  pool: string;
}

/** A file's upload is named by its content. So the same command goes on where an earlier one was ended. */
export async function uploadFile(session: Session, { sha256, size, read }: UploadSource, place: UploadTarget): Promise<UploadResult> {
  const sender = new Uploader(session, sha256, place, size);
  for (let at = await sender.queryOffset(); at < size;) {
    const piece = await read(at, CHUNK_BYTES);
    if (piece.length === 0) throw new RoostError({ kind: "conflict", reason: "the file became shorter while it was sent" });
    at = await sender.send(at, piece);
  }
  return sender.result(size, sha256);
}

export async function uploadInput(session: Session, place: UploadTarget): Promise<UploadResult> {
  const { io } = session;
  const sender = new Uploader(session, io.newId().replaceAll(/[^\w-]/g, "-"), place, null);
  const hash = createHash("sha256");
  let sent = 0;
  for await (const piece of rechunk(io.raw.input())) {
    hash.update(piece);
    for (const end = sent + piece.length; sent < end;) {
      const received = await sender.send(sent, piece.subarray(piece.length - (end - sent)));
      // What was read from a pipe cannot be read again.
      if (received < sent) throw unavailable("the node has lost a part of the image", "begin again");
      sent = received;
    }
  }
  return sender.result(sent, hash.digest("hex"));
}

class Uploader {
  readonly #session: Session;
  readonly #upload: string;
  readonly #image: string;
  readonly #size: number | null;
  readonly #progress: TransferProgress;
  #at: { node: string; pool: string };

  constructor(session: Session, upload: string, { image, pool }: UploadTarget, size: number | null) {
    this.#session = session;
    this.#upload = upload;
    this.#image = image;
    this.#size = size;
    this.#at = { node: "", pool };
    this.#progress = new TransferProgress(session.io, image, "sent");
  }

  /** How much the node has from an earlier try. */
  async queryOffset(): Promise<number> {
    const received = await this.send(0, new Uint8Array());
    if (received > 0) this.#session.io.err(`${this.#image}: goes on after ${formatBytes(received)}, which are there already\n`);
    return received;
  }

  /** Returns how much the node has now. */
  async send(offset: number, data: Uint8Array): Promise<number> {
    const { receivedBytes, node, pool } = await this.#call(offset, data);
    this.#at = { node, pool };
    this.#progress.report(receivedBytes, this.#size);
    return receivedBytes;
  }

  result(bytes: number, checksum: string): UploadResult {
    if (bytes === 0) throw invalid("source", "expected an image, not an empty file");
    return { source: `upload:${this.#upload}/${bytes}`, checksum, ...this.#at };
  }

  async #call(offset: number, data: Uint8Array): Promise<UploadImageResponse__Output> {
    const { client, io } = this.#session;
    const startedMs = io.nowMs();
    const request = { upload: this.#upload, image: this.#image, offset, data, ...this.#at };
    for (let isFirst = true; ; isFirst = false) {
      try {
        return await client.call("ImageService", "UploadImage", request, { timeoutMs: CHUNK_TIMEOUT_MS, signal: io.signal });
      } catch (thrown) {
        if (io.signal.aborted) throw new Exit(EXIT.interrupted);
        const { fault, message } = asRoostError(thrown);
        // If not even the first call is answered, nothing was begun that is worth waiting for.
        if (!isRetryable(fault) || this.#at.node === "" || io.nowMs() - startedMs > TRANSFER_TIMEOUT_MS) throw thrown;
        if (isFirst) io.err(`${this.#image}: ${message}; trying again\n`);
        await sleep(TRANSFER_RETRY_MS, io.signal);
      }
    }
  }
}

/** The same bytes in pieces of equal size, except for the last. */
async function* rechunk(parts: AsyncIterable<Uint8Array>): AsyncGenerator<Buffer> {
  let waiting: Uint8Array[] = [];
  let bytes = 0;
  for await (const part of parts) {
    waiting.push(part);
    bytes += part.length;
    if (bytes < CHUNK_BYTES) continue;
    const all = Buffer.concat(waiting);
    const whole = bytes - (bytes % CHUNK_BYTES);
    for (let at = 0; at < whole; at += CHUNK_BYTES) yield all.subarray(at, at + CHUNK_BYTES);
    waiting = [all.subarray(whole)];
    bytes -= whole;
  }
  if (bytes > 0) yield Buffer.concat(waiting);
}
