/** What was done or refused, and for whom. Nothing of it is a secret. */

export interface AuditEntry {
  atMs: number;
  /** `user:alice`, with a token `user:alice/ci`; `anonymous` for whoever has shown nothing. */
  actor: string;
  /** An IP address, or `socket`: the local socket of the node. */
  from: string;
  /** A command, such as `vm.create`, or a method of the API, such as `Login`. */
  action: string;
  /** Names of what it was about. */
  subject: string;
  /** What was done; empty if it was refused. */
  done: string;
  /** Why it was refused; empty if it was done. */
  refused: string;
}

/** A change that somebody asked for, as the cluster keeps it. */
export interface AuditRow extends AuditEntry {
  revision: number;
}

/** The cluster keeps so many changes, and none for longer. Each node keeps them in memory. A user with `rowsOfOne` pushes out no rows of others. */
export const AUDIT_LIMITS = { rows: 10_000, rowsOfOne: 2_500, ageMs: 400 * 86_400_000, textLength: 300 } as const;

export const LOCAL_SOCKET = "socket";

export function truncateAuditText(text: string): string {
  return text.length <= AUDIT_LIMITS.textLength ? text : `${text.slice(0, AUDIT_LIMITS.textLength - 1)}…`;
}
