/** What nodes say of the backups that they make by schedule. */
import { nullable, object, text, wholeNumber } from "../../base/schema.ts";
import { command } from "./declaration.ts";

export const BACKUP_COMMANDS = {
  /** `made`: the new backup; null: the try has failed, because of `problem`. */
  "backup.report": command({
    nodeId: text,
    place: text,
    made: nullable(object({ bytes: wholeNumber, index: wholeNumber })),
    problem: nullable(text),
  }),
};
