/**
 * What a command would destroy (model/volume/data-loss.ts). It is derived from the rows that the command changes, so a new command is covered
 * without declaring anything. A new table or hypervisor job does not compile until it is listed here.
 */
import { formatDuration } from "../base/units.ts";
import type { Node } from "../model/node/node.ts";
import { findRole, type Service } from "../model/service/service.ts";
import { listRoleStatus } from "../model/service/status.ts";
import { type CephDisk, findCeph } from "../model/ceph/ceph.ts";
import { formatDisk } from "../model/ceph/progress.ts";
import { adviseOnLastCopy, checkLastCopy } from "../model/ceph/safety.ts";
import { type Closing, describeDisk, type Loss, requireConsent } from "../model/volume/data-loss.ts";
import { computeLossMs, type DiskReplica } from "../model/replica/replica.ts";
import { isCopiedByMigration, listLocalDisks } from "../model/volume/disk-transfer.ts";
import { isTpmState } from "../model/volume/nvram.ts";
import { describeSnapshot } from "../model/snapshot/snapshot.ts";
import { diskVolumeId, isInternalVolume, mayHoldData, type Volume, volumeName, isGivenUp } from "../model/volume/volume.ts";
import { listDataDisks } from "../model/volume/data-disks.ts";
import { isHypervisorJob } from "../model/task/definitions.ts";
import { FINISHED_STATES, type HypervisorJob, type Task } from "../model/task/task.ts";
import type { ResourceTable } from "../model/resources.ts";
import type { DiskDefinition, Vm, VmDefinition } from "../model/vm/vm.ts";
import { listCascades } from "./cascades.ts";
import { listLayoutLosses } from "./ceph/layouts.ts";
import { listRollbackLosses } from "./ceph/rollback.ts";
import { listUnknownVolumeLosses } from "./volume/orphans.ts";
import type { Command } from "./commands.ts";
import { listNodeBoundVms } from "./node/removal.ts";
import { listTakeOverLosses } from "./pool/pools.ts";
import type { CommandResult } from "./outcome.ts";
import type { Change } from "./settle.ts";
import { findEndedTask } from "./task/queue.ts";
import { describeVolume, listOnlyCopies } from "./volume/volumes.ts";
import type { Rows, TableName } from "./tables.ts";
import type { Transaction } from "./transaction.ts";
import type { VmBackup } from "../model/backup/backup.ts";
import type { Cluster } from "../model/cluster/cluster.ts";
import { listHeldLosses, listShorterTrashLosses, listSnapshotRuleLosses, type RuleChange } from "../model/retention/losses.ts";
import type { Schedule } from "../model/schedule/schedule.ts";
import { resolveSettings } from "../model/settings.ts";
import { recordConsent } from "./retention/hold.ts";
import { getGuest, updateGuest } from "../model/vm/guest.ts";
import { nodeName } from "../model/node/name.ts";
import { savesOverSource } from "../model/volume/sources.ts";
import { isOwnDisk } from "../model/volume/own-disk.ts";
import { toVolumeRows } from "./volume/uses.ts";
import { listTakeBackLosses } from "./recovery/take-back.ts";

export interface Destruction {
  losses: Loss[];
  /** Whether these lose anything is known only to their nodes. */
  closings: Closing[];
  /** What these make expire depends on time zone rules, which can differ between nodes. So only the API works it out. */
  ruleChanges: RuleChange[];
}

/** @param after null if the row is deleted */
type ListLosses<Row> = (tx: Transaction, before: Row, after: Row | null, command: Command) => Loss[];

