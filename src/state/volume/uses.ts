/**
 * The invariant of volumes: the uses of a volume are compatible with each other and with its owner (model/volume/uses.ts). It is checked on the
 * changed rows, which covers every command. Only new uses are checked, so that conflicts from release 0.1.0 can be resolved one by one.
 */
import { hasRole } from "../../model/access/rbac.ts";
import { findUserByName, parseUserActor } from "../../model/access/user.ts";
import type { Task } from "../../model/task/task.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import { listOwners } from "../../model/volume/owners.ts";
import { getSourceId, isSeenFrom } from "../../model/volume/sources.ts";
import {
  isCompatible,
  listServiceUses,
  listTaskUses,
  listTrashUses,
  listVmUses,
  toReplacement,
  type Use,
} from "../../model/volume/uses.ts";
import type { Volume, VolumeRows } from "../../model/volume/volume.ts";
import { requireMerged } from "../replica/unmerged.ts";
import type { Rows, TableName } from "../tables.ts";
import type { Transaction } from "../transaction.ts";
import { conflictError, otherVdcError } from "./use-errors.ts";
import { isGeneratedFileName } from "../../model/volume/names.ts";

/** The rows before or after a command. */
type Reader = Pick<Transaction, "get">;

type SourceIndex = "bySource" | "byWrittenSource";

type HolderTable = "vms" | "trash" | "services" | "tasks";

const USES: { readonly [T in HolderTable]: (rows: Reader, row: Rows[T]) => Use[] } = {
  vms: (rows, vm) => listVmUses(toVolumeRows(rows), vm),
  trash: (rows, { vm }) => listTrashUses(toVolumeRows(rows), vm),
  services: (_rows, service) => listServiceUses(service),
  tasks: (rows, task) => (task.endedAtMs === null ? listTaskUses(toVolumeRows(rows), task, rows.get("vms", findDestinationId(task))) : []),
};

const HOLDER_TABLES = Object.keys(USES) as HolderTable[];

/** The volumes with what the command has written so far. */
export function toVolumeRows(rows: Reader): VolumeRows {
  return { volumes: { get: (id) => rows.get("volumes", id) } };
}

function findDestinationId({ copy }: Task): string {
  return copy?.destination.kind === "vm" ? copy.destination.vmId : "";
}

function listRowUses<T extends HolderTable>(rows: Reader, table: T, key: string): Use[] {
  const row = rows.get(table, key);
  return row === undefined ? [] : USES[table](rows, row);
}

/** The uses of volumes at one point of a command. It is outdated by the next write. */
export class UseIndex {
  readonly #tx: Transaction;
  readonly #writtenKeys = new Map<HolderTable, Set<string>>();
  /** The uses of the rows that the command has written. */
  readonly written: readonly Use[];
  readonly #writtenById: ReadonlyMap<string, Use[]>;
  readonly #found = new Map<string, Use[]>();
  readonly #rows = new Map<string, Volume[]>();

