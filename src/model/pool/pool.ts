/** A place where volumes are stored. */
import { isGranted } from "../access/grant-list.ts";
import { DEFAULT_VDC, type DiskDefinition } from "../vm/vm.ts";
import { invalid, precondition } from "../../base/errors.ts";
import { flag, list, objectSchema, object, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";
import { formatBytes } from "../../base/units.ts";
import { type Message, msg } from "../messages/message.ts";
import type { View } from "../view.ts";
import { DEFAULT_POOL_KIND, getPoolDriver } from "./drivers.ts";
import type { RenameHistory } from "../renaming.ts";

export interface Pool extends RenameHistory {
  id: string;
  name: string;
  /** Its driver's name (./drivers.ts). */
  kind: string;
  /** The pool's directory, the same on every node. A `dir` pool without one is stored in each node's data directory (DEFAULT_POOL). */
  path?: string;
  /** Other settings of its driver. Only the driver knows what they mean. Absent: none. */
  settings?: Readonly<Record<string, string>>;
  /** Secret settings of its driver, each encrypted. */
  secrets?: Readonly<Record<string, string>>;
  /** The identifiers of a SAN's LUN, separated by commas. Unless an admin sets it, it is what the first node to open the LUN saw. */
  lunId?: string;
  /** An admin accepts that the array forgets its reservations when it restarts. */
  allowVolatileReservations?: true;
  /** True: all nodes see the same files, so a VM with its disks there can be recovered elsewhere. */
  shared: boolean;
  /** Only these nodes use it. Absent: all. */
  nodeIds?: string[];
  /** Two nodes have seen this shared pool at once. From then on a directory without its marker is a missing mount, never marked again. */
  proven?: true;
  /** At this Raft index, an operator told this node to use the storage with its current contents. See `ForeignStorage` for `evidence`. */
  takeOver?: {
    nodeId: string;
    /** 0 after a recovery, so that no node carries it out again. */
    index: number;
    evidence?: string;
    /** The cluster's generation, if the storage was a copy of the LUN of another pool that was available. */
    copiedInGeneration?: number;
    /** The storage has another cluster's records, and not all of them have been reported yet. */
    awaitsSearch?: true;
  };
  /** For `rbd`: it has taken over the volumes of the pool with this ID, and uses that ID in all names instead of its own. */
  adoptedId?: string;
  /** Another generation of this cluster has claimed the pool (../recovery/supersession.ts). `isExpelled`: an admin is taking it back. */
  rival?: { generation: number; revision: number; isExpelled?: true };
  /** The pool of the cluster storage (ceph.ts). The cluster maintains its settings, and users cannot change or delete it. */
  managed?: true;
  createdAtMs: number;
  revision: number;
}

/** The pool that every cluster starts with. It is local, in each node's data directory. */
export const DEFAULT_POOL = "default";

export function defaultPool(id: string): Omit<Pool, "createdAtMs" | "revision"> {
  return { id, name: DEFAULT_POOL, kind: DEFAULT_POOL_KIND, shared: false };
}

type PoolView = Pick<View, "pools"> & Partial<Pick<View, "vdcs">>;

/** The pool to use when none is specified: the cluster storage or the shared one, because they allow failover, or else `default`. Null if that is ambiguous. */
export function preferredPool(view: PoolView, vdc = ""): string | null {
  const [first, second] = listPreferredPools(view, vdc);
  return first !== undefined && second === undefined ? first.name : null;
}

/** @throws RoostError `invalid` for the field `pool`, which says why there is no preferred pool */
export function requirePreferredPool(view: PoolView, vdc = ""): string {
  const pools = listPreferredPools(view, vdc);
  const [first, second] = pools;
  if (first === undefined && view.pools.size === 0)
    throw invalid("pool", "no storage pool exists yet", "create one with `roost pool create`");
  if (first === undefined)
    throw invalid("pool", "is required, because no pool is used by default", "list the pools with `roost pool list`");
  if (second === undefined) return first.name;
  const names = pools.map(({ name }) => name).toSorted();
  const reason = `is required, because there is more than one ${first.shared ? "shared " : ""}pool: ${names.join(", ")}`;
  throw invalid("pool", reason, `choose where to store the data, for example with \`--pool ${names[0]}\``);
}

/** The pools that are equally good as a default. */
function listPreferredPools({ pools, vdcs }: PoolView, vdc: string): Pool[] {
  const usable = [...pools.values()].filter((pool) => !getPoolDriver(pool).hasForeignVolumes);
  const granted = usable.filter(({ name }) => isGranted(vdcs?.get(vdc || DEFAULT_VDC)?.pools, name));
  // Without any grant, the refusal names the pool to ask for.
  const all = granted.length > 0 ? granted : usable;
  const managed = all.find((pool) => pool.managed === true);
  if (managed !== undefined) return [managed];
  const shared = all.filter((pool) => pool.shared);
  if (shared.length > 0) return shared;
  const usual = all.find(({ name }) => name === DEFAULT_POOL);
  return usual === undefined ? all : [usual];
}

export function isPoolAllowedOn({ nodeIds }: Pick<Pool, "nodeIds">, nodeId: string): boolean {
  return nodeIds?.includes(nodeId) ?? true;
}

/** True if a take-over is waiting for this node to report the records that it has found. */
export function awaitsSearch({ shared, takeOver }: Pool, nodeId: string): boolean {
  return takeOver?.awaitsSearch === true && (shared || takeOver.nodeId === nodeId);
}

export function notAllowedError(pool: Pool, node: { name: string }): Error {
  const hint = `choose another node, or add this one with \`roost pool set ${pool.name} --nodes NODES\``;
  return precondition("pool-not-on-node", `pool ${pool.name} is limited to other nodes than ${node.name}`, hint);
}

export function hasFiles(pool: Pick<Pool, "kind"> | undefined): boolean {
  return getPoolDriver(pool).hasFiles;
}

/** The format that a new volume gets. A pool that is thin and has snapshots by itself converts qcow2 to raw. */
export function chooseFormat<Format extends string | null>(pool: Pick<Pool, "kind"> | undefined, wanted: Format): Format | "raw" {
  return getPoolDriver(pool).hasQcow2 ? wanted : "raw";
}

/**
 * Only local files are cached by default, and the volumes of LVM and ZFS never.
 * A failed node could flush its page cache after the next owner has started writing, and a cached write to
 * a full thin pool fails too late to be repeated.
 * @param pool undefined for a device of the host
 */
export function getCacheMode(disk: Pick<DiskDefinition, "cache" | "shareable">, pool: Pool | undefined): DiskDefinition["cache"] {
  if (getPoolDriver(pool).source !== undefined) return "none";
  // Any cache would hide what the other VMs write. Over iSCSI, QEMU may remember which blocks were unallocated.
  if (disk.shareable === true && pool?.shared === true) return "none";
  const isLocalFile = pool?.shared === false && hasFiles(pool);
  return disk.cache === "default" && !isLocalFile ? "none" : disk.cache;
}

export function findPoolByName({ pools, poolIdByName }: Pick<View, "pools" | "poolIdByName">, name: string): Pool | undefined {
  return pools.get(poolIdByName.get(name) ?? "");
}

/** True if the disk's `source` is in a pool whose volumes belong to somebody else. */
export function isForeignSource(view: Pick<View, "pools" | "poolIdByName">, source: string | null | undefined): boolean {
  return getPoolDriver(findPoolByName(view, source?.split("/")[0] ?? "")).hasForeignVolumes;
}

export function witnessError({ name }: { name: string }): Error {
  return invalid("node", `${name} is a witness, which has no pools`, "choose a node that runs VMs, with `--node`");
}

export function isLunId(text: string): boolean {
  return /^[\w.:,-]{5,4096}$/.test(text);
}

/**
 * Whether a LUN with the identifiers `seen` is the one that was recorded, if any was. A firmware update may add or drop identifiers. One that matches
 * is not enough if another has changed, because some targets derive one from the LUN's number.
 */
export function isSameLun(recorded: string | undefined, seen: string): boolean {
  if (recorded === undefined) return true;
  const before = new Set(recorded.split(","));
  const now = new Set(seen.split(","));
  const listTypes = (ids: Set<string>): Set<string> => new Set(ids.values().map((id) => id.split(".")[0]!));
  return !before.isDisjointFrom(now) && listTypes(before.difference(now)).isDisjointFrom(listTypes(now.difference(before)));
}

/** Two pools may reach one LUN through different portals. */
export function namesSameLun(a: string | undefined, b: string | undefined): boolean {
  return a !== undefined && b !== undefined && isSameLun(a, b);
}

/** Whether the pool formats the SCSI LUN that has these identifiers, which are written as in `Pool.lunId`. */
export function formatsLun(pool: Pick<Pool, "kind" | "settings">, lunId: string | undefined): boolean {
  return lunId?.split(",").some((id) => id.replace(/^naa\./, "3").replace(/^eui\./, "2") === getPoolSource(pool)) === true;
}

/** Binds an encrypted setting to its pool and key. */
export function poolSecretPath(poolId: string, key: string): string {
  return `pool/${poolId}/${key}`;
}

/** All settings to pass to the pool's driver. */
export function poolSettings({ path, settings }: Pick<Pool, "path" | "settings">): Record<string, string> {
  return { ...(path === undefined ? {} : { path }), ...settings };
}

/** The disk, LUN, volume group or ZFS pool that it is on, if its driver takes one. */
export function getPoolSource(pool: Pick<Pool, "kind" | "settings">): string | undefined {
  return pool.settings?.[getPoolDriver(pool).source?.setting ?? ""];
}

/** How a disk's content is described if roost recognizes it, and what to do instead of erasing it. */
export const POOL_DATA = "the volumes of a roost pool";
export const POOL_DATA_HINT = "choose another disk; to get at its volumes, see `roost docs pools`";

/** Whether creating the pool formats its source. */
export function isOnWholeDisk(pool: Pick<Pool, "kind" | "settings" | "shared">): boolean {
  const source = getPoolSource(pool);
  return source !== undefined && (pool.shared || source.startsWith("/"));
}

/** The pool's location, for display and to detect duplicates: a directory path, `tank/vms`, or `portal=san target=iqn.x`. */
export function poolLocation({ path, settings = {} }: Pick<Pool, "path" | "settings">): string {
  const others = Object.keys(settings).toSorted();
  if (path === undefined && others.join() === "source") return settings["source"]!;
  if (path === undefined && others.length === 0) return "each node's data directory";
  return [...(path === undefined ? [] : [path]), ...others.map((key) => `${key}=${settings[key]}`)].join(" ");
}

export function describeLocation({ path, settings = {} }: Pool): Message {
  return msg("pool-location", { ...(path !== undefined && { path }), settings });
}

export function formatVolumeLocation(pool: Pool, file: string): string {
  return `${hasFiles(pool) ? poolLocation(pool) : pool.name}/${file}`;
}

/** The fields that the user provides. */
export const newPoolSchema = objectSchema<
  Omit<
    Pool,
    keyof RenameHistory | "secrets" | "lunId" | "allowVolatileReservations" | "adoptedId" | "rival" | "managed" | "createdAtMs" | "revision"
  >
>({
  id: text,
  name: text,
  kind: text,
  path: optional(text),
  settings: optional(record(text)),
  shared: flag,
  nodeIds: optional(list(text)),
  proven: optional(oneOf(true)),
  takeOver: optional(
    object({
      nodeId: text,
      index: wholeNumber,
      evidence: optional(text),
      copiedInGeneration: optional(wholeNumber),
      awaitsSearch: optional(oneOf(true)),
    }),
  ),
});

// Space thresholds. New volumes are refused well before a pool is full, because existing disks need space to grow. Pure.

/** Fractions of a pool's size. */
const WARN_RATIO = 0.8;
const FULL_RATIO = 0.95;

export interface PoolSpace {
  totalBytes: number;
  freeBytes: number;
}

/** `full` refuses new volumes; `low` warns the operator. */
export function getSpaceLevel({ totalBytes, freeBytes }: PoolSpace): "enough" | "low" | "full" {
  // Some remote file systems do not report a size.
  const used = totalBytes === 0 ? 0 : 1 - freeBytes / totalBytes;
  return used >= FULL_RATIO ? "full" : used >= WARN_RATIO ? "low" : "enough";
}

/** `97% full, 1.2 GiB free of 40 GiB`. */
export function formatPoolSpace({ totalBytes, freeBytes }: PoolSpace): string {
  const percent = Math.floor(100 * (1 - freeBytes / Math.max(1, totalBytes)));
  return `${percent}% full, ${formatBytes(freeBytes)} free of ${formatBytes(totalBytes)}`;
}

/** @param bytes the size of the disks that a migration copies, of which only the allocated parts are transferred */
export function formatCopyEstimate(bytes: number): string {
  return `up to ${formatBytes(bytes)} of local disks`;
}