/** What a change to an existing row destroys. Null: the table stands for no guest's data. A resource kind refuses deletion while it is in use. */
const LOSSES: { [T in Exclude<TableName, ResourceTable>]: ListLosses<Rows[T]> | null } = {
  vms: listVmLosses,
  trash: (tx, { vm }, after) =>
    after === null && tx.get("vms", vm.id)?.desired.deleted !== false ? listDisks(tx, vm).map((disk) => dropDisk(tx, vm, disk, false)) : [],
  volumes: listVolumeLosses,
  snapshots: (_tx, row, after) => (after === null && row.state === "ready" ? [deleted(row.id, describeSnapshot(row))] : []),
  vmBackups: listBackupLosses,
  backupTrash: (_tx, { backup, isPurging }, after) =>
    isPurging !== true && after?.isPurging === true ? [deleted(backup.id, describeBackup(backup))] : [],
  cluster: listClusterLosses,
  diskReplicas: listReplicaLosses,
  nodes: listNodeLosses,
  ceph: (tx, before, after, { type }) =>
    type === "ceph.delete" ? listUnknownVolumeLosses(tx, before) : listLayoutLosses(tx, before, after),
  cephDisks: listCephLosses,
  services: listServiceLosses,
  // Tasks destroy things too. They are read from the command's result, because a repeated request changes no row.
  tasks: null,
  alerts: null,
  activity: null,
  audit: null,
  backups: null,
  bench: null,
  callers: null,
  differences: null,
  digests: null,
  edges: null,
  endedSessions: null,
  events: null,
  fencing: null,
  history: null,
  leases: null,
  meteringClock: null,
  meters: null,
  nodeRemains: null,
  provider: null,
  requests: null,
  review: null,
  selfTests: null,
  tokens: null,
  trashClock: null,
  trashTimers: null,
  usageRecords: null,
  userData: null,
  users: null,
  vmBackupStatus: null,
  scheduleRuns: null,
  rebalanceMoves: null,
  zoneRoles: null,
};

/** The disks that each job makes QEMU close. Null: none. */
const CLOSED_DISKS: Record<HypervisorJob, ((tx: Transaction, vm: Vm) => Closing["closes"] | null) | null> = {
  shutdown: () => () => true,
  "power-off": () => () => true,
  save: () => () => true,
  migrate: (tx, vm) => (target) => !isCopiedByMigration(tx.state, vm, target),
  reconfigure: (_tx, vm) => {
    const removed = vm.definition.disks.filter((disk) => !hasTarget(getWanted(vm).disks, disk));
    return removed.length === 0 ? null : (target) => hasTarget(removed, { target });
  },
  place: null,
  configure: null,
  "power-on": null,
  "wait-for-power-off": null,
  unconfigure: null,
  pause: null,
  unpause: null,
  reboot: null,
  reset: null,
  "switch-disks": null,
};

export function findDestruction(tx: Transaction, command: Command, { taskIds = [] }: CommandResult): Destruction {
  const created = tx.writtenRows("tasks").filter(({ id }) => !tx.state.tasks.has(id));
  const tasks = [...new Set([...created, ...taskIds.flatMap((id) => tx.get("tasks", id) ?? [])])].filter(
    ({ state, cancel }) => !FINISHED_STATES.has(state) && cancel === null,
  );
  const changed = tx.changes().flatMap(({ table, key, row }) => {
    const listLosses = (LOSSES as Partial<Record<TableName, ListLosses<unknown> | null>>)[table];
    const before = listLosses ? tx.state.table(table).get(key) : undefined;
    return before === undefined ? [] : (listLosses?.(tx, before, row, command) ?? []);
  });
  const expiring = listChangedSnapshotRules(tx).flatMap((after) =>
    listSnapshotRuleLosses(tx.state, tx.state.schedules.get(after.id), after),
  );
  const all = [
    ...tasks.flatMap((task) => listCopyLosses(tx, task)),
    ...changed,
    ...expiring,
    ...listTakeOverLosses(tx),
    ...listTakeBackLosses(tx),
    ...listCascades(tx, command),
  ];
  return {
    losses: [...Map.groupBy(all, ({ id }) => id).values()].map(([first]) => first!),
    closings: tasks.flatMap((task) => findClosing(tx, task) ?? []),
    ruleChanges: listBackupRuleChanges(tx),
  };
}

