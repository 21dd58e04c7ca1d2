/** The hold on automatic deletion. */
import { createCalendar } from "../../controllers/schedule/cron.ts";
import { describeHoldCause } from "../../model/messages/retention.ts";
import { sortedRows } from "../../model/resource.ts";
import { listBackupRuleLosses, listHeldLosses } from "../../model/retention/losses.ts";
import { type ApiHandlers, proposeOnce, serveRead } from "../context.ts";

export const retentionService: ApiHandlers<"RetentionService"> = {
  GetRetention: serveRead((view) => {
    const hold = view.cluster?.deletionHold;
    if (hold === undefined) return { hold: null };
    const backups = sortedRows(view.backupSchedules).flatMap((after) => listBackupRuleLosses(view, { after }, createCalendar));
    const pending = [...backups, ...listHeldLosses(view)].map(({ action }) => action);
    return { hold: { cause: hold.cause.kind, reason: describeHoldCause(hold.cause), sinceMs: hold.atMs, pending } };
  }),

  async ResumeRetention({ requestId }, context) {
    await proposeOnce(context, requestId, () => ({ type: "retention.resume" }));
    return {};
  },
};
