/**
 * The files that a rollback, restore or clone gives a VM besides its own disks. An earlier definition only remembers them, so each may have moved, be
 * gone, or have left its name to another file. A backup's are resolved like any input, because it may be from another cluster.
 */
import { precondition } from "../../base/errors.ts";
import type { DiskDefinition, Vm, VmDefinition } from "../../model/vm/vm.ts";
import { isHostDisk } from "../../model/volume/host-disk.ts";
import { getSourceId, listSources, mapSources, type Source } from "../../model/volume/sources.ts";
import { findAttachedVolume, type Volume, volumeReference } from "../../model/volume/volume.ts";
import type { Transaction } from "../transaction.ts";
import { findAvailableSource, followSource, getOwnership, resolveSource, toSource } from "./sources.ts";

export interface Return {
  /** Null if the VM is created. */
  before: Vm | null;
  vdc: string;
  /** The definition that is copied. The API derives a clone's from it, and drops the IDs. */
  origin: VmDefinition | undefined;
  /** As in `Snapshot`. */
  released: readonly string[] | undefined;
}

/** Returns null if the VM does not get the disk. A file that was deleted in the meantime must not keep it from its other data. */
export function planDiskInPlace(tx: Transaction, context: Return, disk: DiskDefinition): DiskDefinition | null {
  if (isHostDisk(disk)) return disk;
  const { before, vdc, origin } = context;
  const source = withRememberedId(context, listSources({ boot: null, disks: [disk] })[0]!);
  const current = before?.definition.disks.find(({ target }) => target === disk.target);
  const isUndo = context.released?.includes(disk.target) === true;
  if (current !== undefined && !disk.readonly && !isUndo && wasTakenOver(tx, before!, source, current)) return current;
  const row = findRemembered(tx, context, source);
  const present = findPresent(context, source, row);
  if (present !== undefined && present.reference === disk.source) return withSourceId(disk, present.id);
  if (source.id !== undefined && row === undefined) return null;
  const reference = row === undefined ? source.reference : volumeReference(row);
  const isAvailable = (): boolean =>
    row === undefined ? findAvailableSource(tx, reference, vdc) !== undefined : getOwnership(tx).isAvailableTo(row, vdc);
  const isInherited = origin?.disks.some((one) => one.target === disk.target && one.source === disk.source) === true;
  if (disk.device === "cdrom" && isInherited && present === undefined && !isAvailable()) return null;
  const moved = row !== undefined && reference !== disk.source && { source: reference, pool: row.pool, format: row.format ?? disk.format };
  return withSourceId({ ...disk, ...moved }, resolveSource(tx, { ...source, reference }, vdc));
}

function withSourceId({ sourceId: _, ...disk }: DiskDefinition, sourceId: string | undefined): DiskDefinition {
  return sourceId === undefined ? disk : { ...disk, sourceId };
}

/** If its kernel or initrd is gone, a VM keeps those that it has. */
export function planBoot(tx: Transaction, context: Return, { name, boot }: VmDefinition): VmDefinition["boot"] {
  const gone: string[] = [];
  const planned = mapSources({ boot, disks: [] }, (named) => {
    const source = withRememberedId(context, named);
    if (source.id === undefined) return { ...source, id: resolveSource(tx, source, context.vdc) };
    const row = findRemembered(tx, context, source);
    const found = row === undefined ? findPresent(context, source, row) : toSource(row);
    if (found === undefined) gone.push(source.reference);
    return found ?? source;
  });
  if (gone[0] === undefined) return planned.boot;
  if (context.before !== null && context.before.definition.boot !== null) return context.before.definition.boot;
  const hint = "nothing was changed; copy the disks that you need with `roost snapshot copy`";
  throw precondition("volume-not-ready", `VM ${name} would boot ${gone[0]}, which has been deleted since`, hint);
}

function withRememberedId({ origin }: Return, source: Source): Source {
  const isSame = ({ kind, slot, reference }: Source): boolean =>
    kind === source.kind && slot === source.slot && reference === source.reference;
  return { ...source, id: source.id ?? (origin && listSources(origin).find(isSame)?.id) };
}

function findRemembered(tx: Transaction, { before }: Return, source: Source): Volume | undefined {
  const row = followSource(tx, source, before?.homeNodeId ?? null);
  return row?.role.kind === "snapshot" ? undefined : row;
}

/** The VM's present use of the same volume. If that is gone, the user may have given it the new file of that name since. */
function findPresent({ before }: Return, { reference }: Source, row: Volume | undefined): Source | undefined {
  const used = before === null ? [] : listSources(before.definition).filter(({ kind }) => kind === "boot" || kind === "in-place");
  return used.find((one) => (row === undefined ? one.reference === reference : one.id === getSourceId(row)));
}

/** No snapshot contains a disk that was used in place, so it keeps its present data. After a take-over, that is no longer in the original file. */
function wasTakenOver(tx: Transaction, vm: Vm, { id, reference }: Source, current: DiskDefinition): boolean {
  const ids = id === undefined ? tx.find("volumes", "byFile", reference).map(getSourceId) : [id];
  return ids.includes(findAttachedVolume(tx.state, vm.id, current)?.sourceId ?? "");
}
