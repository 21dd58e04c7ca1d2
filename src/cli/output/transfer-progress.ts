/** Says now and then how far a long transfer of bytes is. */
import { TransferRate } from "../../base/async/transfer-rate.ts";
import { formatBytes } from "../../base/units.ts";
import type { Io } from "../io.ts";
import { formatSpeed } from "./task.ts";

/** How long a transfer waits for a node that does not answer. One that is restarted, or a line that is down, is back by then. */
export const TRANSFER_TIMEOUT_MS = 300_000;
export const TRANSFER_RETRY_MS = 1_000;
const PROGRESS_INTERVAL_MS = 5_000;

export class TransferProgress {
  readonly #io: Io;
  readonly #name: string;
  readonly #verb: "sent" | "received";
  readonly #speed = new TransferRate();
  #reportedMs: number;

  constructor(io: Io, name: string, verb: "sent" | "received") {
    this.#io = io;
    this.#name = name;
    this.#verb = verb;
    this.#reportedMs = io.nowMs();
  }

  /** @param total null: not known */
  report(done: number, total: number | null): void {
    const nowMs = this.#io.nowMs();
    const speed = formatSpeed(this.#speed.estimate({ done, total: total ?? done }, nowMs));
    if (nowMs - this.#reportedMs < PROGRESS_INTERVAL_MS) return;
    this.#reportedMs = nowMs;
    const share = total === null ? "" : ` of ${formatBytes(total)}, ${Math.floor((done / total) * 100)} %`;
    this.#io.err(`${this.#name}: ${formatBytes(done)}${share} ${this.#verb}${speed}\n`);
  }
}
