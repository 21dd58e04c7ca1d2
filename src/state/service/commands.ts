/** Commands for services. */
import { list, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";
import { demandSchema } from "../../model/service/service.ts";
import { command } from "../define-command.ts";

export const SERVICE_COMMANDS = {
  /** A member has passed its readiness check or its drain check. */
  "member.report": command({ vmId: text, generation: wholeNumber, passed: oneOf("ready", "drained") }, { level: 5 }),
  /** Without `problem`, the role no longer has one. */
  "service.scaling-problem": command(
    { serviceId: text, role: text, problem: optional(oneOf("at-maximum", "no-measurements")) },
    { level: 5, byLeader: true },
  ),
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
