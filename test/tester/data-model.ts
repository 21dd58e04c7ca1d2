/**
 * What every disk, snapshot and backup must hold. The model knows nothing about files, nodes, generations or jobs. It has three rules:
 *
 * 1. A disk holds what its guest wrote last.
 * 2. A copy holds what its source held at some instant while the copy was being made.
 * 3. Data goes away only if somebody asked for that, or after its time in the trash.
 */
import { isNvram, listNvramDisks } from "../../src/model/volume/nvram.ts";
import { isOmittedDisk, isOwnDisk } from "../../src/model/volume/own-disk.ts";
import { diskVolumeId, findOwnerId, isInternalVolume, type Volume, volumeNodeId, volumeReference } from "../../src/model/volume/volume.ts";
import type { DiskDefinition } from "../../src/model/vm/vm.ts";
import type { View } from "../../src/model/view.ts";
import type { JobParams } from "../../src/model/task/worker-jobs.ts";
import type { Command, Envelope } from "../../src/state/commands.ts";
import { isExcused } from "./excuses.ts";
import type { Accepted, Watcher } from "./state.ts";
import { DISK_FILE } from "./testbed.ts";
import { getOriginalId, isCopy } from "../../src/model/backup/backup.ts";

/** A disk's words, such as `0:w17 2:w9`. Empty for a blank disk. */
export type Content = string;
/** A disk holds one of these. Undefined: anything. */
type Expected = ReadonlySet<Content> | undefined;
/** By target. A lone volume has the empty one. */
type Disks<T> = Map<string, T>;

const IMPORTED: Expected = new Set([`0:${DISK_FILE.word}`]);

interface Copy {
  readSource(): Disks<Expected>;
  /** Everything that the source has held since the copy was requested. */
  seen: Disks<Expected>;
  /** The VM was stopped then, so what its guest writes after a later start must not be in the copy. */
  isOfStoppedVm: boolean;
  /** The disks that had data when the copy was requested. */
  required: string[];
  /** Returns the targets that it has copied. Null if it has failed or they are unknown, and undefined while it is in progress. */
  finish(seen: Disks<Expected>): string[] | null | undefined;
}

export function toContent(blocks: ReadonlyMap<number, string>): Content {
  return [...blocks]
    .flatMap(([block, word]) => (word === "" ? [] : `${block}:${word}`))
    .toSorted()
    .join(" ");
}

function unite(a: Expected, b: Expected): Expected {
  return a && b && new Set([...a, ...b]);
}

export class DataModel {
  readonly #view: View;
  readonly #fail: (violation: string) => void;
  /** By volume ID. */
  readonly #expected = new Map<string, Expected>();
  /** What each volume has held since its replica's last sync, which is what the next one may copy. */
  readonly #sinceSync = new Map<string, Expected>();
  /** What its replica holds. */
  readonly #replicas = new Map<string, Expected>();
  /** The volumes in the last sync, by the VM's id. */
  readonly #syncedIds = new Map<string, string[]>();
  readonly #backups = new Map<string, Disks<Expected>>();
  /** The volumes that each backup's VM had when the backup began or ended. */
  readonly #backedUpVolumes = new Map<string, string[]>();
  readonly #copies = new Set<Copy>();
  /** A user has said that their data is gone. Until a guest writes again, it may or may not be. */
  readonly #givenUp = new Set<string>();
  /** Volumes that have not been seen with their first content yet. A disk gets its image only when its VM first starts. */
  readonly #uncreated = new Set<string>();
  readonly #mayBeDeleted = new Set<string>();
  /** Disks that a rollback or restore removes, and whose loss a user has accepted. */
  readonly #droppedWithConsent = new Set<string>();
  /** The volumes whose files a fault has deleted. A rollback or restore that removes one has nothing to put into the trash. */
  readonly destroyed = new Set<string>();
  /** The state may be older than the disks, so its rows say nothing about them (procedures/review.ts). */
  isRewound = false;

  constructor(view: View, fail: (violation: string) => void) {
    this.#view = view;
    this.#fail = fail;
  }

