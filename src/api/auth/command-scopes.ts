/** What each command changes and refers to. vdc-scope.ts checks both against the caller's roles. A command that is missing here does not compile. Pure. */
import type { Scope } from "../../model/access/rbac.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { ACTIONS } from "../../model/actions.ts";
import { getResourceVdc, listResources, resourceKey } from "../../model/resource.ts";
import { findKind } from "../../model/resources.ts";
import { findScheduledService, type ScheduleSpec } from "../../model/schedule/schedule.ts";
import type { Service } from "../../model/service/service.ts";
import { groupImageCopies } from "../../model/image/image.ts";
import { isOwnDisk, findInPlaceFile } from "../../model/volume/own-disk.ts";
import { parseCaptureSource, findVolumes } from "../../model/volume/volume.ts";
import type { View } from "../../model/view.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { DEFAULT_VDC, type DiskDefinition, listDefinitions, type VmDefinition } from "../../model/vm/vm.ts";
import type { Command, CommandType } from "../../state/commands.ts";
import { findAnyBackup } from "../../model/backup/backup.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import { isUnowned, Ownership } from "../../model/volume/owners.ts";
import { withoutSourceIds } from "../../model/volume/sources.ts";

interface CommandScope<Fields> {
  /** Where the caller must be an operator. Null is the whole cluster, which also stands for an object that does not exist. */
  vdcs: (command: Fields, view: View) => readonly Scope[];
  /** The VM definitions that it would introduce, or their new parts. definition-references.ts checks what they name. */
  definitions: ((command: Fields, view: View) => VmDefinition[]) | null;
}

const inVdcs = <Fields>(vdcs: CommandScope<Fields>["vdcs"]): CommandScope<Fields> => ({ vdcs, definitions: null });

const CLUSTER = inVdcs<unknown>(() => [null]);
/** Its service checks the caller, because every user may change some of their own attributes. */
const OWN_ACCOUNT = inVdcs<unknown>(() => []);
const ONE_VM = inVdcs<{ vmId: string }>(({ vmId }, view) => [getVmScope(view, vmId)]);
const ONE_VOLUME = inVdcs<{ volumeId: string }>(({ volumeId }, view) => [getVolumeScope(view, volumeId)]);
/** The applier requires the VM or volume to be in the snapshot's vdc. */
const ONE_SNAPSHOT = inVdcs<{ snapshotId: string }>(({ snapshotId }, view) => [getSnapshotScope(view, snapshotId)]);
const ONE_SERVICE = inVdcs<{ serviceId: string }>(({ serviceId }, view) => [view.services.get(serviceId)?.vdc ?? null]);

type OwnCommand<Actions> = Extract<Actions[keyof Actions], { ownCommand: string }>["ownCommand"];

/** The commands that refer only to the object of their action (src/model/action.ts). */
function scopeOwnCommands<Actions extends object, Entry>(actions: Actions, scope: Entry): Record<OwnCommand<Actions>, Entry> {
  const types = (Object.values(actions) as { ownCommand?: string }[]).flatMap(({ ownCommand }) => ownCommand ?? []);
  return Object.fromEntries(types.map((type) => [type, scope])) as Record<OwnCommand<Actions>, Entry>;
}

