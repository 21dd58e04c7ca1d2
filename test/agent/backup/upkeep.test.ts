/** What real stores do without being asked: probes, scrubs and repairs. */
import { createHash } from "node:crypto";
import { readFile, rename, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { createStoreProbe } from "../../../src/agent/backup/probe.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { DAY_MS, MINUTE_MS } from "../../../src/base/units.ts";
import { listPastTicks } from "../../../src/controllers/schedule/cron.ts";
import { isIntact } from "../../../src/model/backup/backup.ts";
import { getBackupTimes } from "../../../src/model/backup/evidence.ts";
import { backupFindings } from "../../../src/model/health/backups.ts";
import { toChunkKey } from "../../../src/storage/backup/format.ts";
import { createPattern, MIB, restore } from "../../storage/backup/support.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { setUp } from "./two-stores.ts";

type Site = Awaited<ReturnType<typeof setUp>>;

async function flipByte({ dir }: Site, label: string): Promise<void> {
  const path = join(dir, "nas", toChunkKey(`${createHash("sha256").update(createPattern(label)).digest("hex")}00`));
  const stored = await readFile(path);
  stored[stored.length - 3]! ^= 1;
  await writeFile(path, stored);
}

async function isRestoredAs({ stores, dir }: Site, backupId: string, expected: Buffer): Promise<boolean> {
  return (await stores.use("nas", (store) => restore(store, dir, backupId))).equals(expected);
}

/** One backup, after which the schedule rests for years. */
async function backUpOnce(site: Site, { hasCopy }: { hasCopy: boolean }): Promise<string> {
  const { id, name, storeId, timeZone, vmIds, keep, copy } = site.state.backupSchedules.get("s")!;
  const spec = { id, name, storeId, timeZone, vmIds, keep, crons: { backup: "0 2 29 2 *" }, ...(hasCopy && { copy }) };
  await site.ask({ type: "resource.set", kind: "backup-schedule", spec });
  await site.ask({ type: "backup-schedule.trigger", scheduleId: id });
  await site.night();
  return site.list("nas")[0]!.id;
}

async function passWeeks({ pass }: Site, weeks: number): Promise<void> {
  await pass(weeks * 7 * DAY_MS);
  for (let i = 0; i < 4; i++) await pass(MINUTE_MS);
}

t.test("a backup replaces the damaged data that it would have reused, which repairs the earlier backup too", async (t) => {
  const site = await setUp(t);
  await site.night();
  await flipByte(site, "a");
  await site.night();
  for (const { id } of site.list("nas")) t.ok(await isRestoredAs(site, id, site.data));
  t.match([...site.state.tasks.values()].findLast(({ action }) => action === "backup")?.jobs[0]?.result, { repairedChunks: 1 });
});

t.test("a scrub finds damage that nothing reads, and the VM repairs it without a new backup", async (t) => {
  const site = await setUp(t);
  const id = await backUpOnce(site, { hasCopy: false });
  await flipByte(site, "b");
  await passWeeks(site, 2);
  t.equal(site.list("nas")[0]?.verifiedAtMs, undefined, "nothing is due yet");
  await passWeeks(site, 1);
  t.same(site.list("nas").map(isIntact), [true]);
  t.ok(await isRestoredAs(site, id, site.data));
});

t.test("a copy repairs what the VM no longer has", async (t) => {
  const site = await setUp(t);
  const id = await backUpOnce(site, { hasCopy: true });
  const original = Buffer.from(site.data);
  createPattern("new").copy(site.data, MIB);
  await flipByte(site, "b");
  await passWeeks(site, 3);
  t.ok(await isRestoredAs(site, id, original));
});

t.test("damage that nothing can repair is reported, and the repair is not repeated at once", async (t) => {
  const site = await setUp(t);
  await backUpOnce(site, { hasCopy: false });
  createPattern("new").copy(site.data, MIB);
  await flipByte(site, "b");
  await passWeeks(site, 3);
  t.match(backupFindings(site.state, site.store.nowMs, listPastTicks), [{ code: "backup-damaged" }]);
  t.equal([...site.state.tasks.values()].filter(({ action }) => action === "backup").length, 2);
});

t.test("retention keeps the last backup that has passed a restore test, until a later one passes", async (t) => {
  const { night, recordTest, days } = await setUp(t);
  await night();
  recordTest("nas", true);
  for (let i = 0; i < 3; i++) await night();
  t.same(days("nas"), [5, 4, 2]);
  recordTest("nas", true);
  await night();
  t.same(days("nas"), [6, 5]);
});

t.test("a probe notices lost manifests and chunks, their return, and the backups of another cluster", async (t) => {
  const site = await setUp(t);
  const { dir, state, store, stores, vmId, nodeId, pass } = site;
  const id = await backUpOnce(site, { hasCopy: false });
  const controller = createStoreProbe({ nodeId, store, stores, clock: systemClock });
  const probe = async (): Promise<boolean> => {
    await reconcileAll(controller, store.term);
    await pass(0);
    return getBackupTimes(state, vmId).backupAtMs !== null;
  };
  const { index } = state;
  t.same([await probe(), state.index], [true, index], "a healthy store costs no entry in the log");
  await rename(join(dir, "nas/backups"), join(dir, "away"));
  t.same([await probe(), state.vmBackups.get(id)?.missing], [false, true]);
  await rename(join(dir, "away"), join(dir, "nas/backups"));
  t.equal(await probe(), true);

  state.write({ table: "vmBackups", key: id, row: null });
  t.same([await probe(), await probe()], [false, true], "a manifest that the index lacks is imported");

  await rm(join(dir, "nas/chunks"), { recursive: true });
  t.same([await probe(), state.vmBackups.get(id)?.damaged], [false, ["vda"]]);
});
