/** The data directories and state backups that real binaries of each older format wrote pass through the migrations. */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { Level } from "level";
import t, { type Test } from "tap";
import { deriveKeyPair, type KeyPair, openSealed } from "../../../src/base/crypto/sealed-box.ts";
import { loadIdentity, readIdentity } from "../../../src/cluster/joining/identity.ts";
import { createMigrationKeys } from "../../../src/cluster/persistence/migrate.ts";
import { readStateBackup } from "../../../src/cluster/persistence/state-backup.ts";
import { openRecovery, parseRecoveryKey } from "../../../src/cluster/secrets/recovery-key.ts";
import { buildResealCommand, Vault } from "../../../src/cluster/secrets/vault.ts";
import { parseSealed, type Secret } from "../../../src/model/cluster/keyring.ts";
import { LevelLog } from "../../../src/raft/storage/leveldb.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { findFormatOfLevel, migrateTables, MIGRATIONS, requireMigrations } from "../../../src/state/migrations/migrations.ts";
import type { State } from "../../../src/state/state.ts";
import { cliHost } from "../../support/api/cli.ts";
import { MemoryStore } from "../../support/cluster/memory-store.ts";
import { errorWith } from "../../support/messages.ts";
import { listReleases, RELEASE_FILES } from "../../support/releases/files.ts";
import {
  listRecordedFormats,
  omitNewDefaults,
  SAMPLE_KINDS,
  type UnpackedSample,
  unpackSample,
  withFlagKeys,
} from "../../support/releases/formats.ts";
import { SAMPLE_SECRETS } from "../../support/releases/sample-data.ts";
import { loadMigrated, readStoredTables } from "../../support/releases/stored-rows.ts";
import { INVARIANTS } from "../../tester/invariants.ts";

t.test("every release and every migration has a sample, and a chain to this level", async (t) => {
  const released = listReleases().map(({ directory }) =>
    findFormatOfLevel(Number(readFileSync(join(directory, RELEASE_FILES.level), "utf8"))),
  );
  const recorded = listRecordedFormats();
  for (const format of new Set([...released, ...recorded, ...MIGRATIONS.map(({ from }) => from)])) {
    t.ok(recorded.includes(format), `format ${format} has been recorded with scripts/record-format.ts`);
    t.equal(requireMigrations(format, `format ${format}`).at(-1)?.to ?? format, PROGRAM_LEVEL);
  }
});

t.test("a data directory of an unknown format says which version wrote it", async (t) => {
  using sample = unpackSample(2, "single");
  const path = join(sample.paths.data, "identity.json");
  const identity = JSON.parse(readFileSync(path, "utf8")) as object;
  await t.rejects(loadIdentity(sample.paths.data), errorWith("upgrade-required", "data format 2"));
  for (const [format, message] of [
    [undefined, /development build of 0.1.0 from December 29, 2026 or earlier/],
    [1, /December 29, 2026 or earlier/],
    [3, /December 31, 2026 or January 1, 2027/],
    [PROGRAM_LEVEL + 1, /newer version of roost/],
  ] as const) {
    writeFileSync(path, JSON.stringify({ ...identity, format }));
    await t.rejects(readIdentity(sample.paths.data), message);
  }
});

for (const format of listRecordedFormats())
  for (const kind of SAMPLE_KINDS)
    t.test(`format ${format}, ${kind}`, async (t) => {
      using sample = unpackSample(format, kind);
      const recoveryKey = parseRecoveryKey(sample.read("recoveryKey"));

      const tables = readStoredTables(sample);
      const copy = structuredClone(tables);
      freeze(tables);
      migrateTables(tables, requireMigrations(format, "the sample"), createMigrationKeys([recoveryKey]));
      t.ok(isDeepStrictEqual(tables, copy), "the migrations leave their input as it is");

      const before = await readDatabase(sample);
      const { state, position, nodeId } = await loadMigrated(sample);
      t.ok(before.equals(await readDatabase(sample)), "no row of the old database has changed");
      t.equal(await findLastLogIndex(sample.paths.data), position.index, "a clean stop leaves no entry unapplied");
      if (kind === "single") t.ok((await findLastLogIndex(sample.paths.unappliedLog)) > position.index, "the other log has such entries");

      await t.test("the data directory", (t) => checkState(t, sample, state, nodeId));
      const backup = await readStateBackup(sample.paths.stateBackup, [recoveryKey]);
      await t.test("the state backup", (t) => checkState(t, sample, backup.state, nodeId));
      await t.test("exports", (t) => checkExports(t, sample, kind === "single" ? state : backup.state, nodeId));

      await t.test("without any key, the secrets open once one is back", async (t) => {
        const { state } = await loadMigrated(sample, join(sample.root, "no-keys"));
        const vault = new Vault(nodeId, readNodeKey(sample, nodeId));
        t.same(openRecovery(state.cluster!, sample.read("recoveryKey")), vault.key(state));
        checkSecrets(t, state, (secret) => vault.open(state, secret));
      });
    });

