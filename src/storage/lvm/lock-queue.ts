/**
 * Whose turn it is to try for the lock (./lock.ts), with tickets as in Lamport's bakery algorithm. This is only advice, which keeps nodes from
 * colliding and starving. A node that tries out of turn still gets the lock only if it is free. Pure.
 */

/** A waiting node rewrites its flag this often, to show that it is still waiting. */
export const RENEW_TICKET_MS = 500;
/** After this long without that, the others go ahead of it. It keeps its ticket. */
const TICKET_TTL_MS = 3_000;

export interface Ticket {
  key: string;
  /** Zero for none. Two nodes can take the same number, and then the lower key goes first. */
  ticket: number;
}

/** Another node, as its flag shows it. */
export interface Rival extends Ticket {
  isRaised: boolean;
  /** For how long this node has seen no change of the flag. */
  unchangedMs: number;
}

export function takeTicket(rivals: readonly Rival[]): number {
  return 1 + Math.max(0, ...rivals.map(({ ticket }) => ticket));
}

/** How many nodes have the lock, or should get it first. */
export function countAhead(own: Ticket, rivals: readonly Rival[]): number {
  const isWaiting = ({ ticket, unchangedMs }: Rival): boolean => ticket > 0 && unchangedMs < TICKET_TTL_MS;
  const isEarlier = ({ ticket, key }: Rival): boolean => ticket < own.ticket || (ticket === own.ticket && key < own.key);
  return rivals.filter((rival) => rival.isRaised || (isWaiting(rival) && isEarlier(rival))).length;
}
