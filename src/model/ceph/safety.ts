/** What the cluster storage can do without. These checks use the last report; the coordinator asks Ceph again before it deletes anything. */
import { precondition } from "../../base/errors.ts";
import { formatCount, formatList } from "../../base/text/words.ts";
import { formatBytes, MIB } from "../../base/units.ts";
import { listNodes } from "../node/choose.ts";
import { isResponsive, type Node } from "../node/node.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import { listEligibleHosts, listStorageHosts } from "./layout.ts";
import { type CephDisk, type CephStatus, findCeph, listNodeDisks } from "./ceph.ts";
import { DEFAULT_REPLICAS, listDataPools } from "../pool/storage-policy.ts";

/**
 * How full a disk may get. At `backfillfull`, Ceph copies no more replicas to it, and at `full`, it blocks all writes. Ceph's default
 * percentages leave a small disk too little: it notices a limit only seconds later, and an OSD without free space cannot start.
 */
export function getFullRatios(disks: Iterable<Pick<CephDisk, "sizeBytes">>): Record<"nearfull" | "backfillfull" | "full", number> {
  const smallestMib = Math.max(2_048, Math.min(...Array.from(disks, ({ sizeBytes }) => sizeBytes / MIB)));
  const leave = (percent: number, mib: number): number => (100 - Math.max(percent, Math.ceil((100 * mib) / smallestMib))) / 100;
  return { nearfull: leave(15, 768), backfillfull: leave(10, 640), full: leave(5, 384) };
}

export function isDiskUp(status: CephStatus | null, { id }: Pick<CephDisk, "id">): boolean {
  return status?.disks.some((disk) => disk.id === id && disk.isUp) === true;
}

/** True unless the disk is being removed. */
export function isDiskStaying({ phase }: Pick<CephDisk, "phase">): boolean {
  return phase === "adding" || phase === "active";
}

/** True while its replacement has not started. Its replicas stay assigned to it, because the other disks may lack the space for them. */
export function isAwaitingReplacement({ cephDisks }: Pick<View, "cephDisks">, disk: CephDisk): boolean {
  return !isDiskStaying(disk) && disk.acceptsLoss !== true && cephDisks.get(disk.replacedBy ?? "")?.phase === "adding";
}

/** True if the disk has a weight in the CRUSH map once it has started. */
export function isDiskPlaced(view: Pick<View, "cephDisks">, disk: CephDisk): boolean {
  return isDiskStaying(disk) || isAwaitingReplacement(view, disk);
}

/** Ceph then keeps a replica on a disk that is being removed, even beside another on the same node, and calls the data clean. */
export function hasTooFewHosts({ cephDisks }: Pick<View, "cephDisks">): boolean {
  return new Set([...cephDisks.values()].filter(isDiskStaying).map(({ nodeId }) => nodeId)).size < DEFAULT_REPLICAS;
}

/** @throws RoostError `precondition` unless the `remaining` disks can hold every replica of the data */
export function requireCapacity(view: View, remaining: readonly Pick<CephDisk, "nodeId" | "sizeBytes">[]): void {
  const hosts = listStorageHosts(view, remaining);
  const hint = "first add a disk with `roost storage disk add`, or use `roost storage disk replace`";
  for (const pool of listDataPools(view).toSorted((a, b) => (a.name < b.name ? -1 : 1))) {
    const { length } = listEligibleHosts(hosts, pool);
    const where = pool.zones.length === 0 ? "" : ` in ${formatList(pool.zones)}`;
    if (length < pool.replicas)
      throw precondition(
        "too-few-storage-hosts",
        `only ${formatCount(length, "node")}${where} would have a working disk, which is too few for ${formatCount(pool.replicas, "replica")}`,
        hint,
      );
  }
  // A host holds at most one replica, so space beyond one copy of the data does not count.
  const usedBytes = findCeph(view)?.status?.usedBytes ?? 0;
  const copyBytes = Math.floor(usedBytes / DEFAULT_REPLICAS);
  const { nearfull } = getFullRatios(remaining);
  const usableBytes = hosts.reduce((total, { sizeBytes }) => total + Math.min(copyBytes, sizeBytes * nearfull), 0);
  if (usableBytes < copyBytes * DEFAULT_REPLICAS)
    throw precondition(
      "storage-too-small",
      `the remaining disks could hold only ${formatBytes(usableBytes)} of the ${formatBytes(usedBytes)} in use`,
      hint,
    );
}

