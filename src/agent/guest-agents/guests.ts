/** Manages this node's guests through their guest agents (docs/how-to/guests.md). Nothing else waits for it. */
import { runEvery } from "../../base/clock.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { Guest, type GuestDeps, vmGoneError } from "./guest.ts";

const POLL_MS = 1_000;
const IDLE_MS = 5_000;
/** Below the hypervisor's own concurrency limit, to leave capacity for user requests. */
const MAX_CONCURRENT_POLLS = 3;

export class GuestManager {
  readonly #nodeId: string;
  readonly #deps: GuestDeps;
  readonly #guests = new Map<string, Guest>();
  readonly #polling = new Set<Guest>();
  #cancel: (() => void) | null = null;

  constructor(nodeId: string, deps: GuestDeps) {
    this.#nodeId = nodeId;
    this.#deps = deps;
  }

  start(): void {
    const periodMs = (): number => (this.#guests.size === 0 ? IDLE_MS : POLL_MS);
    this.#cancel = runEvery(this.#deps.clock, { rhythmMs: 0, periodMs }, () => this.#tick());
    this.#tick();
  }

  stop(): void {
    this.#cancel?.();
    this.#cancel = null;
  }

  /** Throws `unavailable` if this node does not have the VM's claim. */
  get(vm: Vm): Guest {
    if (vm.claim?.nodeId !== this.#nodeId) throw vmGoneError();
    const known = this.#guests.get(vm.id);
    if (known?.ref.generation === vm.claim.generation) return known;
    const guest = new Guest(vm, vm.claim.generation, this.#deps);
    this.#guests.set(vm.id, guest);
    return guest;
  }

  #tick(): void {
    if (this.#cancel === null) return;
    const { vms, claimsByNode } = this.#deps.view();
    for (const id of this.#guests.keys()) if (vms.get(id)?.claim?.nodeId !== this.#nodeId) this.#guests.delete(id);
    const due: { guest: Guest; sinceMs: number }[] = [];
    for (const id of claimsByNode.get(this.#nodeId) ?? []) {
      const vm = vms.get(id);
      if (vm?.claim?.nodeId !== this.#nodeId) continue;
      const guest = this.get(vm);
      const sinceMs = guest.update(vm);
      if (sinceMs !== null && !this.#polling.has(guest)) due.push({ guest, sinceMs });
    }
    // Longest wait first, so that hung guests cannot starve the others.
    for (const { guest } of due.toSorted((a, b) => a.sinceMs - b.sinceMs).slice(0, MAX_CONCURRENT_POLLS - this.#polling.size)) {
      this.#polling.add(guest);
      void guest.poll().then(() => {
        this.#polling.delete(guest);
        this.#tick();
      });
    }
  }
}
