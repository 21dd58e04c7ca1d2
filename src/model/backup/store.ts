/** A backup store as the cluster knows it. src/storage/backup reads and writes its contents. Pure. */
import { isResponsive, type Node } from "../node/node.ts";
import { listNodes, meetsCriteria, type NodeCriteria } from "../node/choose.ts";
import { listBackupsServedBy } from "./dependencies.ts";
import type { Task } from "../task/task.ts";
import type { View } from "../view.ts";
import type { Text } from "../messages/message.ts";
import { DAY_MS } from "../../base/units.ts";
import type { RenameHistory } from "../renaming.ts";

/** A key is not stretched, so it must be too long to guess. */
export const MIN_KEY_LENGTH = 32;

export type StoreAddress =
  /** `nfs`: the export that every node mounts at the path. */
  | { kind: "dir"; path: string; nfs?: string }
  /** `lockMs`: how long S3 Object Lock protects each backup. */
  | { kind: "s3"; endpoint: string; region: string; bucket: string; prefix: string; accessKeyId: string; lockMs?: number };

/** The actions of a store's own tasks. Each has one job of the same name. */
export type StoreAction = "scan-backups" | "verify-backups" | "scrub-backups" | "collect-garbage" | "copy-backups" | "record-names";

/** The chunks whose hashes leave the remainder `part` when they are divided by `parts`. */
export interface ScrubSlice {
  part: number;
  parts: number;
}

export interface ScrubPlan extends ScrubSlice {
  vmIds: string[];
}

export interface StoreSecrets {
  /** The encryption key. */
  key?: string;
  secretAccessKey?: string;
  /** Only with temporary credentials. */
  sessionToken?: string;
}

export interface BackupStoreSpec {
  id: string;
  name: string;
  address: StoreAddress;
  /** Each is encrypted. */
  secrets: StoreSecrets;
  /** roost generated the key, and nobody has entered it since. */
  keyUnconfirmed?: true;
  /** `default`: nobody asked for encryption or was shown the key, because the recovery key opens the store. `none`: encryption was declined. */
  encryptionChoice?: "default" | "none";
  /** The vdcs whose own operators may create and delete backups here. */
  vdcs: string[];
  /** Bytes per second for all of its backups, copies and checks together. Absent: no limit. */
  maxBandwidthBytes?: number;
  /** The id that is recorded in the store itself. It tells the store from another directory at the same path. Empty in a dry run. */
  markerId: string;
}

export interface BackupStoreRow extends BackupStoreSpec, RenameHistory {
  /** Absent until the first scan after it was added, or after the cluster was recovered. */
  scannedAtMs?: number;
  /** The number of manifests that the last scan could not read. */
  unreadable?: number;
  /** The last scan found that the bucket keeps the old versions of deleted objects for good. */
  keepsDeletedData?: boolean;
  /** Measured by the last garbage collection, plus what backups have added since. */
  usedBytes?: number;
  collectedAtMs?: number;
  /** The free space at recent scans, oldest first. */
  freeHistory?: { atMs: number; freeBytes: number }[];
  /** Present until the store has recorded the names that its VMs had at this revision (./names.ts). */
  namesChangedRevision?: number;
  /** The next part of a scrub that takes several, and when its first part began. */
  scrubCursor?: ScrubPlan & { startedAtMs: number };
  /** When the last scrub ended, and how long it took. */
  lastScrub?: { atMs: number; durationMs: number };
  /** When a scan, scrub, copy or garbage collection last failed or was cancelled. */
  abortedAtMs?: number;
  failures?: StoreFailures;
  createdAtMs: number;
  revision: number;
}

/** The last failure of each action, until that action succeeds. `read`: a node could not open or read the store, whatever it wanted there. */
export type StoreFailures = Partial<Record<StoreAction | "read", StoreFailure>>;

export interface StoreFailure {
  /** Absent if a reader has reported it. */
  taskId?: string;
  message: Text;
  hint: Text;
  /** The parameters of a verification that clears it, besides one of all backups. */
  selection?: object;
}

