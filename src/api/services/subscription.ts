/** Subscriptions to the events (IF-5). Whoever may read events may have some. Only an admin reaches those of others. */
import { invalid, RoostError } from "../../base/errors.ts";
import type { ServiceMethods } from "../../base/rpc/rpc.ts";
import type { Subscription as SubscriptionMessage } from "../../gen/roost/v1/subscription.ts";
import { hasRole } from "../../model/access/rights.ts";
import { isRoot, rootOf } from "../../model/access/user.ts";
import { type Subscription, subscriptionKey } from "../../model/subscription.ts";
import type { View } from "../../model/view.ts";
import { noSubscription } from "../../state/appliers/subscription.ts";
import { type CallContext, propose, readState } from "../context.ts";

export const subscriptionService: ServiceMethods<"SubscriptionService", CallContext> = {
  async CreateSubscription({ name, requestId }, context) {
    await propose(context, { type: "subscription.create", owner: ownerOf(context), name }, requestId);
    const view = context.store.view();
    return { subscription: toSubscription(view, find(context, view, name)) };
  },

  async ListSubscriptions({ consistency }, context) {
    const { view, info } = await readState(context, consistency);
    const seen = [...(view.subscriptions ?? [])].filter(([, { owner }]) => isAdmin(context) || owner === ownerOf(context));
    return { subscriptions: seen.toSorted(([a], [b]) => (a < b ? -1 : 1)).map(([, one]) => toSubscription(view, one)), read: info };
  },

  async AcknowledgeEvents({ subscription: name, revision }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const subscription = find(context, view, name);
    if (revision < 0 || revision > view.index) throw invalid("revision", `expected one that has happened: the newest is ${view.index}`);
    // Each write is a new revision. A reader that acknowledges those, too, would write for ever.
    if (revision > subscription.acknowledged && stateOf(view, subscription) !== "current")
      await propose(context, { type: "subscription.acknowledge", key: subscriptionKey(subscription), revision }, "");
    return {};
  },

  async DeleteSubscription({ subscription, requestId }, context) {
    await propose(context, { type: "subscription.delete", key: keyOf(context, subscription) }, requestId);
    return {};
  },
};

/**
 * The first revision that its reader has not dealt with.
 * @throws RoostError `not-found`; `precondition` if events were dropped that he has not seen
 */
export function nextRevisionOf(context: CallContext, view: View, name: string): number {
  const subscription = find(context, view, name);
  if (stateOf(view, subscription) !== "overrun") return subscription.acknowledged + 1;
  const lost = view.events.from - 1;
  throw new RoostError(
    {
      kind: "precondition",
      reason: `subscription ${name} has missed events: revisions ${subscription.acknowledged + 1} to ${lost} are no longer kept`,
    },
    `go on without them: roost subscription ack ${name} ${view.index}, and list the objects once to know their state; the setting state.eventsKept keeps more`,
  );
}

/** Root is the same owner on all nodes, so that his reader can go on at another one. */
function ownerOf({ identity }: CallContext): string {
  if (identity.kind !== "user") throw new RoostError({ kind: "denied", reason: "only users have subscriptions" });
  return isRoot(identity.name) ? rootOf("") : identity.name;
}

/** A token that is limited to some methods does not reach the subscriptions of others. */
function isAdmin({ identity }: CallContext): boolean {
  return identity.kind === "user" && identity.only === undefined && hasRole(identity.grants, "admin", null);
}

function keyOf(context: CallContext, name: string): string {
  return name.includes("/") && isAdmin(context) ? name : subscriptionKey({ owner: ownerOf(context), name });
}

function find(context: CallContext, view: View, name: string): Subscription {
  const subscription = view.subscriptions.get(keyOf(context, name));
  if (subscription === undefined) throw noSubscription(name);
  return subscription;
}

function stateOf({ events }: View, { acknowledged }: Subscription): "current" | "behind" | "overrun" {
  if (events === undefined || acknowledged >= events.newest) return "current";
  return acknowledged + 1 < events.from ? "overrun" : "behind";
}

function toSubscription(view: View, subscription: Subscription): SubscriptionMessage {
  const { revision: _, ...shown } = subscription;
  return { ...shown, state: stateOf(view, subscription) };
}