  constructor(tx: Transaction) {
    this.#tx = tx;
    for (const table of HOLDER_TABLES) this.#writtenKeys.set(table, new Set(tx.writtenKeys(table)));
    this.written = [...this.#writtenKeys].flatMap(([table, keys]) => [...keys].flatMap((key) => listRowUses(tx, table, key)));
    this.#writtenById = Map.groupBy(this.written, ({ sourceId }) => sourceId);
  }

  /** @param index with `byWrittenSource`, uses that only read may be left out. Thousands of VMs can name one image. */
  list(sourceId: string, index: SourceIndex = "bySource"): Use[] {
    return [...this.listUnchanged(sourceId, index), ...(this.#writtenById.get(sourceId) ?? [])];
  }

  /** Only the uses of rows that the command has not written. */
  listUnchanged(sourceId: string, index: SourceIndex): Use[] {
    const key = `${index}/${sourceId}`;
    if (!this.#found.has(key)) this.#found.set(key, this.#listStored(sourceId, index));
    return this.#found.get(key)!;
  }

  /** The uses that do not allow this one. */
  listConflicts(wanted: Use): Use[] {
    const rows = this.listRows(wanted.sourceId);
    // The copies of an image stand for each other.
    const isLocal = rows.length > 0 && rows.every(({ pool, image }) => image === undefined && isLocalPool(this.#tx.state, pool));
    const held = this.list(wanted.sourceId, wanted.access === "read" ? "byWrittenSource" : "bySource");
    return held.filter((use) => !isCompatible(use, wanted, isLocal));
  }

  /** @throws RoostError `precondition`, which names what is in the way */
  requireCompatible(wanted: Use, counts: (held: Use) => boolean = () => true): void {
    const held = this.listConflicts(wanted).filter(counts);
    if (held.length === 0) return;
    // Whoever asks for a VM may pass the error on to its tenant.
    const isVisible = (vdc: string): boolean => vdc === wanted.vdc || (wanted.holder.kind === "volume" && mayOperate(this.#tx, vdc));
    throw conflictError({ wanted, held, rows: this.listRows(wanted.sourceId), isVisible });
  }

  listRows(sourceId: string): Volume[] {
    if (!this.#rows.has(sourceId)) this.#rows.set(sourceId, this.#tx.find("volumes", "bySourceId", sourceId));
    return this.#rows.get(sourceId)!;
  }

  #listStored(sourceId: string, index: SourceIndex): Use[] {
    const { state } = this.#tx;
    const rows = this.listRows(sourceId);
    const owners = rows.flatMap(({ vmId }) => vmId ?? []);
    const keys: Record<HolderTable, Iterable<string>[]> = {
      vms: [owners, state.vms.indexes[index].get(sourceId) ?? []],
      trash: [owners, state.trash.indexes[index].get(sourceId) ?? []],
      services: [state.services.indexes[index].get(sourceId) ?? []],
      tasks: [sourceId, ...rows.map(({ id }) => id)].map((id) => state.tasks.indexes.bySource.get(id) ?? []),
    };
    return HOLDER_TABLES.flatMap((table) =>
      [...new Set(keys[table].flatMap((found) => [...found]))]
        .filter((key) => !this.#writtenKeys.get(table)!.has(key))
        .toSorted()
        .flatMap((key) => listRowUses(this.#tx, table, key).filter((use) => use.sourceId === sourceId)),
    );
  }
}

export function requireUsesCompatible(tx: Transaction): void {
  const index = new UseIndex(tx);
  const before: Reader = { get: <T extends TableName>(table: T, key: string) => tx.state.table(table).get(key) };
  const had = HOLDER_TABLES.flatMap((table) => tx.writtenKeys(table).flatMap((key) => listRowUses(before, table, key)));
  const hadByHolder = Map.groupBy(had, ({ holder }) => holder.id);
  for (const use of index.written) {
    // A volume that was created for its holder has no other use yet.
    if (use.source === undefined && !tx.state.volumes.indexes.bySourceId.has(use.sourceId)) continue;
    if (hadByHolder.get(use.holder.id)?.some((old) => covers(old, use)) === true) continue;
    requireOwner(tx, index, use, had);
    // A deletion replaces it too, and needs none of its data.
    if (use.access !== "replace") for (const row of index.listRows(use.sourceId)) requireMerged(tx, row);
    index.requireCompatible(use);
  }
  for (const volume of tx.writtenRows("volumes")) if (isDiscarded(tx, volume)) index.requireCompatible(toReplacement(volume));
}

/** True if the holder gains nothing by going from one use to the other. */
function covers(old: Use, use: Use): boolean {
  if (old.sourceId !== use.sourceId) return false;
  if (use.access === "keep") return true;
  const isSameDisk = old.source?.slot === use.source?.slot && old.source?.disk?.shareable === use.source?.disk?.shareable;
  return isSameDisk && old.access === use.access && (old.nodeId === null || old.nodeId === use.nodeId || use.source === undefined);
}

function isDiscarded(tx: Transaction, { id, state, removed, vmId, image }: Volume): boolean {
  const before = tx.state.volumes.get(id);
  // A disk that leaves its VM stays in the trash for as long as another VM needs it. A copy that leaves its image is fetched again.
  if (before?.state !== "ready" || before.vmId !== vmId || before.image !== image) return false;
  return state === "deleting" || (removed !== undefined && before.removed === undefined);
}

/** For the leader's own deletions, which pass no check at their end. */
export function requireUnused(tx: Transaction, volume: Volume): void {
  new UseIndex(tx).requireCompatible(toReplacement(volume));
}

/** A use needs a volume that holds no other vdc's data, unless it was shared with this vdc on purpose. */
function requireOwner(tx: Transaction, index: UseIndex, use: Use, had: readonly Use[]): void {
  const { sourceId, vdc, nodeId } = use;
  const listEarlier = (among: SourceIndex): Use[] => [
    ...index.listUnchanged(sourceId, among),
    ...had.filter((one) => one.sourceId === sourceId),
  ];
  // A snapshot's or template's file never changes, so the API's check from when it was first named still holds.
  const rows = index
    .listRows(sourceId)
    .map((row) => tx.state.volumes.get(row.id) ?? row)
    .filter((row) => row.role.kind !== "snapshot" && isSeenFrom(row, nodeId));
  if (rows.length === 0) return;
  const writers = listEarlier("byWrittenSource");
  const others = rows
    .flatMap((row) =>
      listOwners(
        row,
        writers.filter((one) => isSeenFrom(row, one.nodeId)),
      ),
    )
    .filter((owner) => owner !== vdc);
  if (others.length === 0 || isVouchedFor(tx, use, others)) return;
  // A file with a generated name has had its owner from the start, so an admin has given it to the service as it is.
  const isFixed = rows.every(({ file, writerVdc }) => isGeneratedFileName(file) && writerVdc === undefined);
  const isGranted = ({ holder, access, source }: Use): boolean => {
    if (holder.kind === "service") return isFixed || holder.id === use.holder.id;
    return access !== "capture" && (holder.id === use.holder.id || (source?.kind !== "copy" && source?.kind !== "save"));
  };
  if (!listEarlier("bySource").some((one) => one.vdc === vdc && isGranted(one))) throw otherVdcError(use, rows);
}

/** True if a user who may operate the owners has named the file. Nobody names what a rollback brings back, or what a service's member gets. */
function isVouchedFor(tx: Transaction, { holder, taskId = "" }: Use, owners: readonly string[]): boolean {
  if (tx.writtenRows("tasks").some((task) => task.copy !== undefined && (task.id === taskId || findDestinationId(task) === holder.id)))
    return false;
  const vm = tx.get("vms", holder.id);
  if (vm !== undefined && !tx.state.vms.has(vm.id) && vm.member !== undefined) return false;
  return owners.every((vdc) => mayOperate(tx, vdc));
}

/** Root on a voter has no row, and may do everything. */
function mayOperate({ state, envelope }: Transaction, vdc: string): boolean {
  const grants = findUserByName(state, parseUserActor(envelope.actor)?.name ?? "")?.grants;
  return grants === undefined || hasRole(grants, "operator", vdc);
}

/** The uses of one volume's file, also by VMs on other nodes. */
export function listVolumeUses(tx: Transaction, volume: Volume): Use[] {
  return new UseIndex(tx).list(getSourceId(volume)).filter(({ nodeId }) => isSeenFrom(volume, nodeId));
}
