/** Runs controllers in tests: step by step, or in the real runtime. */
import type { Clock } from "../../../src/base/clock.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { type Controller, Controllers } from "../../../src/cluster/controller.ts";
import type { Store } from "../../../src/cluster/store.ts";

/** Reconciles every key once, and then throws the first error. */
export async function reconcileAll(controller: Controller<unknown>, term = 1): Promise<void> {
  const { signal } = new AbortController();
  const items = controller.select === undefined ? [undefined] : [...controller.select()].map(([, item]) => item);
  const results = await Promise.allSettled(items.map(async (item) => await controller.reconcile({ term, signal }, item)));
  for (const result of results) if (result.status === "rejected") throw result.reason;
}

/** They stop when the test ends. */
export function createControllers(
  t: { teardown(end: () => Promise<void>): void },
  clock: Clock,
  store?: Pick<Store, "subscribe" | "leadership" | "view">,
): Controllers {
  const controllers = new Controllers({ clock, log: silentLogger });
  t.teardown(async () => controllers.stop());
  return store === undefined ? controllers : controllers.follow(store);
}
