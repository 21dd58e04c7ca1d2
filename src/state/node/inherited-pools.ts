/**
 * Brings back what a removed node had in a local pool, once another node has taken that storage over (succession.ts).
 *
 * Only what has not been replaced meanwhile comes back. A VM that has failed over or was restored has another home and other files, so its old files
 * get no rows here, and `roost doctor` offers them as volumes.
 */
import { getVdcName } from "../../model/access/vdc.ts";
import { REPLICA_SERIES } from "../../model/replica/replica.ts";
import { isOfPresentVdc } from "../../model/access/vdc-identity.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { listLocalPoolNames } from "../../model/health/removed-nodes.ts";
import { msg } from "../../model/messages/message.ts";
import { hasPool } from "../../model/node/choose.ts";
import type { NodeRemains, RemainingPool } from "../../model/node/remains.ts";
import { findPoolByName } from "../../model/pool/pool.ts";
import type { Snapshot } from "../../model/snapshot/snapshot.ts";
import { listDefinitions, type Vm, type DiskDefinition } from "../../model/vm/vm.ts";
import { findLastRun, findMeasured } from "../../model/volume/expected-file.ts";
import { isStableDevicePath, listHostDisks } from "../../model/volume/host-disk.ts";
import { isNvram } from "../../model/volume/nvram.ts";
import { findInPlaceFile, isOwnDisk } from "../../model/volume/own-disk.ts";
import { findOwnerId, holdsName, type Volume, volumeNodeId, volumeReference, diskVolumeId } from "../../model/volume/volume.ts";
import type { Change } from "../settle.ts";
import type { Transaction } from "../transaction.ts";
import { discardVolume } from "../volume/copy-rows.ts";
import { isNameTaken } from "../volume/names.ts";
import { getSourceId } from "../../model/volume/sources.ts";
import { listDataDisks } from "../../model/volume/data-disks.ts";

type LocalData = Pick<NodeRemains, "pools" | "snapshots" | "trash" | "userData" | "replicas" | "vdcIds">;

/** Leaves room for a suffix. */
const MAX_NAME_PREFIX = 40;

/** What the node has in its local pools. `markDropped` completes it. */
export function describeLocalData(tx: Transaction, nodeId: string): LocalData {
  const volumes = tx.rows("volumes", (row) => row.state === "ready" && volumeNodeId(tx.state, row) === nodeId);
  const isHere = (volumeId: string): boolean => volumes.some(({ id }) => id === volumeId);
  const homed = tx.rows("vms", ({ homeNodeId }) => homeNodeId === nodeId);
  const poolNames = new Set([...volumes.map(({ pool }) => pool), ...homed.flatMap((vm) => listLocalPoolNames(tx.state, vm))]);
  const imagesElsewhere = new Set(
    tx.rows("volumes", (row) => row.state === "ready" && !isHere(row.id)).flatMap(({ image }) => image ?? []),
  );
  const pools = [...poolNames].toSorted().flatMap((name) => {
    const rows = volumes
      .filter(({ pool }) => pool === name)
      .map((row) => ({ row, wasDropped: false, hadCopy: imagesElsewhere.has(row.image ?? "") }));
    const pool = findPoolByName(tx.state, name);
    return pool === undefined ? [] : { poolId: pool.id, volumes: rows };
  });
  const hasCopyElsewhere = ({ id }: Snapshot): boolean =>
    tx.rows("volumes", (row) => findOwnerId(row, "snapshot") === id && row.image !== undefined && row.state === "ready" && !isHere(row.id))
      .length > 0;
  const snapshots = tx
    .rows("snapshots", ({ state, disks }) => state === "ready" && disks.some(({ volumeId }) => isHere(volumeId)))
    .map((row) => ({ row, isLost: row.disks.every((disk) => isNvram(disk) || isHere(disk.volumeId)) && !hasCopyElsewhere(row) }));
  const trash = tx.rows("trash", ({ vm }) => vm.homeNodeId === nodeId);
  const definitions = [...trash.flatMap(({ vm }) => listDefinitions(vm)), ...snapshots.flatMap(({ row }) => row.config?.definition ?? [])];
  const userData = definitions.flatMap(({ context }) => {
    const row = tx.get("userData", context?.userDataId ?? "");
    return row === undefined ? [] : [[context!.userDataId!, row] as const];
  });
  return {
    pools,
    snapshots,
    trash,
    userData: Object.fromEntries(userData),
    replicas: tx.rows("diskReplicas").flatMap(({ vmId, point }) => (point?.nodeId === nodeId ? { vmId, point } : [])),
    vdcIds: Object.fromEntries(volumes.map(({ vdc }) => [vdc, tx.get("vdcs", vdc)?.id ?? ""])),
  };
}

