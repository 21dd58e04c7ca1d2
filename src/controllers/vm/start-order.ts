/** Removes VMs from the start queue once they have had their turn, which lets the next group start. Holds only timers. */
import type { Clock } from "../../base/clock.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import type { View } from "../../model/view.ts";
import { getStartDelayMs } from "../../model/vm/start-order.ts";

/** How long later VMs wait for one that is not running yet. Its storage may still be coming up. */
export const START_TIMEOUT_MS = 2 * 60_000;

export function createStartOrderController(store: Store, { clock, nodeId }: { clock: Clock; nodeId: string }): Controller {
  /** When each wait began, monotonic ms. A new leader begins them again. */
  let timers = new Map<string, number>();

  const hasHadTurn = (view: View, id: string, generation: number, hasWaited: (step: string, ms: number) => boolean): boolean => {
    const vm = view.vms.get(id);
    if (vm === undefined || vm.desired.deleted) return true;
    // After a shutdown, the VM is off until the shutdown controller starts it.
    if (vm.desired.power === "off" && view.cluster?.shutdown?.vms.includes(id) !== true) return true;
    const wasPlaced = vm.generation > generation;
    if (wasPlaced && vm.state === "running") return hasWaited("delay", getStartDelayMs(vm.definition));
    // It is restarting after a crash or a failed start.
    if (wasPlaced && vm.claim === null) return true;
    // The wait for a VM's node after an outage has its own limit.
    return view.cluster?.outage === undefined && hasWaited("start", START_TIMEOUT_MS);
  };

  return {
    name: "start-order",
    duringReview: "runs",
    leaderOnly: true,
    resyncMs: 500,
    async reconcile({ term }) {
      const view = store.view();
      const before = timers;
      const nowMs = clock.monotonicMs();
      timers = new Map();
      const done: Record<string, number> = {};
      for (const [first] of Map.groupBy(view.cluster?.startQueue ?? [], ({ vdc }) => vdc).values()) {
        for (const [id, generation] of Object.entries(first?.vms ?? {})) {
          const hasWaited = (step: string, ms: number): boolean => {
            const key = `${term} ${id} ${generation} ${step}`;
            const sinceMs = before.get(key) ?? nowMs;
            timers.set(key, sinceMs);
            return nowMs - sinceMs >= ms;
          };
          if (hasHadTurn(view, id, generation, hasWaited)) done[id] = generation;
        }
      }
      if (Object.keys(done).length > 0) await store.propose({ type: "vm.dequeue-starts", vms: done }, { actor: `leader:${nodeId}`, term });
    },
  };
}
