/**
 * Plans how the state takes newer records over. A VM or snapshot forms a group with its volumes, and a group is taken over whole or not at all.
 * The plan is drafted for all groups. Those that would leave the state inconsistent drop out, and it is drafted again, until none does. Pure.
 */
import { GENERATIONS_PER_CLUSTER_GENERATION, isGrantedBeforeRecovery, passGeneration } from "../cluster/cluster.ts";
import { nodeName } from "../node/name.ts";
import type { Snapshot, VmConfig } from "../snapshot/snapshot.ts";
import type { View } from "../view.ts";
import { DEFAULT_VDC, listDefinitions, type Vm, type VmDefinition } from "../vm/vm.ts";
import { isLocalPool } from "../volume/disk-transfer.ts";
import { recoveredVolumeName } from "../volume/newer-data.ts";
import { isOwnDisk } from "../volume/own-disk.ts";
import { getSourceId } from "../volume/sources.ts";
import { diskVolumeId, holdsName, isInternalVolume, type Volume, volumeName, volumeNodeId, volumeReference } from "../volume/volume.ts";
import { type Adaptation, adaptDefinition, listAttachedIds } from "./adapt-definition.ts";
import { listAspects, listOpenDifferences, type NewerRecord } from "./compare.ts";
import { deriveRecord } from "./derive.ts";
import { listWrittenVolumeIds, mayHaveRunElsewhere } from "./holds.ts";
import { findVmOrTrashed, listUnsearchedPlaces } from "./places.ts";
import {
  parseRecordName,
  type PoolRecord,
  type SnapshotRecord,
  type Stamp,
  toRecordName,
  type VmRecord,
  type VolumeRecord,
} from "./records.ts";
import type { Absence } from "./review.ts";
import { getVdcName } from "../access/vdc.ts";
import { findAnyBackup } from "../backup/backup.ts";

export interface TakeOverRequest {
  /** Differences that were reported after this revision are left alone, because the admin has not seen them. */
  seenAt: number;
  /** Records whose definitions are invalid. Only the API can check that. */
  invalid: { name: string; reason: string }[];
  /** Records whose libvirt XML or machine layout is unsafe. */
  unsafeHardware: string[];
  /** The records that the admin declines. */
  skipped: string[];
  /** Gives up whatever cannot be taken over, instead of leaving it for later. */
  discard: boolean;
}

export interface PlannedVm {
  record: VmRecord;
  config: VmConfig;
  nextDefinition: VmDefinition | undefined;
  power: VmRecord["power"];
  homeNodeId: string | null;
  /** Above every generation that has left a mark in the pools. */
  generation: number;
  isFromOtherCluster: boolean;
}

export interface TakeOverPlan {
  vdcs: { id: string | undefined; name: string }[];
  volumes: Volume[];
  vms: PlannedVm[];
  snapshots: Snapshot[];
  /** What was deleted since. */
  removedVolumeIds: string[];
  removedVmIds: string[];
  /** Nothing confirms that they should run, and on these disks. */
  stoppedVmIds: string[];
  /** By record: what its subject arrives without, as noun phrases. */
  lacks: Map<string, string[]>;
  /** The declined records, with the rest of their groups. */
  skipped: Set<string>;
  /** By record: why it cannot be taken over. */
  obstacles: Map<string, string>;
}

interface Now {
  atMs: number;
  revision: number;
}

const OMISSION_NAMES: Readonly<Record<VmRecord["omissions"][number], string>> = {
  "user-data": "its user data",
  password: "its initial password",
  files: "its cloud-init files",
  service: "its service",
};

const KEEP_BOTH = "keep that with `--skip`, and register the other file with `roost doctor --fix`";

