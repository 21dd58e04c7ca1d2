/**
 * The Ceph cluster that the agents run on the hosts' own disks (docs/design/network-storage.md). These rows say what should exist. Each agent
 * runs its own daemons accordingly, and the coordinator brings Ceph's maps in line and reports what it sees.
 */
import {
  flag,
  type Infer,
  list,
  nullable,
  number,
  object,
  objectSchema,
  oneOf,
  optional,
  record,
  text,
  wholeNumber,
} from "../../base/schema.ts";
import { precondition } from "../../base/errors.ts";
import { MONITOR_PORT } from "../../base/host-port.ts";
import type { Text } from "../messages/message.ts";
import type { Secret } from "../cluster/keyring.ts";
import type { Node } from "../node/node.ts";
import { chooseNode, listNodes } from "../node/choose.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";

/** The pool that `roost storage init` creates. */
export const CLUSTER_POOL = "cluster";
/** Starts the names of the Ceph users of QEMU and of the pool driver. */
export const CEPH_CLIENT = "roost";
/** A manager takes one of these TCP ports, and an OSD four. */
export const DAEMON_PORTS = { first: 6800, last: 7099 };
export const MONITOR_KEY = "mon.";
export const ADMIN_KEY = "client.admin";
/** The major versions whose commands, options and output the agents know. */
const RELEASES: Readonly<Record<number, string>> = { 16: "Pacific", 17: "Quincy", 18: "Reef", 19: "Squid", 20: "Tentacle" };
export const VERSION_HINT = `install the same version on all hosts; roost supports Ceph ${Object.keys(RELEASES).join(", ")}`;

export interface Ceph {
  fsid: string;
  /** By name (./keys.ts). The coordinator creates them. */
  keys: Record<string, CephKey>;
  /** When the keys were last rotated. A counter would repeat after an older state is restored. */
  keyGeneration: number;
  /** A node has stopped voting since then. */
  areKeysExposed?: boolean;
  /** The CIDR of the storage network. Null: Ceph uses each node's cluster address. */
  network: string | null;
  /** `trial`: small caches, for OSDs in files. */
  profile: "production" | "trial";
  /** Until `isFormed`, the founders. Afterward, Ceph's monitor map as last reported. */
  monitors: CephMonitor[];
  /** The monitors have had quorum. From then on, a monitor without data joins the others, and never founds a new cluster. */
  isFormed: boolean;
  /** The revision in which the monitors were last rebuilt (./recovery.ts). */
  rebuiltIn?: number;
  /** Set until the rebuilt monitor has quorum. `source` is null until all of `nodeIds` have reported their maps. `epoch` is the source's. */
  rebuild?: { nodeIds: string[]; startedAtMs: number; source: MapSource | null; failed: MapSource[]; epoch?: number };
  /**
   * By the id of a disk that missed a rebuild because the state did not know it: the epoch of the OSD map that the new monitors started from.
   * The disk must not start if it has a newer one. The entry ends once it has rejoined.
   */
  maxEpochs?: Record<string, number>;
  /** By the id of a disk that may have missed writes: when it was last known to have them all (./rollback.ts). */
  upToDateAtMs?: Record<string, number>;
  /**
   * Set from a restore or recovery of the state until the coordinator has compared its zones and layouts with Ceph's. `zones` are those that
   * were restored, by node id.
   */
  restored?: { zones: Record<string, string> };
  /** It has been through a recovery or a state restore, so it may have volumes and disks that the state does not know. */
  isRecovered?: true;
  /** The ids of the disks that were purged last. They keep their labels, but must never be adopted. */
  purgedDisks?: string[];
  /** The id of the pool `cluster`, whose row is created with this one. */
  poolId: string;
  /** Where replicas are placed, by Ceph pool. Read it with `getLayout`. */
  layouts?: Record<string, ReplicaGroup[]>;
  /** Null until the first report. */
  status: CephStatus | null;
  createdAtMs: number;
  revision: number;
}

export interface CephKey {
  /** Encrypted, so only voters can read it. */
  secret: string;
  generation: number;
  /** The OSD that started in this epoch has the previous key. */
  upFrom?: number;
  /** For a client key that has been replaced: its node's claims, and the ids of the open tasks, at that moment. */
  usedBy?: string[];
}

/** Some of a pool's replicas. No two of them share a host, or with `across: "zone"`, a zone. */
export type ReplicaGroup = Infer<typeof replicaGroupSchema>;
const replicaGroupSchema = object({
  /** Null: anywhere in the cluster. */
  zone: nullable(text),
  across: oneOf("host", "zone"),
  replicas: wholeNumber,
});

