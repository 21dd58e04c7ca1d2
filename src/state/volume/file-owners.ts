/** Whose data a file in a pool holds. Pure. */
import { getVdcName, type Vdc } from "../../model/access/vdc.ts";
import { findInPlaceFile, isOwnDisk } from "../../model/volume/own-disk.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import { isGeneratedFileName, isLunFileName } from "../../model/volume/names.ts";
import { listVmsWithTrashed, type Volume, volumeReference, isInternalVolume } from "../../model/volume/volume.ts";
import type { View } from "../../model/view.ts";
import { DEFAULT_VDC, type DiskDefinition, listDefinitions, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import type { Change } from "../settle.ts";
import { Table } from "../table.ts";
import type { Transaction } from "../transaction.ts";
import { isForeignSource } from "../../model/pool/pool.ts";

/**
 * The vdcs whose VMs write to a file in place (as imported VMs do) or save a disk to it, or else the last one that did, by `POOL/FILE`. Such a file
 * holds their data and is not public.
 */
export type Writers = ReadonlyMap<string, readonly string[]>;

export function indexWriters(view: View): Writers {
  const writers = new Map<string, string[]>();
  for (const vm of listVmsWithTrashed(view))
    for (const file of listWrittenFiles(vm)) writers.set(file, [...(writers.get(file) ?? []), getVdcName(vm.definition)]);
  for (const volume of view.volumes.values())
    if (volume.lastWriterVdc !== undefined && isPublicImage(volume) && !writers.has(volumeReference(volume)))
      writers.set(volumeReference(volume), [volume.lastWriterVdc]);
  return writers;
}

/** A guest's data stays in a file after its VM has given the file up. */
export function recordLastWriter(tx: Transaction, { before, after }: Change<Vm>): void {
  if (after === undefined || after.claim === null) return;
  const vdc = getVdcName(after.definition);
  const had = before === undefined || before.claim === null || getVdcName(before.definition) !== vdc ? [] : listWrittenFiles(before);
  for (const file of listWrittenFiles(after).filter((one) => !had.includes(one)))
    for (const volume of tx.find("volumes", "byFile", file)) {
      const isImageUpdate = volume.image !== undefined && vdc === DEFAULT_VDC;
      if (isPublicImage(volume) && !isImageUpdate && volume.lastWriterVdc !== vdc)
        tx.put("volumes", volume.id, { ...volume, lastWriterVdc: vdc, revision: tx.index });
    }
}

/** What a deleted vdc has written must not pass to a new vdc with the same name. */
export function forgetLastWriter(tx: Transaction, { name }: Vdc): void {
  for (const volume of tx.rows("volumes", ({ lastWriterVdc }) => lastWriterVdc === name))
    tx.put("volumes", volume.id, { ...volume, lastWriterVdc: DEFAULT_VDC, revision: tx.index });
}

export function listWrittenFiles(vm: Vm): string[] {
  return listDefinitions(vm).flatMap(({ disks }) => disks.flatMap((disk) => findWrittenFile(disk) ?? []));
}

/** The VMs whose definitions name `POOL/FILE`, including those in the trash. */
export function findVmsByFile(tx: Transaction, reference: string): Vm[] {
  return [...tx.find("vms", "bySourceFile", reference), ...tx.find("trash", "bySourceFile", reference).map(({ vm }) => vm)];
}

/** The disks that unfinished rollbacks, restores and clones give their VMs when they end. */
export function listArrivingDisks(tx: Transaction): { vmId: string; vdc: string; disk: DiskDefinition }[] {
  return tx
    .rows("tasks", ({ endedAtMs, copy }) => endedAtMs === null && copy !== undefined)
    .flatMap(({ vdc, copy }) => {
      if (copy?.destination.kind !== "vm") return [];
      const { vmId, disks } = copy.destination;
      return disks.map((disk) => ({ vmId, vdc, disk }));
    });
}

/** One command can ask about hundreds of disks. */
const writersByCommand = new WeakMap<Transaction, Writers>();

/** The vdcs that earlier commands have let write to `POOL/FILE`, even if their VMs do not have the disk yet. */
export function listWriters(tx: Transaction, reference: string): readonly string[] {
  if (!writersByCommand.has(tx)) writersByCommand.set(tx, indexComingWriters(tx));
  return writersByCommand.get(tx)!.get(reference) ?? [];
}

/** The vdcs whose VMs have the file as a writable disk now. */
export function listAttachedWriters(tx: Transaction, reference: string): string[] {
  return findVmsByFile(tx, reference).flatMap((vm) => (listWrittenFiles(vm).includes(reference) ? getVdcName(vm.definition) : []));
}

/** The vdcs whose VMs write to the file in place, or are about to. Unlike `listWriters`, it leaves out one that has given the file up. */
export function listActiveWriters(tx: Transaction, reference: string): string[] {
  const arriving = listArrivingDisks(tx).filter(({ disk }) => findWrittenFile(disk) === reference);
  return [...listAttachedWriters(tx, reference), ...arriving.map(({ vdc }) => vdc)];
}

function indexComingWriters(tx: Transaction): Writers {
  const writers = new Map(indexWriters(tx.state));
  for (const { vdc, disk } of listArrivingDisks(tx)) {
    const file = findWrittenFile(disk);
    if (file !== null) writers.set(file, [...(writers.get(file) ?? []), vdc]);
  }
  return writers;
}

/** The other VMs that could not run beside this one, because of a file that `wanted` uses in place. Conflicts that exist already are left out. */
export function listDiskConflicts(tx: Transaction, vm: Vm, wanted: VmDefinition): { file: string; user: Vm }[] {
  return wanted.disks.flatMap((disk) => {
    const place = findInPlaceFile(disk);
    if (place === null) return [];
    const file = volumeReference(place);
    const rows = tx.state.volumes.find("byFile", file);
    const listOpeners = ({ disks }: VmDefinition): DiskDefinition[] =>
      disks.filter((one) => (isOwnDisk(one) ? rows.some(({ id }) => id === one.volumeId) : one.source === file));
    const conflictsWith = (user: Vm, ours: DiskDefinition): boolean =>
      listOpeners(user.definition).some((theirs) => !(ours.readonly && theirs.readonly) && !(ours.shareable && theirs.shareable));
    const seesFile = (user: Vm): boolean => !isLocalPool(tx.state, place.pool) || user.homeNodeId === vm.homeNodeId;
    return tx
      .rows("vms", (user) => user.id !== vm.id && !user.desired.deleted && conflictsWith(user, disk) && seesFile(user))
      .filter((user) => !listOpeners(vm.definition).some((present) => conflictsWith(user, present)))
      .map((user) => ({ file, user }));
  });
}

function findWrittenFile(disk: DiskDefinition): string | null {
  if (!isOwnDisk(disk)) return disk.readonly ? null : disk.source;
  // A saved file exists a moment before its row does.
  return disk.save === disk.source ? null : (disk.save ?? null);
}

export function findVolumes({ volumes }: View, reference: string): Volume[] {
  // A tenant's view has no indexes.
  if (volumes instanceof Table) return (volumes as Table<Volume, "byFile">).find("byFile", reference);
  return [...volumes.values()].filter((volume) => volumeReference(volume) === reference);
}

/** True for an image that was not created with a VM or for a tenant's vdc. */
export function isPublicImage({ vdc, vmId, lastVmId, role, file }: Volume): boolean {
  return vmId === null && lastVmId === undefined && (vdc === DEFAULT_VDC || role.kind === "in-place") && !isGeneratedFileName(file);
}

/** True if the file with these rows and writers holds the data of another vdc. */
export function belongsToOtherVdc(vdc: string, volumes: readonly Volume[], writers: readonly string[] = []): boolean {
  return volumes.some((volume) => volume.vdc !== vdc && !isPublicImage(volume)) || writers.some((writer) => writer !== vdc);
}

/** The files that a VM's guest can read, besides its own disks. */
export function listUsedFiles({ boot, disks }: VmDefinition): string[] {
  return [boot?.kernel, boot?.initrd, ...disks.map((disk) => (isOwnDisk(disk) ? null : disk.source))].flatMap((file) => file ?? []);
}

export function isUsedInVdc({ vms }: View, reference: string, vdc: string): boolean {
  return [...vms.values()].some(({ definition }) => getVdcName(definition) === vdc && listUsedFiles(definition).includes(reference));
}

/** True if `POOL/FILE` holds the data of another vdc, a snapshot or a suspended VM. It needs the whole state, not a tenant's view. */
export function isPrivateFile(view: View, reference: string, vdc: string): boolean {
  const volumes = findVolumes(view, reference);
  const file = reference.slice(reference.indexOf("/") + 1);
  // UEFI and TPM state and the files behind an iSCSI pool have no rows, and nobody knows whose data is on a SAN's LUN.
  const isOwnName = isGeneratedFileName(file) || isLunFileName(file) || /^(?:vm|vol)-[0-9a-f-]{36}/.test(file);
  if (isForeignSource(view, reference) || (volumes.length === 0 && isOwnName)) return true;
  return volumes.some(isInternalVolume) || belongsToOtherVdc(vdc, volumes, indexWriters(view).get(reference));
}