/** In the same order on every replica, and the most basic first. */
export function listStoreFailures({ failures = {} }: BackupStoreRow): (StoreFailure & { action: keyof StoreFailures })[] {
  const actions = ["scan-backups", "verify-backups", "scrub-backups", "collect-garbage", "copy-backups", "record-names", "read"] as const;
  return actions.flatMap((action) => (failures[action] === undefined ? [] : { ...failures[action], action }));
}

/** The other tasks also fail in a store that is only full, or was away for a moment. If one could not open the store, that is recorded as `read`. */
export function isStoreReadable({ backupStores, nodes }: Pick<View, "backupStores" | "nodes">, id: string): boolean {
  const store = backupStores.get(id);
  const { read, "scan-backups": scan } = store?.failures ?? {};
  return store !== undefined && (read ?? scan) === undefined && isStoreReachable({ nodes }, store);
}

/** False only if every responsive node reports a problem with it. */
export function isStoreReachable({ nodes }: Pick<View, "nodes">, store: BackupStoreSpec): boolean {
  for (const node of nodes.values()) if (isResponsive(node) && node.witness !== true && checkStoreOnNode(store, node) === null) return true;
  return false;
}

/** True if the store is known to be on another machine. A plain directory may or may not be. */
export function isRemoteAddress(address: StoreAddress): boolean {
  return address.kind === "s3" || address.nfs !== undefined;
}

/** The path of a directory that roost does not mount, which may be on a node's own disk. */
export function findPlainDirectory(address: StoreAddress): string | undefined {
  return address.kind === "dir" && address.nfs === undefined ? address.path : undefined;
}

/** What `roost state restore` takes on a host that has mounted nothing. */
export function formatRestoreAddress(address: StoreAddress): string {
  return (address.kind === "dir" ? address.nfs : undefined) ?? formatStoreAddress(address);
}

/** Whoever runs its server can read the backups, and nobody has decided that they may. */
export function isExposedStore({ address, secrets, encryptionChoice }: BackupStoreSpec): boolean {
  return isRemoteAddress(address) && secrets.key === undefined && encryptionChoice !== "none";
}

/** The directory, or the URL of the bucket. */
export function formatStoreAddress(address: StoreAddress): string {
  return address.kind === "dir" ? address.path : [address.endpoint, address.bucket, address.prefix].filter((part) => part !== "").join("/");
}

/** Returns why the node cannot use the store, as far as it has reported, or null. */
export function checkStoreOnNode({ id }: BackupStoreSpec, { info }: Node): string | null {
  return info?.backupStores?.find(({ storeId }) => storeId === id)?.problem || null;
}

/** True if the node has reported that it sees the store's directory. A bucket cannot be checked without its secrets, so it counts as seen. */
export function hasSeenStore({ id, address }: BackupStoreSpec, { info }: Node): boolean {
  return address.kind !== "dir" || info?.backupStores?.some(({ storeId, problem }) => storeId === id && problem === "") === true;
}

/** The least that a node reports. Undefined if none does, as for a bucket. */
export function findFreeBytes({ nodes }: Pick<View, "nodes">, { id }: BackupStoreSpec): number | undefined {
  const reports = listNodes(nodes.values(), { state: "responsive" }).flatMap(({ info }) => info?.backupStores ?? []);
  const free = reports.flatMap(({ storeId, freeBytes = -1 }) => (storeId === id && freeBytes >= 0 ? freeBytes : []));
  return free.length === 0 ? undefined : Math.round(Math.min(...free));
}

/** Keeps one sample a day for two weeks. It begins after the first backups, which are far larger than the ones that follow. */
export function extendFreeHistory(view: View, store: BackupStoreRow, atMs: number): Required<BackupStoreRow>["freeHistory"] {
  const freeBytes = findFreeBytes(view, store);
  const history = store.freeHistory ?? [];
  if (freeBytes === undefined || !view.vmBackupsByStore.has(store.id)) return history;
  const earlier = history.filter((sample) => Math.floor(sample.atMs / DAY_MS) < Math.floor(atMs / DAY_MS));
  return [...earlier.slice(-14), { atMs, freeBytes }];
}

