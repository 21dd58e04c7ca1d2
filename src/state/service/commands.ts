/** Commands for services. */
import { list, optional, record, text, wholeNumber } from "../../base/schema.ts";
import { demandSchema } from "../../model/service/service.ts";
import { command } from "../define-command.ts";

export const SERVICE_COMMANDS = {
  /** Sets how many members roles should have. */
  "service.scale": command(
    {
      serviceId: text,
      counts: record(wholeNumber),
      /** For an automatic change, which gets no task: `autoscaler` or `schedule:NAME`. */
      by: optional(text),
      demands: optional(list(demandSchema)),
      /** Refused if a role's count is no longer this. */
      ifCount: optional(wholeNumber),
    },
    { level: 5 },
  ),
};
