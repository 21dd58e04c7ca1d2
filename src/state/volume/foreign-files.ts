/**
 * The rows of files that roost does not manage. Such a row exists for as long as a definition refers to it, and holds the file's name meanwhile, so
 * that no VM opens another file than the one that it was given.
 */
import { alreadyExists, precondition } from "../../base/errors.ts";
import { getVdcName, type Vdc } from "../../model/access/vdc.ts";
import { DEFAULT_VDC, isSameSpec, listDefinitions, type Vm, type DiskDefinition } from "../../model/vm/vm.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import { isUnowned } from "../../model/volume/owners.ts";
import { chooseSourceRow, findVmNodeId, getSourceId, listSources, type Source } from "../../model/volume/sources.ts";
import { getSourceAccess, isWriting } from "../../model/volume/uses.ts";
import { type Volume, volumeReference } from "../../model/volume/volume.ts";
import type { Change, Reaction } from "../settle.ts";
import type { Table } from "../table.ts";
import type { Rows } from "../tables.ts";
import { newVolumeId } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { listVolumeUses } from "./uses.ts";
import { splitReference } from "../../model/vm/validator.ts";
import { findMeasured } from "../../model/volume/expected-file.ts";

type NewFile = Pick<Volume, "id" | "pool" | "file" | "nodeId" | "vdc" | "image" | "isPublic">;

const isForeign = ({ role }: Volume): boolean => role.kind === "in-place";

/** Drops the rows that a definition was the last to refer to. Their files stay. */
export function releaseSources<T extends "vms" | "trash" | "snapshots" | "services" | "tasks">(table: T): Reaction<Rows[T]> {
  return (tx, { before, after }) => {
    if (before === undefined || (table === "vms" && after !== undefined && isSameSpec(before as Vm, after as Vm))) return;
    const rows = tx.state.table(table) as Table<Rows[T], string>;
    const kept = rows.listIndexValues("bySource", after ?? null);
    for (const id of new Set(rows.listIndexValues("bySource", before).filter((one) => !kept.includes(one)))) {
      // A row that this command has added is in no index yet.
      const isKnown = tx.state.volumes.find("bySourceId", id).some(isForeign) || tx.get("volumes", id)?.role.kind === "in-place";
      if (!isKnown || tx.isReferenced("bySource", id)) continue;
      for (const row of tx.find("volumes", "bySourceId", id).filter(isForeign)) tx.put("volumes", row.id, null);
    }
  };
}

/** A volume that VMs need can still vanish, with its node or because its import fails. A row without a file keeps its name for them. */
export function keepNeededName(tx: Transaction, { before, after }: Change<Volume>): void {
  if (before === undefined || after !== undefined || !tx.state.poolIdByName.has(before.pool)) return;
  const id = getSourceId(before);
  const isNamed = (["vms", "trash", "services"] as const).some((table) => tx.state[table].indexes.bySource.has(id));
  if (!isNamed || tx.find("volumes", "bySourceId", id).length > 0 || tx.get("pools", tx.state.poolIdByName.get(before.pool)!) === undefined)
    return;
  if (listVolumeUses(tx, { ...before, nodeId: null }).every(({ source }) => source === undefined)) return;
  const { pool, file, vdc } = before;
  const writerVdc = before.writerVdc ?? (isUnowned(before) ? undefined : vdc);
  const identity = tx.get("volumes", id) === undefined ? { id } : { id: newVolumeId(tx, id), groupId: id };
  const row = {
    ...identity,
    pool,
    file,
    vdc,
    nodeId: null,
    vmId: null,
    format: null,
    sizeBytes: null,
    source: "",
    ...(writerVdc && { writerVdc }),
  };
  tx.put("volumes", row.id, { ...row, role: { kind: "in-place" }, state: "planned", createdAtMs: tx.atMs, revision: tx.index });
}

/** @throws RoostError unless a new volume may stand in for the file that VMs need under its name */
export function requireNameAvailable(tx: Transaction, volume: NewFile): void {
  const reference = volumeReference(volume);
  const hint = "choose another name, or delete the existing volume with `roost volume delete --now`";
  for (const other of tx.find("volumes", "byFile", reference)) {
    if (!isForeign(other) && other.nodeId === volume.nodeId) throw alreadyExists("volume", reference, hint);
    const uses = listVolumeUses(tx, { ...other, nodeId: volume.nodeId }).filter(({ source }) => source !== undefined);
    const exists = other.state === "ready" && other.nodeId === volume.nodeId && uses.some(({ source }) => source?.kind === "in-place");
    if (exists || uses.some((use) => use.source?.kind === "save" && isWriting(use)))
      throw alreadyExists("volume", reference, "choose another name");
    if (volume.isPublic !== true && uses.some(({ vdc }) => vdc !== volume.vdc))
      throw precondition("used-by-other-vdc", `the name ${reference} is taken`, "choose another name");
  }
}

/** Returns the row of a new file whose name a user has chosen. It joins the other rows of that name, which stay until it is complete. */
export function takeName<Row extends NewFile>(tx: Transaction, volume: Row): Row {
  const other = tx.find("volumes", "byFile", volumeReference(volume)).find(({ id, state }) => id !== volume.id && state !== "deleting");
  return other === undefined ? volume : { ...volume, groupId: getSourceId(other) };
}

