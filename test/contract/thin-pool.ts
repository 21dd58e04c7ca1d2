/** What a local block pool with instant clones must do, in addition to ./pool.ts. */
import { randomBytes } from "node:crypto";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Test } from "tap";
import { MIB } from "../../src/base/units.ts";
import type { Pool } from "../../src/model/pool/pool.ts";
import type { ByteRange, StoragePool, VolumeLocation, VolumeSnapshot } from "../../src/storage/pool.ts";
import { faultOf } from "../storage/support.ts";
import { listGuideTags, readGuideBlock } from "../support/read-disks-guide.ts";
import type { StorageHost } from "../support/real/storage-host.ts";
import { poolContract } from "./pool.ts";

export interface ThinPoolUnderTest {
  kind: string;
  /** An empty disk that is quick to fill. */
  source: string;
  /** A command that prints the names of all devices and snapshots. */
  listCommand: string;
}

export function openLocalPool(host: StorageHost, kind: string, source: string): Promise<StoragePool> {
  const pool = { id: source, name: "local", kind, shared: false, settings: { source } } as unknown as Pool;
  return host.openPool(pool, { nodeId: "n1", mayInitialise: true });
}

export async function locate(pool: StoragePool, name: string): Promise<VolumeLocation & { path: string }> {
  return (await pool.attach(name, { format: "raw", exclusive: false })) as VolumeLocation & { path: string };
}

export async function createVolume(pool: StoragePool, name: string, sizeBytes: number): ReturnType<typeof locate> {
  await pool.create(name, { format: "raw", sizeBytes }, { confirm: null });
  return await locate(pool, name);
}

export async function cloneVolume(pool: StoragePool, source: VolumeLocation, name: string): ReturnType<typeof locate> {
  await pool.clone(source, name, { format: "raw", sizeBytes: null }, { confirm: null });
  return await locate(pool, name);
}

/** A pool's status is cached for a moment. */
export async function expectWarnings(t: Test, pool: StoragePool, expected: RegExp): Promise<void> {
  const read = async (): Promise<string> => (await pool.status()).warnings?.map(({ what }) => what).join() ?? "unavailable";
  for (let i = 0; i < 20 && !expected.test(await read()); i++) await sleep(250);
  t.match(await read(), expected);
}

