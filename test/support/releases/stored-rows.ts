/** Reads the rows of a recorded sample, as they are stored and as they are after the migrations. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { FrameReader, FrameWriter, STATE_BACKUP_MAGIC } from "../../../src/base/files/framed-file.ts";
import { encodeValue } from "../../../src/base/value-codec.ts";
import { readIdentity } from "../../../src/cluster/joining/identity.ts";
import { StoredRows } from "../../../src/cluster/persistence/migrate.ts";
import { StateDb } from "../../../src/cluster/persistence/state-db.ts";
import { decodeStoredRows, RowsWriter } from "../../../src/state/codec.ts";
import { getRows, mapRows, setRows, type StoredTables } from "../../../src/state/migrations/migration.ts";
import type { Position, State } from "../../../src/state/state.ts";
import type { TableName } from "../../../src/state/tables.ts";
import type { UnpackedSample } from "./formats.ts";

/** The rows of its state backup, in their own format. */
export function readStoredTables({ paths }: UnpackedSample): StoredTables {
  const [, ...payloads] = readFrames(paths.stateBackup);
  const rows = new StoredRows();
  for (const payload of payloads) for (const { table, key, stored } of decodeStoredRows(payload)) rows.add(table, key, stored);
  return rows.tables;
}

/** Replaces the rows of its state backup, and keeps the header. */
export function rewriteStateBackup({ paths }: UnpackedSample, tables: StoredTables): void {
  const writer = new FrameWriter();
  const pieces = [writer.begin(STATE_BACKUP_MAGIC), writer.frame(readFrames(paths.stateBackup)[0]!)];
  const written = new RowsWriter();
  for (const [table, rows] of tables)
    for (const [key, row] of rows) {
      written.add(table as TableName, key, encodeValue(row));
      pieces.push(writer.frame(written.take()));
    }
  writeFileSync(paths.stateBackup, Buffer.concat([...pieces, writer.end()]));
}

function readFrames(path: string): Uint8Array[] {
  return new FrameReader(path, STATE_BACKUP_MAGIC).push(readFileSync(path));
}

/** @param etc where the node key is looked for */
export async function loadMigrated(
  { paths }: UnpackedSample,
  etc = paths.etc,
): Promise<{ state: State; position: Position; nodeId: string }> {
  const { format, identity } = (await readIdentity(paths.data))!;
  await using db = await StateDb.open(join(paths.data, "state"));
  return { ...(await db.loadMigrated(format, identity.nodeId, { ROOST_ETC: etc })), nodeId: identity.nodeId };
}

/** Adds to a sample of format 2 the fields that last only moments, or that need more than a lab. They follow that format's types. */
export function addRareFieldsOfFormat2(sample: StoredTables): StoredTables {
  const edit = (tables: StoredTables, table: string, fields: (row: Record<string, unknown>) => object): StoredTables =>
    mapRows<Record<string, unknown>>(tables, table, (row) => ({ ...row, ...fields(row) }));
  const vms = [...getRows<{ id: string; generation: number; definition: { name: string } }>(sample, "vms").values()];
  const web = vms.find(({ definition }) => definition.name === "web")!;
  const webFields = {
    pendingUnplugs: ["vdb"],
    detachedDevices: ["vdc"],
    acceptedLosses: ["disk"],
    stopRefusedAtMs: 5,
    mayStillObey: true,
    renews: true,
    frozen: { generation: web.generation, endedMs: 7 },
    guest: { addresses: [{ ip: "10.200.0.9", mac: "52:54:00:00:00:01" }] },
    member: { serviceId: "s", role: "r", digest: "d" },
  };
  const reboot = {
    actor: "user:root",
    beganMs: 1,
    generation: 1,
    revision: 1,
    limitMs: 0,
    allowRestart: false,
    bootId: "",
    nodeIds: [],
    poolIds: [],
    vmIds: [],
    strayVmIds: [],
    position: 0,
    state: "running",
    step: "check",
  };
  let tables = edit(sample, "vms", ({ id }) => (id === web.id ? webFields : {}));
  tables = edit(tables, "cluster", () => ({ reboot }));
  tables = edit(tables, "pools", () => ({ takeOver: { nodeId: "n", index: 9 } }));
  tables = edit(tables, "nodes", ({ info }) => ({ info: { ...(info as object), problems: ["a disk is stuck"] } }));
  tables = edit(tables, "backupStores", () => ({ failure: { action: "collect-garbage", taskId: "t1", message: "no", hint: "retry" } }));
  const backups = getRows<{ vmId: string }>(tables, "vmBackups");
  const deleting = { ...[...backups.values()].find(({ vmId }) => vmId === web.id), id: "deleting", deleting: true, test: undefined };
  return setRows(tables, "vmBackups", [...backups, ["deleting", deleting]]);
}
