// @area block
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { MIB } from "../../../src/base/units.ts";
import { cloneVolume, createVolume, expectWarnings, openLocalPool, thinPoolContract } from "../../contract/thin-pool.ts";
import { StorageHost } from "../../support/real/storage-host.ts";

const LIST = "zfs list -Hr -t all -o name";

t.setTimeout(3_600_000);
const host = await StorageHost.boot({
  cpus: 2,
  hasZfs: true,
  disks: [420 * MIB, 420 * MIB, 420 * MIB],
  progress: (line) => t.comment(line),
});
t.teardown(() => host[Symbol.asyncDispose]());

await t.test("in an existing pool", async (t) => {
  const reserveMib = await host.readReserveMib();
  await host.machine.must(
    "modprobe zfs && zpool create tank mirror vdc vdd && zfs create tank/data && zfs create -V 8M tank/data/vm-100-disk-0",
  );
  t.teardown(async () => {
    await pool.forget!();
    await host.machine.must("udevadm settle && zpool destroy tank");
  });
  const pool = await openLocalPool(host, "zfs", "tank/data");
  t.same(await pool.list(), []);
  t.ok(Math.abs((await host.readReserveMib()) - 2 * reserveMib) <= 2, "the reserve grows by the ARC's tenth of the memory");

  const disk = await createVolume(pool, "disk", MIB);
  await host.bytes.write(disk, 0, "shared");
  const [zvol] = /\S+-disk$/m.exec(await host.machine.must(LIST))!;
  await host.machine.must(`zfs snapshot ${zvol}@theirs`);
  const clone = await cloneVolume(pool, disk, "clone");
  await pool.delete("disk");
  await expectWarnings(t, pool, /disk still takes space/);
  await host.machine.must(`zfs destroy ${zvol}@theirs`);
  await createVolume(pool, "next", MIB);
  await pool.delete("next");
  t.same((await host.machine.must(LIST)).match(/\w+-disk|@/g), ["100-disk"]);
  t.equal(await host.bytes.read(clone, 0, 6), "shared");
  await expectWarnings(t, pool, /^$/);

  await host.machine.must("zpool offline tank vdd");
  await expectWarnings(t, pool, /^ZFS pool tank is degraded$/);
  await host.machine.must("zfs set compression=off tank && echo fragile-data >/tank/file && zpool sync");
  const offset = (await readFile(join(host.work, "disk1"))).indexOf("fragile-data");
  await host.machine.must(`dd if=/dev/zero of=/dev/vdc count=1 seek=${Math.floor(offset / 512)} oflag=direct && zpool scrub -w tank`);
  await expectWarnings(t, pool, /has found damaged data/);
});

await t.test("on RAIDZ", async (t) => {
  await host.machine.must("truncate -s 128M /raidz{1..5} && zpool create -o ashift=12 -m none wide raidz1 /raidz{1..5}");
  const pool = await openLocalPool(host, "zfs", "wide");
  t.teardown(async () => {
    await pool.forget!();
    await host.machine.must("udevadm settle && zpool destroy wide && rm /raidz?");
  });
  await createVolume(pool, "disk", MIB);
  t.match(await host.machine.must("zfs list -Hr -t volume -o name,volblocksize wide"), /-disk\s+32K/);

  const readTxg = async (): Promise<number> => parseInt(await host.machine.must("tail -n1 /proc/spl/kstat/zfs/wide/txgs"));
  // From now on, the pool syncs only when somebody waits for that.
  await host.machine.must("echo 3600 >/sys/module/zfs/parameters/zfs_txg_timeout && zpool sync wide");
  const before = await readTxg();
  for (let generation = 1; generation <= 10; generation++) await pool.marks.add("vm-1", generation);
  const synced = (await readTxg()) - before;
  await host.machine.must("echo 5 >/sys/module/zfs/parameters/zfs_txg_timeout && zpool sync wide");
  t.ok(synced < 10, `10 changes of the catalog have waited for ${synced} transaction groups`);
});

await thinPoolContract(t, host, { kind: "zfs", source: "/dev/vdb", listCommand: LIST });

await t.test("the host's kernel does not read the partitions of a clone", async (t) => {
  const pool = await openLocalPool(host, "zfs", "/dev/vdb");
  const disk = await createVolume(pool, "parted", 4 * MIB);
  // One Linux partition of 2,048 sectors from sector 2,048 on, and the signature.
  const table = String.raw`\0\0\0\0\203\0\0\0\0\10\0\0\0\10\0\0`;
  await host.machine.must(String.raw`printf '${table}' | dd of=${disk.path} bs=1 seek=446 conv=fsync`);
  await host.machine.must(String.raw`printf '\125\252' | dd of=${disk.path} bs=1 seek=510 conv=fsync && dmesg --clear`);
  await cloneVolume(pool, disk, "copy");
  t.notMatch(await host.machine.must("dmesg"), /zd\d+: p1/);
});
