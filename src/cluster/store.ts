/**
 * The replicated state as all upper layers see it: a view to read, commands to propose, changes to follow. The real one is
 * src/cluster/raft-store.ts; tests use test/support/cluster/memory-store.ts, which applies at once.
 */
import type { Command } from "../state/commands.ts";
import type { CommandResult, Event } from "../state/outcome.ts";
import type { TableName } from "../state/tables.ts";
import type { View } from "../model/view.ts";

export interface Store {
  /** The local state, which may be old. Never waits. */
  view(): View;
  /**
   * Resolves once the local state is at least as new as every write that was acknowledged before the call.
   * @throws RoostError `unavailable` if no leader or quorum is found within the time limit.
   */
  read(limits: { timeoutMs: number }): Promise<View>;
  /**
   * Replicates one command. Resolves with its result after the local state has applied it.
   * @throws RoostError the command's own fault, or `unavailable` or `timeout`. After these two it may still be applied later; proposing it
   *   again with the same request id is safe.
   */
  propose(command: Command, options: ProposeOptions): Promise<CommandResult>;
  /** Calls `listener` after each batch of applied commands, with their events. The returned function stops it. */
  subscribe(listener: (change: Change) => void): () => void;
  /**
   * Events from a revision on, without a gap; 0: all that are kept. Returns whole revisions, about `limit` events (default: all).
   * @throws RoostError `precondition` if that revision is compacted.
   */
  eventsSince(revision: number, limit?: number): Event[];
  leadership(): Leadership;
}

export interface ProposeOptions {
  actor: string;
  /** In a form of src/state/requests/deduplication.ts. Absent: a new one is made. */
  requestId?: string;
  /** Accompanies a caller's own request ID: a hash of the caller and the whole request. */
  asked?: string;
  /** The IP address of the caller; absent: none. */
  via?: string;
  /** As in the envelope. */
  acceptedLosses?: string[];
  /** As in the envelope. */
  authorizedAt?: number;
  /** As in `Envelope`. */
  readAt?: number;
  /** Gives up after this; default 10 s. */
  timeoutMs?: number;
  /** For a leader's own decision: the command is applied only in this term. */
  term?: number;
}

export interface Change {
  view: View;
  events: readonly Event[];
  /** Ids of the objects that changed, for listeners that follow single objects. */
  changedIds: ReadonlySet<string>;
  tables: ReadonlySet<TableName>;
  /** Anything may have changed, without an event: for example, a checkpoint has replaced the state. */
  isReset?: true;
}

/** Who leads, as this node sees it now. */
export interface Leadership {
  /** True when this node leads and its state has the first entry of its own term. */
  leading: boolean;
  leaderNodeId: string | null;
  term: number;
  /** Time since a leader was last heard from, in ms; 0 on the leader, Infinity if never. */
  silentMs: number;
  /** How long ago the state was last known to have all committed entries, ms; 0 on the leader, Infinity if never. */
  ageMs: number;
}
