/**
 * How long a state with 10,000 VMs takes to migrate from each recorded format, and to be written to a new database. The VMs and their volumes
 * are copies of those in the recorded cluster, and so are 10,000 finished tasks.
 */
import { randomUUID } from "node:crypto";
import { join } from "node:path";
import { Level } from "level";
import { readIdentity } from "../../src/cluster/joining/identity.ts";
import { StateDb } from "../../src/cluster/persistence/state-db.ts";
import { addChecksum, addToDigest, type Digest, HALF_KEY, POSITION_KEY, sliceRows } from "../../src/cluster/persistence/state-rows.ts";
import { EMPTY_MEMBERSHIP } from "../../src/model/cluster/membership.ts";
import { getRows, setRows, type StoredTables } from "../../src/state/migrations/migration.ts";
import { listTablesByPrefix, requireMigrations } from "../../src/state/migrations/migrations.ts";
import { listRecordedFormats, unpackSample } from "../support/releases/formats.ts";
import { readStoredTables } from "../support/releases/stored-rows.ts";

const VMS = 10_000;

for (const format of listRecordedFormats()) {
  using sample = unpackSample(format, "cluster");
  const { identity } = (await readIdentity(sample.paths.data))!;
  await writeDatabase(join(sample.root, "large"), format, enlarge(readStoredTables(sample)));

  const beganMs = performance.now();
  await using old = await StateDb.open(join(sample.root, "large"));
  const { state, position } = await old.loadMigrated(format, identity.nodeId, { ROOST_ETC: sample.paths.etc });
  const migratedMs = performance.now();
  await using next = await StateDb.open(join(sample.root, "next"));
  await next.replace(position, sliceRows(state), () => {});
  const writtenMs = performance.now();
  console.log(
    `format ${format}: ${state.vms.size} VMs, ${[...state.rows()].length} rows; read and migrated in ${Math.round(migratedMs - beganMs)} ms, ` +
      `written in ${Math.round(writtenMs - migratedMs)} ms`,
  );
}

function enlarge(tables: StoredTables): StoredTables {
  const vms = new Map(getRows<{ id: string; definition: { name: string } }>(tables, "vms"));
  const volumes = new Map(getRows<{ id: string; vmId: string | null }>(tables, "volumes"));
  const tasks = new Map(getRows<{ id: string; number: number; endedAtMs: number | null }>(tables, "tasks"));
  const vm = [...vms.values()].find(({ definition }) => definition.name === "web")!;
  const volume = [...volumes.values()].find(({ vmId }) => vmId === vm.id)!;
  const task = [...tasks.values()].find(({ endedAtMs }) => endedAtMs !== null)!;
  for (let number = 1_000; vms.size < VMS; number++) {
    const vmId = randomUUID();
    const volumeId = randomUUID();
    vms.set(vmId, { ...vm, id: vmId, definition: { ...vm.definition, name: `vm${number}` } });
    volumes.set(volumeId, { ...volume, id: volumeId, vmId });
    tasks.set(`t${number}`, { ...task, id: `t${number}`, number });
  }
  return setRows(setRows(setRows(tables, "vms", vms), "volumes", volumes), "tasks", tasks);
}

async function writeDatabase(path: string, format: number, tables: StoredTables): Promise<void> {
  await using db = new Level<string, Uint8Array>(path, { valueEncoding: "view" });
  await db.open();
  const batch = db.batch().put(HALF_KEY, addChecksum(HALF_KEY, "a"));
  let digest: Digest = { rows: 0, sum: 0 };
  for (const [prefix, table] of listTablesByPrefix(requireMigrations(format, "the sample")))
    for (const [id, row] of getRows(tables, table)) {
      const value = addChecksum(`${prefix}!${id}`, row);
      batch.put(`a!${prefix}!${id}`, value);
      digest = addToDigest(digest, value);
    }
  await batch.put(`a!${POSITION_KEY}`, addChecksum(POSITION_KEY, { index: 1, term: 1, membership: EMPTY_MEMBERSHIP, ...digest })).write();
  // Otherwise opening it would replay one huge journal.
  await db.close();
  await db.open();
}
