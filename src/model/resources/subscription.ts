/** The resource kind `subscription`: a cursor into the event stream. The cluster stores it, so a consumer can resume from any machine. */
import { objectSchema, text } from "../../base/schema.ts";
import type { Subscription__Output } from "../../gen/roost/v1/subscription.ts";
import type { ResourceKind } from "../resource.ts";
import type { View } from "../view.ts";

export interface Subscription {
  id?: string;
  owner: string;
  name: string;
  /** The consumer has processed all events up to and including this revision. */
  acknowledged: number;
  acknowledgedAtMs: number;
  revision: number;
}

export const SUBSCRIPTION: ResourceKind<Subscription, Subscription__Output, Pick<Subscription, "owner" | "name">> = {
  name: "subscription",
  plural: "subscriptions",
  description:
    "Subscriptions track how far a consumer has read the event stream. Admins can refer to another user's subscription as OWNER/NAME.",
  table: { prefix: "47", keyedByName: true },
  onRecovery: "keep",
  limit: 32,
  scope: "owner",
  permissions: { write: "viewer" },
  fields: {},
  columns: [
    { label: "Owner", cell: ({ owner }) => owner },
    { label: "State", cell: ({ state }) => state },
    { label: "Acknowledged", cell: ({ acknowledged }) => String(acknowledged), numeric: true },
    { label: "Last read", cell: ({ acknowledgedAtMs }, time) => time.format(acknowledgedAtMs) },
  ],
  example: "billing",
  deleteWarning: "Its consumer will lose its position in the event stream.",

  schema: objectSchema({ owner: text, name: text }),
  toSpec: ({ name }, { owner, before }) => ({ owner: before?.owner ?? owner, name }),
  toMessage(subscription, view) {
    const { id = "", name, owner, acknowledged, acknowledgedAtMs, revision } = subscription;
    return { id, name, owner, acknowledged, acknowledgedAtMs, revision, state: subscriptionState(view, subscription) };
  },
  init: (view, atMs) => ({ acknowledged: view.index, acknowledgedAtMs: atMs }),
};

/** `overrun`: events that the consumer has not read were dropped. */
export function subscriptionState({ events }: View, { acknowledged }: Subscription): "current" | "behind" | "overrun" {
  if (acknowledged >= events.newest) return "current";
  return acknowledged + 1 < events.from ? "overrun" : "behind";
}