export async function thinPoolContract(t: Test, host: StorageHost, { kind, source, listCommand }: ThinPoolUnderTest): Promise<void> {
  const { read, write } = host.bytes;
  const open = async (): Promise<StoragePool> => {
    const pool = await openLocalPool(host, kind, source);
    for (const { name } of await pool.list()) await pool.delete(name);
    return pool;
  };
  const countDevices = async (): Promise<number> => (await host.machine.must(listCommand)).match(/roost-[\da-f]{12}-.*/g)?.length ?? 0;

  await t.test("checkpoints list what was written or discarded", async (t) => {
    const pool = await open();
    const disk = await createVolume(pool, "disk", 64 * MIB);
    const capture = async (name: string, since: string | null): ReturnType<VolumeSnapshot["open"]> => {
      const snapshot = await pool.prepareSnapshot!("disk", { isInUse: true, checkpoint: { series: "daily", name, since } });
      await snapshot.take();
      const opened = await snapshot.open();
      await snapshot.remove();
      return opened;
    };
    const listMibs = (ranges: ByteRange[] | null): number[] =>
      [...Array(64).keys()].filter((mib) => ranges?.some(({ offset, length }) => offset <= mib * MIB && mib * MIB < offset + length));
    for (const mib of [1, 5]) await write(disk, mib * MIB, "old");
    const first = await capture("a", null);
    t.equal(first.changes, null);
    if (kind !== "zfs") t.same(listMibs(first.dataRanges ?? null), [1, 5]);
    await write(disk, MIB, "new");
    t.equal(await read(first.location, MIB, 3), "old");
    t.same(
      listMibs((await capture("b", "a")).changes).filter((mib) => mib === 1 || mib === 5),
      [1],
    );
    await write(disk, 40 * MIB, "new");
    await host.machine.must(`blkdiscard -f -o 5M -l 1M ${disk.path}`);
    t.same(listMibs((await capture("c", "b")).changes), [5, 40]);
    t.same(await pool.checkpoints!.list("disk"), ["b", "c"]);
    await capture("c", "b");
    t.equal((await capture("d", "c")).changes, null, "a checkpoint that was taken twice proves nothing");
    await pool.checkpoints!.remove("disk", "c");
    t.same(await pool.checkpoints!.list("disk"), ["d"]);
    await pool.delete("disk");
    t.equal(await countDevices(), 0);
  });

  await t.test("a full pool refuses writes, loses nothing, and can be cleaned up", async (t) => {
    const pool = await open();
    // Each block of the file starts with its number, and cannot be compressed.
    const blocks = randomBytes(Math.ceil((await pool.status()).freeBytes / MIB + 64) * MIB);
    for (let offset = 0; offset < blocks.length; offset += 4096) blocks.writeUInt32LE(offset / 4096, offset);
    await writeFile(join(host.work, "blocks"), blocks);
    const copy = (path: string, range: string): string => `dd if=/mnt/blocks of=${path} bs=1M oflag=direct ${range}`;
    const ballast = await createVolume(pool, "ballast", 1024 * MIB);
    await host.machine.must(copy(ballast.path, "count=1"));
    const clone = await cloneVolume(pool, ballast, "clone");
    await host.machine.must(copy(ballast.path, "seek=1 count=48"));
    const disk = await createVolume(pool, "disk", 1024 * MIB);
    const output = await host.machine.run(copy(disk.path, ""));
    t.match(output, /No space left on device/);
    t.match(await faultOf(createVolume(pool, "more", MIB)), { code: "pool-full" });
    await pool.delete("ballast");
    // Like QEMU, when its guest is resumed. ZFS frees the space in the background.
    const written = Number(/(\d+)\+0 records out/.exec(output)?.[1]);
    await host.machine.must(`timeout 30 sh -c 'until ${copy(disk.path, `skip=${written} seek=${written} count=8`)}; do sleep 1; done'`);
    t.equal(await host.machine.run(`cmp -n ${written + 8}M /mnt/blocks ${disk.path}; cmp -n 1M /mnt/blocks ${clone.path}`), "");

    await pool.delete("disk");
    const fresh = await createVolume(pool, "fresh", 4 * MIB);
    await write(fresh, 0, "x");
    t.equal(await host.machine.run(`cmp -i 1 -n 3M /dev/zero ${fresh.path}`), "", "a new volume shows no old data");
  });

  await t.test("a replica changes only when its increment is merged", async (t) => {
    const pool = await open();
    const increments = pool.increments!;
    await write(await createVolume(pool, "replica", 4 * MIB), 0, "old");
    await host.machine.must(
      "qemu-img create -f qcow2 /run/disk 8M && qemu-img bitmap --add /run/disk b && qemu-io -c 'write -P 65 6M 4k' /run/disk" +
        " && qemu-nbd --fork -rt -e0 -B b -x disk -k /run/nbd /run/disk",
    );
    const address = { kind: "nbd", socketPath: "/run/nbd", exportName: "disk" } as const;
    const show = async (): Promise<string> => {
      const replica = await locate(pool, "replica");
      return (await read(replica, 0, 3)) + (await read(replica, 6 * MIB, 1));
    };
    await increments.stage("replica", 1, { address, changedContext: "qemu:dirty-bitmap:b" }, {});
    t.equal(await show(), "old\0");
    for (const number of [1, 1, 2]) await increments.merge("replica", number);
    t.equal(await show(), "oldA");
    await increments.stage("replica", 2, { address, changedContext: null }, {});
    await increments.merge("replica", 2);
    t.equal(await show(), "\0\0\0A", "without a bitmap, the disks are compared");
    await increments.stage("replica", 3, { address, changedContext: null }, {});
    await increments.discard("replica", 3);
    t.equal(await countDevices(), 1);
  });

  // b and c are clones of a, and d is a clone of b.
  for (const order of ["acbd", "bdac"])
    await t.test(`origins and clones are deleted in the order ${order}`, async (t) => {
      const pool = await open();
      const volumes = new Map([["a", await createVolume(pool, "a", MIB)]]);
      await write(volumes.get("a")!, MIB / 2, "common");
      for (const [name, from] of Object.entries({ b: "a", c: "a", d: "b" }))
        volumes.set(name, await cloneVolume(pool, volumes.get(from)!, name));
      for (const [name, at] of volumes) await write(at, 0, name);
      for (const deleted of order) {
        await pool.delete(deleted);
        volumes.delete(deleted);
        t.notMatch(await host.machine.must(listCommand), new RegExp(`[ /]roost-\\w+-${deleted}\\b`));
        for (const [name, at] of volumes) t.equal((await read(at, 0, 1)) + (await read(at, MIB / 2, 6)), `${name}common`);
      }
      t.equal(await countDevices(), 0);
    });

  await t.test("volumes survive a power cut, and a guest's volume group stays invisible", async (t) => {
    const disk = await createVolume(await open(), "disk", 16 * MIB);
    await host.machine.must(
      "modprobe loop && truncate -s 16M /run/guest && losetup /dev/loop0 /run/guest && vgcreate guest /dev/loop0 && losetup -d /dev/loop0" +
        ` && dd if=/run/guest of=${disk.path} bs=1M count=1 conv=fsync && sync`,
    );
    await write(disk, 8 * MIB, "kept");
    await host.powerCycle();
    t.equal(await read(await locate(await openLocalPool(host, kind, source), "disk"), 8 * MIB, 4), "kept");
    t.notMatch(await host.machine.must("udevadm trigger -s block --settle && vgs"), /guest/);
    t.notMatch(await host.machine.must("find /dev/disk -name 'lvm-pv-*' -printf '%l '"), /zd|dm-/);
  });

  await t.test("a disk can be found by its tags, and read without roost", async (t) => {
    const pool = await open();
    for (const name of ["old.raw", "new.raw"]) await write(await createVolume(pool, name, MIB), 0, name);
    await pool.tag!(listGuideTags("old.raw", "new.raw"));
    await pool.tag!(listGuideTags("new.raw", "old.raw"));
    await writeFile(join(host.work, "guide.sh"), readGuideBlock(kind === "zfs" ? "From ZFS" : "From thin LVM"));
    await host.machine.must("(cd /run && bash -euo pipefail /mnt/guide.sh)");
    t.equal(await host.machine.must("head -c 7 /run/web1.raw"), "new.raw");
  });

  await t.test("only an empty disk is formatted", async (t) => {
    await host.machine.must("modprobe loop && truncate -s 256M /run/used && mkswap /run/used && losetup /dev/loop1 /run/used");
    for (const [disk, problem] of Object.entries({ "/dev/loop1": /not empty/, "/dev/vda": /in use/, missing: /missing/ }))
      t.match(await (await openLocalPool(host, kind, disk)).status(), { available: false, problem });
  });

  await poolContract(t, {
    name: kind,
    formats: ["raw"],
    bytes: host.bytes,
    open: () => open().then((a) => ({ a, b: a })),
    ownership: {
      rivals: "refused",
      openRival: (_t, row, options) => host.openPool(row, options),
      readHost: () => host.machine.must(`dmsetup ls | sort; ${listCommand}`),
    },
  });

  await t.test("a node that has let go has nothing active, and can open the pool again", async (t) => {
    const pool = await open();
    await write(await createVolume(pool, "disk", MIB), 0, "kept");
    await pool.forget();
    t.equal(await host.machine.run("(dmsetup ls; zpool list -Ho name) 2>/dev/null | grep -E '^roost[0-9a-f]{8}'"), "");
    const rival = await host.openPool(pool.pool, { nodeId: "rival", mayInitialise: true });
    t.match(await rival.status(), { available: false, problem: /in use by node n1/ });
    t.equal(await host.machine.run("(dmsetup ls; zpool list -Ho name) 2>/dev/null | grep -E '^roost[0-9a-f]{8}'"), "", "nor has another");
    t.equal(await read(await locate(await openLocalPool(host, kind, source), "disk"), 0, 4), "kept");
    if (kind === "zfs")
      t.match(
        await host.machine.must("zpool list -Ho cachefile,altroot"),
        /^none\s+\/run\//,
        "a pool that a guest has forged mounts nothing on the host",
      );
  });
}