/** A run writes its schedule's row too, but keeps its revision. */
function listChangedSnapshotRules(tx: Transaction): Schedule[] {
  return tx.writtenRows("schedules").filter(({ revision, action }) => revision === tx.index && action === "snapshot");
}

/** The end of a hold puts every rule into force again. */
function listBackupRuleChanges(tx: Transaction): RuleChange[] {
  if (endsHold(tx)) return tx.rows("backupSchedules").map((after) => ({ after }));
  const changed = tx.writtenRows("backupSchedules").filter(({ revision }) => revision === tx.index);
  return changed.map((after) => ({ before: tx.state.backupSchedules.get(after.id), after }));
}

function endsHold(tx: Transaction): boolean {
  return tx.state.cluster?.deletionHold !== undefined && tx.cluster()?.deletionHold === undefined;
}

function listClusterLosses(tx: Transaction, before: Cluster, after: Cluster | null): Loss[] {
  if (endsHold(tx)) return listHeldLosses(tx.state);
  return [...listShorterTrashLosses(tx.state, resolveSettings(after)["trash.keepMs"]), ...listRollbackLosses(before, after)];
}

/** Its row also goes when its store is deleted, which leaves the data where it is. */
function listBackupLosses(tx: Transaction, backup: VmBackup, after: VmBackup | null): Loss[] {
  const row = after === null ? tx.get("backupTrash", backup.id) : undefined;
  if (row === undefined) return [];
  return [row.isPurging === true ? deleted(backup.id, describeBackup(backup)) : trashed(tx, backup.id, describeBackup(backup))];
}

function describeBackup({ id, vmName }: VmBackup): string {
  return `backup ${id} of VM ${vmName}`;
}

/** Refuses the command unless its losses were accepted, and leaves that consent where the VMs' nodes will look for it. */
export function enforceConsent(tx: Transaction, { losses, closings, ruleChanges }: Destruction): void {
  const { acceptedLosses = [] } = tx.envelope;
  requireConsent(losses, acceptedLosses);
  if (ruleChanges.length > 0 && acceptedLosses.length > 0)
    recordConsent(
      tx,
      ruleChanges.map(({ after }) => after.id),
    );
  for (const { vm } of closings) {
    const accepted = acceptedLosses.filter((id) => id.startsWith(`${vm.id}/`));
    if (accepted.length > 0) tx.putVm(updateGuest(tx.requireVm(vm.id), { acceptedLosses: accepted }));
  }
}

/** Consent to a data loss lasts only while the VM has unfinished tasks. A later stop, by a schedule for example, must be checked again. */
export function expireConsent(tx: Transaction, change: Change<Task>): void {
  const task = findEndedTask(change);
  const vm = task && findAffectedVm(tx, task);
  if (vm === undefined || getGuest(vm).acceptedLosses === undefined || tx.listOpenTasks(vm.id).length > 0) return;
  if (task?.copy === undefined && vm.reservedDefinition !== undefined) return;
  tx.putVm(updateGuest(vm, { acceptedLosses: undefined }));
}

function findAffectedVm(tx: Transaction, { object, copy }: Task): Vm | undefined {
  return tx.get("vms", copy?.destination.kind === "vm" ? copy.destination.vmId : object.id);
}

function findClosing(tx: Transaction, task: Task): Closing | undefined {
  const destination = task.copy?.destination;
  const vm = findAffectedVm(tx, task);
  if (vm === undefined || vm.claim === null || vm.instance !== undefined) return undefined;
  // The VM is stopped when the copies are ready.
  if (destination?.kind === "vm") return { vm, closes: () => true };
  const [closes] = task.jobs.flatMap(({ name }) => (isHypervisorJob(name) ? (CLOSED_DISKS[name]?.(tx, vm) ?? []) : []));
  return closes && { vm, closes };
}

