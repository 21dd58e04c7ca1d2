/** How far a reader of the events has come (IF-5). The cluster keeps it, so the reader needs no disk and may come back on another machine. */

export interface Subscription {
  /** A user's name. Each user has his own names of subscriptions. */
  owner: string;
  name: string;
  /** The reader has dealt with all events up to and with this revision. */
  acknowledged: number;
  acknowledgedAtMs: number;
  revision: number;
}

export const SUBSCRIPTIONS_OF_ONE = 32;

export function subscriptionKey({ owner, name }: Pick<Subscription, "owner" | "name">): string {
  return `${owner}/${name}`;
}
