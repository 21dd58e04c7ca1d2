/** Starts and stops the leader's services. They run only while this node is the leader and has applied an entry of its own term. */
import type { Clock } from "../base/clock.ts";
import { asRoostError } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import { STANDBY } from "../model/health/component.ts";
import { type ComponentRegistry, LoopMonitor } from "./components.ts";
import type { Store } from "./store.ts";

/** Starting the leader services blocks the main thread for about 10 ms, so a new leader first answers the waiting callers. */
const START_DELAY_MS = 50;

export interface LeaderService {
  /** As shown by `roost status --components`. */
  readonly name: string;
  /** Called about every `intervalMs` while this node is the leader, never concurrently. Must not throw for transient errors. */
  run(term: number): Promise<void>;
  readonly intervalMs: number;
  /** Whether to run at once after a change of the state. */
  readonly onChange: boolean;
}

interface LeaderEffects {
  clock: Clock;
  log: Logger;
  components?: ComponentRegistry;
}

/** Runs the services while this node leads. The returned function stops them. */
export function runWhileLeading(store: Store, services: readonly LeaderService[], effects: LeaderEffects): () => void {
  const stops = services.map((service) => runService(store, service, effects));
  return () => {
    for (const stop of stops) stop();
  };
}

function runService(store: Store, service: LeaderService, { clock, log, components }: LeaderEffects): () => void {
  const monitor = new LoopMonitor(clock);
  let running = false;
  let again = false;
  let stopped = false;
  /** The timer runs only while this node leads, so that an idle follower sleeps. */
  let ticking = false;
  let beginning = false;
  let cancel = (): void => {};

  const runNow = async (): Promise<void> => {
    if (stopped) return;
    if (running) {
      again = true;
      return;
    }
    const { leading, term } = store.leadership();
    if (!leading) return;
    running = true;
    try {
      do {
        again = false;
        monitor.runStarted();
        await service.run(term);
        monitor.runEnded();
      } while (again && !stopped && store.leadership().leading);
    } catch (thrown) {
      monitor.runEnded(asRoostError(thrown).message);
      log.warn(`${service.name} failed; will retry`, { error: asRoostError(thrown).message });
    } finally {
      running = false;
    }
  };

  const tick = (): void => {
    ticking = !stopped && store.leadership().leading;
    if (!ticking) return;
    cancel = clock.after(service.intervalMs, tick);
    void runNow();
  };
  tick();
  components?.add(service.name, () => (store.leadership().leading && ticking ? monitor.health() : STANDBY));
  // Run on the next turn of the event loop, so that a burst of changes causes one run.
  const unsubscribe = store.subscribe(() => {
    if (ticking && service.onChange) setImmediate(() => void runNow());
    if (!ticking && !beginning && store.leadership().leading) {
      beginning = true;
      cancel = clock.after(START_DELAY_MS, () => {
        beginning = false;
        tick();
      });
    }
  });
  return () => {
    stopped = true;
    cancel();
    unsubscribe();
  };
}
