/**
 * Sends checkpoints. Either the core offers one to a peer or a node requests one, and the node then fetches the chunks. Concurrency and
 * bandwidth are limited so that appends and heartbeats keep flowing. As in etcd, the core is told the outcome of each offer.
 */
import { asRoostError, exhausted } from "../../../base/errors.ts";
import type { Logger } from "../../../base/log.ts";
import { type Clock, delay } from "../../../base/clock.ts";
import { BandwidthLimiter } from "../../../base/async/transfer-rate.ts";
import type { CheckpointRequest, WireChunk } from "../../../raft/transport/links.ts";
import type { CheckpointSource } from "./source.ts";
import type { TimerGroup } from "../thread/effects.ts";

/** Maximum number of concurrent transfers, which share the bandwidth. A rejected node retries shortly. */
const MAX_TRANSFERS = 3;
/** An offer has failed if the peer does not begin to fetch, or does not continue, within this time. The core then asks the peer where it is. */
const FETCH_TIMEOUT_MS = 10_000;
/** After the last chunk, the peer should answer the core within this time. If its answer is lost, the core asks it where it is. */
const RESPONSE_TIMEOUT_MS = 3_000;
const SWEEP_MS = 500;

const NO_BYTES = new Uint8Array(0);

interface Transfer {
  serving: number;
  /** All chunks were sent. */
  whole: boolean;
  lastMs: number;
}

export interface CheckpointSenderEffects {
  clock: Clock;
  lifetime: TimerGroup;
  log: Logger;
  source: CheckpointSource;
  /** Tells the core how its offer to a peer ended. */
  report: (peerId: number, arrived: boolean) => void;
}

export class CheckpointSender {
  readonly #effects: CheckpointSenderEffects;
  readonly #transfers = new Map<number, Transfer>();
  readonly #limiter: BandwidthLimiter;
  #serving = 0;
  /** Megabits per second, all transfers together. */
  mbps = 400;

  constructor(effects: CheckpointSenderEffects) {
    this.#effects = effects;
    this.#limiter = new BandwidthLimiter(effects.clock);
    effects.lifetime.every(SWEEP_MS, () => this.#sweep());
  }

  /**
   * The core has offered a checkpoint to the peer.
   * @param sent false if the offer could not be sent, so that the peer will not hear of it.
   */
  onOffered(peerId: number, sent: boolean): void {
    const lastMs = sent ? this.#nowMs() : -Infinity;
    const before = this.#transfers.get(peerId);
    this.#transfers.set(peerId, { serving: before?.serving ?? 0, whole: false, lastMs });
  }

  /** Number of transfers that are under way or offered. */
  get pending(): number {
    return this.#transfers.size;
  }

  /**
   * Sends a checkpoint's chunks to a node, as fast as the limit allows. The last one is empty and marks the end.
   * @param peerId 0 for a node that is no Raft peer.
   * @throws RoostError `exhausted` if too many transfers are under way, `not-found` if the checkpoint is not held any more.
   */
  async *serve(peerId: number, request: CheckpointRequest): AsyncGenerator<WireChunk> {
    const { log, source } = this.#effects;
    const transfer = this.#transfers.get(peerId);
    if (transfer !== undefined) transfer.lastMs = this.#nowMs();
    if (this.#serving >= MAX_TRANSFERS)
      throw exhausted("too-many-transfers", `${MAX_TRANSFERS} checkpoint transfers are already in progress`, "try again in a moment");
    this.#serving++;
    if (transfer !== undefined) transfer.serving++;
    try {
      const { id } = request;
      let crc = 0;
      for (let number = request.fromChunk; ; number++) {
        const chunk = await source.read(id, number);
        if (chunk === null) {
          // The end mark has no checksum if no chunk was sent: a peer that has all chunks already knows it.
          yield { id, number, crc, bytes: NO_BYTES };
          break;
        }
        crc = chunk.crc;
        const waitMs = this.#limiter.waitMs(chunk.bytes.length, this.mbps);
        if (waitMs > 0) await delay(this.#effects.lifetime, waitMs);
        yield { id, number, crc, bytes: chunk.bytes };
        if (transfer !== undefined) transfer.lastMs = this.#nowMs();
      }
      if (transfer !== undefined) transfer.whole = true;
      log.info("checkpoint sent", { peer: peerId, checkpoint: id });
      if (transfer !== undefined) transfer.lastMs = this.#nowMs();
    } catch (thrown) {
      // If the checkpoint is gone, the peer cannot continue: report the failure at once.
      if (transfer !== undefined) transfer.lastMs = asRoostError(thrown).fault.kind === "not-found" ? -Infinity : this.#nowMs();
      throw thrown;
    } finally {
      this.#serving--;
      if (transfer !== undefined) transfer.serving--;
    }
  }

  #sweep(): void {
    const nowMs = this.#nowMs();
    for (const [peerId, transfer] of this.#transfers) {
      if (transfer.serving > 0 || nowMs - transfer.lastMs < (transfer.whole ? RESPONSE_TIMEOUT_MS : FETCH_TIMEOUT_MS)) continue;
      this.#transfers.delete(peerId);
      this.#effects.report(peerId, transfer.whole);
    }
  }

  #nowMs(): number {
    return this.#effects.clock.monotonicMs();
  }
}
