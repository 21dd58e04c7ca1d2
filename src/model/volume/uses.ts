/**
 * Who uses which volume, and which uses may exist together. Uses are derived from rows here and nowhere else, and are never stored.
 * state/volume/uses.ts checks each new one against the table, whichever command adds it. Pure.
 */
import { getVdcName } from "../access/vdc.ts";
import type { Service } from "../service/service.ts";
import { onlyReadsVolume } from "../task/conflicts.ts";
import type { Task } from "../task/task.ts";
import { type DiskDefinition, listDefinitions, type Vm } from "../vm/vm.ts";
import { isHostDisk } from "./host-disk.ts";
import { isOwnDisk } from "./own-disk.ts";
import { type Files, findVmNodeId, getSourceId, listSources, savesOverSource, type Source } from "./sources.ts";
import { needsSource, type Volume, type VolumeRows } from "./volume.ts";

/**
 * - `read`: a CD, a kernel, a read-only disk, or the source of a disk that has yet to be copied or saved.
 * - `capture`: a task copies it, and keeps its writers from starting meanwhile.
 * - `write`: a VM's own disk, a writable disk in place, or the new file of a `save`.
 * - `shared-write`: a writable disk that is `shareable`.
 * - `replace`: it gets another file or size, or is deleted.
 * - `keep`: a service, or a VM in the trash, will need it later.
 *
 * Snapshots and finished copies only remember a volume. That is no use, so they cope with one that has changed or is gone.
 */
export type Access = "read" | "capture" | "write" | "shared-write" | "replace" | "keep";

export interface Use {
  /** See `getSourceId`. For a host block device, its path. */
  sourceId: string;
  access: Access;
  /** What a task takes for a VM counts as that VM's. */
  holder: { kind: "vm" | "trash" | "service" | "volume"; id: string; name: string };
  vdc: string;
  /** In a local pool, it concerns only this node's file. Null: any node's. */
  nodeId: string | null;
  /** Set for a file that a definition names. Absent for the holder's own volume. */
  source?: Pick<Source, "kind" | "slot" | "reference" | "disk">;
  /** The definition that it is part of. A VM has only one of its definitions at a time. */
  part?: object;
  /** The task that has taken it, if it starts or ends with one. */
  taskId?: string;
  /** The holder is a VM that is off, and that only a start can turn on. */
  isIdle?: boolean;
}

const CONDITIONS = {
  yes: () => true,
  no: () => false,
  /** Tasks on one volume wait for each other (task/conflicts.ts). */
  queued: (held) => held.taskId !== undefined,
  shareable: (held, wanted) => [held, wanted].every(({ source }) => source?.disk?.shareable === true),
  stopped: (held) => held.isIdle === true,
  "same-vdc": (held, wanted) => held.vdc === wanted.vdc,
} satisfies Record<string, (held: Use, wanted: Use) => boolean>;

/** By the access that is held, then by the one that is wanted. */
export const COMPATIBILITY: Record<Access, Record<Access, keyof typeof CONDITIONS>> = {
  read: { read: "yes", capture: "yes", write: "no", "shared-write": "shareable", replace: "no", keep: "yes" },
  capture: { read: "yes", capture: "yes", write: "no", "shared-write": "no", replace: "queued", keep: "yes" },
  write: { read: "no", capture: "stopped", write: "no", "shared-write": "no", replace: "no", keep: "same-vdc" },
  "shared-write": { read: "shareable", capture: "stopped", write: "no", "shared-write": "yes", replace: "no", keep: "same-vdc" },
  replace: { read: "no", capture: "queued", write: "no", "shared-write": "no", replace: "queued", keep: "no" },
  keep: { read: "yes", capture: "yes", write: "same-vdc", "shared-write": "same-vdc", replace: "no", keep: "yes" },
};

/** @param isLocal the volume is a different file on each node */
export function isCompatible(held: Use, wanted: Use, isLocal: boolean): boolean {
  if (isLocal && held.nodeId !== null && wanted.nodeId !== null && held.nodeId !== wanted.nodeId) return true;
  if (held.holder.id === wanted.holder.id && !areTwoDisks(held, wanted)) return true;
  return CONDITIONS[COMPATIBILITY[held.access][wanted.access]](held, wanted);
}

