/** Derives the records from the state. A record changes only when its subject does, and so not with a failover or a migration. Pure. */
import { pick } from "../../base/pick.ts";
import { stampVdc } from "../access/vdc-identity.ts";
import { getVdcName } from "../access/vdc.ts";
import { listVmFirewalls } from "../network/firewall.ts";
import { isCanary } from "../self-test/canaries.ts";
import { type Snapshot, toVmConfig, type VmConfig } from "../snapshot/snapshot.ts";
import type { View } from "../view.ts";
import { canRunAgain } from "../vm/trash.ts";
import type { ContextDefinition, Vm, VmDefinition } from "../vm/vm.ts";
import { isOwnDisk } from "../volume/own-disk.ts";
import { findAttachedVolume, type Volume } from "../volume/volume.ts";
import { findVmOrTrashed, isSamePlace, listRecordPlaces } from "./places.ts";
import type { PoolRecord, RecordKind, SnapshotRecord, VmRecord, VolumeRecord } from "./records.ts";
import type { Place } from "./review.ts";
import { isMeantToRun } from "../vm/guest.ts";

type Subject = Pick<PoolRecord, "kind" | "id">;

/** A new field does not compile until someone has decided whether everyone who can read a pool may see it. */
const IS_SECRET: Readonly<Record<keyof ContextDefinition, boolean>> = {
  hostname: false,
  user: false,
  sshKeys: false,
  password: true,
  userData: true,
  userDataId: true,
  files: true,
  format: false,
  reruns: false,
};

function selectContext(context: ContextDefinition | undefined, isSecret: boolean): ContextDefinition {
  return Object.fromEntries(Object.entries(context ?? {}).filter(([key]) => IS_SECRET[key as keyof ContextDefinition] === isSecret));
}

export function withoutSecrets(definition: VmDefinition): VmDefinition {
  return definition.context === undefined ? definition : { ...definition, context: selectContext(definition.context, false) };
}

/** Gives a definition from a record the secrets that the state has for it, and no others. */
export function withSecrets(recorded: VmDefinition, known: VmDefinition | undefined): VmDefinition {
  if (recorded.context === undefined) return recorded;
  return { ...recorded, context: { ...selectContext(recorded.context, false), ...selectContext(known?.context, true) } };
}

/** Null if the state does not have the subject, or while that is unfinished or temporary. */
export function deriveRecord(view: View, { kind, id }: Subject): PoolRecord | null {
  if (kind === "vm") return deriveVmRecord(view, findVmOrTrashed(view, id));
  return kind === "volume" ? deriveVolumeRecord(view, view.volumes.get(id)) : deriveSnapshotRecord(view, view.snapshots.get(id));
}

/** The record that belongs in this place. */
export function deriveRecordAt(view: View, subject: Subject, place: Place): PoolRecord | null {
  return listRecordPlaces(view, subject).some((one) => isSamePlace(one, place)) ? deriveRecord(view, subject) : null;
}

export function listSubjects({ vms, trash, volumes, snapshots }: View): Subject[] {
  const toSubjects = (kind: RecordKind, ids: Iterable<string>): Subject[] => [...ids].map((id) => ({ kind, id }));
  return [
    ...toSubjects("vm", vms.keys()),
    ...toSubjects("vm", trash.keys()),
    ...toSubjects("volume", volumes.keys()),
    ...toSubjects("snapshot", snapshots.keys()),
  ];
}

function toOwner({ vdcs }: View, id: string, vdc: string): Pick<PoolRecord, "id" | "vdc" | "vdcId"> {
  return { id, ...stampVdc(vdc, vdcs.get(vdc)) };
}

function toRecordedConfig(config: VmConfig): VmConfig {
  return { ...config, definition: withoutSecrets(config.definition) };
}

function isTemporary(vm: Vm | undefined): boolean {
  return vm !== undefined && (vm.restoreTest !== undefined || isCanary(vm));
}

function deriveVmRecord(view: View, vm: Vm | undefined): VmRecord | null {
  if (vm === undefined || isTemporary(vm) || vm.instance !== undefined || !canRunAgain(vm)) return null;
  const { id, number, definition, nextDefinition, desired, memoryImage } = vm;
  const volumes = definition.disks.filter(isOwnDisk).map((disk) => findAttachedVolume(view, id, disk));
  if (volumes.some((volume) => volume === undefined || volume.state === "making")) return null;
  const { password, userData, userDataId, files } = definition.context ?? {};
  return {
    kind: "vm",
    ...toOwner(view, id, getVdcName(definition)),
    number,
    power: desired.deleted || !view.vms.has(id) ? "trash" : isMeantToRun(vm) && !desired.hold ? "on" : "off",
    config: toRecordedConfig(toVmConfig(vm)),
    ...(nextDefinition !== undefined && { nextDefinition: withoutSecrets(nextDefinition) }),
    ...(memoryImage?.isComplete === true && { memoryId: memoryImage.volumeId }),
    firewalls: [...new Set([...listVmFirewalls(view, definition).map(({ name }) => name), ...(vm.awaitedFirewalls ?? [])])],
    omissions: [
      ...((userData ?? userDataId) === undefined ? [] : ["user-data" as const]),
      ...(password === undefined ? [] : ["password" as const]),
      ...(files === undefined ? [] : ["files" as const]),
      ...(vm.member === undefined ? [] : ["service" as const]),
    ],
  };
}

function deriveVolumeRecord(view: View, volume: Volume | undefined): VolumeRecord | null {
  if (volume === undefined || isCanary(volume) || isTemporary(view.vms.get(volume.vmId ?? ""))) return null;
  const { id, vdc, role, state, removed } = volume;
  if (state === "making" || state === "deleting" || role.kind === "memory" || role.kind === "replica" || role.kind === "leftover")
    return null;
  return {
    kind: "volume",
    ...toOwner(view, id, vdc),
    role,
    ...pick(volume, ["name", "file", "format", "sizeBytes", "vmId", "lastVmId", "groupId", "sourceId"]),
    ...pick(volume, ["isPublic", "writerVdc", "image", "imageId", "copy", "policy", "backing"]),
    isPlanned: state === "planned",
    hasData: volume.writtenSince !== undefined,
    ...(removed !== undefined && { removedFrom: removed.vm }),
  };
}

function deriveSnapshotRecord(view: View, snapshot: Snapshot | undefined): SnapshotRecord | null {
  if (snapshot?.state !== "ready" || isCanary(snapshot)) return null;
  const { id, vdc, kind: type, config } = snapshot;
  return {
    kind: "snapshot",
    ...toOwner(view, id, vdc),
    type,
    config: config && toRecordedConfig(config),
    ...pick(snapshot, ["name", "source", "disks", "consistency", "capturedAtMs", "detached", "released", "isDefinition"]),
    ...pick(snapshot, ["createdBy", "sequence", "inTrash", "expiredAtMs"]),
  };
}
