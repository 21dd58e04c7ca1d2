/** Scheduled backups of the cluster state. Any voter with a destination may make the next one. */
import { formatDuration, HOUR_MS } from "../../base/units.ts";
import type { Problem } from "../health/alert.ts";
import { resolveSettings } from "../settings.ts";
import type { View } from "../view.ts";
import { listNodes } from "../node/choose.ts";

/** A node's latest report on its backups. */
export interface StateBackupStatus {
  nodeId: string;
  /** The destination, for display. */
  place: string;
  /** The last one that succeeded; absent: none yet. */
  last?: { atMs: number; bytes: number; index: number };
  /** Why the last attempt failed, if it did. */
  problem?: string;
}

/** A node waits this much longer than the one before it, so that only one makes the backup. */
const STAGGER_MS = 120_000;
/** Tolerates one missed backup, for example while its node was down. */
const OVERDUE_INTERVALS = 2;

/**
 * One that is dated in the future does not count. It would hold off all others, and their alert, until that date. Nor does one from before the
 * recovery key, because the previous key may be lost.
 */
export function latestStateBackup(view: Pick<View, "backups" | "cluster">, nowMs: number): StateBackupStatus | undefined {
  const since = view.cluster?.recoveryKeyRevision ?? 0;
  return listStateBackups(view, nowMs).find(({ last }) => last!.index >= since);
}

/** Each node's last backup, whichever recovery key opens it, newest first. Those that are dated in the future are left out. */
export function listStateBackups({ backups }: Pick<View, "backups">, nowMs: number): StateBackupStatus[] {
  const made = [...backups.values()].filter(({ last }) => last !== undefined && last.atMs <= nowMs + HOUR_MS);
  return made.toSorted((a, b) => b.last!.atMs - a.last!.atMs);
}

/**
 * Whether this node should make a backup now. The leader goes first, then the other voters by peer id. Non-voters never make one, because a
 * compromised one could falsely report success.
 */
export function isStateBackupDue(view: View, { nodeId, leading }: { nodeId: string; leading: boolean }, nowMs: number): boolean {
  const everyMs = resolveSettings(view.cluster)["state.backupMs"];
  if (everyMs === 0 || view.nodes.get(nodeId)?.role !== "voter") return false;
  const lastMs = latestStateBackup(view, nowMs)?.last?.atMs;
  if (lastMs === undefined) return true;
  const voters = listNodes(view.nodes.values(), { state: "member", role: "voter" });
  const turn = leading ? 0 : 1 + voters.findIndex(({ id }) => id === nodeId);
  return nowMs - lastMs >= everyMs + Math.min(everyMs / 2, turn * STAGGER_MS);
}

/** Empty if no node has a backup destination. */
export function stateBackupProblems(view: View, nowMs: number): Problem[] {
  const rows = [...view.backups.values()];
  const everyMs = resolveSettings(view.cluster)["state.backupMs"];
  if (rows.length === 0 || everyMs === 0) return [];
  const lastMs = latestStateBackup(view, nowMs)?.last?.atMs;
  if (lastMs !== undefined && nowMs - lastMs < OVERDUE_INTERVALS * everyMs) return [];
  const none = `no backup has been made ${view.cluster?.recoveryKeyRevision === undefined ? "yet" : "with the current recovery key"}`;
  const age = lastMs === undefined ? none : `the latest backup is ${formatDuration(nowMs - lastMs)} old`;
  const why = rows.flatMap(({ nodeId, problem }) =>
    problem === undefined ? [] : [`${view.nodes.get(nodeId)?.name ?? nodeId}: ${problem}`],
  );
  return [
    {
      code: "backup",
      severity: "error",
      where: "cluster",
      subject: "state backups",
      what: [age, ...why].join("; "),
      do: "fix the backup destination (`--backup-to`); until then, back up manually with `roost state backup FILE`",
    },
  ];
}