export function planTakeOver(view: View, request: TakeOverRequest, now: Now): TakeOverPlan {
  const open = listOpenDifferences(view).filter(({ revision }) => revision <= request.seenAt);
  const newer = open.filter((one) => one.is === "newer");
  const absences = new Map(open.flatMap((one) => (one.is === "missing" ? [[one.name, one.absence] as const] : [])));
  const refusals = new Map<string, string>();
  for (const { name, reason } of request.invalid) {
    const row = view.differences.get(name);
    if (row?.is === "newer") refusals.set(toGroup(row.stored.record), `its record is invalid (${reason})`);
  }
  const skipped = new Set(newer.flatMap(({ name, stored }) => (request.skipped.includes(name) ? toGroup(stored.record) : [])));
  for (const group of skipped) refusals.set(group, "");
  for (;;) {
    const [active, refused] = [false, true].map((is) => newer.filter(({ stored }) => refusals.has(toGroup(stored.record)) === is));
    const draft = new Draft(view, request, now, active!, absences);
    const groups = new Set(active!.map(({ stored }) => toGroup(stored.record)));
    const fresh = [...draft.refusals].filter(([group]) => groups.has(group));
    for (const [group, reason] of fresh) refusals.set(group, reason);
    if (fresh.length > 0) continue;
    const { true: declined = [], false: blocked = [] } = Object.groupBy(refused!, ({ stored }) => `${skipped.has(toGroup(stored.record))}`);
    return {
      ...draft.plan,
      skipped: new Set(declined.map(({ name }) => name)),
      obstacles: new Map(blocked.map(({ name, stored }) => [name, refusals.get(toGroup(stored.record))!])),
    };
  }
}

function toGroup(record: PoolRecord): string {
  if (record.kind === "volume" && record.vmId !== null) return toRecordName({ kind: "vm", id: record.vmId });
  if (record.kind === "volume" && record.role.kind === "snapshot") return toRecordName({ kind: "snapshot", id: record.role.ownerId });
  return toRecordName(record);
}

function chooseFreeName(wanted: string, isTaken: (name: string) => boolean): string {
  let name = wanted;
  for (let attempt = 1; isTaken(name); attempt++) name = `${wanted.slice(0, 18)}-recovered${attempt === 1 ? "" : `-${attempt}`}`;
  return name;
}

class Draft {
  readonly plan: Omit<TakeOverPlan, "skipped" | "obstacles"> = {
    vdcs: [],
    volumes: [],
    vms: [],
    snapshots: [],
    removedVolumeIds: [],
    removedVmIds: [],
    stoppedVmIds: [],
    lacks: new Map(),
  };
  /** By group. */
  readonly refusals = new Map<string, string>();
  readonly #view: View;
  readonly #request: TakeOverRequest;
  readonly #now: Now;
  /** By name. */
  readonly #records: ReadonlyMap<string, NewerRecord>;
  readonly #absences: ReadonlyMap<string, Absence>;
  /** All volumes, as they will be. */
  readonly #volumes: Map<string, Volume>;
  readonly #bySourceId = new Map<string, Volume>();
  /** By the ID of their source, or `template`. */
  readonly #snapshotNames = new Map<string, Set<string>>();

