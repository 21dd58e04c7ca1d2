/** The review that follows a recovery, in which the state is compared with the pools' records (docs/design/recovery.md). Pure. */
import type { Stamp, StoredRecord } from "./records.ts";

export interface Review {
  /** `restore`: the state came from a backup. `recovery`: from a surviving node. */
  cause: "restore" | "recovery";
  beganAtMs: number;
  /** The revision of the command that began it. */
  revision: number;
  /** The number of the first VM that is created after the recovery. */
  firstVmNumber: number;
  /** The places whose records have all been compared, by `toPlaceKey`. */
  searched: string[];
}

/** Where files are: a shared pool, or a local pool on one node. */
export interface Place {
  poolId: string;
  /** Null for a shared pool. */
  nodeId: string | null;
}

/**
 * Why a pool lacks a record that the state expects there.
 * - `unrecorded`: the pool has no records at all, as in roost 0.1.0.
 * - `left`: the pool keeps records, so this was deleted or has moved.
 * - `gone`: the same, and the volume's file is missing too.
 * - `replaced`: the pool has no records, but a file whose name shows that it has replaced the volume's.
 */
export const ABSENCES = ["unrecorded", "left", "gone", "replaced"] as const;
export type Absence = (typeof ABSENCES)[number];

/** What the pools say about a VM, volume or snapshot, where that is not from this state. Of several records, the row has the newest. */
export type Difference = Place & {
  /** By `toRecordName`. */
  name: string;
  /** When a node reported it. */
  revision: number;
} & (
    | { is: "newer"; stored: StoredRecord }
    /** `file`: the one that has replaced it. */
    | { is: "missing"; absence: Absence; file?: string }
    /** The state has the last word again. The row stays, so that an older record that turns up late is not taken for news. */
    | { is: "settled"; stamp: Stamp | null }
  );

export function toPlaceKey({ poolId, nodeId }: Place): string {
  return nodeId === null ? poolId : `${poolId}/${nodeId}`;
}

/** Undefined unless a review is open. */
export function findReview({ review }: { readonly review: ReadonlyMap<string, Review> }): Review | undefined {
  return review.get("self");
}