  /** The review has checked that the volumes that had to come back are there. */
  endRewind(): void {
    this.isRewound = false;
    for (const id of this.#expected.keys()) if (!id.endsWith("-tpm") && !this.#view.volumes.has(id)) this.#expected.delete(id);
  }

  /** Judges what a volume was found to hold. If the model could not know that, it does from now on. */
  check(volumeId: string, found: Content, where: string): void {
    const volume = this.#view.volumes.get(volumeId);
    if (isExcused("former replica before its merge", volume?.unmergedSync !== undefined && volume.vmId === null)) return;
    const expected = this.#expected.get(volumeId);
    this.#uncreated.delete(volumeId);
    if (expected?.has(found) === false) this.#fail(`wrong data: ${where} holds [${found}] instead of [${[...expected].join("] or [")}]`);
    if (expected?.size !== 1 && !this.#givenUp.has(volumeId)) this.#set(volumeId, new Set([found]));
  }

  /** True if it must hold more than zeros. */
  hasData(volumeId: string): boolean {
    return this.#expected.get(volumeId)?.has("") === false && !this.#uncreated.has(volumeId);
  }

  /** A disk of the VM that has data, and whose volume the backup cannot contain. */
  findDiskNotIn(backupId: string, vmId: string): string | undefined {
    const contained = this.#backedUpVolumes.get(getOriginalId(backupId));
    const disks = [...listBackedUpVolumes(this.#view, vmId)].filter(([target, id]) => !isNvram({ target }) && this.hasData(id));
    return disks.find(([, id]) => contained?.includes(id) === false)?.[0];
  }

  /** Until the write has been acknowledged, the disk may or may not hold it. */
  beginWrite(volumeId: string, content: Content): void {
    this.#set(volumeId, unite(this.#expected.get(volumeId), new Set([content])));
    for (const copy of this.#copies) if (!copy.isOfStoppedVm) this.#observe(copy);
  }

  recordWrite(volumeId: string, content: Content): void {
    this.#givenUp.delete(volumeId);
    this.#set(volumeId, new Set([content]));
    const volume = this.#view.volumes.get(volumeId);
    if (volume?.vmId === null) this.#forgetFile(volumeReference(volume), volumeId);
    for (const copy of this.#copies) if (!copy.isOfStoppedVm) this.#observe(copy);
  }

  /** A named file has changed. That concerns its other rows, and the disks that have yet to copy it. simulated/file-uses.ts judges those. */
  #forgetFile(reference: string, exceptId?: string): void {
    for (const volume of this.#view.volumes.values()) {
      const isUncreatedCopy = volume.source === reference && this.#uncreated.has(volume.id);
      if (volume.id !== exceptId && (volumeReference(volume) === reference || isUncreatedCopy)) this.#set(volume.id, undefined);
    }
  }

  /** The target of a `save` holds the old or the new data until the job has ended. */
  #followSaves({ changes }: Accepted): void {
    for (const { table, row } of changes)
      for (const { name, state, params } of table === "tasks" ? (row?.jobs ?? []) : []) {
        if (name !== "save-disk") continue;
        const { to } = params as JobParams<"save-disk">;
        const targets = [...this.#view.volumes.values()].filter((volume) => volumeReference(volume) === to);
        if (state === "sent") for (const { id } of targets) this.#giveUp(id);
        this.#forgetFile(to);
      }
  }

  #giveUp(volumeId: string): void {
    this.#givenUp.add(volumeId);
    this.#set(volumeId, undefined);
    // By rule 2, a copy that is being made may hold what is left, even if its VM is stopped.
    for (const { readSource, seen } of this.#copies)
      for (const [target, now] of readSource()) if (now === undefined && seen.has(target)) seen.set(target, undefined);
  }

  readonly watch: Watcher = (envelope) => {
    if (this.isRewound && envelope.command.type === "recovery.finish") return;
    const startCopy = this.#describeCopy(envelope.command);
    const requested = this.#listRequestedDeletions(envelope);
    const dropped = this.#listDisksDroppedWithConsent(envelope);
    const replicated = this.#listAbandonedReplicas(envelope);
    const takeOvers = this.#listTakeOvers();
    for (const volume of this.#view.volumes.values()) if (this.#isDisposable(volume)) requested.push(volume.id);
    return (accepted) => {
      for (const target of replicated) this.#fail(`data loss: disk ${target} was given up without consent, although a replica has it`);
      for (const id of dropped) this.#droppedWithConsent.add(id);
      this.#mayBeDeleted.clear();
      for (const id of requested) this.#mayBeDeleted.add(id);
      this.#followRows(envelope, accepted);
      for (const { originalId, copyId } of takeOvers)
        if (this.#view.volumes.get(copyId)?.role.kind === "disk") this.#create(copyId, this.#expected.get(originalId));
      startCopy?.(accepted.result);
      this.#followCommand(envelope, accepted);
      this.#followSaves(accepted);
      for (const copy of this.#copies) {
        if (!copy.isOfStoppedVm) this.#observe(copy);
        const copied = copy.finish(copy.seen);
        if (copied !== undefined) this.#copies.delete(copy);
        const omitted = copy.required.find((target) => copied?.includes(target) === false && copy.readSource().has(target));
        if (omitted !== undefined) this.#fail(`data loss: a copy that ended with ${envelope.command.type} lacks disk ${omitted}`);
      }
      if (!this.isRewound) this.#checkDeletions(envelope.command);
    };
  };

  // Rule 2.

  /** Returns a function that starts to follow the copy that the command requests, if it does. */
  #describeCopy(command: Command): ((result: Accepted["result"]) => void) | null {
    const onTaskEnd =
      (readSource: Copy["readSource"], listTargets: (ids: string[]) => Disks<string>, isOfStoppedVm = false) =>
      ({ ids, taskIds: [taskId = ""] }: Accepted["result"]): void =>
        this.#follow(readSource, isOfStoppedVm, (seen) => {
          const task = this.#view.tasks.get(taskId);
          if (task?.state !== "done") return task?.endedAtMs === null ? undefined : null;
          const targets = listTargets(ids);
          for (const [target, id] of targets) if (seen.has(target)) this.#create(id, seen.get(target));
          return targets.size === 0 ? null : [...targets.keys()];
        });
    const lone = ([id = ""]: readonly string[]): Disks<string> => new Map([["", id]]);
    const readSnapshot = (id: string, only?: string): Copy["readSource"] => {
      const disks = this.#view.snapshots.get(id)?.disks ?? [];
      const chosen = only === undefined ? disks : disks.filter(({ target }, i) => (only === "" ? i === 0 : target === only));
      return () => this.#read(new Map(chosen.map(({ target, volumeId }) => [only === undefined ? target : "", volumeId])));
    };
    switch (command.type) {
      case "volume.clone":
        return onTaskEnd(() => this.#read(lone([command.volumeId])), lone);
      case "snapshot.copy":
        return onTaskEnd(readSnapshot(command.snapshotId, command.target ?? ""), lone);
      case "snapshot.rollback": {
        const { kind, source } = this.#view.snapshots.get(command.snapshotId) ?? { source: { id: "" } };
        return onTaskEnd(readSnapshot(command.snapshotId), () => (kind === "vm" ? this.#listDisks(source.id) : lone([source.id])));
      }
      case "vm.clone": {
        const { kind, id } = command.from;
        const readSource = kind === "vm" ? () => this.#read(this.#listDisks(id)) : readSnapshot(id);
        return onTaskEnd(readSource, () => this.#listDisks(command.vms[0]!.id), this.#isStopped(id));
      }
      case "vm.import": {
        const { id, definition } = command.vms[0]!;
        return onTaskEnd(
          () => new Map(definition.disks.map(({ target }) => [target, IMPORTED])),
          () => this.#listDisks(id),
        );
      }
      case "restore.start": {
        const { into, disks, backupId } = command;
        const read = (target: string): Expected => this.#backups.get(getOriginalId(backupId))?.get(target);
        if (into.kind === "volume") return onTaskEnd(() => new Map([["", read(into.target)]]), lone);
        const vm = this.#view.vms.get(into.vmId);
        const kept = (vm?.nextDefinition ?? vm?.definition)?.disks.filter(isExcluded).map(({ target }) => target) ?? [];
        const stored = [...disks.map(({ target }) => target), ...(this.#backups.get(getOriginalId(backupId))?.keys() ?? [])];
        const targets = (into.kind === "vm" ? into.targets : undefined) ?? stored.filter((target) => !kept.includes(target));
        const listRestored = (): Disks<string> => {
          const now = this.#listDisks(into.vmId);
          // A disk that comes back may get a new volume, whose data the backup has too.
          this.#backedUpVolumes.get(getOriginalId(backupId))?.push(...disks.flatMap(({ target }) => now.get(target) ?? []));
          return now;
        };
        return onTaskEnd(() => new Map(targets.map((target) => [target, read(target)])), listRestored);
      }
      default:
        return null;
    }
  }

  /** The files that are used in place, and are being copied. When a copy becomes the disk, both hold what the guest wrote last. */
  #listTakeOvers(): { originalId: string; copyId: string }[] {
    return [...this.#view.vms.values()].flatMap(({ id, diskMove }) =>
      (diskMove?.copies ?? []).flatMap(({ target, copyId }) =>
        this.#listDisks(id).has(target) ? [] : { originalId: listGuestVolumes(this.#view, id).get(target) ?? "", copyId },
      ),
    );
  }

  /** Snapshots and backups are followed by their rows, because schedules create them too. */
  #followRows({ atMs }: Envelope, { changes }: Accepted): void {
    for (const { table, row } of changes) {
      if ((table !== "volumes" && table !== "snapshots" && table !== "tasks") || row?.createdAtMs !== atMs) continue;
      if (table === "volumes" && !this.#expected.has(row.id)) this.#addVolume(row);
      if (table === "snapshots" && row.inTrash === true)
        for (const { volumeId, sourceVolumeId } of row.disks) {
          this.#set(volumeId, this.#expected.get(sourceVolumeId));
          this.#mayBeDeleted.add(sourceVolumeId);
        }
      if (table === "snapshots" && row.state === "making") this.#followSnapshot(row.id, row.source.id);
      if (table === "tasks" && row.action === "backup") this.#followBackup(row.id, row.object.id);
    }
  }

  #followSnapshot(id: string, sourceId: string): void {
    const listSources = (): Disks<string> => (this.#view.vms.has(sourceId) ? this.#listDisks(sourceId) : new Map([["", sourceId]]));
    this.#follow(
      () => this.#read(listSources()),
      this.#isStopped(sourceId, 1),
      (seen) => {
        const snapshot = this.#view.snapshots.get(id);
        if (snapshot?.state !== "ready") return snapshot?.state === "making" ? undefined : null;
        for (const { target, volumeId } of snapshot.disks) this.#create(volumeId, seen.get(target));
        // Each VM from a template gets its own TPM.
        return [...snapshot.disks.map(({ target }) => target), ...(snapshot.kind === "template" ? ["tpm"] : [])];
      },
    );
  }

  #followBackup(taskId: string, vmId: string): void {
    const listBackups = (): string[] => [...(this.#view.vmBackupsByVm.get(vmId) ?? [])].filter((id) => !isCopy({ id }));
    let earlier = listBackups();
    const listDisks = (): Disks<string> => listBackedUpVolumes(this.#view, vmId);
    const requested = listDisks();
    this.#follow(
      () => this.#read(listDisks()),
      false,
      (seen) => {
        const task = this.#view.tasks.get(taskId);
        const id = listBackups().find((one) => !earlier.includes(one));
        earlier = listBackups();
        if (task?.state !== "done" || id === undefined) return task?.endedAtMs === null ? undefined : null;
        for (const [target, held] of seen)
          if (isExcused("disk that changed during a backup", !requested.has(target) || !listDisks().has(target)))
            seen.set(target, unite(held, new Set([""])));
        this.#backups.set(id, seen);
        this.#backedUpVolumes.set(id, [...requested.values(), ...listDisks().values()]);
        // Only a restore shows which disks it has.
        return null;
      },
    );
  }

  #follow(readSource: Copy["readSource"], isOfStoppedVm: boolean, finish: Copy["finish"]): void {
    const seen = readSource();
    const required = [...seen].flatMap(([target, expected]) => (expected?.has("") === false ? target : []));
    this.#copies.add({ readSource, seen, required, isOfStoppedVm, finish });
  }

  #observe({ readSource, seen }: Copy): void {
    for (const [target, now] of readSource()) {
      const before = seen.has(target) ? seen.get(target) : now;
      seen.set(target, unite(before, now));
    }
  }

  /** A new disk is blank, or a copy of its image. The others are set when their copy ends. */
  #addVolume(volume: Volume): void {
    const { id, source, state } = volume;
    const image = [...this.#view.volumes.values()].find((other) => other.image !== undefined && volumeReference(other) === source);
    const isBlank = source === "" && state === "planned" && !isInternalVolume(volume);
    if (state !== "ready") this.#uncreated.add(id);
    if (typeof source === "string" && source.endsWith(DISK_FILE.path)) this.#set(id, IMPORTED);
    else this.#set(id, isBlank ? new Set([""]) : image && this.#expected.get(image.id));
  }

  #followCommand({ command, acceptedLosses = [] }: Envelope, { changes }: Accepted): void {
    if (command.type === "node.delete" && acceptedLosses.length > 0) {
      // A snapshot is given up as a whole, including its parts in shared pools.
      const getWhole = (volume: Volume): string => findOwnerId(volume, "snapshot") ?? volume.id;
      const volumes = [...this.#view.volumes.values()];
      const lost = new Set(volumes.filter((volume) => volumeNodeId(this.#view, volume) === command.nodeId).map(getWhole));
      for (const volume of volumes) if (lost.has(getWhole(volume))) this.#giveUp(volume.id);
    }
    if (command.type === "vm.replace-disks")
      for (const [target, id] of this.#listDisks(command.vmId)) if (command.targets.includes(target)) this.#giveUp(id);
    if (command.type === "restore.resume" && command.skipDamaged === true)
      for (const id of this.#listDisks(command.vmId).values()) this.#giveUp(id);
    if (command.type === "replica.assign" || (command.type === "replica.report" && command.synced !== undefined)) this.#followSync(command);
    if (command.type === "volume.attach" && command.insteadOf !== undefined)
      this.#swap(command.volumeId, this.#listDisks(command.vmId).get(command.insteadOf)!);
    if (command.type === "replica.promote") this.#followFailover(command.vmId, changes);
  }

  #swap(a: string, b: string): void {
    const ofA = this.#expected.get(a);
    const ofB = this.#expected.get(b);
    this.#create(a, ofB);
    this.#create(b, ofA);
  }

  #followSync({ type, vmId }: Command<"replica.assign" | "replica.report">): void {
    const { disks = [], isCurrent } = this.#view.diskReplicas.get(vmId)?.point ?? {};
    if (type === "replica.report") {
      const syncedIds = disks.map(({ sourceId }) => sourceId);
      const keptIds = [...syncedIds, ...this.#listDisks(vmId).values()];
      // A disk that has left the VM loses its replica at the next sync. It has none if a rollback brings it back.
      for (const id of this.#syncedIds.get(vmId) ?? []) if (!keptIds.includes(id)) this.#replicas.delete(id);
      this.#syncedIds.set(vmId, syncedIds);
      for (const id of syncedIds) this.#replicas.set(id, (isCurrent ? this.#expected : this.#sinceSync).get(id));
    }
    for (const id of this.#listDisks(vmId).values()) this.#sinceSync.set(id, this.#expected.get(id));
  }

  /** The old files go to the trash. A disk without a replica starts empty, or from its image. */
  #followFailover(vmId: string, changes: Accepted["changes"]): void {
    for (const [target, id] of this.#listDisks(vmId)) {
      const old = changes.find(({ table, row }) => table === "volumes" && row?.name?.endsWith(`-${target}-before-failover`));
      if (old === undefined && this.#view.pools.get(this.#view.poolIdByName.get(this.#view.volumes.get(id)?.pool ?? "")!)?.shared) continue;
      if (old !== undefined) this.#create(old.key, this.#expected.get(id));
      this.#set(id, this.#replicas.get(id));
      this.#replicas.delete(id);
    }
  }

  // Rule 3.

  #listRequestedDeletions({ command, actor }: Envelope): string[] {
    const listVolumes = (isMeant: (volume: Volume) => boolean): string[] =>
      [...this.#view.volumes.values()].filter(isMeant).map(({ id }) => id);
    if (command.type === "volume.delete" && actor.startsWith("user:")) return [command.volumeId];
    if (command.type === "snapshot.delete") return listVolumes((volume) => findOwnerId(volume, "snapshot") === command.snapshotId);
    if (command.type === "image.delete") return listVolumes(({ image }) => image === command.name);
    if (command.type === "service.step" && command.step.kind === "purge") {
      const { vmIds } = command.step;
      return listVolumes(({ vmId, role }) => vmIds.includes(vmId ?? "") && role.kind !== "standalone");
    }
    if (command.type === "vm.desire" && command.action === "delete")
      return listVolumes(({ vmId, role }) => vmId === command.vmId && role.kind !== "standalone");
    return [];
  }

  #listDisksDroppedWithConsent({ command, acceptedLosses = [] }: Envelope): string[] {
    const mayGo = (id: string): boolean =>
      acceptedLosses.length > 0 || isExcused("lost disk that a rollback drops", this.destroyed.has(id));
    const listOthers = (vmId: string, kept: readonly { target: string }[]): string[] =>
      [...this.#listDisks(vmId)].flatMap(([target, id]) => (kept.some((disk) => disk.target === target) || !mayGo(id) ? [] : id));
    if (command.type === "restore.start" && command.into.kind === "vm") return listOthers(command.into.vmId, command.disks);
    const snapshot = command.type === "snapshot.rollback" ? this.#view.snapshots.get(command.snapshotId) : undefined;
    return snapshot?.kind === "vm" ? listOthers(snapshot.source.id, snapshot.disks) : [];
  }

  /** Whoever replaces a lost disk has given up that disk. They have not given up a copy that they may not know of. */
  #listAbandonedReplicas({ command, acceptedLosses = [] }: Envelope): string[] {
    if (command.type !== "vm.replace-disks" || acceptedLosses.length > 0) return [];
    const disks = this.#view.diskReplicas.get(command.vmId)?.point?.disks ?? [];
    return disks.flatMap(({ target, sourceId }) => (command.targets.includes(target) && this.hasData(sourceId) ? target : []));
  }

  #isDisposable({ id, removed, vmId, role, image, imageId, copy }: Volume): boolean {
    const isTwin = (other: Volume): boolean => other.id !== id && other.imageId === imageId && other.state === "ready";
    // Another node has the same image.
    if (copy === true && this.#view.volumes.values().some(isTwin)) return true;
    // Only its row goes away (foreign-disks.ts).
    if (role.kind === "in-place") return true;
    const { vms, trash, snapshots } = this.#view;
    const vm = vms.get(vmId ?? "");
    const snapshot = snapshots.get(role.kind === "snapshot" ? role.ownerId : "");
    if (removed !== undefined || snapshot?.inTrash === true || snapshot?.createdBy.startsWith("schedule") === true) return true;
    // The disks of a template that a user has deleted stay for as long as something is reading them.
    if (role.kind === "snapshot" && image !== undefined && snapshot === undefined) return true;
    const isGivenUp = (vm?.desired.deleted === true && vm.desired.keepDisks !== true) || vm?.restoreTest !== undefined;
    return role.kind !== "standalone" && (isGivenUp || trash.has(vmId ?? ""));
  }

  #checkDeletions(command: Command): void {
    for (const id of this.#expected.keys()) {
      // TPM state has no row of its own, and goes with its VM.
      if (id.endsWith("-tpm") || (this.#view.volumes.get(id)?.state ?? "deleting") !== "deleting") continue;
      if (this.hasData(id) && !this.#mayBeDeleted.has(id) && !this.#droppedWithConsent.has(id))
        this.#fail(`data loss: ${command.type} deleted volume ${id}, which nobody had asked for`);
      this.#expected.delete(id);
    }
  }

  #create(volumeId: string, expected: Expected): void {
    this.#uncreated.delete(volumeId);
    this.#set(volumeId, expected);
  }

  #set(volumeId: string, expected: Expected): void {
    this.#expected.set(volumeId, expected);
    this.#sinceSync.set(volumeId, this.#sinceSync.has(volumeId) ? unite(this.#sinceSync.get(volumeId), expected) : expected);
  }

  #read(disks: Disks<string>): Disks<Expected> {
    return new Map([...disks].map(([target, id]) => [target, this.#expected.get(id)]));
  }

  #listDisks(vmId: string): Disks<string> {
    return listVmVolumes(this.#view, vmId);
  }

  /** @param ownTasks how many of the VM's tasks belong to the copy itself */
  #isStopped(vmId: string, ownTasks = 0): boolean {
    const { vms, tasks } = this.#view;
    const open = [...tasks.values()].filter(({ object, endedAtMs }) => object.id === vmId && endedAtMs === null);
    return vms.get(vmId)?.state === "stopped" && vms.get(vmId)?.desired.power === "off" && open.length <= ownTasks;
  }
}

/** The IDs of a VM's own volumes by target, including its TPM state. */
export function listVmVolumes({ vms }: View, vmId: string): Disks<string> {
  const definition = vms.get(vmId)?.definition;
  const disks = definition === undefined ? [] : [...definition.disks.filter(isOwnDisk), ...listNvramDisks(definition)];
  return new Map(disks.map((disk) => [disk.target, diskVolumeId(vmId, disk)]));
}

/** Also those that it uses in place, which no snapshot contains. */
export function listGuestVolumes(view: View, vmId: string): Disks<string> {
  const volumes = listVmVolumes(view, vmId);
  const vm = view.vms.get(vmId);
  for (const disk of vm?.definition.disks.filter(isOmittedDisk) ?? []) {
    // Each node of a local pool may have a file with that name.
    const nodeId = vm!.claim?.nodeId ?? vm!.homeNodeId;
    const rows = [...view.volumes.values()].filter((row) => volumeReference(row) === disk.source && (row.nodeId ?? nodeId) === nodeId);
    const row = rows.find(({ id }) => id === diskVolumeId(vmId, disk)) ?? rows.at(-1);
    if (row !== undefined) volumes.set(disk.target, row.id);
  }
  return volumes;
}

/** Those that a backup must contain. */
export function listBackedUpVolumes(view: View, vmId: string): Disks<string> {
  const excluded = view.vms.get(vmId)?.definition.disks.filter(isExcluded) ?? [];
  return new Map([...listGuestVolumes(view, vmId)].filter(([target]) => excluded.every((disk) => disk.target !== target)));
}

function isExcluded({ backup, shareable }: DiskDefinition): boolean {
  return shareable === true ? backup !== true : backup === false;
}

/** The volumes whose files should hold what the model says, now. */
export function listIdleVolumes({ volumes, vms }: View): Volume[] {
  return [...volumes.values()].filter((volume) => {
    const { state, role, backing, vmId } = volume;
    const isCopy = role.kind === "copy" || backing !== undefined || (isInternalVolume(volume) && role.kind !== "snapshot");
    // While its VM has a claim, the newest data may be in a file that the state has not heard of yet.
    const vm =
      vms.get(vmId ?? "") ??
      [...vms.values()].find(({ definition }) =>
        definition.disks.some((disk) => isOmittedDisk(disk) && disk.source === volumeReference(volume)),
      );
    return state === "ready" && !isCopy && !vm?.claim && !vm?.diskMove && !vm?.desired.deleted;
  });
}