  constructor(view: View, request: TakeOverRequest, now: Now, records: readonly NewerRecord[], absences: ReadonlyMap<string, Absence>) {
    this.#view = view;
    this.#request = request;
    this.#now = now;
    this.#records = new Map(records.map((one) => [one.name, one]));
    this.#absences = absences;
    this.#volumes = new Map([...view.volumes].toSorted(([a], [b]) => (a < b ? -1 : 1)));
    for (const [row, record] of this.#list("volume")) this.#volumes.set(record.id, this.#buildVolume(row, record));
    this.#planAbsentVms();
    this.#removeAbsentVolumes();
    for (const volume of this.#volumes.values())
      if (!this.#bySourceId.has(getSourceId(volume))) this.#bySourceId.set(getSourceId(volume), volume);
    for (const id of this.#listAffectedVmIds()) this.#planVm(id);
    for (const { id, kind, source, name } of view.snapshots.values())
      if (this.#find("snapshot", id) === undefined && !this.#hasLeft("snapshot", id))
        this.#snapshotNames.getOrInsert(kind === "template" ? kind : source.id, new Set()).add(name);
    for (const [row, record] of this.#list("snapshot")) this.#planSnapshot(row, record);
    this.#planVolumes();
    this.#resolveVmNames();
  }

  #list<Kind extends PoolRecord["kind"]>(kind: Kind): [NewerRecord, Extract<PoolRecord, { kind: Kind }>][] {
    const rows = [...this.#records.values()].filter(({ stored }) => stored.record.kind === kind);
    return rows.map((row) => [row, row.stored.record as Extract<PoolRecord, { kind: Kind }>]);
  }

  #find(kind: PoolRecord["kind"], id: string): NewerRecord | undefined {
    return this.#records.get(toRecordName({ kind, id }));
  }

  /** True if a pool that keeps records has none of it. */
  #hasLeft(kind: PoolRecord["kind"], id: string): boolean {
    return (this.#absences.get(toRecordName({ kind, id })) ?? "unrecorded") !== "unrecorded";
  }

  /** Another tenant may have had the name in this state, and must not get the data. */
  #chooseVdc({ vdc, vdcId }: PoolRecord, stamp: Stamp | undefined): string {
    if (vdc === DEFAULT_VDC) return vdc;
    const same = [...this.plan.vdcs, ...this.#view.vdcs.values()].find(({ id, name }) =>
      vdcId === undefined ? name === vdc : id === vdcId,
    );
    if (same !== undefined) return same.name;
    // An admin who rebuilds a cluster creates the vdcs again, to give them their networks and users.
    const existing = this.#view.vdcs.get(vdc);
    const isRebuilt =
      stamp?.clusterId !== this.#view.cluster?.id ||
      (existing?.createdRevision ?? 0) > (this.#view.cluster?.lostRevisions?.at(-1)?.before ?? Infinity);
    if (existing !== undefined && isRebuilt) return vdc;
    const name = chooseFreeName(vdc, (one) => this.#view.vdcs.has(one) || this.plan.vdcs.some((other) => other.name === one));
    this.plan.vdcs.push({ id: vdcId, name });
    return name;
  }

  #chooseGeneration(stamp: Stamp | undefined): number {
    const { id, generation } = this.#view.cluster!;
    const isPassed = stamp === undefined || (stamp.clusterId === id && stamp.generation < generation);
    return Math.max(generation * GENERATIONS_PER_CLUSTER_GENERATION, isPassed ? 0 : passGeneration(stamp.generation));
  }

  #buildVolume({ poolId, nodeId, stored }: NewerRecord, record: VolumeRecord): Volume {
    const { kind: _kind, vdcId: _vdcId, isPlanned, hasData, removedFrom, ...fields } = record;
    const before = this.#view.volumes.get(record.id);
    const { atMs, revision } = this.#now;
    const owner = this.#view.vms.get(before?.vmId ?? "");
    if (owner?.claim) this.refusals.set(toGroup(record), this.#describeClaim(owner));
    if (before !== undefined && this.#isWorkedOn(before) && listAspects(this.#view, { poolId, nodeId }, record).includes("location"))
      this.refusals.set(
        toGroup(record),
        `${this.#describeVolume(before)} has been in use with another file since the recovery; ${KEEP_BOTH}`,
      );
    const vdc = this.#chooseVdc(record, stored.stamp);
    const { backupId } = record.backing ?? {};
    const isOwnBackup =
      backupId === before?.backing?.backupId || vdc === DEFAULT_VDC || findAnyBackup(this.#view, backupId ?? "")?.vdc === vdc;
    if (backupId !== undefined && !isOwnBackup)
      this.refusals.set(toGroup(record), `it is being restored from backup ${backupId}, which its vdc does not have`);
    const measured = before?.file === record.file ? before.measured : undefined;
    return {
      ...fields,
      vdc,
      pool: this.#view.pools.get(poolId)?.name ?? "",
      nodeId: record.role.kind === "disk" && record.vmId !== null ? null : nodeId,
      state: isPlanned ? "planned" : "ready",
      source: before?.source ?? "",
      ...(measured !== undefined && { measured }),
      ...(before?.checksum !== undefined && before.file === record.file && { checksum: before.checksum }),
      ...(hasData && { writtenSince: 0 }),
      ...(removedFrom !== undefined && { removed: { vm: removedFrom, atMs } }),
      generation: Math.max(before?.generation ?? 1, this.#chooseGeneration(stored.stamp)),
      createdAtMs: before?.createdAtMs ?? atMs,
      revision,
    };
  }

  /** True if its VM has run since the recovery. Then neither the state's file nor the record's has all the data. */
  #isWorkedOn({ vmId, lastVmId }: Volume): boolean {
    const { history = [] } = findVmOrTrashed(this.#view, vmId ?? lastVmId ?? "") ?? {};
    return history.some(
      ({ state, generation }) => state === "running" && !isGrantedBeforeRecovery(generation, this.#view.cluster!.generation),
    );
  }

  #describeClaim({ definition: { name }, claim }: Vm): string {
    return `VM ${name} may be running on ${nodeName(this.#view, claim!.nodeId)}; stop it first`;
  }

  #locate(volume: Volume): string {
    const nodeId = this.#find("volume", volume.id)?.nodeId ?? volumeNodeId(this.#view, volume);
    return `${volumeReference(volume)} ${isLocalPool(this.#view, volume.pool) ? nodeId : ""}`;
  }

  /** A VM was deleted if its record is gone, and its files are gone or other volumes'. With local disks, it may instead have moved to a node that is down. */
  #planAbsentVms(): void {
    const isAllSearched = listUnsearchedPlaces(this.#view).length === 0;
    const claimed = new Set(this.#list("volume").map(([, { id }]) => this.#locate(this.#volumes.get(id)!)));
    const isGone = (volume: Volume): boolean =>
      this.#absences.get(toRecordName({ kind: "volume", id: volume.id })) === "gone"
        ? !isLocalPool(this.#view, volume.pool) || isAllSearched
        : isAllSearched && this.#hasLeft("volume", volume.id) && claimed.has(this.#locate(volume));
    for (const name of this.#absences.keys()) {
      const { kind, id } = parseRecordName(name)!;
      const vm = findVmOrTrashed(this.#view, kind === "vm" ? id : (this.#view.volumes.get(id)?.vmId ?? ""));
      if (vm === undefined || !this.#hasLeft(kind, id) || this.#find("vm", vm.id) !== undefined) continue;
      const disks = vm.definition.disks.filter(isOwnDisk).flatMap((disk) => this.#volumes.get(diskVolumeId(vm.id, disk)) ?? []);
      const isDeleted =
        kind === "vm" &&
        vm.claim === null &&
        vm.definition.protected !== true &&
        disks.length > 0 &&
        disks.every((one) => one.vmId !== vm.id || isGone(one));
      if (isDeleted) this.plan.removedVmIds.push(vm.id);
      else if (kind === "vm" || listWrittenVolumeIds(vm).includes(id)) this.plan.stoppedVmIds.push(vm.id);
    }
    for (const vm of this.#view.vms.values())
      if (mayHaveRunElsewhere(this.#view, vm) && (this.#view.diskReplicas.has(vm.id) || this.#find("vm", vm.id) === undefined))
        this.plan.stoppedVmIds.push(vm.id);
    this.plan.stoppedVmIds = [...new Set(this.plan.stoppedVmIds)].filter((id) => !this.plan.removedVmIds.includes(id));
  }

  /** True if a VM that stays has the volume as a disk. */
  #isNeeded({ id, vmId }: Volume): boolean {
    if (vmId === null || this.plan.removedVmIds.includes(vmId)) return false;
    const record = this.#find("vm", vmId)?.stored.record as VmRecord | undefined;
    const vm = record === undefined ? findVmOrTrashed(this.#view, vmId) : { ...record, definition: record.config.definition };
    return vm !== undefined && listAttachedIds(vmId, listDefinitions(vm)).includes(id);
  }

  /** Two rows must never have one file, because deleting either would destroy the other. */
  #removeAbsentVolumes(): void {
    const claims = new Map<string, VolumeRecord>();
    for (const [, record] of this.#list("volume")) {
      const location = this.#locate(this.#volumes.get(record.id)!);
      const rival = claims.get(location);
      for (const one of rival === undefined ? [] : [rival, record])
        this.refusals.set(toGroup(one), `two records describe the file ${record.file}`);
      claims.set(location, record);
    }
    for (const volume of this.#volumes.values().filter(({ id }) => this.#find("volume", id) === undefined)) {
      const claim = claims.get(this.#locate(volume));
      const isGone = this.#absences.get(toRecordName({ kind: "volume", id: volume.id })) === "gone";
      const isPlaceholder =
        (volume.wasOrphan === true && volume.lastVmId === undefined) ||
        deriveRecord(this.#view, { kind: "volume", id: volume.id }) === null;
      const isReplaced = claim !== undefined && (isPlaceholder || this.#hasLeft("volume", volume.id));
      if ((isGone || isReplaced) && !this.#isNeeded(volume)) {
        this.#volumes.delete(volume.id);
        this.plan.removedVolumeIds.push(volume.id);
      } else if (claim !== undefined) {
        const why = this.#hasLeft("volume", volume.id) ? ", which has moved to a pool that this cluster has not searched" : "";
        this.refusals.set(toGroup(claim), `the state uses the file ${claim.file} for ${this.#describeVolume(volume)}${why}`);
      }
    }
  }

  #describeVolume(volume: Volume): string {
    const vm = findVmOrTrashed(this.#view, volume.vmId ?? "");
    return vm === undefined ? `volume ${volumeName(volume)}` : `a disk of VM ${vm.definition.name}`;
  }

  /** Those with a newer record, and those that gain or lose a volume or a file. */
  #listAffectedVmIds(): string[] {
    const owners = this.#list("volume").flatMap(([, { id, vmId }]) => [vmId, this.#view.volumes.get(id)?.vmId]);
    const known = owners.flatMap((id) => (findVmOrTrashed(this.#view, id ?? "") === undefined ? [] : id!));
    return [...new Set([...this.#list("vm").map(([, { id }]) => id), ...known])].filter((id) => !this.plan.removedVmIds.includes(id));
  }

  #adaptConfig(name: string, config: VmConfig, known: VmConfig | undefined, how: Omit<Adaptation, "view" | "known" | "findSource">) {
    const own = known !== undefined && getVdcName(known.definition) === how.vdc ? known.definition : undefined;
    const adaptation: Adaptation = { ...how, view: this.#view, known: own, findSource: (id) => this.#bySourceId.get(id) };
    const { definition, lacks, lostDisks } = adaptDefinition(config.definition, adaptation);
    const { hardware: _hardware, layout: _layout, ...standard } = config;
    const isUnsafe = this.#request.unsafeHardware.includes(name);
    if (isUnsafe) lacks.push("its own virtual hardware");
    return { config: { ...(isUnsafe ? standard : config), definition }, lacks, lostDisks, adaptation };
  }

  #planVm(id: string): void {
    const name = toRecordName({ kind: "vm", id });
    const row = this.#find("vm", id);
    const vm = findVmOrTrashed(this.#view, id);
    const record = (row?.stored.record ?? deriveRecord(this.#view, { kind: "vm", id })) as VmRecord | null;
    if (vm?.claim) {
      const isOnlyPower = row !== undefined && listAspects(this.#view, row, record!).join() === "power";
      if (!isOnlyPower) this.refusals.set(name, this.#describeClaim(vm));
      else if (record!.power === "off") this.plan.stoppedVmIds.push(id);
      return;
    }
    if (record === null) return void this.refusals.set(name, "the VM is in a cloud, or is being deleted");
    const findDiskVolume: Adaptation["findDiskVolume"] = (disk) => {
      const volume = this.#volumes.get(diskVolumeId(id, disk));
      return volume?.vmId === id ? volume : undefined;
    };
    const vdc = this.#chooseVdc(record, row?.stored.stamp);
    if (vm !== undefined && vdc !== getVdcName(vm.definition) && (vm.movedAtMs ?? 0) > (this.#view.cluster!.recoveredAtMs ?? Infinity))
      this.refusals.set(name, `it has moved to vdc ${getVdcName(vm.definition)} since the recovery; pass \`--skip\` to leave it there`);
    const { config, lacks, lostDisks, adaptation } = this.#adaptConfig(name, record.config, vm, { vdc, vmId: id, findDiskVolume });
    const [lost] = lostDisks;
    if (row !== undefined && lost !== undefined && !this.#request.discard)
      this.refusals.set(name, `no record of its disk ${lost.target} has been found; make its pool ${lost.pool} available first`);
    const next = record.nextDefinition && adaptDefinition(record.nextDefinition, adaptation);
    if (next !== undefined && next.lacks.length > lacks.length) lacks.push("its pending changes");
    const volumes = listAttachedIds(id, [config.definition])
      .flatMap((one) => this.#volumes.get(one) ?? [])
      .filter(({ vmId }) => vmId === id);
    const homes = new Set(
      volumes.flatMap(
        (one) => this.#find("volume", one.id)?.nodeId ?? (this.#find("volume", one.id) ? [] : (volumeNodeId(this.#view, one) ?? [])),
      ),
    );
    if (homes.size > 1) this.refusals.set(name, "the records put its disks on different nodes");
    const own = deriveRecord(this.#view, record) as VmRecord | null;
    const omitted = record.omissions.filter((what) => own?.omissions.includes(what) !== true);
    const isFromOtherCluster = row !== undefined && row.stored.stamp.clusterId !== this.#view.cluster!.id;
    // Cloud-init needs what is omitted only for the first boot.
    const isUnbooted = volumes.every(({ writtenSince }) => writtenSince === undefined);
    const staysOff = isFromOtherCluster || lacks.length > 0 || (omitted.length > 0 && isUnbooted) || this.plan.stoppedVmIds.includes(id);
    this.plan.lacks.set(name, [...lacks, ...omitted.map((what) => OMISSION_NAMES[what])]);
    this.plan.vms.push({
      record,
      config,
      nextDefinition: lacks.includes("its pending changes") ? undefined : next?.definition,
      power: record.power === "on" && staysOff ? "off" : record.power,
      homeNodeId: [...homes][0] ?? row?.nodeId ?? vm?.homeNodeId ?? null,
      generation: Math.max(vm?.generation ?? 0, this.#chooseGeneration(row?.stored.stamp)),
      isFromOtherCluster,
    });
  }

  #planSnapshot({ name, stored }: NewerRecord, record: SnapshotRecord): void {
    const { kind: _kind, vdcId: _vdcId, type, sequence, ...fields } = record;
    const before = this.#view.snapshots.get(record.id);
    const findCopy = (volumeId = ""): Volume | undefined => {
      const volume = this.#volumes.get(volumeId);
      return volume?.role.kind === "snapshot" && volume.role.ownerId === record.id ? volume : undefined;
    };
    if (record.disks.some(({ volumeId }) => findCopy(volumeId) === undefined))
      return void this.refusals.set(name, "no record of one of its disks has been found");
    const vdc = this.#chooseVdc(record, stored.stamp);
    // An undo has only the disks that were replaced.
    const findDiskVolume: Adaptation["findDiskVolume"] = ({ target, volumeId = "" }) =>
      findCopy(record.disks.find((disk) => disk.target === target)?.volumeId) ?? this.#volumes.get(volumeId);
    const known = before?.config ?? findVmOrTrashed(this.#view, record.source.id);
    const adapted = record.config && this.#adaptConfig(name, record.config, known, { vdc, vmId: null, findDiskVolume });
    const names = this.#snapshotNames.getOrInsert(type === "template" ? type : record.source.id, new Set());
    const freeName = chooseFreeName(record.name, (one) => names.has(one));
    names.add(freeName);
    this.plan.snapshots.push({
      description: "",
      createdAtMs: record.capturedAtMs ?? this.#now.atMs,
      ...(before && { description: before.description, createdAtMs: before.createdAtMs }),
      // It is a revision of that cluster.
      ...(sequence !== undefined && stored.stamp.clusterId === this.#view.cluster!.id && { sequence }),
      ...fields,
      name: freeName,
      kind: type,
      vdc,
      config: adapted?.config ?? null,
      state: "ready",
      revision: this.#now.revision,
    });
  }

  /** A volume whose VM or snapshot does not want it stands alone. */
  #planVolumes(): void {
    const definitions = new Map(
      this.plan.vms.map(({ record, config, nextDefinition }) => [record.id, [config.definition, nextDefinition ?? config.definition]]),
    );
    const taken = [...this.#volumes.values()].filter((one) => holdsName(one) && this.#find("volume", one.id) === undefined);
    const names = new Set(taken.map(({ vdc, name }) => `${vdc}/${name}`));
    const imageIds = new Map(taken.flatMap(({ image, imageId }) => (image === undefined ? [] : [[image, imageId] as const])));
    for (const [, record] of this.#list("volume")) {
      let volume = this.#volumes.get(record.id)!;
      const { vmId, role, image } = volume;
      const vm = this.#view.vms.get(vmId ?? "");
      if (vm?.claim) this.refusals.set(toGroup(record), this.#describeClaim(vm));
      if (image !== undefined && imageIds.has(image) && imageIds.get(image) !== volume.imageId)
        this.refusals.set(toGroup(record), `another image is named ${image}`);
      const isUnwanted =
        role.kind === "snapshot"
          ? !this.#view.snapshots.has(role.ownerId) && this.#find("snapshot", role.ownerId) === undefined
          : vmId !== null && !(definitions.has(vmId) && listAttachedIds(vmId, definitions.get(vmId)!).includes(volume.id));
      if (isUnwanted && (volume.state === "planned" || (role.kind !== "snapshot" && isInternalVolume(volume)))) continue;
      if (isUnwanted) {
        const { image: _, ...rest } = volume;
        const { nodeId } = this.#find("volume", volume.id)!;
        volume = { name: recoveredVolumeName(volume.file), ...rest, role: { kind: "standalone" }, vmId: null, nodeId };
      }
      if (volume.name !== undefined && holdsName(volume)) {
        const { vdc } = volume;
        volume = { ...volume, name: chooseFreeName(volume.name, (name) => names.has(`${vdc}/${name}`)) };
        names.add(`${vdc}/${volume.name}`);
      }
      this.plan.volumes.push(volume);
    }
  }

  /** Beside a VM that has taken its name, it may be the outdated one. */
  #resolveVmNames(): void {
    const leaving = new Set([...this.plan.removedVmIds, ...this.plan.vms.map(({ record }) => record.id)]);
    const names = new Set(this.#view.vms.values().flatMap(({ id, definition }) => (leaving.has(id) ? [] : [definition.name])));
    for (const planned of this.plan.vms.filter(({ power }) => power !== "trash")) {
      const { definition } = planned.config;
      const name = chooseFreeName(definition.name, (one) => names.has(one));
      names.add(name);
      if (name === definition.name) continue;
      planned.config = { ...planned.config, definition: { ...definition, name } };
      planned.nextDefinition &&= { ...planned.nextDefinition, name };
      planned.power = "off";
      this.plan.lacks.get(toRecordName(planned.record))!.push(`its name, which another VM has (it becomes ${name})`);
    }
  }
}
