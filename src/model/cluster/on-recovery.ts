/** What all features need to know about a recovery or a state restore, such as how a table declares what that does to its rows. */
import type { View } from "../view.ts";

export interface Recovery {
  /** The state as it was found. */
  view: View;
  /** The new cluster generation. */
  generation: number;
  revision: number;
  atMs: number;
  why: string;
}

/**
 * The rows are older than the pools, the stores and the clouds. So consents and reports go, and counters jump. A function returns the row itself
 * to keep it, and null to delete it.
 */
export type OnRecovery<Row> = "keep" | "drop" | ((row: Row, recovery: Recovery) => Row | null);

/** What an admin does about anything that waits for the review of a recovery. */
export const REVIEW_HINT = "as root on a voter, check what has changed with `roost recovery show`, and then run `roost recovery finish`";