export const COMMAND_SCOPES: { readonly [T in CommandType]: CommandScope<Command<T>> } = {
  ...scopeOwnCommands(ACTIONS.service, ONE_SERVICE),
  ...scopeOwnCommands(ACTIONS.template, ONE_SNAPSHOT),
  ...scopeOwnCommands(ACTIONS.vm, ONE_VM),
  ...scopeOwnCommands(ACTIONS.volume, ONE_VOLUME),

  "vm.create": { vdcs: ({ vms }) => vms.map(({ definition }) => getVdcName(definition)), definitions: listNewVms },
  "vm.clone": {
    vdcs: ({ from, vms }, view) => [
      (from.kind === "vm" ? getVmScope : getSnapshotScope)(view, from.id),
      ...vms.map(({ definition }) => getVdcName(definition)),
    ],
    definitions: listNewVms,
  },
  "vm.import": { ...CLUSTER, definitions: listNewVms },
  "vm.set": {
    vdcs: ({ vmId, definition }, view) => [getVmScope(view, vmId), getVdcName(definition)],
    definitions: (command, view) => [addedByChange(view, command)],
  },
  "vm.replace-disks": { ...ONE_VM, definitions: listReplacedDisks },
  "vm.desire": ONE_VM,
  "vm.move-disks": ONE_VM,
  "vm.protect": ONE_VM,
  "vm.undelete": ONE_VM,
  "guest.quiesce": ONE_VM,
  "vm.fail-over": ONE_VM,
  "trash.purge": inVdcs(({ vmIds, snapshotIds = [] }, view) => [
    ...vmIds.map((id) => getVmScope(view, id)),
    ...snapshotIds.map((id) => getSnapshotScope(view, id)),
  ]),
  "task.start": ONE_VM,
  // They only keep count. The commands of the VMs are checked by themselves.
  "bulk.begin": inVdcs(() => []),
  "bulk.add": inVdcs(() => []),
  "task.cancel": inVdcs(({ taskId }, view) => {
    const task = view.tasks.get(taskId);
    // That aborts the migration, which a tenant could use to hold up a drain or a rebalance.
    return [task === undefined || task.action === "migrate" || task.action === "cold-migrate" ? null : task.vdc];
  }),

  "snapshot.create": inVdcs(({ kind, sourceId }, view) => [(kind === "volume" ? getVolumeScope : getVmScope)(view, sourceId)]),
  "snapshot.rollback": { vdcs: listRollbackScopes, definitions: listRolledBack },
  "snapshot.copy": ONE_SNAPSHOT,
  "snapshot.undelete": inVdcs(({ snapshotId }, view) => [getSnapshotScope(view, snapshotId)]),
  "snapshot.delete": ONE_SNAPSHOT,
  // Only an admin may upload disks.
  "template.import": { vdcs: ({ uploads, vdc }) => [uploads.length === 0 ? vdc : null], definitions: ({ definition }) => [definition] },

  "volume.create": inVdcs(({ vdc }) => [vdc]),
  "volume.import": inVdcs(listCaptureScopes),
  "volume.attach": inVdcs(({ volumeId, vmId }, view) => [getVolumeScope(view, volumeId), getVmScope(view, vmId)]),
  "volume.clone": ONE_VOLUME,
  "volume.undelete": ONE_VOLUME,
  "volume.trash": inVdcs(listDeletionScopes),
  "volume.delete": inVdcs(listDeletionScopes),
  "image.delete": inVdcs(({ name }, view) => (groupImageCopies(view).get(name) ?? []).map(({ id }) => getVolumeScope(view, id))),

  "backup.create": inVdcs(({ storeId, vmId }, view) => [toStoreScope(view, storeId, getVmScope(view, vmId))]),
  "backup.delete": inVdcs(listBackupScopes),
  "backup.undelete": inVdcs(listBackupScopes),
  "backup.verify": inVdcs(listBackupScopes),
  "restore.start": {
    vdcs: ({ backupId, into, config }, view) => [
      getBackupScope(view, backupId),
      into.kind === "vm" ? getVmScope(view, into.vmId) : getVdcName(config.definition),
    ],
    definitions: listRestored,
  },
  "backup.attach": inVdcs(({ backupId, vmId }, view) => [getBackupScope(view, backupId), getVmScope(view, vmId)]),
  "backup.detach": ONE_VM,
  "restore.resume": ONE_VM,

  "service.apply": {
    // A tenant may keep the members apart or together, but not choose nodes or zones for them.
    vdcs: ({ spec, policies }) => [spec.vdc, ...policies.flatMap(({ target }) => (target.kind === "vms" ? [] : [null]))],
    definitions: ({ spec }) => spec.roles.map(({ definition }) => definition),
  },
  "service.power": ONE_SERVICE,
  "service.scale": { ...ONE_SERVICE, definitions: ({ serviceId, counts }, view) => listGrownRoles(view.services.get(serviceId), counts) },

  "schedule.trigger": {
    vdcs: ({ scheduleId }, view) => [view.schedules.get(scheduleId)?.vdc ?? null],
    definitions: ({ scheduleId }, view) => listScheduledRoles({ kind: "schedule", spec: view.schedules.get(scheduleId)! }, view),
  },
  "resource.create": { vdcs: listResourceVdcs, definitions: listScheduledRoles },
  "resource.set": { vdcs: listResourceVdcs, definitions: listScheduledRoles },
  "resource.delete": inVdcs(listResourceVdcs),
  "object.rename": inVdcs(({ kind, id }, view) =>
    kind === "network" ? listResourceVdcs({ type: "resource.delete", kind, key: id }, view) : [null],
  ),

  "user.create": OWN_ACCOUNT,
  "user.set": OWN_ACCOUNT,
  "user.end-sessions": OWN_ACCOUNT,
  "session.end": OWN_ACCOUNT,
  "user.set-password": OWN_ACCOUNT,
  "user.enable-totp": OWN_ACCOUNT,
  "user.disable-totp": OWN_ACCOUNT,
  "user.use-totp": OWN_ACCOUNT,
  "user.use-recovery-code": OWN_ACCOUNT,
  "user.revoke": OWN_ACCOUNT,
  "user.revoke-certificate": OWN_ACCOUNT,
  "user.delete": OWN_ACCOUNT,
  "user.create-token": OWN_ACCOUNT,
  "user.delete-token": OWN_ACCOUNT,
  "subscription.acknowledge": OWN_ACCOUNT,

  "alert.change": CLUSTER,
  "alert.sent": CLUSTER,
  "backup-schedule.expire": CLUSTER,
  "backup-schedule.queue": CLUSTER,
  "backup-schedule.run": CLUSTER,
  "backup-schedule.trigger": CLUSTER,
  "backup-store.maintain": CLUSTER,
  "backup.copy": CLUSTER,
  "backup-store.report-failure": CLUSTER,
  "backup-store.reassign": CLUSTER,
  "backup-store.scrub": CLUSTER,
  "backup.repair": CLUSTER,
  "state-backup.report": CLUSTER,
  "state-backup.report-store": CLUSTER,
  "bench.put": CLUSTER,
  "ca.end": CLUSTER,
  "ca.issue": CLUSTER,
  "ca.rotate": CLUSTER,
  "ceph.add-disks": CLUSTER,
  "ceph.init": CLUSTER,
  "ceph.rotate-keys": CLUSTER,
  "ceph.set-keys": CLUSTER,
  "ceph.recover": CLUSTER,
  "ceph.delete": CLUSTER,
  "ceph.delete-disks": CLUSTER,
  "ceph.report": CLUSTER,
  "claims.shorten": CLUSTER,
  "cloud.abandon": CLUSTER,
  "cloud.adopt": { ...CLUSTER, definitions: listNewVms },
  "cloud.observe": CLUSTER,
  "cloud.report": CLUSTER,
  "cloud.report-devices": CLUSTER,
  "cloud.terminate-strays": CLUSTER,
  "cluster.init": CLUSTER,
  "cluster.off": CLUSTER,
  "cluster.outage": CLUSTER,
  "cluster.reboot": CLUSTER,
  "cluster.reboot-cancel": CLUSTER,
  "cluster.reboot-resume": CLUSTER,
  "cluster.reboot-step": CLUSTER,
  "cluster.recover": CLUSTER,
  "cluster.shutdown": CLUSTER,
  "cluster.start": CLUSTER,
  "cluster.started": CLUSTER,
  "digest.ask": CLUSTER,
  "digest.report": CLUSTER,
  "edge.evict": CLUSTER,
  "edge.place": CLUSTER,
  "edge.release": CLUSTER,
  "edge.report": CLUSTER,
  "fence.begin": CLUSTER,
  "fence.end": CLUSTER,
  "fence.report": CLUSTER,
  "fence.try": CLUSTER,
  "fencing.set": CLUSTER,
  "fencing.delete": CLUSTER,
  "fencing.power": CLUSTER,
  "fencing.tested": CLUSTER,
  "ha.count-down": CLUSTER,
  "ha.pause": CLUSTER,
  "ha.resume": CLUSTER,
  "guest.addresses": CLUSTER,
  "guest.lease": CLUSTER,
  "guest.quiesce-own": CLUSTER,
  "guest.quiesced": CLUSTER,
  "guest.unquiesced": CLUSTER,
  "image.copy": CLUSTER,
  "image.export": CLUSTER,
  "member.report": CLUSTER,
  "metering.tick": CLUSTER,
  "node.alive": CLUSTER,
  "node.drain": CLUSTER,
  "node.evict": CLUSTER,
  "node.drain-report": CLUSTER,
  "node.set": CLUSTER,
  "node.enable": CLUSTER,
  "node.expire": CLUSTER,
  "node.fence": CLUSTER,
  "node.hello": CLUSTER,
  "node.info": CLUSTER,
  "node.join": CLUSTER,
  "node.join-abort": CLUSTER,
  "node.join-confirm": CLUSTER,
  "node.links": CLUSTER,
  "node.cut-off": CLUSTER,
  "node.excuse": CLUSTER,
  "node.quarantine": CLUSTER,
  "node.park": CLUSTER,
  "node.pause": CLUSTER,
  "node.pause-accepted": CLUSTER,
  "node.unpause": CLUSTER,
  "node.survey": CLUSTER,
  "node.readdress": CLUSTER,
  "node.readmit": CLUSTER,
  "node.reboot-report": CLUSTER,
  "node.recertify": CLUSTER,
  "node.delete": CLUSTER,
  "node.removed": CLUSTER,
  "node.suspect": CLUSTER,
  "node.undrain": CLUSTER,
  "policy.enable": CLUSTER,
  "pool.take-over": CLUSTER,
  "provider.enter": CLUSTER,
  "provider.disable-user": CLUSTER,
  "provider.set": CLUSTER,
  "provider.delete": CLUSTER,
  "alert.silence": CLUSTER,
  "receiver.disable": CLUSTER,
  "replica.assign": CLUSTER,
  "replica.behind": CLUSTER,
  "replica.promote": CLUSTER,
  "replica.merged": CLUSTER,
  "replica.report": CLUSTER,
  "restore.fail-test": CLUSTER,
  "schedule.end": CLUSTER,
  "schedule.run": CLUSTER,
  "schedule.step": CLUSTER,
  "secrets.confirm-recovery": CLUSTER,
  "secrets.recovery": CLUSTER,
  "secrets.seal": CLUSTER,
  "secrets.share": CLUSTER,
  "secrets.tunnel-seed": CLUSTER,
  "rebalance.measure": CLUSTER,
  "rebalance.queue": CLUSTER,
  "rebalance.skip": CLUSTER,
  "rebalance.start": CLUSTER,
  "self-test.advance": CLUSTER,
  "self-test.cancel": CLUSTER,
  "self-test.judge-guardian": CLUSTER,
  "self-test.report": CLUSTER,
  "self-test.start": CLUSTER,
  "service.scaling-problem": CLUSTER,
  "service.step": CLUSTER,
  "recovery.end": CLUSTER,
  "recovery.finish": CLUSTER,
  // Its records reach no VM until an admin takes them over (model/recovery/adapt-definition.ts).
  "recovery.report": { ...CLUSTER, definitions: () => [] },
  "recovery.rival": CLUSTER,
  "retention.release": CLUSTER,
  "trash.expire": CLUSTER,
  "trash.tick": CLUSTER,
  "setting.reset": CLUSTER,
  "setting.set": CLUSTER,
  "settings.profile": CLUSTER,
  "task.answer": CLUSTER,
  "task.begin": CLUSTER,
  "task.dispatch": CLUSTER,
  "task.stall": CLUSTER,
  "task.progress": CLUSTER,
  "template.collect": CLUSTER,
  "token.create": CLUSTER,
  "token.delete": CLUSTER,
  "backup.index": CLUSTER,
  "backup.report-damage": CLUSTER,
  "vdc.set-up": CLUSTER,
  "vm.dequeue-starts": CLUSTER,
  "vm.devices": CLUSTER,
  "vm.migrate": CLUSTER,
  "vm.abort-migration": CLUSTER,
  "vm.place": CLUSTER,
  "vm.rehome": CLUSTER,
  "vm.report": CLUSTER,
  "vm.retry": CLUSTER,
  "vm.unplugs": CLUSTER,
  "vm.rescue-disk": CLUSTER,
  "volume.measure": CLUSTER,
  "volume.overlay": CLUSTER,
  "volume.adopt-orphan": CLUSTER,
  "zone.set": CLUSTER,
};

