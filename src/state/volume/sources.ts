/** Resolves each `POOL/FILE` of a definition to a volume, once (model/volume/sources.ts). */
import { invalid, precondition } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { DiskDefinition, Vm, VmDefinition } from "../../model/vm/vm.ts";
import { isGeneratedFileName, isReservedFileName } from "../../model/volume/names.ts";
import { listOwners, Ownership } from "../../model/volume/owners.ts";
import { chooseSourceRow, getSourceId, listSources, mapSources, type Source, isSeenFrom } from "../../model/volume/sources.ts";
import { isInternalVolume, needsSource, type Volume, volumeName, volumeReference, type VolumeRole } from "../../model/volume/volume.ts";
import type { Transaction } from "../transaction.ts";
import { listVolumeUses } from "./uses.ts";
import { takeFromTrash } from "./volumes.ts";
import { planForeignRow } from "./foreign-files.ts";
import { getSourceAccess } from "../../model/volume/uses.ts";

/** Which volumes a definition may name at all. Whether it may do so now is up to their uses. */
const AS_SOURCE: Record<VolumeRole["kind"], "yes" | "template" | "no"> = {
  disk: "yes",
  standalone: "yes",
  imported: "yes",
  "in-place": "yes",
  copy: "yes",
  // A snapshot can be deleted at any time. A template's files outlive it until they have been copied.
  snapshot: "template",
  // A guest must neither read another guest's memory nor forge an image.
  memory: "no",
  replica: "no",
  leftover: "no",
};

/** @param present the definitions that the holder has already. What they name keeps its volume. */
export function bindSources(tx: Transaction, wanted: VmDefinition, present: readonly VmDefinition[]): VmDefinition {
  const had = present.flatMap(listSources);
  return mapSources(wanted, (source) => {
    const { kind, slot, reference, disk } = source;
    const same = had.find((old) => old.kind === kind && old.slot === slot && old.reference === reference);
    if (kind === "in-place" && (same?.disk?.format !== disk!.format || same.disk.readonly !== disk!.readonly)) requireFormat(tx, disk!);
    return same ?? { reference, id: resolveSource(tx, source, getVdcName(wanted)) };
  });
}

/** Returns the ID for the file of that name now. A file that roost does not know gets a row. */
export function resolveSource(tx: Transaction, source: Source, vdc: string): string | undefined {
  const { reference, field, kind } = source;
  const all = tx.find("volumes", "byFile", reference);
  const rows = all.filter(({ state }) => state !== "deleting");
  if (rows.length === 0 && all[0] !== undefined) {
    const what = all[0].image === undefined ? reference : `image ${all[0].image}`;
    throw invalid(field, `${what} is being deleted`, "list images with `roost image list`");
  }
  if (rows[0] === undefined) return addForeignRow(tx, source, vdc);
  // VMs write to files of that name on some nodes. This one may be on another.
  if (getSourceAccess(source) === "read" && rows.every(({ role, nodeId }) => role.kind === "in-place" && nodeId !== null))
    return addForeignRow(tx, source, vdc, getSourceId(rows[0]));
  for (const row of kind === "save" ? [] : rows) {
    requireSourceRole(tx, row, source);
    // Someone has put the missing file there by hand.
    if (row.state === "planned" && row.role.kind === "in-place" && rows.length === 1 && !isReservedFileName(row.file))
      tx.put("volumes", row.id, { ...row, state: "ready", revision: tx.index });
    // It becomes an ordinary volume again, and no longer expires.
    if (kind === "in-place" && row.removed !== undefined) tx.put("volumes", row.id, { ...takeFromTrash(tx, row), revision: tx.index });
  }
  return getSourceId(rows[0]);
}

function requireSourceRole(tx: Transaction, volume: Volume, { kind, field, reference }: Source): void {
  const { role } = volume;
  const rule = AS_SOURCE[role.kind];
  if (rule === "no" || (rule === "yes" && isInternalVolume(volume)))
    throw invalid(
      field,
      `${reference} holds the memory of a suspended VM, a disk replica, UEFI or TPM state, or what a task has left behind`,
    );
  if (role.kind !== "snapshot") return;
  const owner = tx.get("snapshots", role.ownerId);
  if (kind === "copy" && owner?.kind === "template" && owner.state === "ready") return;
  throw invalid(field, `${reference} belongs to a snapshot or template`, "create the VM with `--from-snapshot` or `--template` instead");
}

