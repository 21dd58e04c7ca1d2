/** Automatic backups of the cluster state: into a backup store, and to the nodes' own destinations. Any voter may make the next one. */
import { formatDuration, HOUR_MS } from "../../base/units.ts";
import type { Problem } from "../health/alert.ts";
import { resolveSettings } from "../settings.ts";
import type { View } from "../view.ts";
import { listNodes } from "../node/choose.ts";
import { type BackupStoreRow, formatRestoreAddress } from "../backup/store.ts";
import { sortedRows } from "../resource.ts";
import { isCanary } from "../self-test/canaries.ts";
import { nodeName } from "../node/name.ts";

/** The latest report on one destination. */
export interface StateBackupStatus {
  nodeId: string;
  /** The destination, for display. */
  place: string;
  /** Present if the destination is a backup store. */
  storeId?: string;
  /** The last one that succeeded; absent: none yet, or it is no longer in its store. `name`: its name in the store. */
  last?: { atMs: number; bytes: number; index: number; name?: string };
  /** Why the last attempt failed, if it did. */
  problem?: string;
  /** For a store: since when every attempt has failed. */
  failingSinceMs?: number;
  /** The store is on the disk of the node that wrote to it, so the backup would be lost with the state. */
  isLocal?: true;
  /** A store that got the backups until it failed. A restore from there would return an older state. */
  left?: { storeId: string; problem: string };
}

/** All nodes share one row for the backup store. The row of a node's own destination has the node's ID. */
export const STORE_ROW = "store";

/** Together, these three stay below five minutes. The first lets a series of commands finish. */
const SETTLE_MS = 15_000;
const MIN_GAP_MS = 150_000;
const STORE_STAGGER_MS = 30_000;
const MAX_TURNS = 3;
/** By then every voter has had its turn. */
const LASTING_FAILURE_MS = (MAX_TURNS + 1) * STORE_STAGGER_MS;

type BackupsView = Pick<View, "backups" | "cluster" | "backupStores">;

export function listStoresByAge({ backupStores }: Pick<View, "backupStores">): BackupStoreRow[] {
  return sortedRows(backupStores).toSorted((a, b) => a.createdAtMs - b.createdAtMs);
}

/** The store of the latest report, or else the oldest. */
export function findStateBackupStore(view: Pick<View, "backups" | "backupStores">): BackupStoreRow | undefined {
  return view.backupStores.get(view.backups.get(STORE_ROW)?.storeId ?? "") ?? listStoresByAge(view)[0];
}

/** With the address that `roost state restore` takes. */
export function describeStorePlace({ name, address }: BackupStoreRow): string {
  return `backup store ${name} (${formatRestoreAddress(address)})`;
}

/** Undefined if that store has had no report yet. */
export function findStoreStatus(view: BackupsView): StateBackupStatus | undefined {
  const row = view.backups.get(STORE_ROW);
  return row?.storeId === findStateBackupStore(view)?.id ? row : undefined;
}

/** Leaves out the report on a store that has been deleted. */
function listStatuses(view: BackupsView): StateBackupStatus[] {
  return [...view.backups.values()].filter(({ storeId }) => storeId === undefined || view.backupStores.has(storeId));
}

/** True if the cluster has a destination for state backups, whether or not it works. */
export function hasStateBackupDestination(view: BackupsView): boolean {
  return view.backupStores.size > 0 || listStatuses(view).length > 0;
}

/** A node waits this much longer than the one before it, so that only one makes the backup. */
const STAGGER_MS = 120_000;
/** Tolerates one missed backup, for example while its node was down. */
const OVERDUE_INTERVALS = 2;

/**
 * One that is dated in the future does not count. It would hold off all others, and their alert, until that date. Nor does one from before the
 * recovery key, because the previous key may be lost.
 */
export function latestStateBackup(view: BackupsView, nowMs: number): StateBackupStatus | undefined {
  return listCurrentBackups(view, nowMs)[0];
}

function listCurrentBackups(view: BackupsView, nowMs: number): StateBackupStatus[] {
  const since = view.cluster?.recoveryKeyRevision ?? 0;
  return listStateBackups(view, nowMs).filter(({ last }) => last!.index >= since);
}

/** Each destination's last backup, whichever recovery key opens it, newest first. Those that are dated in the future are left out. */
export function listStateBackups(view: BackupsView, nowMs: number): StateBackupStatus[] {
  const made = listStatuses(view).filter(({ last }) => last !== undefined && last.atMs <= nowMs + HOUR_MS);
  return made.toSorted((a, b) => b.last!.atMs - a.last!.atMs);
}

interface Voter {
  nodeId: string;
  leading: boolean;
}

function getTurn(view: View, { nodeId, leading }: Voter): number {
  return leading ? 0 : 1 + listNodes(view.nodes.values(), { state: "member", role: "voter" }).findIndex(({ id }) => id === nodeId);
}

/** A witness sees no directories. Without a recovery key, there is nothing to encrypt a backup to. */
export function mayBackUpToStore(view: View, nodeId: string): boolean {
  const node = view.nodes.get(nodeId);
  if (view.backupStores.size === 0 || node?.role !== "voter" || node.witness === true) return false;
  return view.cluster?.keyring?.recovery !== undefined && resolveSettings(view.cluster)["state.backupMs"] > 0;
}

/** The changes that matter, as one node has seen them. */
export interface StateChanges {
  /** Of the newest. */
  index: number;
  /** When it saw the oldest that no backup had. */
  sinceMs: number;
}

