/** Release 0.1.0 told what is older than the last recovery by its date. Now the rows say so themselves. */
import { getRows, mapRows, omitFields, type StoredTables } from "./migration.ts";

export function markHeldTrash(before: StoredTables): StoredTables {
  const { recoveredAtMs } = getRows<{ recoveredAtMs?: number }>(before, "cluster").get("self") ?? {};
  if (recoveredAtMs === undefined) return before;
  const hold = <Row extends object>(row: Row, enteredAtMs = Infinity): Row =>
    enteredAtMs <= recoveredAtMs ? { ...row, isHeld: true } : row;
  let tables = mapRows<{ firstTaskSinceRecovery?: number }>(before, "cluster", (row) => omitFields(row, ["firstTaskSinceRecovery"]));
  for (const name of ["trash", "backupTrash"]) tables = mapRows<{ atMs: number }>(tables, name, (row) => hold(row, row.atMs));
  tables = mapRows<{ removed?: { atMs: number } }>(tables, "volumes", (row) =>
    row.removed === undefined ? row : { ...row, removed: hold(row.removed, row.removed.atMs) },
  );
  tables = mapRows<{ inTrash?: true; expiredAtMs?: number; createdAtMs: number }>(tables, "snapshots", (row) =>
    row.inTrash === true ? hold(row, row.expiredAtMs ?? row.createdAtMs) : row,
  );
  return mapRows<{ createdAtMs: number }>(tables, "ceph", (row) =>
    row.createdAtMs <= recoveredAtMs ? { ...row, isRecovered: true } : row,
  );
}
