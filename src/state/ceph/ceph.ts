/** Appliers for the cluster storage. They record what should exist; the coordinator (src/storage/ceph/) carries it out and reports. */
import { alreadyExists, conflict, invalid, notFound, precondition } from "../../base/errors.ts";
import { formatCount, formatList } from "../../base/text/words.ts";
import { parseCidr, rangesOverlap } from "../../model/network/ipv4.ts";
import { subnetRange } from "../../model/network/network.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { getClientKey, getClientNode, listClaimIds } from "../../model/ceph/keys.ts";
import { formatDisk } from "../../model/ceph/progress.ts";
import { adviseOnLastCopy, checkLastCopy, checkStorageCanSpare, isDiskStaying, isDiskUp } from "../../model/ceph/safety.ts";
import { type CephDisk, CLUSTER_POOL, formatMonitorHosts, type NewCephDisk, requireCeph } from "../../model/ceph/ceph.ts";
import { isStorageSilent } from "../../model/ceph/monitors.ts";
import { trackUpToDate } from "../../model/ceph/rollback.ts";
import { CEPH_POOL, DEFAULT_REPLICAS } from "../../model/pool/storage-policy.ts";
import { CLUSTER_POOL_KIND } from "../../model/pool/drivers.ts";
import { msg } from "../../model/messages/message.ts";
import { requireSealedText } from "../cluster/secrets.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { requireRemovable, requireSpaceWithout } from "./capacity.ts";
import { adoptPlacement } from "./layouts.ts";
import { recordRollback } from "./rollback.ts";
import { forgetStorage, putDisk, startStorageTask } from "./tasks.ts";
import { isKnownToExist } from "../../model/volume/users.ts";

const MAX_PURGED_DISKS = 100;

export function init(tx: Transaction, command: Command<"ceph.init">): CommandResult {
  const { fsid, poolId, network, profile, monitors, disks } = command;
  tx.requireCluster();
  if (tx.get("ceph", "self") !== undefined)
    throw precondition("storage-already-set-up", "the cluster storage is already set up", "add disks with `roost storage disk add`");
  if (tx.state.poolIdByName.has(CLUSTER_POOL) || tx.get("pools", poolId) !== undefined)
    throw alreadyExists("pool", CLUSTER_POOL, "the cluster storage needs that name; delete the pool first");
  if (new Set(disks.map(({ nodeId }) => nodeId)).size < DEFAULT_REPLICAS)
    throw precondition("too-few-storage-hosts", `the cluster storage needs disks on at least ${DEFAULT_REPLICAS} nodes`);
  if (monitors.length === 0 || monitors.some(({ nodeId }) => tx.requireNode(nodeId).role !== "voter"))
    throw invalid("monitors", "expected one or more voters");
  requireOwnSubnet(tx, network);
  const created = { createdAtMs: tx.atMs, revision: tx.index };
  const keys = { keys: {}, keyGeneration: tx.atMs };
  tx.put("ceph", "self", { fsid, ...keys, network, profile, monitors, isFormed: false, poolId, status: null, ...created });
  const settings = { monitors: formatMonitorHosts(monitors), pool: CEPH_POOL };
  const pool = { id: poolId, name: CLUSTER_POOL, kind: CLUSTER_POOL_KIND, shared: true, settings };
  tx.put("pools", poolId, { ...pool, managed: true, ...created });
  tx.emit("pool.created", poolId, CLUSTER_POOL, msg("cluster-storage-pool"));
  const added = createDisks(tx, disks);
  return { ids: added, taskIds: [startStorageTask(tx, "init-storage", CLUSTER_POOL, { added }).id] };
}

export function remove(tx: Transaction): CommandResult {
  const ceph = requireCeph(tx.state);
  const { length } = tx.rows("volumes", (row) => row.pool === CLUSTER_POOL && row.state !== "deleting" && isKnownToExist(tx.state, row));
  if (length > 0) {
    const hint = "move or delete its VMs, volumes, snapshots and images, then run `roost trash empty`";
    throw precondition("in-use", `the cluster storage still holds ${formatCount(length, "volume")}`, hint);
  }
  forgetStorage(tx, ceph);
  return {};
}

export function addDisks(tx: Transaction, { disks }: Command<"ceph.add-disks">): CommandResult {
  requireCeph(tx.state);
  if (disks.length === 0) throw invalid("disks", "expected at least one disk");
  const added = createDisks(tx, disks);
  return { ids: added, taskIds: [startStorageTask(tx, "add-storage-disks", formatDisks(tx, disks), { added }).id] };
}

