/** The hold on automatic deletion. */
import { createCalendar } from "../../controllers/schedule/cron.ts";
import { describeHoldCause } from "../../model/messages/retention.ts";
import { sortedRows } from "../../model/resource.ts";
import { listBackupRuleLosses, listHeldLosses } from "../../model/retention/losses.ts";
import { type ApiHandlers, proposeOnce, serveRead } from "../context.ts";
import type { View } from "../../model/view.ts";
import { findReview } from "../../model/recovery/review.ts";
import { finishReview } from "../recovery/recovery.ts";

export const retentionService: ApiHandlers<"RetentionService"> = {
  GetRetention: serveRead((view, { withPending }) => {
    const hold = view.cluster?.deletionHold;
    if (hold === undefined) return { hold: null };
    const { cause, atMs } = hold;
    return { hold: { cause: cause.kind, reason: describeHoldCause(cause), sinceMs: atMs, pending: withPending ? listPending(view) : [] } };
  }),

  async ReleaseDeletionHold({ requestId }, context) {
    if (findReview(context.store.view()) !== undefined)
      await finishReview({ requestId: "", revision: 0, discard: false, withoutFirewalls: false, skip: [] }, context);
    await proposeOnce(context, requestId, () => ({ type: "retention.release" }));
    return {};
  },
};

function listPending(view: View): string[] {
  const backups = sortedRows(view.backupSchedules).flatMap((after) => listBackupRuleLosses(view, { after }, createCalendar));
  return [...backups, ...listHeldLosses(view)].map(({ action }) => action);
}