/** What Ceph's CRUSH map says: the zones by node id, and the layouts by Ceph pool. */
export type CrushPlacement = Infer<typeof crushPlacementSchema>;
export const crushPlacementSchema = object({ zones: record(text), layouts: record(list(replicaGroupSchema)) });

/** A copy of Ceph's maps: on a disk, or with a `diskId` of null, in the store of the node's monitor. */
export interface MapSource {
  nodeId: string;
  diskId: string | null;
}

/** A disk of a node, and the OSD on it. */
export interface CephDisk extends NewCephDisk {
  /** Null until the coordinator has registered the OSD. */
  osdId: number | null;
  /**
   * `adding`: its OSD has never been up. Only in this phase may the node format it. `draining`: its data is moving to other disks, and the row
   * becomes `lost` once that is done. `lost`: its OSD is stopped, and is purged without contacting its node. Then the row is deleted.
   */
  phase: "adding" | "active" | "draining" | "lost";
  /** An operator has confirmed that it may be purged even if it holds the last copy of some data. */
  acceptsLoss?: true;
  /** The id of the disk that replaces it. */
  replacedBy?: string;
  revision: number;
}

export type NewCephDisk = Infer<typeof newCephDiskSchema>;
export const newCephDiskSchema = object({
  /** The OSD's UUID. */
  id: text,
  nodeId: text,
  /** A stable path, preferably in /dev/disk/by-id. Null: a file in the node's data directory. */
  device: nullable(text),
  sizeBytes: wholeNumber,
  /** A hard disk, as far as the kernel knows. */
  rotational: optional(oneOf(true)),
  /** An operator has confirmed that these signatures may be erased. The node refuses a device that has any others. */
  wipe: optional(list(text)),
});

/** Ceph as the coordinator last saw it. Sizes are rounded, so that an idle cluster writes nothing to the log. */
export interface CephStatus<T extends Text = Text> {
  /** Why Ceph did not respond. The other fields are then those of the last good report. */
  problem?: T;
  /** The node ids of the monitors in quorum. A coordinator that reports a `problem` leaves itself out, so that another node tries. */
  quorum: string[];
  /** Raw capacity, before replication. */
  totalBytes: number;
  usedBytes: number;
  /** Counts of placement groups. `inactive` ones block I/O. `degraded` ones lack a replica. The rest, unless `clean`, are moving. */
  groups: { total: number; clean: number; degraded: number; inactive: number };
  /** Null unless data is being copied between disks. */
  recovery: { leftBytes: number; bytesPerSecond: number } | null;
  disks: CephDiskStatus[];
  /** Ceph's own health checks, such as `OSD_NEARFULL`. */
  checks: CephCheck[];
  /** The ids of the nodes that could stop now, one at a time, without blocking any I/O. */
  spareNodes: string[];
  /** Something changed in the last few seconds, which `groups` and `recovery` may not reflect yet. No node is spare meanwhile. */
  unsettled?: true;
  /** Groups have been inactive for longer than a change explains. Ceph never settles without a manager, or while a disk keeps failing. */
  blocked?: true;
}

export type CephMonitor = Infer<typeof cephMonitorSchema>;
export const cephMonitorSchema = object({
  /** Also the monitor's name in Ceph. */
  nodeId: text,
  /** An IP address. */
  address: text,
});

export type CephDiskStatus = Infer<typeof cephDiskStatusSchema>;
const cephDiskStatusSchema = object({
  /** `CephDisk.id`. */
  id: text,
  isUp: flag,
  /** Ceph places data on it. */
  isIn: flag,
  /** Of a disk that is down, as it was last seen. */
  usedBytes: number,
  /** Its new size, if it has grown. */
  grownBytes: optional(wholeNumber),
  /** The commit latency, if it is far above that of the other disks. */
  slowMs: optional(number),
});

export type CephCheck = Infer<typeof cephCheckSchema>;
/** `muted`: by `ceph health mute`. That hides its finding, but the safety checks still see it. */
const cephCheckSchema = object({ code: text, severity: oneOf("warning", "error"), message: text, muted: optional(oneOf(true)) });

