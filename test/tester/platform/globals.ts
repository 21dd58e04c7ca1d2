/** Gives simulated processes their own time, randomness and `process`. All other code keeps the real ones. */
import { webcrypto } from "node:crypto";
import { findProcess, type Process } from "./kernel.ts";
import { deny } from "./node/none.ts";

type AnyFunction = (...args: never[]) => unknown;

/** Node fires a timer after at least this long, and at once if its delay is longer than the maximum. */
const TIMER_MS = { min: 1, max: 2 ** 31 - 1 };

class Timer {
  readonly #start: () => () => void;
  #cancel: () => void;

  constructor(process: Process, delayMs: number, run: () => void, repeats = false) {
    this.#start = () =>
      process.after(delayMs, () => {
        if (repeats) this.refresh();
        try {
          run();
        } catch (error) {
          // This is how a thread ends its process.
          process.simulation.observer.onLog(process, "error", "fatal", { error: (error as Error).stack });
          process.exit();
        }
      });
    this.#cancel = this.#start();
  }

  refresh(): this {
    this.#cancel();
    this.#cancel = this.#start();
    return this;
  }

  close(): void {
    this.#cancel();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }
}

function replace(object: object, name: string, simulated: (process: Process, ...args: never[]) => unknown): void {
  const real = Reflect.get(object, name) as AnyFunction;
  const dispatch = function (this: unknown, ...args: never[]): unknown {
    const process = findProcess();
    return process === undefined ? real.apply(this, args) : simulated(process, ...args);
  };
  Reflect.set(object, name, Object.assign(dispatch, real));
}

function clampDelay(delayMs = 0): number {
  return delayMs >= TIMER_MS.min && delayMs <= TIMER_MS.max ? delayMs : TIMER_MS.min;
}

export function replaceGlobals(): void {
  type Callback = () => void;
  // The simulated hosts share this process's environment.
  for (const name of Object.keys(process.env)) if (/^(ROOST_|XDG_|UV_|TMPDIR$)/.test(name)) delete process.env[name];
  replace(globalThis, "setTimeout", (process, run: Callback, delayMs: number) => new Timer(process, clampDelay(delayMs), run));
  replace(globalThis, "setInterval", (process, run: Callback, delayMs: number) => new Timer(process, clampDelay(delayMs), run, true));
  replace(globalThis, "setImmediate", (process, run: Callback) => new Timer(process, 0, run));
  for (const name of ["clearTimeout", "clearInterval", "clearImmediate"])
    replace(globalThis, name, (_, timer: Timer | null | undefined) => timer?.close());
  replace(AbortSignal, "timeout", (process, delayMs: number) => {
    const controller = new AbortController();
    process.after(delayMs, () => controller.abort(new DOMException("The operation was aborted due to timeout", "TimeoutError")));
    return controller.signal;
  });

  replace(Date, "now", ({ simulation, machine }) => simulation.wallMs + machine.clockErrorMs);
  replace(performance, "now", ({ machine }) => machine.uptimeMs);
  replace(process.hrtime, "bigint", ({ machine }) => BigInt(Math.ceil(machine.uptimeMs * 1_000)) * 1_000n);
  replace(process, "uptime", ({ machine }) => machine.uptimeMs / 1_000);
  replace(Math, "random", ({ simulation }) => simulation.random.unit());

  replace(globalThis, "fetch", deny("fetch"));
  const { pid } = process;
  Object.defineProperty(process, "pid", { get: () => findProcess()?.pid ?? pid });
  replace(process, "getuid", () => 0);
  // Nothing sends them signals, and the tester handles unhandled errors.
  replace(process, "on", () => process);
  for (const stream of [process.stdout, process.stderr]) replace(stream, "write", () => true);

  const subtle = Object.getPrototypeOf(webcrypto.subtle) as Record<string, (...args: unknown[]) => Promise<unknown>>;
  for (const name of ["generateKey", "importKey", "exportKey", "sign", "verify", "digest"]) {
    const real = subtle[name]!;
    replace(subtle, name, (process, ...args) => process.simulation.waitForReal(process, real.apply(webcrypto.subtle, args)));
  }
}
