/** The files that this browser tab is sending or receiving. They continue when the page changes, and the task panel shows them. */
import { effect, signal } from "@preact/signals";
import { TransferRate } from "../../base/async/transfer-rate.ts";
import { toApiError } from "./api.ts";
import { noteResult } from "./results.ts";

export interface TransferProgress {
  bytes: number;
  /** Null if it is unknown. */
  totalBytes: number | null;
  speed: ReturnType<TransferRate["estimate"]>;
  /** The last request has failed, and is being repeated. */
  isInterrupted: boolean;
}

/** `run` ends with this when the user has cancelled it, which is no failure. */
export class CancelledError extends Error {
  override readonly name = "CancelledError";
}

export const transfers = signal<readonly Transfer[]>([]);

const confirmLeaving = (event: Event): void => event.preventDefault();
effect(() => {
  if (transfers.value.length === 0) return undefined;
  addEventListener("beforeunload", confirmLeaving);
  return () => removeEventListener("beforeunload", confirmLeaving);
});

export class Transfer {
  /** `Uploading debian.qcow2` */
  readonly title: string;
  readonly progress;
  readonly #abort = new AbortController();
  readonly #cleanups: (() => Promise<unknown>)[] = [];
  #rate = new TransferRate();

  constructor(title: string, totalBytes: number | null) {
    this.title = title;
    this.progress = signal<TransferProgress>({ bytes: 0, totalBytes, speed: null, isInterrupted: false });
  }

  get signal(): AbortSignal {
    return this.#abort.signal;
  }

  /** Shows it in the panel while the work runs. @throws CancelledError */
  async run<T>(work: (transfer: Transfer) => Promise<T>): Promise<T> {
    transfers.value = [...transfers.peek(), this];
    try {
      return await work(this);
    } catch (error) {
      if (!this.signal.aborted) throw error;
      noteResult(`${this.title} was cancelled.`, { warnings: await this.#cleanUp() });
      throw new CancelledError();
    } finally {
      transfers.value = transfers.peek().filter((one) => one !== this);
    }
  }

  cancel(): void {
    this.#abort.abort();
  }

  /** Registers a request that deletes what has been sent so far. */
  onCancel(cleanup: () => Promise<unknown>): void {
    this.#cleanups.push(cleanup);
  }

  report(bytes: number): void {
    const { totalBytes } = this.progress.peek();
    const speed = this.#rate.estimate({ done: bytes, total: totalBytes ?? bytes }, Date.now());
    this.progress.value = { bytes, totalBytes, speed, isInterrupted: false };
  }

  reportInterruption(): void {
    this.#rate = new TransferRate();
    this.progress.value = { ...this.progress.peek(), speed: null, isInterrupted: true };
  }

  /** Returns warnings. */
  async #cleanUp(): Promise<string[]> {
    const outcomes = await Promise.allSettled(this.#cleanups.map((cleanup) => cleanup()));
    const reasons = outcomes.flatMap((outcome) => (outcome.status === "rejected" ? toApiError(outcome.reason).message : []));
    return [...new Set(reasons)].map((reason) => `What was already sent could not be deleted: ${reason}`);
  }
}
