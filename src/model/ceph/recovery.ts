/**
 * Recovery of the cluster storage after a disaster (docs/design/network-storage.md). Disks that have turned up on another host are adopted.
 * Monitors that are lost (./monitors.ts) are rebuilt in three steps:
 *
 * 1. Every node stops its daemons, and reports how new the OSD map is in its monitor's store and on each of its disks.
 * 2. The node with the newest map creates a monitor from it, which has quorum alone.
 * 3. The disks start again, and the other voters add empty monitors as usual.
 */
import { formatList } from "../../base/text/words.ts";
import { isResponsive, type Node } from "../node/node.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import { type Ceph, type CephDisk, type MapSource } from "./ceph.ts";

export const RECOVERY_HINT = "if they are lost for good or have new addresses, run `roost storage recover`";

/**
 * The disks that a recovery gives up. One that misses a rebuild may have newer maps than the new monitor, whose history then differs from its own.
 * @param adopted ids of disks that have been found on another host
 */
export function listAbandonedDisks(view: Pick<View, "nodes" | "cephDisks">, adopted: readonly string[], rebuilds: boolean): CephDisk[] {
  return sortedRows(view.cephDisks).filter(({ id, nodeId, phase, acceptsLoss }) => {
    const node = view.nodes.get(nodeId)!;
    const isUnreadable = node.info?.ceph?.survey?.copies.some(({ diskId, epoch }) => diskId === id && epoch === 0) === true;
    const isGone = rebuilds ? (!isResponsive(node) || isUnreadable) && acceptsLoss !== true : node.state === "removed" && phase !== "lost";
    return isGone && !adopted.includes(id);
  });
}

/** The newest copy of the maps, or else what the rebuild is waiting for. */
export function chooseMapSource(getNode: (id: string) => Node, { rebuild, rebuiltIn, monitors }: Ceph): MapSource | string {
  const nodes = rebuild?.nodeIds.map(getNode) ?? [];
  const late = nodes.filter(({ info }) => info?.ceph?.survey?.rebuiltIn !== rebuiltIn || info?.ceph?.address === null);
  if (late.length > 0) return `reading the maps on ${formatList(late.map(({ name }) => name))}`;
  const all = nodes.flatMap((node) => node.info!.ceph!.survey!.copies.map((copy) => ({ ...copy, node })));
  const unread = all.find(({ diskId, epoch }) => diskId !== null && epoch === 0)?.node.name;
  if (unread !== undefined)
    return `cannot read a disk of ${unread} (see \`roost log --node ${unread}\`); repair it, or give it up with another \`roost storage recover\``;
  type Copy = (typeof all)[number];
  const hasFailed = ({ node, diskId }: Copy): boolean => rebuild!.failed.some((one) => one.nodeId === node.id && one.diskId === diskId);
  const hadMonitor = ({ id, role }: Node): boolean => role === "voter" || monitors.some(({ nodeId }) => nodeId === id);
  // A monitor's store can be skipped, because it never runs again. A disk with newer maps than the source cannot.
  const copies = all.filter((copy) => copy.diskId !== null || (copy.epoch > 0 && hadMonitor(copy.node) && !hasFailed(copy)));
  // A monitor's store also has the keys and settings. Without it, only a voter has the keys that a new one needs.
  const rank = (copy: Copy): number => (copy.diskId === null ? 0 : copy.node.role !== "voter" ? 3 : hasFailed(copy) ? 2 : 1);
  const [best] = copies.toSorted((a, b) => b.epoch - a.epoch || rank(a) - rank(b));
  if (best === undefined)
    return "no node has a monitor or a disk that can be read; add hosts that do, and run `roost storage recover` again";
  if (rank(best) === 3) return `only ${best.node.name} has the newest maps; if you trust it, make it a voter (see \`roost docs nodes\`)`;
  return { nodeId: best.node.id, diskId: best.diskId };
}