export function removeDisks(tx: Transaction, { diskIds, replacement }: Command<"ceph.delete-disks">): CommandResult {
  const { status } = requireCeph(tx.state);
  if (diskIds.length === 0) throw invalid("disks", "expected at least one disk");
  const disks = diskIds.map((id) => requireDisk(tx, id));
  const isRisky = checkLastCopy(status) !== null;
  // A removal that is waiting for missing data can be requested again, to accept that loss.
  const leaving = disks.find((disk) => !isDiskStaying(disk) && (isDiskUp(status, disk) || (disk.phase === "lost" && !isRisky)));
  if (leaving !== undefined) {
    const hint = "follow it with `roost task list --open`";
    throw precondition("disk-being-removed", `disk ${formatDisk(tx.state, leaving)} is already being removed`, hint);
  }
  // A disk that is being added may have come up since the last report.
  const [working, failed] = partition(disks, (disk) => isDiskUp(status, disk) || disk.phase === "adding");
  requireRemovable(tx, disks, replacement);
  const replaced = replacement !== null && { replacedBy: replacement.id };
  // A replacement that has not started may be replaced in turn.
  for (const disk of tx.rows("cephDisks", ({ replacedBy = "" }) => diskIds.includes(replacedBy))) putDisk(tx, { ...disk, ...replaced });
  for (const disk of working) putDisk(tx, { ...disk, ...replaced, phase: "draining" });
  for (const disk of failed) putDisk(tx, { ...disk, ...replaced, phase: "lost", ...(isRisky && { acceptsLoss: true }) });
  const failedIds = failed.map(({ id }) => id);
  recordRollback(tx, failedIds, { rebuilds: false });
  const added = replacement === null ? [] : createDisks(tx, [replacement]);
  const action = replacement === null ? "remove-storage-disks" : "replace-storage-disk";
  return { ids: diskIds, taskIds: [startStorageTask(tx, action, formatDisks(tx, disks), { added, removed: diskIds }).id] };
}

/** Part of a node's removal. Returns the ids of the tasks that it starts. */
export function removeNodeDisks(tx: Transaction, node: Node, { dead, keepsDisks }: Command<"node.delete">): string[] {
  const ceph = tx.get("ceph", "self");
  if (ceph === undefined || (dead && keepsDisks === true)) return [];
  const disks = tx.rows("cephDisks", ({ nodeId, phase }) => nodeId === node.id && phase !== "lost");
  if (!dead && disks.length > 0)
    throw precondition(
      "node-has-storage-disks",
      `node ${node.name} has disks of the cluster storage`,
      disks.some(isDiskStaying)
        ? `move their data to other nodes with \`roost storage disk delete ${node.name} --all --wait\``
        : "wait until their data has moved to other nodes; follow it with `roost task list --open`",
    );
  const risk = disks.length === 0 ? null : checkLastCopy(ceph.status);
  if (risk !== null)
    throw precondition(
      "may-hold-last-copy",
      `node ${node.name} may hold the last copy of some data, because ${risk}`,
      isStorageSilent(tx.state)
        ? "if the monitors are lost for good, first run `roost storage recover`; if this node's disks have survived, pass `--confirmed --keep-disks`"
        : adviseOnLastCopy(
            risk,
            `bring it or the other failed nodes back, pass \`--confirmed --keep-disks\`, or accept the loss with \`roost storage disk delete ${node.name} --all\``,
          ),
    );
  // The report may predate the node's failure, or only its agent may have failed.
  const isServing = !dead || disks.some((disk) => isDiskUp(ceph.status, disk));
  const doubt = disks.length > 0 && ceph.status?.unsettled === true ? "it is not yet known whether the other disks have all data" : null;
  const needed = isServing ? checkStorageCanSpare(tx.state, node.id) : doubt;
  if (needed !== null) {
    const alternative = dead ? "; `--confirmed --keep-disks` removes only the node" : "";
    const hint = `check \`roost storage show\`, and try again${alternative}`;
    throw precondition("storage-at-risk", `node ${node.name} cannot be removed now: ${needed}`, hint);
  }
  if (disks.length === 0) return [];
  requireSpaceWithout(tx, disks, null, "first add disks or free up space; until then, `--confirmed --keep-disks` removes only the node");
  for (const disk of disks) putDisk(tx, { ...disk, phase: "lost" });
  return [startStorageTask(tx, "remove-storage-disks", formatDisks(tx, disks), { removed: disks.map(({ id }) => id) }).id];
}

export function report(
  tx: Transaction,
  { revision, monitors, status, registered, drained, purged, endsTrial, maxEpochs, placement }: Command<"ceph.report">,
): CommandResult {
  const { rebuild, ...ceph } = requireCeph(tx.state);
  // Until a source is chosen, only the old monitors can have responded.
  if (revision !== ceph.revision || rebuild?.source === null)
    throw conflict("storage-changed", "the cluster storage changed after it was inspected");
  for (const { diskId, osdId } of registered) putDisk(tx, { ...requireDisk(tx, diskId), osdId });
  for (const disk of tx.rows("cephDisks")) {
    if (!isDiskStaying(disk) && purged.includes(disk.id)) tx.put("cephDisks", disk.id, null);
    else if (disk.phase === "draining" && drained.includes(disk.id)) putDisk(tx, { ...disk, phase: "lost" });
    else if (disk.phase === "adding" && isDiskUp(status, disk)) putDisk(tx, { ...disk, phase: "active" });
  }
  for (const { id, grownBytes = 0 } of status.disks) {
    const disk = tx.get("cephDisks", id);
    if (disk !== undefined && grownBytes > disk.sizeBytes) putDisk(tx, { ...disk, sizeBytes: grownBytes });
  }
  const retired = purged.length > 0 && { purgedDisks: [...(ceph.purgedDisks ?? []), ...purged].slice(-MAX_PURGED_DISKS) };
  const formed = monitors.length === 0 ? rebuild && { rebuild } : { monitors, isFormed: true };
  tx.put("ceph", "self", {
    ...ceph,
    ...formed,
    ...retired,
    ...(endsTrial && { profile: "production" }),
    ...(maxEpochs && { maxEpochs }),
    upToDateAtMs: trackUpToDate(ceph, status, tx.atMs),
    status,
    revision: tx.index,
  });
  if (placement !== undefined) adoptPlacement(tx, placement);
  const pool = tx.get("pools", ceph.poolId);
  const hosts = formatMonitorHosts(monitors);
  // A new revision makes the nodes connect again. A connection from before a rebuild would hang.
  if (pool !== undefined && monitors.length > 0 && (pool.settings?.["monitors"] !== hosts || rebuild !== undefined))
    tx.put("pools", pool.id, { ...pool, settings: { ...pool.settings, monitors: hosts }, revision: tx.index });
  return {};
}

