/** Messages about automatic deletion. */
import { formatCount } from "../../base/text/words.ts";
import { formatDuration, formatMinute } from "../../base/units.ts";
import type { HoldCause } from "../retention/hold.ts";

/** Worded to follow "because". */
export function describeHoldCause(cause: HoldCause): string {
  switch (cause.kind) {
    case "recovery":
      return "the cluster state was restored or recovered, and its retention rules may be out of date";
    case "storage-rollback":
      return `the cluster storage was recovered, and may have lost the writes after ${formatMinute(cause.asOfMs)}`;
    case "clock-jump":
      return cause.jumpMs > 0
        ? `the leader's clock jumped forward by ${formatDuration(cause.jumpMs)}, or the cluster was down for that long`
        : `the leader's clock jumped back by ${formatDuration(-cause.jumpMs)}`;
    case "surge":
      return `backup schedule ${cause.schedule} would delete ${formatCount(cause.count, "backup")} at once, which is far more than usual`;
  }
}

export const RETENTION_MESSAGES = {
  "deletion-held": (cause: HoldCause) => `automatic deletion is on hold, because ${describeHoldCause(cause)}`,
  "deletion-resumed": () => "automatic deletion has resumed",
  "snapshot-expired": (v: { schedule: string }) => `moved to the trash by the retention of schedule ${v.schedule}`,
  "purged-for-space": () => "purged from the trash to make space for a new snapshot",
};