/**
 * When the store will be full if it keeps filling as it has since it had the most space, so that adding space does not hide the trend. Null
 * without two days of that, or if it takes more than ten years.
 */
export function forecastFull({ freeHistory = [] }: BackupStoreRow): number | null {
  const [peak] = freeHistory.toSorted((a, b) => b.freeBytes - a.freeBytes);
  const last = freeHistory.at(-1);
  if (peak === undefined || last === undefined || last.atMs - peak.atMs < 2 * DAY_MS) return null;
  const leftMs = (last.freeBytes * (last.atMs - peak.atMs)) / Math.max(1, peak.freeBytes - last.freeBytes);
  return leftMs > 3_650 * DAY_MS ? null : Math.round(last.atMs + leftMs);
}

/** The nodes that can work on the store, best first. Voters come first because they have its secrets anyway. */
export function listStoreNodes({ nodes }: Pick<View, "nodes">, store: BackupStoreSpec): Node[] {
  return listNodes(nodes.values(), toNodeCriteria(store));
}

/** Whether `listStoreNodes` would find any. */
export function hasStoreNode({ nodes }: Pick<View, "nodes">, store: BackupStoreSpec): boolean {
  const criteria = toNodeCriteria(store);
  for (const node of nodes.values()) if (meetsCriteria(node, criteria)) return true;
  return false;
}

function toNodeCriteria(store: BackupStoreSpec): NodeCriteria {
  return {
    state: "responsive",
    role: "host",
    where: (node) => checkStoreOnNode(store, node) === null,
    rank: (node) => [!hasSeenStore(store, node), node.role !== "voter"],
  };
}

/** The nodes that can run a task of the store which reads these backups from other stores. */
export function listTaskNodes(view: View, store: BackupStoreSpec, backups: readonly { id: string }[] = []): Node[] {
  const sources = [...new Set(backups.flatMap(({ id }) => view.backupStores.get(view.vmBackups.get(id)?.storeId ?? "") ?? []))];
  return listStoreNodes(view, store).filter((node) => sources.every((source) => checkStoreOnNode(source, node) === null));
}

/** Where a queued task of the store may run. If no node can read its backups, it fails on any, instead of blocking the queue from a failed node. */
export function listTakeoverNodes(view: View, store: BackupStoreSpec, backups: readonly { id: string }[] = []): Node[] {
  const nodes = listTaskNodes(view, store, backups);
  return nodes.length > 0 ? nodes : listStoreNodes(view, store);
}

export function getLockMs({ address }: BackupStoreSpec): number {
  return address.kind === "s3" ? (address.lockMs ?? 0) : 0;
}

/** True for a backup into the store, and for the store's own tasks. */
export function isStoreTask({ action, object, connection }: Task, store: BackupStoreSpec): boolean {
  return object.id === store.id || (action === "backup" && connection === store.name);
}

/** The bytes per second for one job. The jobs of all nodes that use the store get equal shares. Null: no limit. */
export function findBandwidthShare(view: View, storeId: string): number | null {
  const store = view.backupStores.get(storeId);
  if (store?.maxBandwidthBytes === undefined) return null;
  const usesStore = (task: Task): boolean =>
    isStoreTask(task, store) || task.uses?.some(({ id }) => view.vmBackups.get(id)?.storeId === storeId) === true;
  const dispatched = new Set([...view.tasksByNode.values()].flatMap((ids) => [...ids]));
  return store.maxBandwidthBytes / Math.max(1, [...dispatched].filter((id) => usesStore(view.tasks.get(id)!)).length);
}

/** Whether the state gives the node a reason to open the store. Only then does a node that is not a voter get its secrets. */
export function needsStore(view: View, nodeId: string, store: BackupStoreSpec): boolean {
  const tasks = [...(view.tasksByNode.get(nodeId) ?? [])].flatMap((id) => view.tasks.get(id) ?? []);
  const backupIds = [...tasks.flatMap(({ uses = [] }) => uses.map(({ id }) => id)), ...listBackupsServedBy(view, nodeId)];
  return tasks.some((task) => isStoreTask(task, store)) || backupIds.some((id) => view.vmBackups.get(id)?.storeId === store.id);
}