export function rotateKeys(tx: Transaction): CommandResult {
  const { areKeysExposed: _, ...ceph } = requireCeph(tx.state);
  // Monitors with different keys cannot form a quorum, and each one gets the new key from its agent.
  const ready = tx.rows("nodes", (node) => isResponsive(node) && ceph.status?.quorum.includes(node.id) === true);
  if (ready.length < ceph.monitors.length)
    throw precondition("storage-at-risk", "rotating the keys needs all storage monitors and their agents", "check `roost storage show`");
  tx.put("ceph", "self", { ...ceph, keyGeneration: Math.max(tx.atMs, ceph.keyGeneration + 1), revision: tx.index });
  return {};
}

export function setKeys(tx: Transaction, { revision, created, deleted }: Command<"ceph.set-keys">): CommandResult {
  const ceph = requireCeph(tx.state);
  if (revision !== ceph.revision) throw conflict("storage-changed", "the cluster storage changed after it was inspected");
  const keys = new Map(Object.entries(ceph.keys).filter(([name]) => !deleted.includes(name)));
  const tasks = tx.rows("tasks", ({ endedAtMs, object }) => endedAtMs === null && object.kind !== "storage").map(({ id }) => id);
  for (const { name, ...key } of created) {
    requireSealedText(tx, key.secret);
    const nodeId = getClientNode(name);
    const previous = getClientKey(ceph, getClientNode(name));
    // A node applies this command before any later claim or task, so those get the new key.
    if (nodeId !== "" && keys.has(previous))
      keys.set(previous, { ...keys.get(previous)!, usedBy: [...tx.rows("vms").flatMap((vm) => listClaimIds(vm, nodeId)), ...tasks] });
    keys.set(name, { ...key, generation: ceph.keyGeneration });
  }
  tx.put("ceph", "self", { ...ceph, keys: Object.fromEntries(keys), revision: tx.index });
  return {};
}

function createDisks(tx: Transaction, disks: readonly NewCephDisk[]): string[] {
  const created: CephDisk[] = [];
  for (const disk of disks) {
    const node = tx.requireNode(disk.nodeId);
    if (!isResponsive(node) || node.removing !== undefined)
      throw precondition("node-not-ready", `node ${node.name} is ${node.removing === undefined ? node.state : "being removed"}`);
    // A new disk in the bay of a failed one has the same path. Its node refuses to format the old one, which it knows by its label.
    const isSame = ({ id, nodeId, device, phase }: CephDisk): boolean =>
      id === disk.id || (nodeId === disk.nodeId && device !== null && device === disk.device && phase !== "lost");
    if (created.some(isSame) || tx.rows("cephDisks", isSame).length > 0) {
      const hint = "to format it again, first remove it with `roost storage disk delete`";
      throw precondition("disk-in-storage", `disk ${formatDisk(tx.state, disk)} is already part of the cluster storage`, hint);
    }
    created.push({ ...disk, osdId: null, phase: "adding", revision: tx.index });
  }
  for (const disk of created) putDisk(tx, disk);
  return created.map(({ id }) => id);
}

export function requireOwnSubnet(tx: Transaction, network: string | null): void {
  const range = parseCidr(network ?? "");
  const [shared] = tx.rows("networks", (other) => range !== null && rangesOverlap(range, subnetRange(other)));
  if (shared !== undefined) {
    const hint = "choose another subnet for `--network`";
    throw precondition("overlaps-storage-network", `${network} overlaps network ${shared.name}, so guests could reach the storage`, hint);
  }
}

function requireDisk(tx: Transaction, id: string): CephDisk {
  const disk = tx.get("cephDisks", id);
  if (disk === undefined) throw notFound("disk", id);
  return disk;
}

function formatDisks(tx: Transaction, disks: readonly NewCephDisk[]): string {
  return formatList(disks.map((disk) => formatDisk(tx.state, disk)));
}

function partition<T>(items: readonly T[], matches: (item: T) => boolean): [T[], T[]] {
  return [items.filter(matches), items.filter((item) => !matches(item))];
}