export const cephStatusSchema = objectSchema<CephStatus<string>>({
  problem: optional(text),
  quorum: list(text),
  totalBytes: number,
  usedBytes: number,
  groups: objectSchema<CephStatus["groups"]>({ total: wholeNumber, clean: wholeNumber, degraded: wholeNumber, inactive: wholeNumber }),
  recovery: nullable(objectSchema<NonNullable<CephStatus["recovery"]>>({ leftBytes: number, bytesPerSecond: number })),
  disks: list(cephDiskStatusSchema),
  checks: list(cephCheckSchema),
  spareNodes: list(text),
  unsettled: optional(oneOf(true)),
  blocked: optional(oneOf(true)),
});

/** An OSD reports its size rounded, so small differences do not count. */
export function hasGrown({ sizeBytes }: Pick<CephDisk, "sizeBytes">, nowBytes: number): boolean {
  return nowBytes > 1.01 * sizeBytes;
}

/** Null until `roost storage init`. */
export function findCeph(view: Pick<View, "ceph">): Ceph | null {
  return view.ceph.get("self") ?? null;
}

export function requireCeph(view: Pick<View, "ceph">): Ceph {
  const ceph = findCeph(view);
  if (ceph === null) throw precondition("storage-not-set-up", "the cluster storage is not set up", "set it up with `roost storage init`");
  return ceph;
}

/** The ids of the nodes that have a monitor or a disk. */
export function listDaemonHosts(view: Pick<View, "ceph" | "cephDisks">): Set<string> {
  return new Set([...(findCeph(view)?.monitors ?? []), ...view.cephDisks.values()].map(({ nodeId }) => nodeId));
}

/** Why a host's Ceph is not supported, or null. @param version empty if it could not be read */
export function checkCephVersion(host: string, version: string): string | null {
  if (Number.parseInt(version) in RELEASES) return null;
  return version === "" ? `\`ceph-osd --version\` fails on ${host}` : `${host} has Ceph ${version}, which roost does not support`;
}

/** As in Ceph's `mon_host` option. */
export function formatMonitorHosts(monitors: readonly CephMonitor[]): string {
  const hosts = monitors.map(({ address }) => `v2:${address.includes(":") ? `[${address}]` : address}:${MONITOR_PORT}`);
  return hosts.toSorted().join(",");
}

export function listNodeDisks(view: Pick<View, "cephDisks">, nodeId: string): CephDisk[] {
  return sortedRows(view.cephDisks).filter((disk) => disk.nodeId === nodeId);
}

/** The nodes that should run a monitor and a manager. Only voters qualify, because a monitor has every key. */
export function listMonitorNodes(view: Pick<View, "nodes">): Node[] {
  return listNodes(view.nodes.values(), { state: "member", role: "voter", where: ({ info }) => typeof info?.ceph?.address === "string" });
}

/**
 * The node that administers Ceph: the Raft leader if it can, since it may be a witness without Ceph, or be cut off from the storage network.
 * Null if no node can.
 */
export function findCoordinator(view: Pick<View, "nodes" | "ceph">, leaderNodeId: string | null): Node | null {
  const quorum = findCeph(view)?.status?.quorum ?? [];
  return chooseNode(listMonitorNodes(view), { state: "responsive", rank: ({ id }) => [!quorum.includes(id), id !== leaderNodeId] }) ?? null;
}

/** Null unless a coordinator is keeping the status up to date. Use this for everything that users see. */
export function findCurrentStatus(view: Pick<View, "nodes" | "ceph" | "cluster">): CephStatus | null {
  const status = findCeph(view)?.status ?? null;
  const isWatched = findCoordinator(view, null) !== null && view.cluster?.shutdown?.phase !== "off";
  return isWatched && status?.problem === undefined ? status : null;
}

export function getKeyPlace(name: string, generation: number): string {
  return `ceph/${name}/${generation}`;
}

export function mapCephSecrets(ceph: Ceph, replace: (secret: Secret) => string): Ceph {
  const map = (name: string, { generation, secret }: CephKey): string => replace({ place: getKeyPlace(name, generation), text: secret });
  return { ...ceph, keys: Object.fromEntries(Object.entries(ceph.keys).map(([name, key]) => [name, { ...key, secret: map(name, key) }])) };
}

/** Among the signatures of a device that holds an OSD of this Ceph cluster. */
export function toClusterSignature(fsid: string): string {
  return `Ceph cluster ${fsid}`;
}

/** True for an OSD that a recovered state may have missed. Without a recovery, one that the state does not list has been removed. */
export function mayBeForgottenOsd(ceph: Ceph | undefined, signatures: readonly string[]): boolean {
  return ceph?.isRecovered === true && signatures.includes(toClusterSignature(ceph.fsid));
}
