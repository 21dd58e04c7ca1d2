/** When the world looks wrong, roost stops deleting recovery points and trash by itself (docs/explanation/safeguards.md#automatic-deletion). Pure. */
import { HOUR_MS, MINUTE_MS } from "../../base/units.ts";

export type HoldCause =
  /** The state was restored or recovered, so its rules may be ones that were changed since. */
  | { kind: "recovery" }
  /** The cluster storage may have gone back to `asOfMs`, so a backup may be the only copy of newer data. */
  | { kind: "storage-rollback"; asOfMs: number }
  /** Positive: forward. An outage of the whole cluster looks the same as a jump forward. */
  | { kind: "clock-jump"; jumpMs: number }
  /** The schedule's retention would have deleted `count` backups at once. */
  | { kind: "surge"; schedule: string; count: number };

export interface DeletionHold {
  cause: HoldCause;
  /** When it began, by the wall clock. */
  atMs: number;
  /** When it began, by the trash clock. */
  sinceMs: number;
  /** When its cause last occurred, by the trash clock. */
  renewedMs: number;
  /** What each store held when it began, by store id. */
  usedBytes: Record<string, number>;
}

/** The wall clock has jumped if it differs by more than this from the time that has passed. An election or a restart explains less. */
export const MAX_CLOCK_ERROR_MS = HOUR_MS;
/** A hold after a clock jump ends by itself once the clock has been steady for this long. Only an admin ends the others. */
export const STEADY_CLOCK_MS = HOUR_MS;
/** After someone has accepted what would expire, retention has this long to delete it without raising another hold. */
export const CONSENT_VALID_MS = 15 * MINUTE_MS;

/** A new backup displaces at most one under each of the four rules. */
const MAX_USUAL_PER_VM = 4;
const MIN_SURPLUS = 3;

/**
 * Whether a run of retention would delete far more than usual, which is one backup for each new one.
 * @param groups for each VM and store in which it would delete something: how many backups it would delete, and how many there are
 */
export function isSurge(groups: readonly { expiring: number; total: number }[]): boolean {
  if (groups.some(({ expiring }) => expiring > MAX_USUAL_PER_VM)) return true;
  const expiring = groups.reduce((sum, group) => sum + group.expiring, 0);
  const total = groups.reduce((sum, group) => sum + group.total, 0);
  return expiring > total / 2 && expiring - groups.length >= MIN_SURPLUS;
}
