/**
 * Tries a change out (WEB-9). The method runs as always, with all its checks, but what it proposes is applied to a copy of the state. So every method
 * that changes nothing but the state can have a plan, and needs no code for it.
 */
import type { Store } from "../cluster/store.ts";
import type { Trial } from "../model/trial.ts";
import { vdcOf } from "../model/vdc.ts";
import { effectsOnVms } from "../placing/effects.ts";
import { whatIfDone } from "../placing/what-if.ts";
import type { Event } from "../state/outcome.ts";
import type { State } from "../state/state.ts";
import type { CallContext, ServerContext } from "./context.ts";
import { stateOf } from "./lookup.ts";
import { isSeen, seenVdcs } from "./vdc-scope.ts";

/**
 * @param contextOf checks the caller's rights
 * @throws RoostError what the method would throw
 */
export async function tryOut(
  server: ServerContext,
  contextOf: (server: ServerContext) => CallContext,
  method: (context: CallContext) => unknown,
): Promise<Trial> {
  const real = server.store;
  let copy: State | null = null;
  const effects: Trial["effects"] = [];
  const events: Event[] = [];
  const store: Store = {
    view: () => copy ?? real.view(),
    read: async (limits) => copy ?? (await real.read(limits)),
    async propose(command, { actor, timeoutMs = 0 }) {
      // Without a majority the change would be refused, too.
      const before = stateOf(await store.read({ timeoutMs }));
      const done = whatIfDone(before, command, { actor, atMs: server.nowMs() });
      const vdcs = seenVdcs(context.identity);
      effects.push(...effectsOnVms(before, done.state, ({ definition }) => vdcs?.has(vdcOf(definition)) ?? true));
      events.push(...done.events.filter((event) => isSeen(context.identity, event)));
      copy = done.state;
      return done.result;
    },
    subscribe: () => () => {},
    eventsSince: (revision, limit) => real.eventsSince(revision, limit),
    leadership: () => real.leadership(),
  };
  const context = contextOf({ ...server, store, isTrial: true });
  const answer = await method(context);
  return { answer, effects, events: events.map(({ kind, subjectName, message }) => ({ kind, subjectName, message })) };
}