function listVmLosses(tx: Transaction, before: Vm, after: Vm | null, command: Command): Loss[] {
  if (before.desired.deleted) return [];
  const memory = before.memoryImage?.isComplete === true && after?.memoryImage === undefined;
  return [
    ...(after === null || after.desired.deleted ? listDeletionLosses(tx, before, after, command) : listChangeLosses(tx, before, after)),
    ...(memory ? [discardMemory(before)] : []),
  ];
}

function listDeletionLosses(tx: Transaction, vm: Vm, after: Vm | null, command: Command): Loss[] {
  // An adopted VM that is abandoned stays in its cloud.
  if (vm.instance?.isAdopted === true && command.type === "cloud.abandon") return [];
  if (vm.instance !== undefined) return listInstanceLosses(tx, vm);
  const isKept = after?.desired.keepDisks === true || tx.get("trash", vm.id) !== undefined;
  const isTpmKept = command.type === "vm.desire" && command.keepVolumes === true;
  const overwritten = getWanted(vm).disks.filter((disk) => savesOverSource(disk) && mayHoldData(tx.state, vm, disk));
  return [
    ...overwritten.map(({ target, save = "" }): Loss => ({
      id: save,
      kind: "requested",
      action: `overwrite ${save} with ${describeDisk(vm, target)}`,
    })),
    ...listDisks(tx, vm).map((disk) => (isTpmState(disk) && isTpmKept ? keepTpm(vm, disk) : dropDisk(tx, vm, disk, isKept))),
  ];
}

/** An instance has a disk even if its definition lists none. The rows of its snapshots go only later, when the cloud has deleted it. */
function listInstanceLosses(tx: Transaction, { id, definition }: Vm): Loss[] {
  const snapshots = tx.find("snapshots", "byVmOrVolume", id).filter(({ inCloud }) => inCloud !== undefined);
  return [
    deleted(`${id}/instance`, `the disk of VM ${definition.name}, because a cloud has no trash`),
    ...snapshots.map((snapshot) => deleted(snapshot.id, describeSnapshot(snapshot))),
  ];
}

function listChangeLosses(tx: Transaction, before: Vm, after: Vm): Loss[] {
  const isNew = (disk: DiskDefinition): boolean => isGivenUp(toVolumeRows(tx), after, disk) && !isGivenUp(tx.state, before, disk);
  const abandoned = listDisks(tx, before).filter((disk) => hasTarget(listDataDisks(after.definition), disk));
  return [
    ...listRemovals(tx, before, listDataDisks(getWanted(after))),
    ...abandoned.filter(isNew).map((disk) => abandonDisk(tx, before, disk)),
  ];
}

/** A stale manifest lacks both the protection and newer disks, so the protection before the change is what counts. */
function listRemovals(tx: Transaction, vm: Vm, remaining: readonly DiskDefinition[]): Loss[] {
  const { name, protected: isProtected } = getWanted(vm);
  const removed = listDataDisks(getWanted(vm)).filter(
    (disk) => !hasTarget(remaining, disk) && (!isTpmState(disk) || mayHoldData(tx.state, vm, disk)),
  );
  return removed.map((disk): Loss => {
    const loss = isTpmState(disk) ? dropTpm(vm, disk) : dropDisk(tx, vm, disk, true);
    return { ...loss, ...(isProtected === true && { protectedBy: name }) };
  });
}

function abandonDisk(tx: Transaction, vm: Vm, disk: DiskDefinition): Loss {
  const id = diskVolumeId(vm.id, disk);
  const what = describeDisk(vm, disk.target);
  const point = tx.state.diskReplicas.get(vm.id)?.point;
  if (!point?.disks.some(({ target }) => target === disk.target)) return { id, kind: "requested", action: `give up the data of ${what}` };
  return {
    id,
    kind: "only-copy",
    action: `give up the data of ${what}, although its replica on ${nodeName(tx.state, point.nodeId)} still has it`,
    rescue: `start the VM from its replica with \`roost vm failover ${vm.definition.name}\``,
  };
}

