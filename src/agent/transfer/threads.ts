/** The pool of transfer threads. A thread starts when it is needed and ends soon afterward, so an idle agent has none. */
import type { Worker } from "node:worker_threads";
import { unavailable } from "../../base/errors.ts";
import { startWorker } from "../../base/process/worker.ts";
import type { FromThread, Role, ThreadData, ToThread } from "./protocol.ts";
import { runInBackground } from "../../base/failures.ts";

/** Long enough for the next migration of a drain to find the thread running. */
const IDLE_MS = 10_000;
/** The data is in buffers outside the heap. */
const HEAP_LIMITS = { maxYoungGenerationSizeMb: 2, maxOldGenerationSizeMb: 32 };

/** A role that a thread has taken. */
export interface Assignment {
  /** Resolves with the port of a `serve`, or rejects if it closes first. */
  ready: Promise<number>;
  /** Resolves with the reason once its sockets are closed. */
  closed: Promise<string>;
  close(): void;
}

interface Thread {
  worker: Worker;
  listeners: Map<number, (message: FromThread) => void>;
  idleTimer?: NodeJS.Timeout;
}

export class ThreadPool {
  readonly #threads: (Thread | null)[];
  readonly #data: ThreadData;
  #lastId = 0;

  constructor(size: number, data: ThreadData) {
    this.#threads = Array.from({ length: size }, () => null);
    this.#data = data;
  }

  /** Gives a role to the least busy thread. `createRole` gets the thread's index, because each thread has its own port. */
  assign(createRole: (index: number) => Role): Assignment {
    const loads = this.#threads.map((thread) => thread?.listeners.size ?? 0);
    const index = loads.indexOf(Math.min(...loads));
    const role = createRole(index);
    const thread = (this.#threads[index] ??= this.#start(index));
    const id = ++this.#lastId;
    const ready = Promise.withResolvers<number>();
    const closed = Promise.withResolvers<string>();
    clearTimeout(thread.idleTimer);
    thread.worker.ref();
    thread.listeners.set(id, (message) => {
      if (message.kind === "ready") return ready.resolve(message.port);
      ready.reject(unavailable("transfer-failed", message.reason));
      closed.resolve(message.reason);
      thread.listeners.delete(id);
      // A thread that is being stopped must keep the process alive, or `close` would never resolve.
      if (thread.listeners.size === 0 && this.#threads[index] === thread) this.#markIdle(index, thread);
    });
    const post = (message: ToThread): void => thread.worker.postMessage(message);
    post({ id, role });
    return { ready: ready.promise, closed: closed.promise, close: () => post({ id, role: null }) };
  }

  /** Starts the threads that the next `count` roles will get. */
  warmUp(count: number): void {
    for (let index = 0; index < Math.min(count, this.#threads.length); index++)
      if (this.#threads[index] === null) this.#markIdle(index, (this.#threads[index] = this.#start(index)));
  }

  async close(): Promise<void> {
    await Promise.all(this.#threads.flatMap((thread, index) => (thread === null ? [] : [this.#stop(index, thread)])));
  }

  #start(index: number): Thread {
    const thread: Thread = { worker: startWorker("transfer", this.#data, HEAP_LIMITS), listeners: new Map() };
    let reason = "the transfer thread was stopped";
    thread.worker.on("message", (message: FromThread) => thread.listeners.get(message.id)?.(message));
    thread.worker.on("error", (error: Error) => (reason = `the transfer thread failed: ${error.message}`));
    thread.worker.once("exit", () => {
      if (this.#threads[index] === thread) this.#threads[index] = null;
      for (const [id, notify] of thread.listeners) notify({ id, kind: "closed", reason });
    });
    return thread;
  }

  #markIdle(index: number, thread: Thread): void {
    thread.worker.unref();
    thread.idleTimer = setTimeout(() => runInBackground("stopping an idle transfer thread", this.#stop(index, thread)), IDLE_MS).unref();
  }

  async #stop(index: number, thread: Thread): Promise<void> {
    if (this.#threads[index] === thread) this.#threads[index] = null;
    await thread.worker.terminate();
  }
}
