/** Begins and ends the hold on automatic deletion. */
import { precondition } from "../../base/errors.ts";
import { msg } from "../../model/messages/message.ts";
import { CONSENT_VALID_MS, type HoldCause } from "../../model/retention/hold.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";

/** A hold is never replaced by one that is easier to end, or that says less about what to check. */
const PRECEDENCE: Readonly<Record<HoldCause["kind"], number>> = { "clock-jump": 0, surge: 1, recovery: 2 };

export function holdDeletion(tx: Transaction, cause: HoldCause): void {
  const cluster = tx.requireCluster();
  const current = cluster.deletionHold?.cause;
  if (current !== undefined && PRECEDENCE[current.kind] > PRECEDENCE[cause.kind]) return;
  const sinceMs = tx.get("trashClock", "self")?.elapsedMs ?? 0;
  tx.put("cluster", "self", { ...cluster, deletionHold: { cause, atMs: tx.atMs, sinceMs } });
  tx.emit("retention.held", cluster.id, cluster.name, { code: "deletion-held", values: cause });
}

export function resume(tx: Transaction): CommandResult {
  const { deletionHold, ...cluster } = tx.requireCluster();
  if (deletionHold === undefined) throw precondition("not-on-hold", "automatic deletion is not on hold");
  tx.put("cluster", "self", cluster);
  tx.emit("retention.resumed", cluster.id, cluster.name, msg("deletion-resumed"));
  return {};
}

/** Someone has accepted what would expire, so for a while an unusual number of deletions is no surprise. */
export function recordConsent(tx: Transaction): void {
  const clock = tx.get("trashClock", "self");
  if (clock !== undefined) tx.put("trashClock", "self", { ...clock, consentedAtMs: clock.elapsedMs });
}

export function hasRecentConsent(tx: Transaction): boolean {
  const { elapsedMs = 0, consentedAtMs = -Infinity } = tx.get("trashClock", "self") ?? {};
  return elapsedMs - consentedAtMs <= CONSENT_VALID_MS;
}
