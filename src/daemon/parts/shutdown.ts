/** Stops the agent part by part, and only once even if several parts request it. VMs keep running. */
import type { Clock } from "../../base/clock.ts";
import type { NodeConfig } from "../../model/node/config.ts";
import { asRoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { recordAgent } from "../startup/pid-file.ts";

export interface LifecycleEffects {
  clock: Clock;
  log: Logger;
  /** Called when shutdown starts. */
  onStopping(): void;
  fatal(error: unknown): void;
}

export class Lifecycle {
  readonly #config: NodeConfig;
  readonly #effects: LifecycleEffects;
  readonly #cleanups = new AsyncDisposableStack();
  #stopping: Promise<void> | null = null;
  #recorded: Promise<void> | null = null;
  #resolveStopped: () => void = () => {};
  /** Resolves when all parts have stopped. */
  readonly stopped = new Promise<void>((resolve) => (this.#resolveStopped = resolve));

  constructor(config: NodeConfig, effects: LifecycleEffects) {
    this.#config = config;
    this.#effects = effects;
  }

  get isStopping(): boolean {
    return this.#stopping !== null;
  }

  /** Registers `end` to run when the agent stops. Hooks run in reverse order, and one that throws does not block the rest. */
  onStop(end: () => void | Promise<void>): void {
    this.#cleanups.defer(end);
  }

  /** Stops all parts. Further calls wait for the same shutdown. */
  stop(): Promise<void> {
    this.#stopping ??= this.#stop();
    return this.#stopping;
  }

  /** Stops after `delayMs` so that pending responses are sent. Resolves once a following `roost up` can see the agent stopping. */
  async stopAfter(delayMs: number): Promise<void> {
    this.#effects.clock.after(delayMs, () => void this.stop().catch((thrown: unknown) => this.#effects.fatal(thrown)));
    await this.#recordStopping();
  }

  async #stop(): Promise<void> {
    this.#effects.onStopping();
    this.#effects.log.info("stopping; VMs keep running");
    await this.#recordStopping();
    await this.#cleanups.disposeAsync();
    this.#resolveStopped();
  }

  /** Only once: while the file is being rewritten, `roost up` would mistake this agent for an unknown running one. */
  async #recordStopping(): Promise<void> {
    await (this.#recorded ??= recordAgent(this.#config, "ending").catch((thrown: unknown) =>
      this.#effects.log.warn("cannot write to the data directory", { reason: asRoostError(thrown).message }),
    ));
  }
}