/** A VM can get in its own way only by having one file twice. */
function areTwoDisks(a: Use, b: Use): boolean {
  return a.part !== undefined && a.part === b.part && a.source?.slot !== b.source?.slot;
}

export function isWriting({ access }: Pick<Use, "access">): boolean {
  return access === "write" || access === "shared-write";
}

/** The access with which a definition holds a file for as long as it needs it. */
export function getSourceAccess({ kind, disk }: Pick<Source, "kind" | "disk">): Access {
  if (kind === "save") return savesOverSource(disk!) ? "read" : "write";
  if (kind !== "in-place" || disk!.readonly) return "read";
  return disk!.shareable === true ? "shared-write" : "write";
}

type Holding = Pick<Use, "holder" | "vdc" | "nodeId" | "taskId" | "isIdle">;

export function listVmUses(rows: VolumeRows, vm: Vm): Use[] {
  const { id, definition, desired, claim } = vm;
  const holding: Holding = {
    holder: { kind: "vm", id, name: definition.name },
    vdc: getVdcName(definition),
    nodeId: findVmNodeId(vm),
    isIdle: claim === null && desired.power === "off",
  };
  const isEnding = desired.deleted && claim === null;
  const uses = listDefinitions(vm).flatMap((part) => [
    ...listOwnUses(rows, part, holding),
    ...listSourceUses(part, holding, (source) => isNeeded(rows, vm, source)).flatMap((use): Use | [] => {
      const kind = use.source?.kind;
      if (isEnding && kind !== "save") return desired.keepDisks === true ? { ...use, access: "keep" } : [];
      // A VM that has yet to copy a file may still be placed elsewhere.
      return kind === "copy" || kind === "save" ? { ...use, nodeId: kind === "copy" ? (claim?.nodeId ?? desired.nodeId) : null } : use;
    }),
  ]);
  const replaced = listReplacedDisks(rows, vm).map(({ volumeId = "" }) => toOwnUse(rows, volumeId, "replace", holding));
  return [...uses, ...replaced];
}

/** A finished copy keeps naming its source, but no longer reads it. One that is being hot-plugged counts as written before it is finished. */
function isNeeded(rows: VolumeRows, vm: Vm, { kind, disk }: Source): boolean {
  return kind !== "copy" || needsSource(rows, vm, disk!) || vm.definition.disks.every(({ volumeId }) => volumeId !== disk!.volumeId);
}

/** The own disks that are being moved, or deleted with the VM. A rescued disk has lost its file already. */
function listReplacedDisks({ volumes }: VolumeRows, { definition, desired, diskMove, migration }: Vm): DiskDefinition[] {
  const moved = [...(diskMove?.copies ?? []), ...(migration?.copies ?? [])].map(({ target }) => target);
  const isDeleted = desired.deleted && desired.keepDisks !== true;
  return definition.disks.filter(({ target, volumeId }) => {
    if (volumeId === undefined) return false;
    if (moved.includes(target)) return diskMove?.rescued?.includes(target) !== true;
    return isDeleted && volumes.get(volumeId)?.role.kind === "disk";
  });
}

/** A VM in the trash keeps its own disks to itself. What it has from elsewhere is free until it comes back. */
export function listTrashUses(rows: VolumeRows, vm: Vm): Use[] {
  const holder = { kind: "trash", id: vm.id, name: vm.definition.name } as const;
  return listVmUses(rows, vm).flatMap((use): Use | [] => {
    if (use.source === undefined) return { ...use, holder };
    // Release 0.1.0 let VMs use each other's disks. Two of those must not keep each other in the trash.
    const row = rows.volumes.get(use.sourceId);
    return row?.role.kind === "disk" && row.vmId !== null ? [] : { ...use, holder, access: "keep" };
  });
}

/** A service needs its images and templates for as long as it may create members. */
export function listServiceUses({ id, name, vdc, roles, power }: Service): Use[] {
  if (power === "deleted") return [];
  const holding: Holding = { holder: { kind: "service", id, name }, vdc, nodeId: null };
  return roles.flatMap(({ definition }) => listSourceUses(definition, holding)).map((use) => ({ ...use, access: "keep" }));
}

