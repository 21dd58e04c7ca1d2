/** Keeps what the nodes have found in the pools. Nothing here changes a VM or a volume: a record can only hold a VM back. */
import { denied, exhausted, invalid, notFound, precondition } from "../../base/errors.ts";
import { awaitsSearch, isPoolAllowedOn, type Pool } from "../../model/pool/pool.ts";
import { isCovered, isUnsettled, listAspects, type NewerRecord } from "../../model/recovery/compare.ts";
import { describeHold, hasTakenFile, listMissingFirewalls, listVmRecordNames } from "../../model/recovery/holds.ts";
import { toPlace } from "../../model/recovery/places.ts";
import { isPlausibleGeneration, parseRecordName, type StoredRecord, toRecordName, type VmRecord } from "../../model/recovery/records.ts";
import { type Difference, type Place, toPlaceKey } from "../../model/recovery/review.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { recordRival } from "./take-back.ts";
import { msg } from "../../model/messages/message.ts";
import { describeSwitch, findContinuedDisk } from "../../model/volume/newer-data.ts";

/** Every node holds them in memory, and whoever can write to a pool can add more. */
const MAX_DIFFERENCES = 100_000;

export function report(tx: Transaction, { poolId, generation, found, missing, isComplete }: Command<"recovery.report">): CommandResult {
  const { origin } = tx.envelope;
  const pool = requireReportedPool(tx, poolId);
  if (generation !== tx.requireCluster().generation) throw invalid("generation", "the cluster has been recovered since");
  if (tx.state.differences.size + found.length + missing.length > MAX_DIFFERENCES)
    throw exhausted("too-many-volumes", `the pools have more than ${MAX_DIFFERENCES} records that differ from the state`);
  const place = toPlace(pool, origin);
  for (const stored of found) addRecord(tx, place, stored);
  if (found.length > 0) tx.emit("pool.changed", pool.id, pool.name, msg("records-differ", { count: found.length }), origin);
  if (isComplete && awaitsSearch(pool, origin)) {
    const { awaitsSearch: _, ...takeOver } = pool.takeOver!;
    tx.put("pools", pool.id, { ...pool, takeOver });
  }
  const review = tx.get("review", "self");
  if (review === undefined || review.searched.includes(toPlaceKey(place))) return {};
  for (const one of missing) addAbsence(tx, place, one);
  if (isComplete) tx.put("review", "self", { ...review, searched: [...review.searched, toPlaceKey(place)] });
  return {};
}

export function reportRival(tx: Transaction, { poolId, rival }: Command<"recovery.rival">): CommandResult {
  const pool = requireReportedPool(tx, poolId);
  if (!pool.shared) throw invalid("poolId", "expected a shared pool");
  if (rival !== null && !isPlausibleGeneration(rival.generation, tx.requireCluster().generation))
    throw invalid("rival", "expected a generation that a cluster can have reached");
  recordRival(tx, pool, rival);
  return {};
}

function requireReportedPool(tx: Transaction, poolId: string): Pool {
  const { origin } = tx.envelope;
  const pool = tx.get("pools", poolId);
  if (pool === undefined) throw notFound("pool", poolId);
  if (!isPoolAllowedOn(pool, origin)) throw denied("wrong-node", `node ${origin} does not use pool ${pool.name}`);
  return pool;
}

function addRecord(tx: Transaction, place: Place, stored: StoredRecord): void {
  const name = toRecordName(stored.record);
  if (parseRecordName(name) === null || !isUnsettled(tx.state, place, stored)) return;
  const known = tx.get("differences", name);
  if (known?.is === "newer" && isCovered(stored.stamp, known.stored.stamp)) return;
  const row: Difference = { ...place, name, revision: tx.index, is: "newer", stored };
  if (listAspects(tx.state, place, stored.record).length > 0) tx.put("differences", name, row);
  else settle(tx, row);
}

function addAbsence(tx: Transaction, place: Place, missing: Command<"recovery.report">["missing"][number]): void {
  const { name } = missing;
  const known = tx.get("differences", name);
  const saysMore = known === undefined || (known.is === "missing" && known.absence === "unrecorded");
  if (saysMore && parseRecordName(name) !== null) tx.put("differences", name, { ...place, ...missing, revision: tx.index, is: "missing" });
}