/** Call it when the node's rows have been dropped. Any other row that is missing later was deleted by a user. */
export function markDropped(tx: Transaction, nodeId: string): void {
  const remains = tx.get("nodeRemains", nodeId)!;
  const pools = remains.pools.map((pool) => ({
    ...pool,
    volumes: pool.volumes.map((file) => ({ ...file, wasDropped: tx.get("volumes", file.row.id) === undefined })),
  }));
  tx.put("nodeRemains", nodeId, { ...remains, pools, trash: remains.trash.filter(({ vm }) => tx.get("trash", vm.id) === undefined) });
}

/** The node has found `formerId`'s marker in the pool, and is about to take it over. */
export function appointHeir(tx: Transaction, formerId: string, poolId: string, heirId: string): void {
  const remains = tx.get("nodeRemains", formerId);
  if (remains === undefined) return;
  const pools = remains.pools.map((pool) => (pool.poolId === poolId && pool.isReturned !== true ? { ...pool, heirId } : pool));
  tx.put("nodeRemains", formerId, { ...remains, pools });
}

/** The node is about to take over other storage than it was going to. */
export function dismissHeir(tx: Transaction, poolId: string, nodeId: string): void {
  const isPending = (pool: RemainingPool): boolean => pool.poolId === poolId && pool.heirId === nodeId && pool.isReturned !== true;
  for (const remains of tx.rows("nodeRemains", ({ pools }) => pools.some(isPending))) {
    const pools = remains.pools.map((pool) => (isPending(pool) ? { poolId, volumes: pool.volumes } : pool));
    tx.put("nodeRemains", remains.nodeId, { ...remains, pools });
  }
}

/** Call it when the node has reported its pools. */
export function returnInheritedPools(tx: Transaction, heirId: string): void {
  const isDue = (pool: RemainingPool): boolean =>
    pool.heirId === heirId && pool.isReturned !== true && hasPool(tx.requireNode(heirId), pool.poolId);
  for (const remains of tx.rows("nodeRemains", ({ pools }) => pools.some(isDue))) {
    const due = remains.pools.filter((pool) => isDue(pool) && tx.get("pools", pool.poolId) !== undefined);
    const isInSameVdc = (vdc: string): boolean => isOfPresentVdc(tx.state, { vdc, vdcId: remains.vdcIds[vdc] ?? "" });
    const files = due.flatMap(({ volumes }) => volumes).filter(({ row }) => isInSameVdc(row.vdc));
    const pools = remains.pools.map((pool): RemainingPool => (isDue(pool) ? { ...pool, volumes: [], isReturned: true } : pool));
    const leftInTrash = restoreTrash(
      tx,
      remains,
      files.map(({ row }) => row),
    );
    const restored = files.flatMap((file) => (file.wasDropped ? (restoreVolume(tx, file, heirId) ?? []) : []));
    const snapshots = remains.snapshots.map((snapshot) => restoreSnapshot(tx, remains, snapshot, restored));
    for (const volume of restored) settleSnapshotVolume(tx, volume);
    restoreReplicas(tx, remains, restored, heirId);
    const isDone = pools.every(({ isReturned }) => isReturned === true);
    tx.put("nodeRemains", remains.nodeId, {
      ...remains,
      pools,
      trash: leftInTrash,
      snapshots,
      ...(isDone && { trash: [], snapshots: [], replicas: [], userData: {} }),
    });
    rehomeVms(tx, remains.nodeId);
    for (const { row, wasDropped } of files) if (!wasDropped) relocateVolume(tx, row, remains.nodeId, heirId);
    for (const { poolId, volumes } of due) {
      const node = tx.requireNode(heirId).name;
      const pool = tx.get("pools", poolId)!;
      passSourceNodes(tx, pool.name, remains.nodeId, heirId);
      tx.emit("pool.changed", poolId, pool.name, msg("pool-data-returned", { node, files: volumes.length }), heirId);
    }
  }
}

