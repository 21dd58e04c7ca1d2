/** A host's killed processes that can no longer run or write, but still have their memory and their image locks. */
import type { Process, World } from "./world.ts";

export class ExitingProcesses {
  /** How many there have been. */
  count = 0;
  readonly #world: World;
  readonly #kernel: Process;
  /** By VM. A reset of the host ends them all. */
  readonly #ends = new Map<string, { atMs: number; incarnation: number }>();

  constructor(world: World, kernel: Process) {
    this.#world = world;
    this.#kernel = kernel;
  }

  begin(vmId: string): void {
    this.count++;
    this.#ends.set(vmId, { atMs: this.#world.nowMs + this.#world.between(600, 8_000), incarnation: this.#kernel.incarnation });
  }

  has(vmId: string): boolean {
    const end = this.#ends.get(vmId);
    return end !== undefined && this.#kernel.alive && end.incarnation === this.#kernel.incarnation && end.atMs > this.#world.nowMs;
  }

  whenExited(vmId: string, run: () => void): void {
    if (this.has(vmId)) this.#world.afterIn(this.#kernel, this.#ends.get(vmId)!.atMs - this.#world.nowMs, run);
    else run();
  }
}
