/**
 * The one operation behind snapshots, clones, rollbacks, restores and imports: fill new volumes, then put them to use. It is the
 * cluster's side of the protocol in src/agent/volume/new-file.ts.
 *
 * 1. copy-sources.ts describes what is read. copy-into-vm.ts, copy-into-volume.ts or ../snapshot/snapshots.ts checks everything that can be
 *    rejected, and plans the new volumes. This file adds their rows and the task.
 * 2. A node fills the files in the job `copy-volumes`. Each attempt writes files of its own, and never touches an existing one.
 * 3. If the volumes replace the disks of a running VM, switch.ts stops it now.
 * 4. When the task ends, copy-result.ts puts all volumes to use in one command, or has separate tasks delete them.
 */
import { hasPolicies, validateStoragePolicy } from "../../model/pool/storage-policy.ts";
import { alreadyExists, invalid, precondition } from "../../base/errors.ts";
import { isResponsive } from "../../model/node/node.ts";
import { listNodes } from "../../model/node/choose.ts";
import { chooseFormat, findPoolByName, formatPoolSpace, getSpaceLevel } from "../../model/pool/pool.ts";
import type { CopyAction, CopyDestination, DiskCopy } from "../../model/volume/copy.ts";
import { newVolumeFileName } from "../../model/volume/names.ts";
import type { Volume } from "../../model/volume/volume.ts";
import { conversionQueue } from "../../model/task/limits.ts";
import type { ResourceUse } from "../../model/task/task.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { formatText } from "../../model/messages/format.ts";
import type { Message } from "../../model/messages/message.ts";
import { enqueue } from "../task/queue.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import type { CopySource, SourceDisk } from "./copy-sources.ts";
import { getVolumePool } from "./volumes.ts";
import { checkHypervisor } from "../../model/placement/hypervisor.ts";
import { canUseNode } from "../../model/access/grants.ts";
import { findReaderNodeId } from "../../model/task/worker.ts";

export interface Placement {
  /** The pool of the new volumes. Default: that of the disk that each replaces, or else of its source. */
  pool?: string | undefined;
  /** The node that copies, and that keeps the volumes of a local pool. It cannot be chosen for a copy of a VM. */
  nodeId?: string | undefined;
}

/** The row counts toward the quota at once. Its node and file are chosen when the job is dispatched. */
export function planVolume(tx: Transaction, source: CopySource, disk: SourceDisk, key: string, fields: Partial<Volume> = {}): Volume {
  const { pool, sizeBytes } = disk;
  const format = chooseFormat(findPoolByName(tx.state, pool), disk.format);
  const id = fields.id ?? newVolumeId(tx, key);
  if (tx.get("volumes", id) !== undefined) throw alreadyExists("volume", id);
  const file = { id, pool, file: newVolumeFileName(id, format), nodeId: null, format, sizeBytes, source: source.label };
  // A backup may come from a cluster with other zones, and a snapshot should take no more space than it needs.
  const { thick: _, ...thin } = disk.policy ?? {};
  const policy = disk.policy && fields.role?.kind === "snapshot" ? thin : disk.policy;
  const isKept = policy !== undefined && (!hasPolicies(tx.state, pool) || validateStoragePolicy(tx.state, policy).length === 0);
  const volume: Volume = {
    ...file,
    ...(isKept && { policy }),
    vdc: source.vdc,
    role: { kind: "disk" },
    vmId: null,
    ...fields,
    state: "making",
    createdAtMs: tx.atMs,
    revision: tx.index,
  };
  tx.put("volumes", id, volume);
  return volume;
}

interface CopyTask {
  /** Null: the VM that is read, so that the job follows it from node to node. */
  subject: { vm: Vm } | { volume: Volume } | null;
  cause: Message;
  nodeId?: string | undefined;
  /** The node to prefer if none is required. */
  near?: string | null;
}

