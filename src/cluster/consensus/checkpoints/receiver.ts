/**
 * Receives checkpoints. When a peer offers one, this node fetches it into a file chunk by chunk, resuming if the link breaks. The core is told
 * only once it is complete. One checkpoint is fetched at a time, and a newer offer supersedes an older one.
 */
import { asRoostError, type RoostError } from "../../../base/errors.ts";
import type { Logger } from "../../../base/log.ts";
import type { CheckpointInbox, CheckpointRequest, WireChunk } from "../../../raft/transport/links.ts";
import type { TimerGroup } from "../thread/effects.ts";

const RETRY_MS = 250;
/** A transfer is abandoned when the peer sends nothing for this long. The sender has the same timeout (sender.ts). */
const STALL_TIMEOUT_MS = 10_000;
/** Abandoned transfers and unused checkpoints are deleted after this long. */
const RETENTION_MS = 600_000;

export interface CheckpointReceiverEffects {
  log: Logger;
  lifetime: TimerGroup;
  inbox: CheckpointInbox;
  fetch: (peerId: number, request: CheckpointRequest, signal: AbortSignal) => AsyncIterable<WireChunk>;
}

export class CheckpointReceiver {
  readonly #effects: CheckpointReceiverEffects;
  #active: { id: string; abort: AbortController; ended: Promise<void> } | null = null;
  #cancelCleanup: () => void = () => {};

  constructor(effects: CheckpointReceiverEffects) {
    this.#effects = effects;
    this.#scheduleCleanup();
  }

  /**
   * Fetches checkpoint `id` from the peer, then calls `arrived` with the file's path. Does nothing if it is being fetched already. If the
   * transfer is given up, `arrived` is not called: the leader notices and offers again.
   */
  offer(peerId: number, id: string, arrived: (path: string) => void): void {
    if (this.#active?.id === id) return;
    const before = this.#active;
    before?.abort.abort();
    const abort = new AbortController();
    const ended = (before?.ended ?? Promise.resolve()).then(() => this.#run(peerId, id, abort, arrived));
    this.#active = { id, abort, ended };
  }

  async stop(): Promise<void> {
    this.#active?.abort.abort();
    await this.#active?.ended;
  }

  async #run(peerId: number, id: string, abort: AbortController, arrived: (path: string) => void): Promise<void> {
    this.#cancelCleanup();
    const path = abort.signal.aborted ? null : await this.#fetch(peerId, id, abort);
    if (this.#active?.abort === abort) this.#active = null;
    this.#scheduleCleanup();
    // Outside of the fetch's error handling: errors of the core are not errors of the transfer.
    if (path !== null && !abort.signal.aborted) arrived(path);
  }

  /** Returns the file's path; null if the checkpoint did not arrive. */
  async #fetch(peerId: number, id: string, abort: AbortController): Promise<string | null> {
    const { inbox, log } = this.#effects;
    try {
      const partial = await inbox.open(id);
      const resumed = partial.chunks;
      try {
        const crc = await this.#receive(peerId, id, partial, abort);
        if (crc === null) return null;
        const path = await partial.finish(crc);
        log.info("checkpoint received", { from: peerId, checkpoint: id, bytes: partial.bytes, resumedAtChunk: resumed });
        return path;
      } catch (thrown) {
        // Delete the partial file: it will not be resumed, and on a full disk it would block the next one.
        await partial.discard();
        throw thrown;
      } finally {
        await partial.close();
      }
    } catch (thrown) {
      log.warn("failed to receive a checkpoint", { from: peerId, checkpoint: id, error: asRoostError(thrown).message });
      return null;
    }
  }

  /** Returns the checksum of the whole checkpoint; null if the transfer was given up. Tries again after a broken link, but not after a refusal. */
  async #receive(
    peerId: number,
    id: string,
    partial: Awaited<ReturnType<CheckpointInbox["open"]>>,
    abort: AbortController,
  ): Promise<number | null> {
    const { lifetime, log, fetch } = this.#effects;
    let lastChunks = -1;
    let cancelSilence = (): void => {};
    const heard = (): void => {
      cancelSilence();
      cancelSilence = lifetime.after(STALL_TIMEOUT_MS, () => abort.abort());
    };
    heard();
    try {
      while (!abort.signal.aborted && !lifetime.stopped) {
        try {
          for await (const chunk of fetch(peerId, { id, fromChunk: partial.chunks }, abort.signal)) {
            if (chunk.bytes.length === 0) return chunk.number === partial.chunks && chunk.crc !== 0 ? chunk.crc : partial.crc;
            if (chunk.number !== partial.chunks) break;
            await partial.append(chunk);
            heard();
          }
        } catch (thrown) {
          const error = asRoostError(thrown);
          if (isPermanent(error)) throw error;
          log.info("checkpoint transfer interrupted", { from: peerId, checkpoint: id, chunks: partial.chunks, error: error.message });
        }
        // Chunks arrived before the link broke, so the peer is alive.
        if (partial.chunks > lastChunks) heard();
        lastChunks = partial.chunks;
        await new Promise<void>((resolve) => {
          // A signal that is aborted already fires no event.
          if (abort.signal.aborted) return resolve();
          lifetime.after(RETRY_MS, resolve);
          abort.signal.addEventListener("abort", () => resolve(), { once: true });
        });
      }
      return null;
    } finally {
      cancelSilence();
    }
  }

  #scheduleCleanup(): void {
    this.#cancelCleanup();
    this.#cancelCleanup = this.#effects.lifetime.after(RETENTION_MS, () => {
      if (this.#active !== null) return;
      this.#effects.inbox.clear().catch((thrown: unknown) => {
        this.#effects.log.warn("failed to delete an old checkpoint", { error: asRoostError(thrown).message });
      });
    });
  }
}

/** A retry cannot help: the peer no longer has the checkpoint, this disk is full, or the checksum is wrong. */
function isPermanent(error: RoostError): boolean {
  return error.fault.kind === "not-found" || error.fault.kind === "internal" || error.fault.kind === "damaged";
}