/**
 * What an open task has taken. A task ends with a node's report, which cannot be refused, so that includes all that it will give to a VM.
 * @param vm the VM that gets the task's disks, if any
 */
export function listTaskUses(rows: VolumeRows, task: Task, vm: Vm | undefined): Use[] {
  const { id: taskId, object, vdc, copy } = task;
  const holding: Holding =
    vm === undefined
      ? { holder: { kind: "volume", id: object.id, name: object.name }, vdc, nodeId: null, taskId }
      : { holder: { kind: "vm", id: vm.id, name: vm.definition.name }, vdc: getVdcName(vm.definition), nodeId: findVmNodeId(vm), taskId };
  const taken = listTakenVolumes(task).flatMap(({ id }): Use | [] => {
    if (rows.volumes.get(id)?.state !== "ready") return [];
    return toOwnUse(rows, id, onlyReadsVolume(task, id) ? "capture" : "replace", holding);
  });
  if (copy?.destination.kind !== "vm") return taken;
  const arriving = { boot: null, disks: copy.destination.disks };
  const isNeededAfterCopy = ({ kind }: Source): boolean => kind !== "copy";
  return [...taken, ...listOwnUses(rows, arriving, holding), ...listSourceUses(arriving, holding, isNeededAfterCopy)];
}

/** The IDs under which `listTaskUses` can return a use. */
export function listTaskVolumeIds(task: Task): string[] {
  if (task.endedAtMs !== null) return [];
  const disks = task.copy?.destination.kind === "vm" ? task.copy.destination.disks : [];
  const ids = [...listTakenVolumes(task), ...listHeldSources({ boot: null, disks })].map(({ id }) => id);
  return [...ids, ...disks.map(({ volumeId }) => volumeId)].filter((id) => id !== undefined);
}

/** The other tasks of a VM use only what the VM holds. */
function listTakenVolumes({ object, copy, uses = [] }: Task): NonNullable<Task["uses"]> {
  return object.kind === "vm" && copy === undefined ? [] : uses.filter(({ kind }) => kind === "volume");
}

function listOwnUses(rows: VolumeRows, part: Files, holding: Holding): Use[] {
  return part.disks.flatMap((disk) =>
    isOwnDisk(disk) && disk.volumeId !== undefined ? { ...toOwnUse(rows, disk.volumeId, "write", holding), part } : [],
  );
}

function toOwnUse({ volumes }: VolumeRows, volumeId: string, access: Access, holding: Holding): Use {
  const volume = volumes.get(volumeId);
  return { ...holding, sourceId: getSourceId(volume ?? { id: volumeId }), access, nodeId: volume?.nodeId ?? holding.nodeId };
}

function listSourceUses(part: Files, holding: Holding, isWanted: (source: Source) => boolean = () => true): Use[] {
  return listHeldSources(part).flatMap((source) =>
    source.id === undefined || !isWanted(source) ? [] : { ...holding, sourceId: source.id, access: getSourceAccess(source), source, part },
  );
}

/** A host block device has no volume, so its path serves as its ID. */
export function listHeldSources(part: Files): Source[] {
  const devices = part.disks
    .filter(isHostDisk)
    .map((disk): Source => ({ kind: "in-place", slot: disk.target, field: "", reference: disk.source!, id: disk.source!, disk }));
  return [...listSources(part), ...devices];
}

/** The use of a VM that is to copy the volume on any node. */
export function toCopyUse({ id, definition }: Vm, sourceId: string): Use {
  return { sourceId, access: "read", holder: { kind: "vm", id, name: definition.name }, vdc: getVdcName(definition), nodeId: null };
}

/** The use of a VM that is to get the volume as its own disk. */
export function toAttachment(vm: Vm, volume: Volume): Use {
  return { ...toCopyUse(vm, getSourceId(volume)), access: "write", nodeId: volume.nodeId };
}

/** The use of a command that deletes the volume, or exchanges its file. */
export function toReplacement(volume: Volume): Use {
  const { id, vdc, nodeId } = volume;
  return { sourceId: getSourceId(volume), access: "replace", holder: { kind: "volume", id, name: "" }, vdc, nodeId };
}