export function listAffectedVdcs(view: View, command: Command): readonly Scope[] {
  return (COMMAND_SCOPES[command.type] as CommandScope<Command>).vdcs(command, view);
}

export function listRequestedDefinitions(view: View, command: Command): VmDefinition[] {
  return (COMMAND_SCOPES[command.type] as CommandScope<Command>).definitions?.(command, view) ?? [];
}

function getVmScope(view: View, id: string): Scope {
  const definition = (view.vms.get(id) ?? view.trash.get(id)?.vm)?.definition;
  return definition === undefined ? null : getVdcName(definition);
}

function getSnapshotScope(view: View, id: string): Scope {
  return view.snapshots.get(id)?.vdc ?? null;
}

function getBackupScope(view: View, id: string): Scope {
  const backup = findAnyBackup(view, id);
  return backup === undefined || backup.foreign === true ? null : backup.vdc;
}

/** Without ids, the command concerns a whole store. */
function listBackupScopes({ backupIds }: Command<`backup.${"delete" | "undelete" | "verify"}`>, view: View): Scope[] {
  return (backupIds ?? [""]).map((id) => toStoreScope(view, findAnyBackup(view, id)?.storeId ?? "", getBackupScope(view, id)));
}

function listCaptureScopes({ volume: { source, vdc } }: Command<"volume.import">, view: View): Scope[] {
  const from = parseCaptureSource(source);
  // Any other source may be a file on a host. Images in the `default` vdc are public.
  if (from === null) return [null];
  const ownership = new Ownership(view);
  const owners = findVolumes(view, from.reference).flatMap((volume) => [volume.vdc, ...ownership.listWriters(volume)]);
  return [...owners, vdc === DEFAULT_VDC ? null : vdc];
}