/** A rollback or restore replaces disks, and removes those that were added later. */
function listCopyLosses(tx: Transaction, { action, object, copy }: Task): Loss[] {
  if (action === "roll-back-instance")
    return [trashed(tx, `${object.id}/instance`, `the current content of the disks of VM ${object.name}`)];
  // A VM that moves home leaves its original intact.
  if (copy === undefined || copy.origin.kind === "import") return [];
  const { destination, disks } = copy;
  const vm = destination.kind === "vm" ? tx.state.vms.get(destination.vmId) : undefined;
  const replaced = disks.flatMap(({ replaces = "" }) => {
    const disk = vm && listDisks(tx, vm).find((one) => diskVolumeId(vm.id, one) === replaces);
    const volume = tx.state.volumes.get(replaces);
    const what = vm && disk ? describeDisk(vm, disk.target) : volume?.vmId === null ? describeVolume(volume) : undefined;
    return what === undefined ? [] : trashed(tx, replaces, `the current content of ${what}`);
  });
  if (vm === undefined || destination.kind !== "vm") return replaced;
  const omitted = (destination.omitted ?? []).map(({ target, source }): Loss => {
    return {
      id: `${vm.id}/${target}/omitted`,
      kind: "recoverable",
      action: `leave out disk ${target}, because ${source} is no longer available`,
    };
  });
  const substituted = disks.flatMap(({ volumeId, target = "" }): Loss | [] => {
    const { name } = tx.get("volumes", volumeId) ?? {};
    const action = `attach a new volume, ${name ?? ""}, as ${target}, because the original has been deleted or used elsewhere`;
    return name === undefined ? [] : { id: `${vm.id}/${target}/substituted`, kind: "recoverable", action };
  });
  const { reservedDefinition = getWanted(vm) } = tx.requireVm(vm.id);
  // Its target stays, but goes to another volume, such as one that is attached again. A copy would have taken over the disk's id.
  const isDisplaced = (next: DiskDefinition): boolean => {
    const present = getWanted(vm).disks.find(({ target }) => target === next.target);
    const volume = present && tx.get("volumes", diskVolumeId(vm.id, present));
    return volume?.role.kind === "disk" && volume.id !== diskVolumeId(vm.id, next);
  };
  const remaining = [
    ...listDataDisks({ ...reservedDefinition, disks: destination.disks }).filter((disk) => !isDisplaced(disk)),
    // It may get another target.
    ...getWanted(vm).disks.filter((disk) => isOwnDisk(disk) && destination.disks.some(({ volumeId }) => volumeId === disk.volumeId)),
  ];
  // Without a trash, they are lost as a side effect.
  const removed = listRemovals(tx, vm, remaining).map((loss): Loss => (loss.kind === "requested" ? { ...loss, kind: "only-copy" } : loss));
  const detached = getWanted(vm).disks.flatMap(({ volumeId = "" }): Loss | [] => {
    const volume = tx.get("volumes", volumeId);
    if (volume?.role.kind !== "standalone" || destination.disks.some((disk) => disk.volumeId === volumeId)) return [];
    const attach = `roost volume attach ${volumeName(volume)} ${vm.definition.name}`;
    return { id: volumeId, kind: "recoverable", action: `detach ${describeVolume(volume)}, which \`${attach}\` attaches again` };
  });
  const released = getWanted(vm).disks.flatMap((disk): Loss | [] => {
    const isSame = ({ target, sourceId, source }: DiskDefinition): boolean =>
      target === disk.target && (sourceId ?? source) === (disk.sourceId ?? disk.source);
    if (isOwnDisk(disk) || destination.disks.some(isSame)) return [];
    return {
      id: `${vm.id}/${disk.source}`,
      kind: "recoverable",
      action: `detach ${disk.source}, which is ${describeDisk(vm, disk.target)}`,
    };
  });
  return [
    ...replaced,
    ...omitted,
    ...substituted,
    ...detached,
    ...released,
    ...removed,
    ...(vm.memoryImage?.isComplete === true ? [discardMemory(vm)] : []),
  ];
}

