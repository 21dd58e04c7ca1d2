/** The inventory and the last check before formatting, on loop devices. */
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { constants, existsSync } from "node:fs";
import { open } from "node:fs/promises";
import t from "tap";
import { eraseDevice, findOsdDevice, listBlockDevices, readOsdUuid } from "../../../src/agent/ceph/disks.ts";
import { checkFormat } from "../../../src/agent/ceph/osd.ts";
import { openExclusively } from "../../../src/base/files/open-device.ts";
import type { CephDisk } from "../../../src/model/ceph/ceph.ts";
import { requireEmptyDisk } from "../../../src/storage/block/host.ts";
import { createLoopDevice, loopMissing, shell } from "./loop-devices.ts";

await t.test("a disk that never responds is an error, and holds none of the agent's file threads", async (t) => {
  const path = `${t.testdir()}/hung`;
  shell(`mkfifo ${path}`);
  await Promise.all(Array.from({ length: 8 }, () => t.rejects(readOsdUuid(path, 100), /timed out|within/)));
  await using self = await open(import.meta.filename);
  t.ok((await self.stat()).isFile());
});

const fuseMissing = loopMissing || (!existsSync("/dev/fuse") && "needs FUSE");

await t.test("a bad sector does not make a disk look empty", { skip: fuseMissing }, async (t) => {
  const dir = shell("mktemp --directory");
  shell(`touch ${dir}/exported; truncate -s 2G ${dir}/disk; mkfs.ext4 -q -O ^has_journal ${dir}/disk`);
  // Where a RAID's superblock would be, which is looked for first.
  const fault = { event: "none", iotype: "read", sector: 2 ** 22 - 128 };
  const blockdev = { "node-name": "d", driver: "blkdebug", image: { driver: "file", filename: `${dir}/disk` }, "inject-error": [fault] };
  const exported = `type=fuse,id=e,node-name=d,writable=on,mountpoint=${dir}/exported`;
  execFileSync("qemu-storage-daemon", [
    "--blockdev",
    JSON.stringify(blockdev),
    "--export",
    exported,
    "--daemonize",
    "--pidfile",
    `${dir}/pid`,
  ]);
  const path = shell(`losetup --find --show ${dir}/exported`);
  t.teardown(() => void shell(`losetup --detach ${path}; umount --lazy ${dir}/exported; kill $(cat ${dir}/pid) || true; rm -r ${dir}`));
  const { obstacle, signatures } = (await listBlockDevices(path))[0]!;
  t.match([obstacle, ...signatures].join(), /cannot be read|ext4/);
  await t.rejects(requireEmptyDisk(path), /Input\/output error|contains ext4/);
});

await t.test("what keeps a device from being formatted", { skip: loopMissing }, async (t) => {
  const path = createLoopDevice(t);
  const disk: CephDisk = { id: randomUUID(), nodeId: "n1", device: path, sizeBytes: 2 ** 31, osdId: 0, phase: "adding", revision: 1 };
  const other = { ...disk, id: randomUUID() };
  const view = { ceph: new Map(), cephDisks: new Map([disk, other].map((row) => [row.id, row])) };
  const inspect = async () => (await listBlockDevices(path))[0]!;
  const check = async (changes: Partial<CephDisk> = {}) => checkFormat(view, { ...disk, ...changes }, await inspect());

  t.match(await inspect(), { path, isPlain: false, obstacle: /^$/ });
  t.equal(await check(), null);
  t.match(await check({ sizeBytes: 2 ** 32 }), /size has changed/);

  shell(`mkfs.ext4 -q ${path}`);
  const { signatures: wipe } = await inspect();
  t.match(await check(), /now contains ext4/);
  t.equal(await check({ wipe }), null);
  {
    await using _holder = await open(path, constants.O_RDONLY | constants.O_EXCL);
    t.equal(await check({ wipe }), "it is in use");
    await t.rejects(eraseDevice(await inspect()));
  }
  // Below a shared mount, as on a host, the unmount also reaches the namespaces that other tests create meanwhile.
  const parent = t.testdir({ mounted: {} });
  const dir = `${parent}/mounted`;
  shell(`mount --bind --make-shared ${parent} ${parent}; mount ${path} ${dir}`);
  const mounted = await check({ wipe }).finally(() => shell(`umount ${dir} ${parent}`));
  t.equal(mounted, `it is mounted at ${dir}`);
  shell(`mkfs.ext4 -qF ${path}`);
  t.match(await check({ wipe }), /now contains ext4/, "a confirmation does not fit another file system");

  await eraseDevice(await inspect());
  shell(`printf '\\125\\252' | dd of=${path} bs=1 seek=510 conv=notrunc,fsync`);
  t.match(await check(), /now contains dos/);

  await eraseDevice(await inspect());
  shell(`printf 'bluestore block device\\n${other.id}\\n' | dd of=${path} conv=notrunc,fsync`);
  t.match(await check({ wipe: (await inspect()).signatures }), /another disk of the cluster storage/);
  t.equal(await findOsdDevice(other.id), path);

  shell(`printf 'bluestore block device' | dd of=${path} bs=1M seek=1024 conv=notrunc,fsync`);
  await eraseDevice(await inspect());
  await using erased = await open(path);
  t.same((await erased.read(Buffer.alloc(8), 0, 8, 2 ** 30)).buffer, Buffer.alloc(8), "Ceph 19's copies of the label are erased too");
});

await t.test("a disk is not in use merely because it is being inspected", { skip: loopMissing }, async (t) => {
  const path = createLoopDevice(t);
  const inspections = await Promise.all(Array.from({ length: 3 }, () => openExclusively(path).then((file) => file.close())));
  t.equal(inspections.length, 3);
});