function listDeletionScopes({ volumeId }: { volumeId: string }, view: View): Scope[] {
  const volume = view.volumes.get(volumeId);
  return [volume === undefined || (volume.image !== undefined && isUnowned(volume)) ? null : volume.vdc];
}

/** A vdc's own operators can work only in the backup stores that are shared with it. From the others they can only restore. */
function toStoreScope(view: View, storeId: string, vdc: Scope): Scope {
  return vdc !== null && view.backupStores.get(storeId)?.vdcs.includes(vdc) === true ? vdc : null;
}

/** All tenants may copy a public file, so only a cluster-wide role may change one. */
function getVolumeScope(view: View, volumeId: string): Scope {
  const volume = view.volumes.get(volumeId);
  return volume === undefined || isUnowned(volume) ? null : volume.vdc;
}

/** A rollback replaces its volume's file, and keeps the old one in a snapshot. */
function listRollbackScopes({ snapshotId }: Command<"snapshot.rollback">, view: View): Scope[] {
  const snapshot = view.snapshots.get(snapshotId);
  const volume = snapshot?.kind === "volume" && view.volumes.has(snapshot.source.id) ? [getVolumeScope(view, snapshot.source.id)] : [];
  return [getSnapshotScope(view, snapshotId), ...volume];
}

/** An update that moves a resource to another vdc needs permission in both. */
function listResourceVdcs(command: Command<"resource.create" | "resource.set" | "resource.delete">, view: View): Scope[] {
  const kind = findKind(command.kind);
  // The resource service only ever names the caller's own rows.
  if (kind?.scope === "owner") return [];
  if (kind === undefined) return [null];
  const key = "key" in command ? command.key : resourceKey(kind, command.spec);
  // A creation never touches a namesake, and must not tell whose that is.
  const stored = (command.type === "resource.create" ? [] : listResources(kind, view)).filter((row) => resourceKey(kind, row) === key);
  return [...stored, ...("spec" in command ? [command.spec] : [])].map((row) => getResourceVdc(kind, row));
}

