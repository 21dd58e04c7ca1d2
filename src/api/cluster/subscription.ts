/** Reads and advances subscriptions. */
import { invalid, precondition } from "../../base/errors.ts";
import { qualifiedName, type ResourceKind } from "../../model/resource.ts";
import { SUBSCRIPTION, type Subscription, subscriptionState } from "../../model/resources/subscription.ts";
import type { View } from "../../model/view.ts";
import { type ApiHandlers, type CallContext, propose, readState } from "../context.ts";
import { findVisible } from "../resources.ts";

export const subscriptionService: ApiHandlers<"SubscriptionService"> = {
  async AcknowledgeEvents({ subscription: name, revision }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const subscription = findSubscription(context, view, name);
    if (revision < 0 || revision > view.index) throw invalid("revision", `expected an existing revision; the latest is ${view.index}`);
    // Every write creates a revision, so a reader that acknowledged its own acknowledgements would write forever.
    if (revision > subscription.acknowledged && subscriptionState(view, subscription) !== "current")
      await propose(context, { type: "subscription.acknowledge", key: qualifiedName(subscription), revision }, "");
    return {};
  },
};

/** Returns the first unacknowledged revision. Throws `not-found`, or `precondition` if unread events were dropped. */
export function nextUnackedRevision(context: CallContext, view: View, name: string): number {
  const subscription = findSubscription(context, view, name);
  if (subscriptionState(view, subscription) !== "overrun") return subscription.acknowledged + 1;
  const lost = view.events.from - 1;
  throw precondition(
    "events-missed",
    `subscription ${name} has missed events: revisions ${subscription.acknowledged + 1} to ${lost} are no longer retained`,
    `skip them with \`roost subscription ack ${name} ${view.index}\`, then list the objects again to resynchronize; increase state.eventsKept to retain more events`,
  );
}

function findSubscription(context: CallContext, view: View, name: string): Subscription {
  return findVisible(SUBSCRIPTION as unknown as ResourceKind, name, view, context) as Subscription;
}