/** The rows of a group have one name. */
export function keepGroups(tx: Transaction, { before, after }: Change<Volume>): void {
  if (after === undefined || isForeign(after)) return;
  const isMoved = before !== undefined && volumeReference(before) !== volumeReference(after);
  const isComplete = after.groupId !== undefined && after.state === "ready" && (before?.state ?? "making") === "making";
  if (!isMoved && !isComplete) return;
  const id = getSourceId(after);
  // Without the index, each of the many volumes that one command can move would search all that it has written.
  if (isMoved && (tx.state.volumes.indexes.bySourceId.get(id)?.size ?? 0) < 2) return;
  const others = tx.find("volumes", "bySourceId", id).filter((row) => row.id !== after.id);
  const displaced = isComplete ? others.filter((row) => isForeign(row) && (row.nodeId === after.nodeId || after.image !== undefined)) : [];
  for (const row of displaced) tx.put("volumes", row.id, null);
  // It stands in for a missing file that VMs need. What definitions only remember was another file.
  const isNeeded = (): boolean => listVolumeUses(tx, { ...after, nodeId: null }).some(({ source }) => source !== undefined);
  const leaves = isMoved ? others.length > 0 : displaced.length > 0 && displaced.length === others.length && !isNeeded();
  if (!leaves) return;
  const { groupId: _, ...row } = after;
  tx.put("volumes", row.id, id === row.id ? { ...row, groupId: newVolumeId(tx, `${id}/group`) } : row);
}

/** In a local pool, a file that a VM writes to gets a row for the VM's node. Once the VM may have run, the row says whose data it holds. */
export function recordWriter(tx: Transaction, { before, after }: Change<Vm>): void {
  if (after === undefined) return;
  const nodeId = after.claim?.nodeId ?? after.homeNodeId;
  const isSamePlace = before !== undefined && findVmNodeId(before) === nodeId && (before.claim === null) === (after.claim === null);
  if (nodeId === null || (isSamePlace && isSameSpec(before, after))) return;
  const vdc = getVdcName(after.definition);
  for (const source of listDefinitions(after).flatMap(listSources)) {
    if (source.kind !== "in-place" || !isWriting({ access: getSourceAccess(source) })) continue;
    const found = locateFile(tx, after, source, nodeId);
    const row = found && before === undefined && after.adoptedFrom !== undefined ? vouchForFormat(tx, found, source.disk!) : found;
    if (row === undefined || after.claim === null || (row.writerVdc ?? (isUnowned(row) ? null : row.vdc)) === vdc) continue;
    // An admin updates a public image in this way.
    if (row.image === undefined || vdc !== DEFAULT_VDC) tx.put("volumes", row.id, { ...row, writerVdc: vdc, revision: tx.index });
  }
}

/** An adopted VM has used the file in this format, so a node can measure it before roost first starts that VM. */
function vouchForFormat(tx: Transaction, volume: Volume, { format }: DiskDefinition): Volume {
  if (!isForeign(volume) || findMeasured(volume) !== undefined) return volume;
  const row = { ...volume, format, measured: { reference: volumeReference(volume), format, lengthBytes: 0 } };
  tx.put("volumes", row.id, row);
  return row;
}

function locateFile(tx: Transaction, vm: Vm, source: Source, nodeId: string): Volume | undefined {
  const rows = tx.find("volumes", "bySourceId", source.id ?? "");
  const found = chooseSourceRow(rows, nodeId);
  const isLocal = rows.some(({ pool, image }) => image === undefined && isLocalPool(tx.state, pool));
  if (!isLocal || (found !== undefined && (found.nodeId !== null || !isForeign(found))) || tx.requireNode(nodeId).state === "removed")
    return found;
  // VMs on other nodes mean other files.
  const isOnlyUser = found !== undefined && listVolumeUses(tx, found).every((use) => use.holder.id === vm.id || use.nodeId === nodeId);
  const row = isOnlyUser ? found : { ...planForeignRow(tx, source, getVdcName(vm.definition)), groupId: source.id! };
  tx.put("volumes", row.id, { ...row, nodeId, revision: tx.index });
  return tx.get("volumes", row.id);
}

export function planForeignRow(tx: Transaction, { reference, kind, disk }: Source, vdc: string): Volume {
  const { pool = "", file = "" } = splitReference(reference) ?? {};
  const { format = null, sizeBytes = null } = kind === "in-place" ? disk! : {};
  const place = { id: newVolumeId(tx, reference), pool, file, nodeId: null, format, sizeBytes, vdc, vmId: null, source: "" };
  return { ...place, role: { kind: "in-place" }, state: kind === "save" ? "planned" : "ready", createdAtMs: tx.atMs, revision: tx.index };
}

/** What a deleted vdc has written must not pass to a new vdc with the same name. */
export function forgetWriter(tx: Transaction, { name }: Vdc): void {
  for (const volume of tx.rows("volumes", ({ writerVdc }) => writerVdc === name))
    tx.put("volumes", volume.id, { ...volume, writerVdc: DEFAULT_VDC, revision: tx.index });
}