function listNewVms({ vms }: { vms: readonly { definition: VmDefinition }[] }): VmDefinition[] {
  return vms.map(({ definition }) => definition);
}

/** The disks are copied again, and the source name may belong to another tenant by now. */
function listReplacedDisks({ vmId, targets }: Command<"vm.replace-disks">, view: View): VmDefinition[] {
  const definition = view.vms.get(vmId)?.definition;
  if (definition === undefined) return [];
  const disks = definition.disks.filter(({ target }) => targets.includes(target));
  return [{ ...addedByChange(view, { vmId, definition }), disks }];
}

/** An admin may have taken something away from the VM since. The applier checks the sources of own disks and CDs. */
function listRolledBack({ snapshotId }: Command<"snapshot.rollback">, view: View): VmDefinition[] {
  const { config = null, source } = view.snapshots.get(snapshotId) ?? {};
  if (config === null || source === undefined) return [];
  const disks = config.definition.disks.filter((disk) => !isOwnDisk(disk) && disk.device !== "cdrom");
  return [addedByChange(view, { vmId: source.id, definition: { ...config.definition, disks } })];
}

function listRestored({ into, config }: Command<"restore.start">, view: View): VmDefinition[] {
  if (into.kind === "volume" || (into.kind === "vm" && into.targets !== undefined)) return [];
  // Own disks come from the backup, and not from their sources.
  const definition = { ...config.definition, disks: config.definition.disks.filter((disk) => !isOwnDisk(disk)) };
  return [addedByChange(view, { vmId: into.vmId, definition })];
}