/** Returns the VMs that have no file among these, and so stay behind. Their time in the trash begins again. */
function restoreTrash(tx: Transaction, { trash, userData }: NodeRemains, files: readonly Volume[]): NodeRemains["trash"] {
  const hasFile = ({ vm }: NodeRemains["trash"][number]): boolean => files.some(({ vmId }) => vmId === vm.id);
  for (const row of trash.filter(hasFile)) {
    const { vm } = row;
    // It has been restored from a backup.
    if (tx.get("vms", vm.id) !== undefined || tx.get("trash", vm.id) !== undefined) continue;
    for (const { context } of listDefinitions(vm)) restoreUserData(tx, userData, context?.userDataId);
    tx.put("trash", vm.id, { ...row, atMs: tx.atMs });
    // Its disks in other pools need their rows too, or it would get empty ones.
    for (const { volumes } of tx.get("nodeRemains", vm.homeNodeId!)!.pools)
      for (const { row: volume } of volumes)
        if (volume.vmId === vm.id && tx.get("volumes", volume.id) === undefined)
          tx.put("volumes", volume.id, { ...volume, nodeId: null, revision: tx.index });
  }
  return trash.filter((row) => !hasFile(row));
}

function restoreUserData(tx: Transaction, userData: NodeRemains["userData"], id = ""): void {
  if (Object.hasOwn(userData, id) && tx.get("userData", id) === undefined) tx.put("userData", id, userData[id]!);
}

function restoreVolume(tx: Transaction, { row: old, hadCopy }: RemainingPool["volumes"][number], heirId: string): Volume | null {
  const sourceId = getSourceId(old);
  if (old.vmId !== null || (old.role.kind === "in-place" && !tx.isReferenced("bySource", sourceId))) return null;
  // Such a row has kept the name for the VMs that need the file.
  const isPlaceholder = (row: Volume): boolean => row.role.kind === "in-place" && row.state === "planned" && getSourceId(row) === sourceId;
  const { placeholders = [], rivals = [] } = Object.groupBy(tx.find("volumes", "byFile", volumeReference(old)), (row) =>
    isPlaceholder(row) ? "placeholders" : "rivals",
  );
  const current = tx.get("volumes", old.id);
  if ((current !== undefined && !isPlaceholder(current)) || rivals.some(({ nodeId }) => nodeId === heirId)) return null;
  for (const { id } of placeholders) tx.put("volumes", id, null);
  const isTaken = old.name !== undefined && holdsName(old) && isNameTaken(tx, old.vdc, old.name);
  // The next syncs fill a replica with the data of the vdc that its VM is in now.
  const owner = tx.get("vms", findOwnerId(old, "replica") ?? "");
  const volume: Volume = {
    ...old,
    nodeId: heirId,
    ...(owner !== undefined && { vdc: getVdcName(owner.definition) }),
    ...(isTaken && { name: toFreeName(tx, old.name!) }),
    ...(old.removed !== undefined && { removed: { ...old.removed, atMs: tx.atMs } }),
    // A replica's revision tells whether it predates a state recovery.
    revision: old.role.kind === "replica" ? old.revision : tx.index,
  };
  tx.put("volumes", volume.id, volume);
  // Its VM was stopped when the node was removed.
  if (volume.role.kind === "memory") moveToTrash(tx, volume);
  if (volume.image !== undefined && volume.role.kind !== "snapshot") settleImageCopy(tx, volume, hadCopy);
  return tx.get("volumes", volume.id) ?? null;
}

function toFreeName(tx: Transaction, name: string): string {
  return `${name.slice(0, MAX_NAME_PREFIX)}-recovered-${tx.index % 10_000}`;
}

function moveToTrash(tx: Transaction, volume: Volume): void {
  tx.put("volumes", volume.id, { ...volume, removed: { vm: "", atMs: tx.atMs }, revision: tx.index });
}

/** The image may have been deleted since, and its name may have been given to other data. */
function settleImageCopy(tx: Transaction, volume: Volume, hadCopy: boolean): void {
  const others = tx.rows("volumes", ({ id, image, state }) => image === volume.image && id !== volume.id && state !== "deleting");
  const isSame = (other: Volume): boolean =>
    volume.checksum === undefined
      ? isDeepEqual(other.source, volume.source) && other.checksum === undefined
      : other.checksum === volume.checksum;
  const isSameImage = (other: Volume): boolean =>
    volumeReference(other) === volumeReference(volume) && other.vdc === volume.vdc && isSame(other);
  const { image: _image, imageId: _id, copy: _copy, ...file } = volume;
  const { copy: _, ...original } = volume;
  const [first] = others;
  if (first === undefined && !hadCopy) tx.put("volumes", volume.id, original);
  else if (first !== undefined && others.every(isSameImage))
    tx.put("volumes", volume.id, {
      ...volume,
      ...(first.imageId !== undefined && { imageId: first.imageId }),
      ...(getSourceId(first) !== volume.id && { groupId: getSourceId(first) }),
    });
  else if (volume.copy === true) discardVolume(tx, { ...file, copy: true }, msg("image-overwritten"));
  else moveToTrash(tx, { ...file, role: { kind: "standalone" } });
}

