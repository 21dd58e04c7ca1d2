/** Keeps a compute plugin running: starts it on demand, and again with backoff after it has exited or was killed. */
import { mkdir } from "node:fs/promises";
import { basename } from "node:path";
import { backoffMs } from "../../base/backoff.ts";
import type { Clock } from "../../base/clock.ts";
import { asRoostError, type RoostError, unavailable } from "../../base/errors.ts";
import { markHandled } from "../../base/failures.ts";
import { killStaleProcess, writePidFile } from "../../base/process/pid.ts";
import { Plugin } from "./plugin.ts";
import type { Result } from "./protocol.ts";

const BACKOFF_MS = { first: 1_000, most: 30_000 };

export interface ConnectionOptions {
  program: string;
  /** The plugin's own directory. */
  stateDir: string;
  /** Lets the next agent kill a hung plugin that this one left behind, before it can act on old requests. */
  pidPath?: string;
  queryTimeoutMs: number;
}

export interface Connected {
  plugin: Plugin;
  hello: Result<"hello">;
  compute: NonNullable<Result<"hello">["compute"]>;
}

export class PluginConnection {
  readonly #options: ConnectionOptions;
  readonly #clock: Clock;
  readonly #onFailure: (error: RoostError) => void;
  /** Stays rejected during the backoff, so that calls fail at once. */
  #current: Promise<Connected> | null = null;
  #plugin: Plugin | null = null;
  #retryAtMs = Infinity;
  #failures = 0;
  #isClosed = false;

  constructor(options: ConnectionOptions, deps: { clock: Clock; onFailure: (error: RoostError) => void }) {
    this.#options = options;
    this.#clock = deps.clock;
    this.#onFailure = deps.onFailure;
  }

  /** @throws RoostError `unavailable` with the reason why the plugin is not running */
  get(): Promise<Connected> {
    if (this.#isClosed) return Promise.reject(unavailable("hypervisor-unavailable", "the script driver is closed"));
    if (this.#current !== null && this.#clock.monotonicMs() < this.#retryAtMs) return this.#current;
    this.#retryAtMs = Infinity;
    return (this.#current = this.#connect());
  }

  close(): void {
    this.#isClosed = true;
    this.#plugin?.[Symbol.dispose]();
  }

  async #connect(): Promise<Connected> {
    const { program, stateDir, pidPath, queryTimeoutMs } = this.#options;
    const startedMs = this.#clock.monotonicMs();
    try {
      await mkdir(stateDir, { recursive: true, mode: 0o700 });
      if (pidPath !== undefined) await killStaleProcess(pidPath);
      const plugin = (this.#plugin = await Plugin.start(program, { kind: "compute" }));
      if (this.#isClosed) this.close();
      if (pidPath !== undefined && plugin.pid !== undefined) await writePidFile(pidPath, plugin.pid);
      const hello = await plugin.hello({ stateDir }, queryTimeoutMs);
      if (hello.compute === undefined) throw unavailable("plugin-unusable", `plugin ${basename(program)} is not a compute driver`);
      plugin.ended.throwIfAborted();
      plugin.ended.addEventListener("abort", () => this.#backOff(plugin.ended.reason, startedMs));
      return { plugin, hello, compute: hello.compute };
    } catch (thrown) {
      this.#plugin?.[Symbol.dispose]();
      throw this.#backOff(thrown, startedMs);
    }
  }

  #backOff(thrown: unknown, startedMs: number): RoostError {
    const { message, hint } = asRoostError(thrown);
    const error = unavailable("plugin-failed", message, hint);
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - startedMs > BACKOFF_MS.most) this.#failures = 0;
    this.#retryAtMs = nowMs + backoffMs(this.#failures++, BACKOFF_MS.first, BACKOFF_MS.most);
    this.#current = Promise.reject(error);
    markHandled(this.#current); // there may be no call during the backoff
    if (!this.#isClosed) this.#onFailure(error);
    return error;
  }
}
