/** Copies between two real stores with different keys. */
import { createHash, randomUUID } from "node:crypto";
import { readdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { DAY_MS, MINUTE_MS } from "../../../src/base/units.ts";
import { listPastTicks } from "../../../src/controllers/schedule/cron.ts";
import { getOriginalId, isIntact } from "../../../src/model/backup/backup.ts";
import { backupFindings } from "../../../src/model/health/backups.ts";
import { Codec } from "../../../src/storage/backup/codec.ts";
import { PREFIX, toChunkKey } from "../../../src/storage/backup/format.ts";
import { createPattern, MIB, restore, serveBuffer } from "../../storage/backup/support.ts";
import { findBackupById } from "../../../src/api/backup/lookup.ts";
import { findTrashItem, hasExpired, toTimerKey } from "../../../src/model/retention/trash.ts";
import { keepLast, setUp } from "./two-stores.ts";

t.test("a schedule copies what has changed, and each store has its own retention", async (t) => {
  const { dir, data, state, stores, night, pass, days, list, change } = await setUp(t);
  for (let i = 0; i < 3; i++) await night();
  createPattern("new").copy(data, MIB);
  data.fill(0, 3 * MIB);
  await night();
  t.same(days("nas"), [5, 4]);
  t.same(days("far"), [5, 4, 3]);
  t.equal(state.vdcUsage("default").backupBytes, 4 * data.length, "the trash counts against the quota, but copies do not");
  t.throws(
    () => findBackupById(state, getOriginalId(list("far")[2]!.id), "destroy"),
    "the ID of a deleted original does not find its copy",
  );
  const { id } = list("far")[0]!;
  t.equal((await stores.readManifest(id)).readBytes, 2 * MIB);

  await change({ copy: { storeId: "far", keep: keepLast(1) } });
  await pass(0);
  const { index } = state;
  await pass(MINUTE_MS);
  t.same([days("far"), state.index], [[5], index], "an expired copy is not sent again");

  await rm(join(dir, "nas"), { recursive: true });
  t.ok((await stores.use("far", (far) => restore(far, dir, id))).equals(data), "the copy needs nothing of the first store");
});

t.test("copies that fail are a finding, and catch up without a damaged original", async (t) => {
  const { dir, data, store, state, night, days, list, change } = await setUp(t);
  const listFindings = () => backupFindings(state, store.nowMs, listPastTicks);
  await change({ keep: keepLast(5) });
  await rename(join(dir, "far"), join(dir, "unmounted"));
  for (const label of ["one", "two"]) {
    createPattern(label).copy(data);
    await night();
  }
  t.match(listFindings(), [{ code: "backup-store" }, { what: "VM web missed a scheduled copy to the second store" }]);
  await rename(join(dir, "unmounted"), join(dir, "far"));
  await rm(join(dir, "nas", toChunkKey(`${new Codec(null).hash(createPattern("two"))}00`)));
  createPattern("three").copy(data);
  await night();
  await night();
  t.same([days("far"), list("nas")[2]?.damaged], [[5, 4, 2], ["vda"]]);
});

t.test("retention keeps an original until the second store has it", async (t) => {
  const { dir, night, days, change } = await setUp(t);
  await change({ keep: keepLast(1) });
  await rename(join(dir, "far"), join(dir, "unmounted"));
  for (let i = 0; i < 4; i++) await night();
  t.same(days("nas"), [5, 4, 3], "but no more than the second store would keep");
  await rename(join(dir, "unmounted"), join(dir, "far"));
  await night();
  t.same(days("far"), [6, 5, 4]);
  await night();
  t.same(days("nas"), [7]);
});

t.test("neither retention nor a user deletes a locked backup, and a manual copy has no retention", async (t) => {
  const { store, state, ask, night, pass, days, list, change } = await setUp(t);
  await change({ keep: keepLast(1), copy: { storeId: "far", keep: keepLast(1) } });
  await night();
  const [copy] = list("far");
  const backupIds = [copy!.id];
  state.write({ table: "vmBackups", key: copy!.id, row: { ...copy!, lockedUntilMs: store.nowMs + 1.5 * DAY_MS } });
  await t.rejects(ask({ type: "backup.delete", backupIds }), { name: "RoostError", fault: { code: "backup-locked" } });
  await t.rejects(ask({ type: "backup.copy", backupIds, storeId: "nas" }), {
    name: "RoostError",
    fault: { code: "backup-already-copied" },
  });
  await night();
  t.same(days("far"), [3, 2]);
  await t.rejects(ask({ type: "backup.copy", backupIds, storeId: "nas" }), { name: "RoostError", hint: /roost backup undelete/ });
  await ask({ type: "backup.delete", backupIds: [getOriginalId(copy!.id)], now: true });
  await pass(0);
  await ask({ type: "backup.copy", backupIds, storeId: "nas" });
  await pass(0);
  await night();
  t.same([days("far"), days("nas")], [[4], [4, 2]]);
});

for (const [fault, findVictim] of [
  ["damaged", (_id: string, data: Buffer) => toChunkKey(`${new Codec("k".repeat(32)).hash(data.subarray(0, MIB))}00`)],
  ["unreadable", (id: string) => `backups/${id}`],
] as const)
  t.test(`a copy that is ${fault} is sent again, and its original stays until then`, async (t) => {
    const { dir, data, stores, ask, night, pass, days, list, change } = await setUp(t);
    await change({ keep: keepLast(1) });
    await night();
    const { id } = list("far")[0]!;
    const original = Buffer.from(data);
    await writeFile(join(dir, "far", findVictim(id, data)), "rot");
    await ask({ type: "backup.verify", storeId: "far" });
    await pass(0);
    t.ok(list("far")[0]?.damaged);

    await rename(join(dir, "far"), join(dir, "unmounted"));
    createPattern("new").copy(data);
    await night();
    t.same(days("nas"), [3, 2]);
    await rename(join(dir, "unmounted"), join(dir, "far"));
    await pass(16 * MINUTE_MS);
    await pass(2 * MINUTE_MS);
    t.same(list("far").map(isIntact), [true, true]);
    t.ok((await stores.use("far", (far) => restore(far, dir, id))).equals(original));
    await night();
    t.same(days("nas"), [4]);
  });

t.test("garbage collection deletes nothing while a known backup is missing, and continues once that is given up", async (t) => {
  const { dir, data, store, state, stores, ask, night, pass, list, change } = await setUp(t);
  const listCodes = () => backupFindings(state, store.nowMs, listPastTicks).map(({ code }) => code);
  const collect = () => ask({ type: "backup-store.maintain", storeId: "nas", action: "collect-garbage" }).then(() => pass(0));
  const scan = () => ask({ type: "backup-store.maintain", storeId: "nas", action: "scan-backups" }).then(() => pass(0));
  await night();
  await night();
  await change({ paused: true });
  await rename(join(dir, "nas/backups"), join(dir, "away"));
  await collect();
  await scan();
  await collect();
  t.same(
    [list("nas").map(isIntact), listCodes()],
    [
      [false, false],
      ["backup-missing", "backup-store"],
    ],
  );

  await rename(join(dir, "away"), join(dir, "nas/backups"));
  await collect();
  t.same([list("nas").map(isIntact), listCodes()], [[true, true], []]);
  const [newer, older] = list("nas");
  t.ok((await stores.use("nas", (nas) => restore(nas, dir, older!.id))).equals(data));

  await rename(join(dir, "nas/backups", older!.id), join(dir, "lost"));
  await scan();
  await ask({ type: "backup.delete", backupIds: [older!.id] });
  await pass(0);
  t.same([list("nas"), state.backupTrash.size, listCodes()], [[newer], 0, []]);
  await rename(join(dir, "lost"), join(dir, "nas/backups", older!.id));
  await scan();
  t.same(list("nas").map(isIntact), [true, false], "one that comes back after that is not trusted");
});

t.test("an original does not expire while its copy cannot be read", async (t) => {
  const { dir, night, days, change } = await setUp(t);
  await change({ keep: keepLast(1) });
  await night();
  await rename(join(dir, "far"), join(dir, "unmounted"));
  for (let i = 0; i < 2; i++) await night();
  t.same(days("nas"), [4, 3, 2]);
});

t.test("an expired original stays in the trash while its copy cannot be read", async (t) => {
  const { dir, state, ask, pass, night, change } = await setUp(t);
  await change({ keep: keepLast(1) });
  for (let i = 0; i < 2; i++) await night();
  const { id } = [...state.backupTrash.values()].at(-1)!.backup;
  const item = findTrashItem(state, { kind: "backup", id })!;
  state.write({ table: "trashClock", key: "self", row: { elapsedMs: 9e9, wallMs: 0, revision: 0 } });
  state.write({ table: "trashTimers", key: toTimerKey(item), row: { enteredAtMs: item.enteredAtMs, sinceMs: 0 } });
  t.equal(hasExpired(state, item), true);
  await rename(join(dir, "far"), join(dir, "unmounted"));
  await ask({ type: "backup-store.maintain", storeId: "far", action: "scan-backups" });
  await pass(0);
  t.equal(hasExpired(state, item), false);
});

t.test("purging the last known backups frees no chunks if the store does not list them", async (t) => {
  const { dir, ask, pass, night, list } = await setUp(t);
  await night();
  const countChunks = async (): Promise<number> => (await readdir(join(dir, "nas/chunks"), { recursive: true })).length;
  const before = await countChunks();
  await rename(join(dir, "nas/backups"), join(dir, "nas/away"));
  await ask({ type: "backup.delete", backupIds: list("nas").map(({ id }) => id), now: true });
  await pass(0);
  t.same([list("nas"), await countChunks()], [[], before]);
});

t.test("a copy stays doubtful after its original, which failed a restore test, has expired", async (t) => {
  const { recordTest, night, days, change } = await setUp(t);
  await change({ copy: { storeId: "far", keep: { ...keepLast(2), weekly: 2 } } });
  // The store's clock starts in 1970, when 4 January was a Sunday.
  for (let i = 0; i < 3; i++) await night();
  recordTest("nas", false);
  for (let i = 0; i < 4; i++) await night();
  t.same(days("far"), [8, 7, 4, 3], "Saturday's backup stands in for Sunday's");
});

t.test("a scan finds the damage that another cluster has marked, unless it has been repaired", async (t) => {
  const { dir, stores, ask, night, pass, list } = await setUp(t);
  const scan = () => ask({ type: "backup-store.maintain", storeId: "nas", action: "scan-backups" }).then(() => pass(0));
  await night();
  const chunk = join(dir, "nas", toChunkKey(`${createHash("sha256").update(createPattern("b")).digest("hex")}00`));
  const markDamage = async (): Promise<void> => {
    await rename(chunk, join(dir, "lost"));
    await stores.use("nas", (nas) => nas.verify(null, {}));
  };
  await markDamage();
  await rename(join(dir, "lost"), chunk);
  await scan();
  t.same(list("nas").map(isIntact), [true]);
  await markDamage();
  t.same(list("nas").map(isIntact), [true], "the index has not learned of it");
  await scan();
  t.same(list("nas")[0]?.damaged, ["vda"]);
});

t.test("a manifest that returns after its chunks were collected is not trusted", async (t) => {
  const { dir, data, stores, ask, night, pass, list, change } = await setUp(t);
  await night();
  await change({ paused: true });
  const deleteAndPutBack = async (storeId: string, remove: (id: string) => Promise<unknown>): Promise<string> => {
    const { id } = list(storeId)[0]!;
    const path = join(dir, storeId, "backups", id);
    const manifest = await readFile(path);
    await remove(id);
    for (const name of await readdir(join(dir, storeId, PREFIX.chunks)))
      await rm(join(dir, storeId, PREFIX.chunks, name), { recursive: true });
    await writeFile(path, manifest);
    return id;
  };
  const copyId = await deleteAndPutBack("far", (id) => ask({ type: "backup.delete", backupIds: [id], now: true }).then(() => pass(0)));
  await ask({ type: "backup.copy", storeId: "far", backupIds: [list("nas")[0]!.id] });
  await pass(0);
  await t.resolveMatch(
    stores.use("far", async (far) => (await restore(far, dir, copyId)).equals(data)),
    true,
    "a copy is sent again",
  );

  await deleteAndPutBack("nas", (id) => stores.use("nas", (nas) => nas.delete(id)));
  await ask({ type: "backup-store.maintain", storeId: "nas", action: "scan-backups" });
  await pass(0);
  t.same(list("nas").map(isIntact), [false], "a scan notices that another cluster had deleted it");
});

t.test("a passed restore test clears the doubt that a copy has inherited, but not its own failure", async (t) => {
  const { recordTest, night, list } = await setUp(t);
  await night();
  for (const passed of [false, true]) recordTest("nas", passed);
  t.equal(list("far")[0]!.test, undefined);
  recordTest("far", false);
  for (const passed of [false, true]) recordTest("nas", passed);
  t.match(list("far")[0]!.test, { passed: false });
});

t.test("a copy that a scan has found displaces no good backup if its original failed a restore test", async (t) => {
  const { state, recordTest, night, pass, list, days, change } = await setUp(t);
  for (let i = 0; i < 2; i++) await night();
  const untested = list("far")[0]!;
  recordTest("nas", false);
  // A manifest says nothing about tests, so this is the row that a scan adds.
  state.write({ table: "vmBackups", key: untested.id, row: untested });
  await change({ copy: { storeId: "far", keep: keepLast(1) } });
  await pass(0);
  t.same(days("far"), [3, 2]);
});

t.test("whoever can write to the first store cannot displace the copies in the second", async (t) => {
  const { dir, data, stores, ask, night, pass, list, change } = await setUp(t);
  await change({ copy: { storeId: "far", keep: { last: 0, daily: 3, weekly: 0, monthly: 0 } } });
  for (let i = 0; i < 2; i++) await night();
  const real = list("far").map(({ id }) => id);
  const { disks, ...description } = await stores.readManifest(list("nas")[1]!.id);
  const { address } = await serveBuffer(t, join(dir, "nas"), Buffer.alloc(data.length));
  await stores.use("nas", async (nas) => {
    const pending = await nas.write(
      disks.map((disk) => ({ ...disk, address, base: null })),
      {},
    );
    await pending.commit({ ...description, id: randomUUID(), atMs: description.atMs + MINUTE_MS });
  });
  await ask({ type: "backup-store.maintain", storeId: "nas", action: "scan-backups" });
  for (let i = 0; i < 3; i++) await pass(MINUTE_MS);
  t.equal(list("far").length, 3, "the forgery is copied, because it could be a backup that a state restore has forgotten");
  t.same(
    real.filter((id) => !list("far").some((backup) => backup.id === id)),
    [],
  );
});

t.test("of the backups that a scan has found, only those are copied that the second store will keep", async (t) => {
  const { state, night, pass, list, days, change } = await setUp(t);
  await change({ keep: keepLast(5), copy: { storeId: "far", keep: keepLast(1) } });
  for (let i = 0; i < 4; i++) await night();
  for (const row of list("nas")) state.write({ table: "vmBackups", key: row.id, row: { ...row, isFound: true } });
  for (const { id } of list("far")) state.write({ table: "vmBackups", key: id, row: null });
  for (const key of Array.from(state.backupTrash.keys())) state.write({ table: "backupTrash", key, row: null });
  for (let i = 0; i < 4; i++) await pass(MINUTE_MS);
  t.same([days("far"), state.backupTrash.size], [[5], 0]);
});

t.test("the failure of its copy does not cost the only backup that has since passed a restore test", async (t) => {
  const { recordTest, night, pass, days, change } = await setUp(t);
  await night();
  recordTest("far", false);
  recordTest("nas", true);
  await night();
  recordTest("nas", false);
  await change({ keep: keepLast(1) });
  await pass(0);
  t.same(days("nas"), [3, 2]);
});
