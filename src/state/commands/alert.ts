/** Alerts, and who receives them. */
import { list, nullable, object, text, wholeNumber } from "../../base/schema.ts";
import { problemSchema } from "../../model/alert.ts";
import { command } from "./declaration.ts";

export const ALERT_COMMANDS = {
  /** What the leader has found: new problems, each with the id of its alert, and the ids of alerts that are over. */
  "alert.change": command({ begin: list(object({ id: text, problem: problemSchema })), end: list(text) }, { byLeader: true }),
  /** The leader has tried to send these alerts to a receiver. `problem`: why it failed; null: it did not. */
  "alert.sent": command({ receiver: text, alertIds: list(text), problem: nullable(text) }, { byLeader: true }),
  /** null: no pause any more. */
  "receiver.pause": command({ name: text, untilMs: nullable(wholeNumber) }),
};
