/** The trash's clock, and the one way in which anything leaves the trash by itself (model/retention/trash.ts). */
import { conflict } from "../../base/errors.ts";
import { msg } from "../../model/messages/message.ts";
import { mayDelete } from "../../model/retention/deletions.ts";
import { MAX_CLOCK_ERROR_MS, STEADY_CLOCK_MS } from "../../model/retention/hold.ts";
import { findTrashItem, hasExpired, listTimedTrash, toTimerKey, type TrashKind } from "../../model/retention/trash.ts";
import { purgeBackup } from "../backup/trash.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { deleteSnapshot } from "../snapshot/snapshots.ts";
import type { Transaction } from "../transaction.ts";
import { purgeVm } from "../vm/trash.ts";
import { removeVolume } from "../volume/volumes.ts";
import { holdDeletion, release } from "./hold.ts";
import { isRecoveredSince } from "../../model/ha/heartbeat.ts";

/** Keeps a tick short. The other timers start with the next one. */
const MAX_NEW_TIMERS = 5_000;

const PURGE: Readonly<Record<TrashKind, (tx: Transaction, id: string) => unknown>> = {
  vm: purgeVm,
  volume: (tx, id) => removeVolume(tx, tx.get("volumes", id)!),
  snapshot: (tx, id) => deleteSnapshot(tx, tx.get("snapshots", id)!, msg("purged")),
  backup: (tx, id) => purgeBackup(tx, tx.get("backupTrash", id)!),
};

export function tick(tx: Transaction, { lastRevision, passedMs }: Command<"trash.tick">): CommandResult {
  const { deletionHold } = tx.requireCluster();
  const before = tx.get("trashClock", "self");
  if ((before?.revision ?? null) !== lastRevision || passedMs < 0) throw conflict("clock-advanced", "the trash clock has advanced");
  const elapsedMs = before === undefined ? 0 : before.elapsedMs + passedMs;
  tx.put("trashClock", "self", { ...before, elapsedMs, wallMs: tx.atMs, revision: tx.index });
  updateTimers(tx, elapsedMs);

  // The clock is stopped from the time of a recovered state until the end of its review.
  const jumpMs = before === undefined || isRecoveredSince(before.revision, tx.index) ? 0 : Math.round(tx.atMs - before.wallMs - passedMs);
  if (Math.abs(jumpMs) > MAX_CLOCK_ERROR_MS) holdDeletion(tx, { kind: "clock-jump", jumpMs });
  else if (deletionHold?.cause.kind === "clock-jump" && elapsedMs - deletionHold.renewedMs >= STEADY_CLOCK_MS) release(tx);
  return {};
}

/** Starts the timers of what has entered the trash, and drops those of what has left it. */
function updateTimers(tx: Transaction, elapsedMs: number): void {
  const entryTimes = new Map(listTimedTrash(tx.state).map((item) => [toTimerKey(item), item.enteredAtMs]));
  const stale = [...tx.state.trashTimers.keys()].filter((key) => !entryTimes.has(key));
  for (const key of stale.toSorted()) tx.put("trashTimers", key, null);
  const unstarted = [...entryTimes.keys()].filter((key) => tx.get("trashTimers", key)?.enteredAtMs !== entryTimes.get(key));
  for (const key of unstarted.toSorted().slice(0, MAX_NEW_TIMERS))
    tx.put("trashTimers", key, { enteredAtMs: entryTimes.get(key)!, sinceMs: elapsedMs });
}

export function expire(tx: Transaction, { items }: Command<"trash.expire">): CommandResult {
  if (!mayDelete(tx.cluster(), "expired trash")) return {};
  for (const ref of items) {
    const key = toTimerKey(ref);
    const item = findTrashItem(tx.state, ref);
    if (item === undefined || tx.get("trashTimers", key) === undefined || !hasExpired(tx.state, item)) continue;
    // One that cannot be deleted now must not keep the others.
    if (tx.attempt(() => PURGE[item.kind](tx, item.id)) === null) tx.put("trashTimers", key, null);
  }
  return {};
}