function listVolumeLosses(tx: Transaction, before: Volume, after: Volume | null): Loss[] {
  if (before.state !== "ready" || before.vmId !== null || before.role.kind === "in-place" || isInternalVolume(before)) return [];
  if (after === null || after.state === "deleting") return [deleted(before.image ?? before.id, describeVolume(before))];
  return before.removed === undefined && after.removed !== undefined ? [trashed(tx, before.id, describeVolume(before))] : [];
}

function listReplicaLosses(tx: Transaction, before: DiskReplica, after: DiskReplica | null): Loss[] {
  const vm = tx.get("vms", before.vmId);
  const { point } = before;
  if (vm === undefined || point === null) return [];
  const { name } = vm.definition;
  if (before.failover === undefined && after?.failover !== undefined) {
    const span = formatDuration(computeLossMs(before, tx.atMs) ?? 0);
    const unsynced = listDisks(tx, vm).filter((disk) => !point.disks.some(({ sourceId }) => sourceId === diskVolumeId(vm.id, disk)));
    return [
      { id: `${vm.id}/writes`, kind: "requested", action: `discard the last ${span} of writes of VM ${name}` },
      ...unsynced.map((disk): Loss => {
        const action = `recreate ${describeDisk(vm, disk.target)} without its data, because it has no replica`;
        return { id: diskVolumeId(vm.id, disk), kind: "requested", action };
      }),
      ...(vm.memoryImage?.isComplete === true ? [discardMemory(vm)] : []),
    ];
  }
  return after === null ? [deleted(`${vm.id}/replica`, `the replica of VM ${name}`)] : [];
}

/** A node that responds is removed only once it is empty. */
function listNodeLosses(tx: Transaction, node: Node, after: Node | null): Loss[] {
  if (after?.removing === undefined || after.removing === node.removing) return [];
  const wait = `bring ${node.name} back, and move its data to other nodes; if only its system disk has failed, go on, and get the data back with \`roost docs reinstall\``;
  const vms = listNodeBoundVms(tx, node).map(({ id, definition: { name } }): Loss => {
    const hasReplica = (tx.state.diskReplicas.get(id)?.point ?? null) !== null;
    const rescue = hasReplica ? `first start ${name} from its disk replica with \`roost vm failover ${name}\`` : wait;
    return { id: `${node.id}/${id}`, kind: "only-copy", action: `give up the local disks of VM ${name}`, rescue };
  });
  const others = listOnlyCopies(tx, node.id).map(({ volumeId, what }): Loss => ({
    id: `${node.id}/${volumeId}`,
    kind: "only-copy",
    action: `give up the only copy of ${what}`,
    rescue: wait,
  }));
  return [...vms, ...others, ...listTrashOn(tx, node).map((what) => deleted(`${node.id}/trash/${what}`, `${what} from the trash`))];
}

function listTrashOn(tx: Transaction, { id: nodeId }: Node): string[] {
  const vms = tx.rows("trash", ({ vm }) => vm.homeNodeId === nodeId && listLocalDisks(tx.state, vm).length > 0);
  const volumes = tx.rows("volumes", (volume) => volume.nodeId === nodeId && volume.removed !== undefined && volume.state === "ready");
  return [...vms.map(({ vm }) => `VM ${vm.definition.name}`), ...volumes.map(describeVolume)];
}

function listCephLosses(tx: Transaction, before: CephDisk, after: CephDisk | null): Loss[] {
  if (before.acceptsLoss === true || after?.acceptsLoss !== true) {
    if (before.phase === "lost" || after?.phase !== "lost" || tx.get("nodes", before.nodeId)?.state !== "removed") return [];
    const action = `give up ${formatDisk(tx.state, before)}, which was kept when its node was removed`;
    return [{ id: before.id, kind: "unknown", action, rescue: "join the host that has the disk" }];
  }
  const risk = checkLastCopy(findCeph(tx.state)?.status ?? null) ?? "no monitor can be reached";
  const action = `give up ${formatDisk(tx.state, before)}, which may hold the last copy of some data, because ${risk}`;
  const rescue = adviseOnLastCopy(risk, "bring the failed disks or nodes back (see `roost storage show`)");
  return [{ id: before.id, kind: "unknown", action, rescue }];
}

