/** Subscriptions to the events (IF-5). */
import { invalid, RoostError } from "../../base/errors.ts";
import { isName, NAME_RULE } from "../../model/definition.ts";
import { type Subscription, subscriptionKey, SUBSCRIPTIONS_OF_ONE } from "../../model/subscription.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";

export function create(tx: Transaction, { owner, name }: Command<"subscription.create">): CommandResult {
  tx.needCluster();
  if (!isName(name)) throw invalid("name", `expected ${NAME_RULE}`);
  const key = subscriptionKey({ owner, name });
  if (tx.get("subscriptions", key) !== undefined)
    throw new RoostError({ kind: "exists", what: "subscription", name }, `roost events --subscription ${name} reads it`);
  if (ownedBy(tx, owner).length >= SUBSCRIPTIONS_OF_ONE)
    throw new RoostError(
      { kind: "exhausted", reason: `${owner} has ${SUBSCRIPTIONS_OF_ONE} subscriptions` },
      "roost subscription delete removes one",
    );
  tx.put("subscriptions", key, { owner, name, acknowledged: tx.index, acknowledgedAtMs: tx.atMs, revision: tx.index });
  tx.emit("subscription.changed", key, name, "created");
  return { ids: [key] };
}

/** It makes no event, because the reader would have to acknowledge that, too. */
export function acknowledge(tx: Transaction, { key, revision }: Command<"subscription.acknowledge">): CommandResult {
  const subscription = need(tx, key);
  if (revision > subscription.acknowledged)
    tx.put("subscriptions", key, { ...subscription, acknowledged: revision, acknowledgedAtMs: tx.atMs, revision: tx.index });
  return { ids: [key] };
}

export function remove(tx: Transaction, { key }: Command<"subscription.delete">): CommandResult {
  const { name } = need(tx, key);
  tx.put("subscriptions", key, null);
  tx.emit("subscription.changed", key, name, "deleted");
  return { ids: [key] };
}

export function removeSubscriptionsOf(tx: Transaction, owner: string): void {
  for (const subscription of ownedBy(tx, owner)) tx.put("subscriptions", subscriptionKey(subscription), null);
}

export function noSubscription(name: string): RoostError {
  return new RoostError(
    { kind: "not-found", what: "subscription", name },
    "roost subscription list shows yours; roost subscription create makes one",
  );
}

function ownedBy(tx: Transaction, owner: string): Subscription[] {
  return tx.rows("subscriptions", (one) => one.owner === owner);
}

function need(tx: Transaction, key: string): Subscription {
  const subscription = tx.get("subscriptions", key);
  if (subscription === undefined) throw noSubscription(key);
  return subscription;
}
