/** Commands for rebalancing. */
import { list, number, object, optional, text, wholeNumber } from "../../base/schema.ts";
import { rebalanceStepSchema } from "../../model/placement/rebalance.ts";
import { command } from "../define-command.ts";

export const REBALANCE_COMMANDS = {
  "rebalance.queue": command({ steps: list(rebalanceStepSchema) }),
  /** Begins the migration of a queued move. `cpus` is as in the claim. */
  "rebalance.start": command({ number: wholeNumber, cpus: optional(list(wholeNumber)), why: text }, { byLeader: true }),
  /** Skips all queued moves. */
  "rebalance.skip": command({ why: text }, { byLeader: true }),
  "rebalance.measure": command({ moves: list(object({ number: wholeNumber, realGain: optional(number) })) }, { byLeader: true }),
};