function restoreSnapshot(
  tx: Transaction,
  { userData }: NodeRemains,
  old: NodeRemains["snapshots"][number],
  restored: readonly Volume[],
): NodeRemains["snapshots"][number] {
  const { row, isLost } = old;
  const current = tx.get("snapshots", row.id);
  const isBack = ({ volumeId }: { volumeId: string }): boolean => restored.some(({ id }) => id === volumeId);
  if (!row.disks.some(isBack) || (current === undefined && !isLost)) return old;
  const disks = row.disks.flatMap((disk) => current?.disks.find(({ target }) => target === disk.target) ?? (isBack(disk) ? disk : []));
  const isRival = (other: Snapshot): boolean =>
    other.name === row.name && other.kind === row.kind && (row.kind === "template" || other.source.id === row.source.id);
  const name = current?.name ?? (tx.rows("snapshots", isRival).length === 0 ? row.name : toFreeName(tx, row.name));
  const sourceName = tx.get("vms", row.source.id)?.definition.name ?? tx.get("volumes", row.source.id)?.name ?? row.source.name;
  restoreUserData(tx, userData, row.config?.definition.context?.userDataId);
  tx.put("snapshots", row.id, { ...(current ?? row), name, source: { ...row.source, name: sourceName }, disks, revision: tx.index });
  return { row, isLost: false };
}

/** Its snapshot may have been deleted, and another node's copy may have taken its place in a template. */
function settleSnapshotVolume(tx: Transaction, volume: Volume): void {
  const ownerId = findOwnerId(volume, "snapshot");
  if (ownerId === undefined) return;
  const snapshot = tx.get("snapshots", ownerId);
  if (snapshot === undefined) moveToTrash(tx, volume);
  else if (!snapshot.disks.some(({ volumeId }) => volumeId === volume.id)) tx.put("volumes", volume.id, { ...volume, copy: true });
}

/** A replica comes back with its old date at best, and only if its VM has got no other since. So it is never taken for a newer one. */
function restoreReplicas(tx: Transaction, { replicas }: NodeRemains, restored: readonly Volume[], heirId: string): void {
  const kept = new Set<string>();
  for (const {
    vmId,
    point: { isCurrent: _, ...point },
  } of replicas) {
    const row = tx.get("diskReplicas", vmId);
    const isIntact = ({ volumeId, sourceId, sourceFile }: (typeof point.disks)[number]): boolean => {
      const source = tx.get("volumes", sourceId);
      return restored.some(({ id }) => id === volumeId) && (source === undefined || volumeReference(source) === sourceFile);
    };
    if (row?.point !== null || tx.get("vms", vmId)?.homeNodeId === heirId || !point.disks.every(isIntact)) continue;
    // The files may come from an older copy of the disk. No bitmap has this name, so the next sync compares them in full.
    const checkpoint = `${REPLICA_SERIES}-returned`;
    const unconfirmed = point.unconfirmed ?? { number: point.number, atMs: point.atMs };
    const atMs = Math.min(point.atMs, ...point.disks.map(({ volumeId }) => tx.get("volumes", volumeId)!.createdAtMs));
    tx.put("diskReplicas", vmId, {
      ...row,
      nodeId: row.nodeId ?? heirId,
      point: { ...point, nodeId: heirId, checkpoint, number: 0, atMs, unconfirmed },
      revision: tx.index,
    });
    for (const { volumeId } of point.disks) kept.add(volumeId);
  }
  for (const volume of restored)
    if (volume.role.kind === "replica" && !kept.has(volume.id))
      moveToTrash(tx, { ...volume, role: { kind: "standalone" }, lastVmId: volume.role.ownerId, unmergedSync: 0 });
}

/** For a row that has outlived the node, because a VM has it. */
function relocateVolume(tx: Transaction, old: Volume, formerId: string, heirId: string): void {
  const volume = tx.get("volumes", old.id);
  if (volume === undefined || old.nodeId === null || volumeReference(volume) !== volumeReference(old)) return;
  const vm = tx.get("vms", volume.vmId ?? "") ?? tx.get("trash", volume.vmId ?? "")?.vm;
  if ((volume.nodeId ?? formerId) === formerId && (vm?.homeNodeId ?? heirId) === heirId)
    tx.put("volumes", volume.id, { ...volume, nodeId: heirId, revision: tx.index });
}

