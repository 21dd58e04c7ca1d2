/** Syncs of a real guest's disks into a directory pool: only a merge changes the copies, and they then equal the capture. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import type { CapturedDisk } from "../../../src/agent/capture/contract.ts";
import type { NbdAddress } from "../../../src/model/volume/disk.ts";
import { countBlocks } from "../../support/real/block-writer.ts";
import { realNode } from "../capture/real-node.ts";
import { BackupSeries, DISK_BYTES, MIB, readDisk, testDisk } from "../capture/support.ts";
import { DAY_MS } from "../../../src/base/units.ts";
import { getRefreshedPart } from "../../../src/model/replica/replica.ts";

t.setTimeout(300_000);
t.test("increments", async (t) => {
  const node = await realNode(t, "tmpfs");
  if (node === undefined) return;
  const { pool } = node;
  const increments = pool.increments!;
  const vm = await node.createVm({ disks: [testDisk("vda", { source: "vms/writer.raw" }), testDisk("vdb", { format: "raw" })] });
  await vm.act("start");
  await node.untilWritten(vm);
  const nameCopy = ({ disk }: CapturedDisk): string => `copy-${disk.target}.${disk.format}`;
  const readCopy = async (one: CapturedDisk): Promise<Buffer> => {
    const location = await pool.attach(nameCopy(one), { format: null, exclusive: false });
    return await readDisk({ ...one, location, sizeBytes: (await pool.stat(nameCopy(one)))!.sizeBytes });
  };
  let copies: Buffer[] = [];

  /** Returns which disks had a bitmap. */
  const sync = async (number: number): Promise<boolean[]> => {
    const checkpoint = { series: "replica", name: String(number), since: String(number - 1) };
    const [disks, expected] = await vm.capture({ checkpoint, quiesce: false }, async ({ disks, signal }) => {
      for (const one of disks) {
        const source = { address: one.location as NbdAddress, changedContext: one.changedContext };
        if (number === 1) await pool.clone(one.location, nameCopy(one), { format: one.disk.format, sizeBytes: null }, { confirm: null });
        else await increments.stage(nameCopy(one), number, source, { signal });
      }
      return [disks, await Promise.all(disks.map(readDisk))] as const;
    });
    for (const [i, one] of disks.entries()) {
      if (number > 1) t.ok((await readCopy(one)).equals(copies[i]!), "staging leaves the copy as it was");
      await increments.merge(nameCopy(one), number);
      t.ok((await readCopy(one)).equals(expected[i]!), `sync ${number} of ${one.disk.target}: ${countBlocks(expected[i]!)} blocks`);
      t.notOk(existsSync(join(node.path, `${nameCopy(one)}.sync${number % 2}`)));
    }
    copies = expected;
    return disks.map(({ changedContext }) => changedContext !== null);
  };

  await sync(1);
  const backups = new BackupSeries(vm);
  await backups.backUp(() => node.untilWritten(vm));
  t.same(await sync(2), [true, false], "a backup does not disturb the bitmap; a raw disk is compared");
  t.match(await backups.backUp(), { vda: Number }, "nor does a sync disturb the backup's");
  await node.session((session) => session.grow(vm.ref(), { target: "vda", sizeBytes: DISK_BYTES + MIB }));
  t.same(await sync(3), [false, false], "a disk that has grown is compared, and its copy grows");

  await pool.create("part.raw", { format: "raw", sizeBytes: DISK_BYTES + MIB }, { confirm: null });
  await vm.capture({ checkpoint: { series: "part", name: "1", since: null }, quiesce: false }, async ({ disks: [one] }) => {
    await increments.stage(
      "part.raw",
      1,
      { address: one!.location as NbdAddress, changedContext: null, changedRanges: [{ offset: 0, length: 2 ** 16 }] },
      {},
    );
    await increments.merge("part.raw", 1);
    const copy = readFileSync(join(node.path, "part.raw"));
    t.same(
      [countBlocks(copy), countBlocks(await readDisk(one!)) > 3],
      [3, true],
      "if a pool has listed the changes, only those are fetched",
    );
    const unchanged = { address: one!.location as NbdAddress, changedContext: null, changedRanges: [] };
    for (let number = 2; number < 6; number++) {
      const fromMs = (number * 7 + 3) * DAY_MS;
      const refresh = getRefreshedPart({ refresh: { fromMs, toMs: fromMs + 7 * DAY_MS } });
      await increments.stage("part.raw", number, { ...unchanged, refresh }, {});
      await increments.merge("part.raw", number);
    }
    t.ok(readFileSync(join(node.path, "part.raw")).equals(await readDisk(one!)), "four weeks of syncs overwrite whatever else differs");
  });
});
