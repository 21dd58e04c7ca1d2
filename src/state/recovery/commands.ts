/** Commands for the review after a recovery. */
import { flag, list, nullable, object, oneOf, optional, text, wholeNumber } from "../../base/schema.ts";
import { storedRecordSchema } from "../../model/recovery/records.ts";
import { command } from "../define-command.ts";
import { ABSENCES } from "../../model/recovery/review.ts";

export const RECOVERY_COMMANDS = {
  /** What a node has found in a pool. `isComplete`: it has reported all that the pool has and lacks. `generation`: the cluster's. */
  "recovery.report": command({
    poolId: text,
    generation: wholeNumber,
    found: list(storedRecordSchema),
    missing: list(object({ name: text, absence: oneOf(...ABSENCES), file: optional(text) })),
    isComplete: flag,
  }),
  /** Which other generation has claimed a shared pool, if any. */
  "recovery.rival": command({ poolId: text, rival: nullable(object({ generation: wholeNumber, revision: wholeNumber })) }),
  /** Takes the newer records over, and ends the review if one is open. See `TakeOverRequest`. */
  "recovery.finish": command({
    seenAt: wholeNumber,
    invalid: list(object({ name: text, reason: text })),
    unsafeHardware: list(text),
    skipped: list(text),
    discard: flag,
    withoutFirewalls: flag,
  }),
  /** Ends a review that has nothing for an admin to decide. */
  "recovery.end": command({}, { byLeader: true }),
};