/** When this voter should write the next backup into the store. The others wait for the leader's, so that only one makes it. */
export function planStoreBackup(view: View, voter: Voter, changes: StateChanges, nowMs: number): number {
  const waitMs = Math.min(getTurn(view, voter), MAX_TURNS) * STORE_STAGGER_MS;
  const status = findStoreStatus(view);
  const last = listCurrentBackups(view, nowMs).find((one) => one === status)?.last;
  if (last === undefined || status?.problem !== undefined) return Math.min(changes.sinceMs, nowMs) + waitMs;
  const periodicMs = last.atMs + resolveSettings(view.cluster)["state.backupMs"];
  if (last.index >= changes.index) return periodicMs + waitMs;
  // The last backup may be dated by a clock that is ahead of this one.
  const gapEndsMs = Math.min(last.atMs, changes.sinceMs) + MIN_GAP_MS;
  return Math.min(periodicMs, Math.max(changes.sinceMs + SETTLE_MS, gapEndsMs)) + waitMs;
}

/**
 * Whether this node should make a backup to its own destination now. The leader goes first, then the other voters by peer id. Non-voters never make one, because a
 * compromised one could falsely report success.
 */
export function isStateBackupDue(view: View, voter: Voter, nowMs: number): boolean {
  const everyMs = resolveSettings(view.cluster)["state.backupMs"];
  if (everyMs === 0 || view.nodes.get(voter.nodeId)?.role !== "voter") return false;
  const lastMs = listCurrentBackups(view, nowMs).find(({ storeId }) => storeId === undefined)?.last?.atMs;
  return lastMs === undefined || nowMs - lastMs >= everyMs + Math.min(everyMs / 2, getTurn(view, voter) * STAGGER_MS);
}

/** Each kind of destination is judged by itself, so that one that works does not hide one that fails. */
export function stateBackupProblems(view: View, nowMs: number): Problem[] {
  const everyMs = resolveSettings(view.cluster)["state.backupMs"];
  if (everyMs === 0) return [];
  const [inStore, ofNodes] = [true, false].map((isStore) =>
    listStatuses(view).filter(({ storeId }) => (storeId !== undefined) === isStore),
  );
  const failures = [
    checkDestination(view, ofNodes!, { everyMs, nowMs, subject: "state backups", todo: "fix the backup destination (`--backup-to`)" }),
    checkDestination(view, inStore!, { everyMs, nowMs, subject: "state backups in the backup store", todo: "fix the backup store" }),
  ].filter((problem) => problem !== null);
  const isOutside = listCurrentBackups(view, nowMs).some(({ isLocal }) => isLocal !== true);
  // A store on a node's own disk is no destination outside the cluster, even while it fails.
  const hasFailure = failures.length > (findStoreStatus(view)?.isLocal === true && ofNodes!.length === 0 ? 1 : 0);
  const isMissing = !isOutside && !hasFailure && [...view.vms.values()].some((vm) => !isCanary(vm));
  return [...failures, ...checkMove(view), ...(isMissing ? [describeMissingBackup(view)] : [])];
}

function checkMove(view: View): Problem[] {
  const { left, place } = findStoreStatus(view) ?? {};
  const name = view.backupStores.get(left?.storeId ?? "")?.name;
  if (left === undefined || name === undefined) return [];
  return [
    {
      code: "state-backup-moved",
      severity: "warning",
      where: "cluster",
      subject: "state backups",
      what: `the latest is in ${place}, and those in backup store ${name} are out of date: ${left.problem}`,
      do: `restore from ${place} if you have to; fix or delete backup store ${name}`,
    },
  ];
}

function checkDestination(
  view: View,
  rows: readonly StateBackupStatus[],
  { everyMs, nowMs, subject, todo }: { everyMs: number; nowMs: number; subject: string; todo: string },
): Problem | null {
  const lastMs = listCurrentBackups(view, nowMs).find((row) => rows.includes(row))?.last?.atMs;
  const isFailing = rows.some(({ failingSinceMs = nowMs }) => nowMs - failingSinceMs >= LASTING_FAILURE_MS);
  if (rows.length === 0 || (!isFailing && lastMs !== undefined && nowMs - lastMs < OVERDUE_INTERVALS * everyMs)) return null;
  const none = `there is no backup${view.cluster?.recoveryKeyRevision === undefined ? "" : " with the current recovery key"}`;
  const age = lastMs === undefined ? none : `the latest backup is ${formatDuration(nowMs - lastMs)} old`;
  const why = rows.flatMap(({ nodeId, storeId, problem }) => {
    if (problem === undefined) return [];
    return storeId === undefined ? `${view.nodes.get(nodeId)?.name ?? nodeId}: ${problem}` : problem;
  });
  return {
    code: "backup",
    severity: "error",
    where: "cluster",
    subject,
    what: [age, ...why].join("; "),
    do: `${todo}; until then, back up manually with \`roost state backup FILE\``,
  };
}

function describeMissingBackup(view: View): Problem {
  const store = findStateBackupStore(view);
  const { isLocal = false, nodeId = "" } = findStoreStatus(view) ?? {};
  const why = isLocal ? `, because backup store ${store?.name} is on ${nodeName(view, nodeId)}'s own disk` : "";
  const steps = [
    ...(view.cluster?.keyring?.recovery === undefined ? ["run `roost cluster recovery-key create` as root on a voter"] : []),
    ...(store === undefined || isLocal ? ["create a backup store outside the cluster with `roost backup store create`"] : []),
  ];
  return {
    code: "no-state-backup",
    severity: "warning",
    where: "cluster",
    subject: "state backups",
    what: `if all voters are lost, so are the definitions of the VMs, networks and users${why}`,
    do: steps.length > 0 ? steps.join("; ") : `wait for the first backup into store ${store?.name}`,
  };
}