export function startCopy(
  tx: Transaction,
  action: CopyAction,
  source: CopySource,
  destination: CopyDestination,
  disks: DiskCopy[],
  { subject, cause, nodeId, near = null }: CopyTask,
): string {
  const { origin } = source;
  const vm = origin.kind === "vm" ? tx.requireVm(origin.vmId) : undefined;
  const pools = new Set(disks.flatMap(({ volumeId }) => tx.get("volumes", volumeId)?.pool ?? []));
  const required = vm === undefined ? nodeId : (findReaderNodeId(tx.state, vm, pools) ?? undefined);
  if (nodeId !== undefined && nodeId !== required)
    throw invalid("node", `${formatText(source.label)} can only be copied on its own node`, "omit the node");
  // A restore has checked its node already, or was told to put the VM there so that it can be changed.
  const arrives = destination.kind === "vm" && (destination.isNew || origin.kind === "import") && action !== "restore";
  const created = arrives ? tx.get("vms", destination.vmId) : undefined;
  const vdc = tx.get("volumes", disks[0]?.volumeId ?? "")?.vdc ?? source.vdc;
  const targetNodeId = chooseNode(tx, pools, required === undefined ? { preferred: [near, source.nodeId], vdc } : { required }, created);
  const use = (kind: ResourceUse["kind"], access: ResourceUse["access"]) => (id: string) => ({ kind, id, access });
  const uses: ResourceUse[] = [
    ...disks.flatMap(({ volumeId, replaces }) => [volumeId, replaces ?? []].flat()).map(use("volume", "exclusive")),
    ...(origin.kind === "volumes" ? disks.map(({ from }) => from) : []).map(use("volume", "shared")),
    ...listBackupsRead(tx, origin, disks).map(use("backup", "shared")),
    ...(vm === undefined ? [] : [vm.id]).map(use("vm", "shared")),
    ...(source.writers ?? []),
    // The tasks of an existing VM must not wait, because it keeps running.
    ...(destination.kind === "vm" && destination.isNew ? [destination.vmId] : []).map(use("vm", "exclusive")),
  ];
  const about = subject ?? { vm: vm as Vm };
  const [pool = ""] = pools;
  const queue = origin.kind === "import" && { connection: conversionQueue(getVolumePool(tx, { pool }), targetNodeId) };
  return enqueue(tx, {
    action,
    ...about,
    cause,
    ...queue,
    ...(vm === undefined && { targetNodeId }),
    uses,
    copy: { origin, destination, disks },
  }).id;
}

/** A source volume that an unfinished live restore left behind is completed from its backup first. */
function listBackupsRead(tx: Transaction, origin: CopySource["origin"], disks: readonly DiskCopy[]): string[] {
  if (origin.kind === "backup") return [origin.backupId];
  return origin.kind === "vm" ? [] : [...new Set(disks.flatMap(({ from }) => tx.get("volumes", from)?.backing?.backupId ?? []))];
}

/** @param created the VM that is new to the hosts, which disks in a local pool tie to the node */
function chooseNode(
  tx: Transaction,
  pools: ReadonlySet<string>,
  wish: { required: string } | { preferred: (string | null)[]; vdc: string },
  created?: Vm,
): string {
  const check = (nodeId: string): string | null => {
    const node = tx.requireNode(nodeId);
    if (!isResponsive(node)) return `node ${node.name} is ${node.state}`;
    if (node.removing !== undefined) return `node ${node.name} is being removed`;
    for (const pool of pools) {
      const { id, shared } = getVolumePool(tx, { pool });
      if (!shared && "vdc" in wish && !canUseNode(tx.get("vdcs", wish.vdc), node))
        return `node ${node.name} is in a partition that vdc ${wish.vdc} has not been granted`;
      const mismatch = shared || created === undefined || node.info === null ? null : checkHypervisor(tx.state, created, node.info);
      if (mismatch !== null) return `pool ${pool} would tie the VM to ${node.name}: ${mismatch}`;
      const status = node.info?.pools.find(({ poolId, available }) => poolId === id && available);
      if (status === undefined) return `node ${node.name} cannot reach pool ${pool}`;
      if (getSpaceLevel(status) === "full") return `pool ${pool} on node ${node.name} is ${formatPoolSpace(status)}`;
    }
    return null;
  };
  const others = listNodes(tx.rows("nodes"), { state: "ready" });
  const candidates = "required" in wish ? [wish.required] : [...wish.preferred.filter((id) => id !== null), ...others.map(({ id }) => id)];
  const chosen = candidates.find((id) => check(id) === null);
  if (chosen !== undefined) return chosen;
  const why = candidates[0] === undefined ? "no node is ready" : check(candidates[0]);
  throw precondition("no-node-for-copy", `cannot copy the disks: ${why ?? ""}`, "check `roost node list` and `roost pool list`");
}