function passSourceNodes(tx: Transaction, pool: string, formerId: string, heirId: string): void {
  const isFromPool = ({ source }: Volume): boolean => typeof source === "string" && source.startsWith(`${pool}/`);
  for (const volume of tx.rows("volumes", (row) => row.sourceNodeId === formerId && isFromPool(row)))
    tx.put("volumes", volume.id, { ...volume, sourceNodeId: heirId, revision: tx.index });
}

export function rehomeVms(tx: Transaction, formerId: string): void {
  for (const vm of tx.rows("vms", ({ homeNodeId }) => homeNodeId === formerId)) rehomeChangedVm(tx, { key: vm.id, before: vm, after: vm });
  for (const row of tx.rows("trash", ({ vm }) => vm.homeNodeId === formerId)) {
    const heirId = findHeirId(tx, row.vm);
    if (heirId !== undefined) tx.put("trash", row.vm.id, { ...row, vm: moveHome(tx, row.vm, heirId) });
  }
}

/** A change to its definition can remove what has kept a VM from its heir. */
export function rehomeChangedVm(tx: Transaction, { after: vm }: Change<Vm>): void {
  const heirId = vm?.claim === null && !vm.desired.deleted ? findHeirId(tx, vm) : undefined;
  if (heirId !== undefined) rehomeVm(tx, vm!, heirId);
}

export function rehomeVm(tx: Transaction, vm: Vm, heirId: string): void {
  tx.putVm(moveHome(tx, vm, heirId));
  if (listLocalPoolNames(tx.state, vm).length + listHostDisks(vm.definition).length > 0)
    tx.emit("vm.disk", vm.id, vm.definition.name, msg("disks-returned", { node: tx.requireNode(heirId).name }), heirId);
}

/** The node that has the VM's data now. Its disks in pools that did not survive are then reported as missing, and can be replaced. */
function findHeirId(tx: Transaction, vm: Vm): string | undefined {
  const remains = tx.get("nodeRemains", vm.homeNodeId ?? "");
  if (remains === undefined) return undefined;
  const findHeir = (name: string): string | undefined =>
    remains.pools.find(({ poolId, isReturned }) => isReturned === true && poolId === findPoolByName(tx.state, name)?.id)?.heirId;
  const pools = listLocalPoolNames(tx.state, vm);
  const successor = tx.get("nodes", remains.successorId ?? "");
  const hasData = (disk: DiskDefinition): boolean =>
    isOwnDisk(disk)
      ? pools.includes(disk.pool) && tx.get("volumes", diskVolumeId(vm.id, disk))?.isGivenUp !== true
      : !disk.readonly && pools.includes(findInPlaceFile(disk)?.pool ?? "");
  const isFree = successor?.witness !== true && ![...vm.definition.disks, ...listDataDisks(vm.definition)].some(hasData);
  const heirId = pools.map(findHeir).find((id) => id !== undefined) ?? (isFree ? successor?.id : undefined);
  if (
    tx.get("nodes", heirId ?? "")?.state === "removed" ||
    !mayUseForeignDisks(vm, heirId === remains.successorId, (name) => !pools.includes(name) || findHeir(name) === heirId)
  )
    return undefined;
  return heirId;
}

/** Unlike a volume's file, a device or a file in place can have the same name as other data. */
function mayUseForeignDisks({ definition }: Vm, isSuccessor: boolean, isSameStorage: (pool: string) => boolean): boolean {
  const inPlace = definition.disks.flatMap((disk) => (disk.readonly ? [] : (findInPlaceFile(disk) ?? [])));
  return listHostDisks(definition).every(isStableDevicePath) && (isSuccessor || inPlace.every(({ pool }) => isSameStorage(pool)));
}

function moveHome(tx: Transaction, vm: Vm, heirId: string): Vm {
  const { nodeId, generation = 0 } = findLastRun(vm) ?? {};
  const earlier = [...new Set(vm.history.map((entry) => entry.generation))].filter((one) => one < generation);
  for (const volume of nodeId === vm.homeNodeId ? tx.rows("volumes", ({ vmId }) => vmId === vm.id) : []) {
    const measured = findMeasured(volume);
    if (measured !== undefined && findPoolByName(tx.state, volume.pool)?.shared === false)
      tx.put("volumes", volume.id, { ...volume, measured: { ...measured, lastRun: { vmId: vm.id, generation, earlier } } });
  }
  const desired = vm.desired.nodeId === null ? vm.desired : { ...vm.desired, nodeId: heirId };
  const isPinned = vm.desired.nodeId === vm.homeNodeId || listLocalPoolNames(tx.state, vm).length > 0;
  return { ...vm, homeNodeId: heirId, ...(isPinned && { desired }), pendingReasons: [], retryAtMs: 0 };
}
