/** The scratch files of one conversion. The next agent deletes those that a crash leaves behind. */
import { exhausted } from "../../base/errors.ts";
import { formatPoolSpace, getSpaceLevel } from "../../model/pool/pool.ts";
import { type ScratchFile, type StoragePool, unsupportedError } from "../pool.ts";
import { runInBackground } from "../../base/failures.ts";

const POLL_MS = 500;

export class Workspace {
  /** Also aborts on disposal, and when the files have nearly filled the pool, because nobody knows in advance how far an image will expand. */
  readonly signal: AbortSignal;
  readonly #pool: StoragePool;
  readonly #files: ScratchFile[] = [];
  readonly #stop = new AbortController();
  readonly #timer: NodeJS.Timeout;

  constructor(pool: StoragePool, signal: AbortSignal | undefined) {
    this.#pool = pool.staging ?? pool;
    this.signal = AbortSignal.any([this.#stop.signal, signal ?? this.#stop.signal]);
    const checkSpace = async (): Promise<void> => {
      const status = await this.#pool.status();
      if (!status.available || getSpaceLevel(status) !== "full") return;
      const reason = `stopped the conversion, because pool ${this.#pool.pool.name} is ${formatPoolSpace(status)}`;
      this.#stop.abort(exhausted("pool-full", reason, "free up space (see `roost trash list`), or use another pool"));
    };
    this.#timer = setInterval(() => runInBackground("checking the free space", checkSpace()), POLL_MS);
  }

  /** Creates an empty file that only its owner can read. */
  async createScratch(): Promise<ScratchFile> {
    if (this.#pool.files === undefined) throw unsupportedError(this.#pool.pool, "converting images");
    const file = await this.#pool.files.reserveScratch();
    this.#files.push(file);
    await file.createBlank(0);
    return file;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    clearInterval(this.#timer);
    this.#stop.abort();
    await Promise.all(this.#files.map((file) => file.remove()));
  }
}
