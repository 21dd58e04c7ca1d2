/** Passes the mark of a canary VM on to all that is created for it, whichever command does that (model/self-test/canaries.ts). */
import { CANARY_TABLES, isCanary } from "../../model/self-test/canaries.ts";
import { isCanaryName } from "../../model/self-test/self-test.ts";
import { volumeReference } from "../../model/volume/volume.ts";
import type { Reaction } from "../settle.ts";
import type { Rows } from "../tables.ts";
import type { Transaction } from "../transaction.ts";

type MarkedTable = Exclude<(typeof CANARY_TABLES)[number], "vms">;

/** Whether a row belongs to a self-test. A mark is kept, because its owner may be deleted first. */
const BELONGS: { readonly [T in MarkedTable]: (tx: Transaction, row: Rows[T]) => boolean } = {
  volumes(tx, volume) {
    const { role, vmId, image } = volume;
    // It has no owner, but takes over the file of a row that had one.
    if (role.kind === "leftover") return tx.state.volumes.find("byFile", volumeReference(volume)).some(isCanary);
    // Somebody else has attached it, and it will outlive the canary.
    if (role.kind === "standalone") return false;
    if (image !== undefined) return isCanaryName(tx.get("selfTests", "self"), image);
    if ("ownerId" in role) return isCanaryId(tx, role.ownerId);
    // The new file of a rollback or restore gets its VM only at the switch. Until then, only its task says whose it is.
    const task = tx.writtenRows("tasks").find(({ copy }) => copy?.disks.some(({ volumeId }) => volumeId === volume.id));
    return isCanary(tx.get("vms", vmId ?? task?.object.id ?? ""));
  },
  snapshots: (tx, { kind, source }) => kind === "vm" && isCanaryId(tx, source.id),
  // A scan can find a backup whose result was lost together with its VM.
  vmBackups: (tx, { vmId, vmName }) =>
    isCanaryId(tx, vmId) || (tx.get("vms", vmId) === undefined && isCanaryName(tx.get("selfTests", "self"), vmName)),
  tasks: (tx, { object }) => isCanaryId(tx, object.id),
  leases: (tx, { vmId }) => isCanaryId(tx, vmId),
};

export function markCanary<T extends MarkedTable>(table: T): Reaction<Rows[T]> {
  return (tx, { key, before, after }) => {
    if (after === undefined || isCanary(after) || tx.get("selfTests", "self") === undefined) return;
    if (isCanary(before) || BELONGS[table](tx, after)) tx.put(table, key, { ...after, isCanary: true });
  };
}

/** Call it when the command and its reactions have marked all rows. */
export function markCanaryEvents(tx: Transaction): void {
  if (tx.get("selfTests", "self") === undefined) return;
  for (const event of tx.events) if (isCanaryId(tx, event.subjectId)) event.isCanary = true;
}

/** Also for a row that this command has deleted, or whose own reaction has not run yet. */
function isCanaryId(tx: Transaction, id: string): boolean {
  const belongs = <T extends MarkedTable>(table: T): boolean => {
    const row = tx.get(table, id) ?? tx.state.table(table).get(id);
    return row !== undefined && (isCanary(row) || BELONGS[table](tx, row));
  };
  return isCanary(tx.get("vms", id) ?? tx.state.vms.get(id)) || CANARY_TABLES.some((table) => table !== "vms" && belongs(table));
}