/** From now on the state's version counts, and the nodes write it over the record. */
export function settle(tx: Transaction, difference: Difference): void {
  const { name, poolId, nodeId } = difference;
  if (difference.is === "settled") return;
  const stamp = difference.is === "newer" ? difference.stored.stamp : null;
  tx.put("differences", name, { name, poolId, nodeId, revision: tx.index, is: "settled", stamp });
}

/** What was found in a pool says nothing once the cluster has let go of it. */
export function forgetPoolRecords(tx: Transaction, { id }: Pool): void {
  for (const { name } of tx.rows("differences", ({ poolId }) => poolId === id)) tx.put("differences", name, null);
}

/** A user's request is newer than any record. Null: the VM is deleted permanently. */
export function overrulePower(tx: Transaction, { id }: Vm, power: VmRecord["power"] | null): void {
  const row = tx.get("differences", toRecordName({ kind: "vm", id }));
  if (row?.is !== "newer") return;
  if (power === null) return settle(tx, row);
  tx.put("differences", row.name, { ...row, stored: { ...row.stored, record: { ...(row.stored.record as VmRecord), power } } });
}

/**
 * Whoever starts a VM confirms that it should run, and that it may use the files that they have chosen for it.
 * @throws RoostError `precondition` if a record says more than that, because the guest could overwrite newer data or another VM's
 */
export function confirmStart(tx: Transaction, vm: Vm): void {
  const { name } = vm.definition;
  const names = listMissingFirewalls(tx.state, vm);
  if (names.length > 0) {
    const hint = "create them again, or consent with `roost recovery finish --without-firewalls`";
    throw precondition("newer-record", `VM ${name} is waiting for ${describeHold(tx.state, { kind: "firewalls", names })}`, hint);
  }
  const own = toRecordName({ kind: "vm", id: vm.id });
  const rows = listVmRecordNames(vm).flatMap((one) => tx.get("differences", one) ?? []);
  const successor = rows.map((row) => findUnregisteredFile(tx, row)).find((file) => file !== undefined);
  if (successor !== undefined) {
    const disk = findContinuedDisk(tx.state, vm, successor);
    const reason = `a disk of VM ${name} may be out of date, because the file ${successor} may have replaced it`;
    throw precondition("newer-generation", reason, disk && describeSwitch(vm, disk, successor));
  }
  const newer = rows.filter((row) => row.is === "newer");
  // An admin who has registered the newer file has chosen between the two.
  const isChosen = newer.some(({ stored }) => stored.record.kind === "volume");
  if (newer.some((row) => !isLeftToUser(tx, row)) || (!isChosen && hasTakenFile(tx.state, vm))) {
    const reason = `the pools have a record of VM ${name} or its disks that is newer than the cluster's state`;
    throw precondition("newer-generation", reason, "look at it with `roost recovery show`, and take it over with `roost recovery finish`");
  }
  for (const row of rows) settle(tx, row);
  if (tx.get("review", "self") !== undefined && tx.get("differences", own) === undefined)
    tx.put("differences", own, { name: own, poolId: "", nodeId: null, revision: tx.index, is: "settled", stamp: null });
}

/** The file that has replaced a disk in a pool without records, until it has become a volume. */
export function findUnregisteredFile(tx: Transaction, row: Difference): string | undefined {
  if (row.is !== "missing" || row.file === undefined) return undefined;
  return tx.find("volumes", "byFile", `${tx.get("pools", row.poolId)?.name}/${row.file}`).length === 0 ? row.file : undefined;
}

/** True if only the power differs, or if an admin has registered the newer file as a volume, and so has chosen between the two. */
function isLeftToUser(tx: Transaction, row: NewerRecord): boolean {
  const { record } = row.stored;
  const aspects = listAspects(tx.state, row, record);
  if (record.kind !== "volume") return aspects.every((aspect) => aspect === "power" || aspect === "trash");
  const copies = tx.find("volumes", "byFile", `${tx.get("pools", row.poolId)?.name}/${record.file}`);
  return aspects.length === 0 || (!aspects.includes("owner") && copies.some(({ wasOrphan }) => wasOrphan === true));
}
