/**
 * Writes that a host's kernel still sends for a guest that was killed, as to a storage on the network. They would overwrite what the next owner of the
 * disk has written (docs/design/never-twice.md, rule 21).
 */
import type { Process, World } from "./world.ts";

export class PendingWrites {
  readonly #world: World;
  readonly #kernel: Process;
  readonly #isAsked: boolean;
  /** Who waits for the end of a VM's writes. */
  readonly #waiting = new Map<string, (() => void)[]>();

  /** @param isAsked false: nobody waits for the end of the writes */
  constructor(world: World, kernel: Process, isAsked: boolean) {
    this.#world = world;
    this.#kernel = kernel;
    this.#isAsked = isAsked;
  }

  /** A VM was killed while it ran. Mostly nothing is under way then. */
  begin(vmId: string): void {
    const world = this.#world;
    if (this.#waiting.has(vmId) || world.chance(0.7)) return;
    this.#waiting.set(vmId, []);
    world.afterIn(this.#kernel, world.between(50, 8_000), () => {
      const waiting = this.#waiting.get(vmId) ?? [];
      this.#waiting.delete(vmId);
      for (const run of waiting) run();
    });
  }

  vmIds(): Iterable<string> {
    return this.#waiting.keys();
  }

  isPending(vmId: string): boolean {
    return this.#waiting.has(vmId);
  }

  whenEnded(vmId: string, run: () => void): void {
    const waiting = this.#waiting.get(vmId);
    if (waiting === undefined || !this.#isAsked) run();
    else waiting.push(run);
  }

  /** The host is reset, and with it whatever its kernel had to send. */
  forget(): void {
    this.#waiting.clear();
  }
}