async function checkState(t: Test, sample: UnpackedSample, state: State, nodeId: string): Promise<void> {
  const { id, level, keyring } = state.cluster!;
  t.equal(level, PROGRAM_LEVEL);

  // The vault would also open the old cipher, so this goes around it.
  const copies = [
    ...Object.entries(keyring!.copies).map(([holderId, copy]) => ({ holder: readNodeKey(sample, holderId), copy })),
    { holder: parseRecoveryKey(sample.read("recoveryKey")), copy: keyring!.recovery! },
  ];
  const opened = copies.map(({ holder, copy }) => openSealed(holder, copy.sealed, { use: "roost cluster key", place: id }));
  const clusterKey = deriveKeyPair(opened[0]!);
  const voters = [...state.nodes.values()].filter(({ role }) => role === "voter");
  t.same(opened, Array(voters.length + 1).fill(clusterKey.privateKey), "every voter and the recovery key have the cluster key");
  checkSecrets(t, state, ({ place, text }) => openSealed(clusterKey, parseSealed(text)!, { use: "roost secret", place }));

  const violations: string[] = [];
  const envelope = { requestId: "", origin: nodeId, atMs: 0, actor: "leader", term: 0, command: { type: "bench.put" } as never };
  const everything = { changes: [...state.rows()], events: [], result: { ids: [], taskIds: [] } };
  for (const watch of INVARIANTS) watch(state, (violation) => violations.push(violation))(envelope)?.(everything);
  t.same(violations, [], "the random tester's invariants hold");
}

async function checkExports(t: Test, sample: UnpackedSample, state: State, nodeId: string): Promise<void> {
  const host = await cliHost();
  t.teardown(() => host.close());
  Object.assign(host.cluster.server, { store: new MemoryStore(nodeId, state), nodeId });
  const run = async (line: string): Promise<string> => {
    const { code, out, err } = await host.run(line.split(" "));
    if (code !== 0) throw new Error(`roost ${line} failed: ${err}`);
    return out;
  };
  t.equal(omitNewDefaults(await run("export")), omitNewDefaults(withFlagKeys(sample.read("manifest"))), "roost export");
  const names = readdirSync(sample.paths.vmExports);
  const recorded = names.map((name) => readFileSync(join(sample.paths.vmExports, name), "utf8"));
  const omitComments = (yaml: string): string => yaml.replaceAll(/^#.*\n/gm, "");
  t.equal(omitComments(await run(`vm export ${names.join(" ")}`)), omitComments(recorded.join("---\n")), "roost vm export");
  // They render the stored messages, and the rows that exports leave out.
  for (const line of ["activity", "task list", "backup list", "node list", "volume list", "protection"]) await run(`${line} -o json`);
}

function checkSecrets(t: Test, state: State, open: (secret: Secret) => string): void {
  const texts: string[] = [];
  const collect = (secret: Secret): string => texts[texts.push(open(secret)) - 1]!;
  // Resealing visits every secret that this version knows of.
  buildResealCommand(state, collect, new Map(), "test");
  const { chap, fenceDevice, receiver } = SAMPLE_SECRETS;
  for (const secret of [chap, fenceDevice, receiver, "PRIVATE KEY"]) t.match(texts.join("\n"), secret);
}

function readNodeKey({ paths }: UnpackedSample, nodeId: string): KeyPair {
  return deriveKeyPair(readFileSync(join(paths.nodeKeys, nodeId), "utf8").trim());
}

async function readDatabase({ paths }: UnpackedSample): Promise<Buffer> {
  await using db = new Level<Buffer, Buffer>(join(paths.data, "state"), { keyEncoding: "buffer", valueEncoding: "buffer" });
  return Buffer.concat((await db.iterator().all()).flat());
}

async function findLastLogIndex(directory: string): Promise<number> {
  const log = await LevelLog.open(join(directory, "raft"));
  const index = log.lastIndex();
  await log.close();
  return index;
}

/** Maps and byte arrays cannot be frozen, so the caller also compares with a copy. */
function freeze(value: unknown): void {
  if (typeof value !== "object" || value === null || value instanceof Uint8Array) return;
  for (const part of value instanceof Map ? value.values() : Object.values(Object.freeze(value))) freeze(part);
}