/** The problem that a node reports for such a disk. */
export const TOO_FULL_TO_START = "it is full, and its daemon needs free space to start";

/** Groups are inactive for a moment after every change, which does not count. */
export function isDataUnavailable({ groups, unsettled, blocked }: CephStatus): boolean {
  return groups.inactive > 0 && (unsettled !== true || blocked === true);
}

/** A reason that passes within seconds: after a disk fails, its groups are inactive until the other disks have taken over. */
export const STILL_CHECKING = "Ceph is still checking the replicas after a change";

/** Why a disk that is down might hold the last copy of some data, or null if it cannot. */
export function checkLastCopy(status: CephStatus | null): string | null {
  if (status === null || status.problem !== undefined) return "the cluster storage is not responding";
  if (status.groups.inactive > 0) return isDataUnavailable(status) ? "some data is unavailable" : STILL_CHECKING;
  return status.checks.some(({ code }) => code === "OBJECT_UNFOUND") ? "some recent writes are missing from the other disks" : null;
}

/** What to do about a result of `checkLastCopy`. `advice` applies unless the risk passes by itself. */
export function adviseOnLastCopy(risk: string, advice: string): string {
  return risk === STILL_CHECKING ? "try again in a few seconds" : advice;
}

/** Why the node's Ceph daemons must not stop now, or null if they may. */
export function checkStorageCanSpare(view: Pick<View, "ceph" | "cephDisks" | "nodes">, nodeId: string): string | null {
  const status = findCeph(view)?.status ?? null;
  if (status === null) return null;
  const isServing = (id: string): boolean => status.quorum.includes(id) || listNodeDisks(view, id).some((disk) => isDiskUp(status, disk));
  if (!isServing(nodeId)) return null;
  if (status.problem !== undefined) return "the cluster storage is not responding";
  // The report counts on these nodes, but they may stop at any moment, or already have.
  const own = view.nodes.get(nodeId);
  const away = sortedRows(view.nodes).find((node) => node !== own && mayStopFirst(node, own) && isServing(node.id));
  if (away !== undefined)
    return `the cluster storage can spare only one node at a time, and ${away.name} is ${away.state === "maintenance" ? "in maintenance" : "stopping or unreachable"}`;
  if (status.spareNodes.includes(nodeId)) return null;
  if (status.unsettled === true) return "the cluster storage is checking its replicas after a change";
  if (status.recovery !== null) return `the cluster storage is restoring replicas (${formatBytes(status.recovery.leftBytes)} left)`;
  return "the cluster storage would be left with too few replicas or monitors to serve I/O";
}

/** Null if the cluster storage has all of its daemons and replicas, or does not exist. */
export function checkStorageComplete(view: View): string | null {
  const ceph = findCeph(view);
  if (ceph === null) return null;
  const { status, monitors } = ceph;
  if (status === null || status.problem !== undefined) return "the cluster storage is not responding";
  const lacksDaemon = ({ id }: Node): boolean =>
    (monitors.some(({ nodeId }) => nodeId === id) && !status.quorum.includes(id)) ||
    listNodeDisks(view, id).some((disk) => disk.phase === "active" && !isDiskUp(status, disk));
  const [node] = listNodes(view.nodes.values(), { state: "member", where: lacksDaemon });
  if (node !== undefined) return `a storage disk or monitor of ${node.name} is down`;
  return status.unsettled === true || status.groups.clean < status.groups.total ? "the cluster storage is restoring replicas" : null;
}

/** Of two hosts that are shutting down, the one that joined first goes first. */
function mayStopFirst(node: Node, own: Node | undefined): boolean {
  if (node.state === "removed") return false;
  if (!isResponsive(node) || node.state === "maintenance" || node.parkedMs > 0) return true;
  return node.info?.notReady?.leaving === true && (own?.info?.notReady?.leaving !== true || node.peerId < own.peerId);
}