function listScheduledRoles({ kind, spec }: { kind: string; spec: unknown }, view: View): VmDefinition[] {
  const schedule = spec as ScheduleSpec;
  if (kind !== "schedule" || schedule.paused) return [];
  return listGrownRoles(findScheduledService(view, schedule), { [schedule.role]: schedule.count });
}

/** Scaling a role without a range raises its maximum, which is like cloning a member. */
function listGrownRoles(service: Service | undefined, counts: Record<string, number>): VmDefinition[] {
  return (service?.roles ?? []).flatMap(({ name, max, hasNoRange, definition }) =>
    hasNoRange && (counts[name] ?? 0) > max ? definition : [],
  );
}

/** What the change adds to the VM. Its existing parts were authorized when they were added. */
function addedByChange(view: View, change: { vmId: string; definition: VmDefinition }): VmDefinition {
  const vm = view.vms.get(change.vmId);
  const present = vm === undefined ? [] : listDefinitions(vm).map(withoutSourceIds);
  const definition = withoutSourceIds(change.definition);
  const { target, targetImage, ...rest } = definition;
  const { replicaNode, ...ha } = definition.ha;
  const isSameTarget = present.some((has) => has.target === target && has.targetImage === targetImage);
  const { boot } = definition;
  const hasBootFiles = present.some((has) => has.boot?.kernel === boot?.kernel && has.boot?.initrd === boot?.initrd);
  const isReadAlready = (disk: DiskDefinition): boolean =>
    present.some(({ disks }) => disks.some((has) => isSameReadOnlyLocalFile(view, has, disk)));
  return {
    ...(isSameTarget ? rest : definition),
    ha: {
      ...(present.some((has) => has.ha.replicaNode === replicaNode) ? ha : definition.ha),
      priority: present.some((has) => has.ha.priority >= ha.priority) ? 0 : ha.priority,
    },
    boot: hasBootFiles ? null : boot,
    disks: definition.disks
      .filter((disk) => !present.some(({ disks }) => disks.some((has) => isDeepEqual(has, disk) || isSameCopy(has, disk))))
      .map((disk) => (isReadAlready(disk) ? { ...disk, source: "" } : disk)),
    nics: definition.nics.filter((nic) => !present.some(({ nics }) => nics.some((has) => isDeepEqual(has, nic)))),
  };
}

/** A tenant may tune such a disk, although they could not add it. */
function isSameReadOnlyLocalFile(view: View, a: DiskDefinition, b: DiskDefinition): boolean {
  const isLocal = (disk: DiskDefinition): boolean => disk.readonly && isLocalPool(view, findInPlaceFile(disk)?.pool ?? "");
  return a.source === b.source && a.format === b.format && isLocal(a) && isLocal(b);
}

/** A disk can be resized or tuned after its image or template has been deleted. */
function isSameCopy(a: DiskDefinition, b: DiskDefinition): boolean {
  return (
    a.volumeId !== undefined &&
    a.volumeId === b.volumeId &&
    a.target === b.target &&
    a.source === b.source &&
    a.clone &&
    b.clone &&
    (b.save ?? a.save) === a.save
  );
}
