/** Commands for the expiry of the trash, and for holds on automatic deletion. */
import { list, nullable, object, oneOf, text, wholeNumber } from "../../base/schema.ts";
import { TRASH_KINDS } from "../../model/retention/trash.ts";
import { command } from "../define-command.ts";

export const RETENTION_COMMANDS = {
  /** `passedMs`: the time that the leader has measured since it first saw the tick at `lastRevision`. Refused unless that is the last one. */
  "trash.tick": command({ lastRevision: nullable(wholeNumber), passedMs: wholeNumber }, { byLeader: true }),
  /** Deletes these permanently. It skips what has not expired after all. */
  "trash.expire": command({ items: list(object({ kind: oneOf(...TRASH_KINDS), id: text })) }, { byLeader: true }),
  /** Ends the hold. */
  "retention.release": command({}),
};
