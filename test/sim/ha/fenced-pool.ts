/**
 * A pool like Ceph. The writes of a killed or stopped guest can arrive at any later time, nobody waits for them, and only the next generation's
 * fence rejects them (docs/design/never-twice.md, rules 27 to 29).
 */
import type { Domain } from "./domains.ts";
import type { Mutation } from "./mutations.ts";
import type { World } from "./world.ts";

export class FencedPool {
  /** Late writes that the fence has rejected. */
  rejected = 0;
  readonly #world: World;
  readonly #mutation: Mutation;
  readonly #onViolation: (what: string) => void;
  /** By VM: the lowest generation that may write, and the highest one that has run. */
  readonly #fences = new Map<string, number>();
  readonly #newest = new Map<string, number>();
  readonly #inFlight = new Map<Domain, symbol>();

  constructor(world: World, mutation: Mutation, onViolation: (what: string) => void) {
    this.#world = world;
    this.#mutation = mutation;
    this.#onViolation = onViolation;
  }

  /** It takes effect even if its caller has failed or lost the claim by then. */
  fence(vmId: string, generation: number, confirm: () => void): void {
    if (this.#mutation === "skip-the-fence") return confirm();
    const world = this.#world;
    world.after(world.chance(0.2) ? world.between(500, 6_000) : world.between(20, 300), () => {
      this.#fences.set(vmId, Math.max(generation, this.#fences.get(vmId) ?? 0));
      if (this.#mutation !== "fence-unconfirmed") confirm();
    });
    if (this.#mutation === "fence-unconfirmed") confirm();
  }

  /** The guest stops without a flush. */
  abandonWrites(domain: Domain): void {
    const { vmId, generation } = domain;
    const write = Symbol();
    this.#inFlight.set(domain, write);
    this.#world.after(this.#world.between(50, 12_000), () => {
      if (this.#inFlight.get(domain) !== write) return;
      if (generation < (this.#fences.get(vmId) ?? 0)) this.rejected++;
      else if (generation < (this.#newest.get(vmId) ?? 0))
        this.#onViolation(`a late write of ${vmId} overwrote its next generation's data`);
    });
  }

  /** The guest starts or continues. QEMU then tracks its earlier writes like any others. */
  onRun(domain: Domain): void {
    const { vmId, generation } = domain;
    this.#inFlight.delete(domain);
    if (generation < (this.#fences.get(vmId) ?? 0)) this.#onViolation(`${vmId} is running although it is fenced off from its disks`);
    this.#newest.set(vmId, Math.max(generation, this.#newest.get(vmId) ?? 0));
  }
}