/** Nobody knows yet whether the new members will become ready, so the last ready ones leave first only with consent. */
function listServiceLosses(tx: Transaction, before: Service, after: Service | null): Loss[] {
  if (after === null || after.roles === before.roles) return [];
  const added = after.roles.find(({ name }) => findRole(before, name) === undefined);
  return listRoleStatus(tx.state, before).flatMap(({ role, ready, staying }): Loss | [] => {
    const next = findRole(after, role.name);
    const loss = { id: `${after.id}/${role.name}/${next?.digest ?? ""}`, kind: "only-copy" } as const;
    if (ready.length > 0 && next === undefined && added !== undefined) {
      const action = `delete the ready members of role ${role.name} before those of role ${added.name} are ready`;
      return { ...loss, action, rescue: "first apply a file that has both roles" };
    }
    const isUpdated = next?.max === 1 && (role.max !== 1 || role.digest !== next.digest);
    // A member with deletion protection outlasts the others, so it may become the last ready one.
    const mayBeLast = ready.length === 0 ? [] : [...ready, ...staying.filter(({ definition }) => definition.protected === true)];
    if (!isUpdated || !mayBeLast.some(({ member }) => member.digest !== next.digest)) return [];
    const action = `delete the last ready member of role ${role.name} before its replacement is ready`;
    const rescue =
      "to keep the member and its disks, change it with `roost vm set`; a role whose members hold no data can have `max: 2` instead";
    return { ...loss, action, rescue };
  });
}

/** The disks that a guest may have written to. */
function listDisks(tx: Transaction, vm: Vm): DiskDefinition[] {
  return listDataDisks(vm.definition).filter((disk) => mayHoldData(tx.state, vm, disk));
}

function dropDisk(tx: Transaction, vm: Vm, disk: DiskDefinition, isKept: boolean): Loss {
  const id = diskVolumeId(vm.id, disk);
  const what = describeDisk(vm, disk.target);
  if (tx.get("volumes", id)?.role.kind === "standalone") return { id, kind: "recoverable", action: `detach ${what}` };
  return isKept ? trashed(tx, id, what) : deleted(id, what);
}

function keepTpm(vm: Vm, disk: DiskDefinition): Loss {
  return { id: diskVolumeId(vm.id, disk), kind: "recoverable", action: `keep ${describeDisk(vm, disk.target)} as a volume` };
}

/** The file of a TPM that was removed stays behind when the VM's disks move, and no snapshot or backup includes it. */
function dropTpm(vm: Vm, disk: DiskDefinition): Loss {
  return {
    id: diskVolumeId(vm.id, disk),
    kind: "only-copy",
    action: `give up the only copy of ${describeDisk(vm, disk.target)}, which may hold the keys of its disks`,
    rescue: "first save the guest's recovery keys, or back up the VM",
  };
}

function discardMemory({ id, definition }: Vm): Loss {
  return deleted(`${id}/memory`, `the saved memory of VM ${definition.name}`);
}

function trashed(tx: Transaction, id: string, what: string): Loss {
  return tx.settings["trash.keepMs"] === 0 ? deleted(id, what) : { id, kind: "recoverable", action: `move ${what} to the trash` };
}

function deleted(id: string, what: string): Loss {
  return { id, kind: "requested", action: `permanently delete ${what}` };
}

function getWanted({ nextDefinition, definition }: Vm): VmDefinition {
  return nextDefinition ?? definition;
}

function hasTarget(disks: readonly Pick<DiskDefinition, "target">[], { target }: Pick<DiskDefinition, "target">): boolean {
  return disks.some((disk) => disk.target === target);
}