/** The guest could write a header that refers to any file on the host. A row that a reader has added has the format that the reader declared. */
function requireFormat(tx: Transaction, { source, readonly, format }: DiskDefinition): void {
  if (readonly || format !== "raw") return;
  for (const volume of tx.find("volumes", "byFile", source ?? "")) {
    if (!isGeneratedFileName(volume.file) || (volume.format !== "qcow2" && !volume.file.endsWith(".qcow2"))) continue;
    const reason = `cannot use volume ${volumeName(volume)} in place: its format is qcow2`;
    throw precondition("volume-not-attachable", reason, "give the disk `format: qcow2`");
  }
}

/** Returns nothing if there is no such pool, which only a VM for a cloud gets away with. */
function addForeignRow(tx: Transaction, source: Source, vdc: string, groupId?: string): string | undefined {
  const row = { ...planForeignRow(tx, source, vdc), ...(groupId !== undefined && { groupId }) };
  if (!tx.state.poolIdByName.has(row.pool)) return undefined;
  tx.put("volumes", row.id, row);
  return getSourceId(row);
}

/** The row that a remembered source stands for today, wherever its file has moved. Nothing if it is gone, even if another file has its name. */
export function followSource(tx: Transaction, { id }: Pick<Source, "id">, nodeId: string | null): Volume | undefined {
  const rows = tx
    .find("volumes", "bySourceId", id ?? "")
    .filter(({ state, role }) => state !== "deleting" && AS_SOURCE[role.kind] !== "no" && (role.kind !== "in-place" || state === "ready"));
  return chooseSourceRow(rows, nodeId) ?? rows.find((row) => isSeenFrom(row, nodeId));
}

/** For a VM that leaves the trash. A pool that was deleted meanwhile has taken its rows along, but may be back with the same files. */
export function followNeededSources(tx: Transaction, vm: Vm, definition: VmDefinition): VmDefinition {
  return mapSources(definition, (source) => {
    if (source.kind === "copy" && !needsSource(tx.state, vm, source.disk!)) return source;
    const row = followSource(tx, source, vm.homeNodeId);
    return row === undefined ? { ...source, id: resolveSource(tx, source, getVdcName(definition)) } : toSource(row);
  });
}

export function toSource(volume: Volume): Pick<Source, "reference" | "id"> {
  return { reference: volumeReference(volume), id: getSourceId(volume) };
}

/**
 * The disk with the source that it would be created from again: its own, or else one that has taken that name and that the vdc may use anyway,
 * such as a newer image. Null if there is neither.
 */
export function renewDiskSource(tx: Transaction, disk: DiskDefinition, vdc: string): DiskDefinition | null {
  if (disk.source === null) return disk;
  const own = followSource(tx, { id: disk.sourceId }, null);
  if (own !== undefined) {
    const isOwnData = own.role.kind === "snapshot" || listOwners(own, listVolumeUses(tx, own)).every((owner) => owner === vdc);
    return isOwnData ? { ...disk, source: volumeReference(own) } : null;
  }
  const sourceId = findAvailableSource(tx, disk.source, vdc);
  return sourceId === undefined ? null : { ...disk, sourceId };
}

/** One command can ask about hundreds of disks. */
const ownershipByCommand = new WeakMap<Transaction, Ownership>();

export function getOwnership(tx: Transaction): Ownership {
  if (!ownershipByCommand.has(tx)) ownershipByCommand.set(tx, new Ownership(tx.state));
  return ownershipByCommand.get(tx)!;
}

/** The ID of the file with this name, if the vdc may have it without asking. */
export function findAvailableSource(tx: Transaction, reference: string, vdc: string): string | undefined {
  const rows = tx.state.volumes.find("byFile", reference);
  const ownership = getOwnership(tx);
  if (rows.some((row) => ownership.listOwners(row).some((owner) => owner !== vdc))) return undefined;
  const row = rows.find((one) => ownership.isAvailableTo(one, vdc));
  return row && getSourceId(row);
}
