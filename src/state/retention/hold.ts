/** Begins and ends the hold on automatic deletion. */
import { precondition } from "../../base/errors.ts";
import { msg } from "../../model/messages/message.ts";
import { CONSENT_VALID_MS, type HoldCause } from "../../model/retention/hold.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";

/** A hold is never replaced by one that is easier to end, or that says less about what to check. */
const PRECEDENCE: Readonly<Record<HoldCause["kind"], number>> = { "clock-jump": 0, surge: 1, recovery: 2, "storage-rollback": 3 };

export function holdDeletion(tx: Transaction, cause: HoldCause): void {
  const cluster = tx.requireCluster();
  const current = cluster.deletionHold;
  if (current !== undefined && PRECEDENCE[current.cause.kind] > PRECEDENCE[cause.kind]) return;
  const nowMs = tx.get("trashClock", "self")?.elapsedMs ?? 0;
  const usedBytes = Object.fromEntries(tx.rows("backupStores").map((store) => [store.id, store.usedBytes ?? 0]));
  const start = current ?? { atMs: tx.atMs, sinceMs: nowMs, usedBytes };
  tx.put("cluster", "self", { ...cluster, deletionHold: { ...start, cause, renewedMs: nowMs } });
  tx.emit("retention.held", cluster.id, cluster.name, { code: "deletion-held", values: cause });
}

export function release(tx: Transaction): CommandResult {
  const { deletionHold, ...cluster } = tx.requireCluster();
  if (deletionHold === undefined) throw precondition("not-on-hold", "automatic deletion is not on hold");
  tx.put("cluster", "self", cluster);
  tx.emit("retention.resumed", cluster.id, cluster.name, msg("deletion-resumed"));
  return {};
}

/** Someone has accepted what these backup schedules would give up, so for a while an unusual number of deletions is no surprise. */
export function recordConsent(tx: Transaction, scheduleIds: readonly string[]): void {
  const clock = tx.get("trashClock", "self");
  if (clock === undefined) return;
  const earlier = Object.entries(clock.consents ?? {}).filter(([id]) => hasRecentConsent(tx, id));
  const consents = Object.fromEntries([...earlier, ...scheduleIds.map((id) => [id, clock.elapsedMs] as const)]);
  tx.put("trashClock", "self", { ...clock, consents });
}

export function hasRecentConsent(tx: Transaction, scheduleId: string): boolean {
  const { elapsedMs = 0, consents = {} } = tx.get("trashClock", "self") ?? {};
  return elapsedMs - (consents[scheduleId] ?? -Infinity) <= CONSENT_VALID_MS;
}
