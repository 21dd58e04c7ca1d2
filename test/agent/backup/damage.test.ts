/** Whatever reads a backup store, the damage that it finds is recorded for every backup that shares it. */
import { createHash } from "node:crypto";
import { mkdir, rename, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t, { type Test } from "tap";
import { BackupStores } from "../../../src/agent/backup/stores.ts";
import { findBackupToInspect } from "../../../src/api/backup/choice.ts";
import type { Logger } from "../../../src/base/log.ts";
import { getBackupTimes } from "../../../src/model/backup/evidence.ts";
import type { NbdAddress } from "../../../src/model/volume/disk.ts";
import { PREFIX, toChunkKey } from "../../../src/storage/backup/format.ts";
import { openBackupStore } from "../../../src/storage/backup/store.ts";
import { CommandLog } from "../../state/log.ts";
import { backUp, createPattern, createTempDir, readExport, serveBuffer } from "../../storage/backup/support.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";

/** `b2` and `b3` share a chunk that `b1` does not have. */
async function setUp(t: Test) {
  const dir = await createTempDir(t);
  const path = join(dir, "store");
  await mkdir(path);
  const log = CommandLog.withNodes(1);
  log.create("v", { disks: [] }, "off");
  const contents = { b1: ["old", "one"], b2: ["shared", "two"], b3: ["shared", "three"] };
  for (const [atMs, id] of Object.keys(contents).entries()) storeBackup(log.state, log.vm("v"), { id, atMs });
  const [row] = log.state.backupStores.values();
  log.state.write({ table: "backupStores", key: row!.id, row: { ...row!, address: { kind: "dir", path }, markerId: "" } });
  let sockets = 0;
  const stores = new BackupStores({
    nodeId: "n1",
    view: () => log.state,
    open: openBackupStore,
    readSecrets: () => Promise.resolve({}),
    hostDirs: { allowed: [dir], data: "/nonexistent" },
    newSocketPath: () => Promise.resolve(join(dir, `socket-${sockets++}`)),
    report: async (command) => log.ok(command, { origin: "n1" }),
    log: { warn: (message: string, fields: object) => t.fail(message, fields) } as unknown as Logger,
  });
  for (const [id, labels] of Object.entries(contents)) {
    const disk = await serveBuffer(t, dir, Buffer.concat(labels.map((label) => createPattern(label))));
    await stores.use(row!.id, (store) => backUp(store, id, disk));
  }
  const chunk = join(path, toChunkKey(`${createHash("sha256").update(createPattern("shared")).digest("hex")}00`));
  const listDamage = () => [...log.state.vmBackups.values()].map(({ damaged }) => damaged ?? null);
  return { stores, log, path, chunk, listDamage };
}

t.test("a read of a disk marks the backups that share the damage, and the next restore takes another", async (t) => {
  for (const ending of ["lastError", "close"] as const) {
    const { stores, log, chunk, listDamage } = await setUp(t);
    await rm(chunk);
    const disk = await stores.openDisk("b3", "vda");
    await t.rejects(readExport(disk.location as NbdAddress));
    await disk[ending]();
    t.same(listDamage(), [null, ["vda"], ["vda"]], ending);
    t.equal(findBackupToInspect(log.state, "v").backup.id, "b1");
    await disk.close();
  }
});

t.test("an unreadable manifest marks its backup", async (t) => {
  const { stores, path, listDamage } = await setUp(t);
  await writeFile(join(path, `${PREFIX.backups}b3`), "garbage");
  await t.rejects(stores.readManifest("b3"));
  await t.rejects(stores.openDisk("b2", "vdz"));
  t.same(listDamage(), [null, null, []], "asking for a disk that it never had is no damage");
});

t.test("an absent manifest is a failure of the store until a scan has looked, and no damage", async (t) => {
  const { stores, log, path, listDamage } = await setUp(t);
  await rm(join(path, `${PREFIX.backups}b2`));
  await t.rejects(stores.openDisk("b2", "vda"));
  t.same(listDamage(), [null, null, null]);
  t.match([...log.state.backupStores.values()], [{ failures: { read: { message: /b2/ } } }]);
});

t.test("a reader that finds the store gone records that, and its backups no longer count", async (t) => {
  const { stores, log, path } = await setUp(t);
  const [row] = log.state.backupStores.values();
  log.state.write({ table: "backupStores", key: row!.id, row: { ...row!, markerId: await stores.use(row!.id, async ({ id }) => id) } });
  t.equal(getBackupTimes(log.state, log.vm("v").id).backupAtMs, 2);
  await rename(path, `${path}-gone`);
  await t.rejects(stores.readManifest("b3"));
  t.match([...log.state.backupStores.values()], [{ failures: { read: { message: /store/ } } }]);
  t.equal(getBackupTimes(log.state, log.vm("v").id).backupAtMs, null);
});
