/** The NBD client and server against QEMU's: a qcow2 image with a dirty bitmap is backed up twice, and restored with qemu-img. */
import { randomUUID } from "node:crypto";
import { execFile } from "node:child_process";
import { rm, stat } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import t from "tap";
import { formatDiskAddress, type NbdAddress } from "../../../src/model/volume/disk.ts";
import type { BackupManifest, DiskToStore } from "../../../src/storage/backup/contract.ts";
import { openBackupStore } from "../../../src/storage/backup/store.ts";
import { exportVolume } from "../../../src/storage/copy/export.ts";
import { withDamageMasked } from "../../../src/storage/copy/mask-damage.ts";
import { DirBackend } from "../../../src/storage/backup/backends/dir.ts";
import { readPageIds } from "../../../src/storage/backup/disk-index.ts";
import { toChunkKey } from "../../../src/storage/backup/format.ts";
import { isDamage, Repository } from "../../../src/storage/backup/repository.ts";
import { backUp, createTempDir, MIB } from "./support.ts";

const run = promisify(execFile);
const SIZE_BYTES = 5 * 2 ** 30 + 512;

await t.test("full and incremental backups of a qcow2 image restore byte for byte", async (t) => {
  const dir = await createTempDir(t);
  const path = join(dir, "disk.qcow2");
  const location = { kind: "dir", path: join(dir, "store") } as const;
  const store = await openBackupStore({ location, key: randomUUID() }, { nodeId: "n1", mayInitialize: true });
  t.teardown(() => store.close());
  const write = (...commands: string[]) => run("qemu-io", [...commands.flatMap((command) => ["-c", command]), path]);
  const backUpImage = async (id: string, base: DiskToStore["base"]): Promise<BackupManifest> => {
    const served = await exportVolume({ kind: "file", path, format: "qcow2" }, { socketPath: join(dir, "source"), bitmap: "changes" });
    const disk = { target: "vda", volumeId: "v1", sizeBytes: SIZE_BYTES, address: served.address, base };
    t.teardown(() => served.close());
    const manifest = await backUp(store, id, disk);
    await served.close();
    return manifest;
  };
  const compare = async (id: string): Promise<void> => {
    const disk = await store.serve(id, "vda", join(dir, "restore"));
    const copy = join(dir, `${id}.raw`);
    await run("qemu-img", ["convert", "-f", "raw", "-O", "raw", formatDiskAddress(disk.location), copy]);
    await t.rejects(run("qemu-io", ["-f", "raw", "-c", "write 0 512", formatDiskAddress(disk.location)]), "the export is read-only");
    await disk.close();
    await t.resolves(run("qemu-img", ["compare", "-f", "raw", "-F", "qcow2", copy, path]), `${id} equals the image`);
    t.ok((await stat(copy)).blocks * 512 < 16 * MIB, "holes stay holes");
  };

  await run("qemu-img", ["create", "-f", "qcow2", path, String(SIZE_BYTES)]);
  await write("write -P 1 0 3M", "write -P 2 4097M 100k", `write -P 3 ${SIZE_BYTES - 512} 512`);
  await run("qemu-img", ["bitmap", "--add", path, "changes"]);
  t.equal((await backUpImage("full", null)).readBytes, 4 * MIB + 512, "only allocated chunks are read");
  await compare("full");

  await write("write -P 4 1M 4k", "write -z 2M 1M", "write -P 5 2G 64k");
  const second = await backUpImage("second", { backupId: "full", changedContext: "qemu:dirty-bitmap:changes" });
  t.equal(second.readBytes, 3 * MIB, "only changed chunks are read");
  const changedRanges = [
    { offset: MIB, length: 2 * MIB },
    { offset: 2 ** 31, length: 65_536 },
  ];
  t.equal((await backUpImage("listed", { backupId: "full", changedRanges })).readBytes, 3 * MIB, "also if a pool lists them");
  await compare("listed");
  await backUpImage("no-bitmap", { backupId: "full", changedContext: "qemu:dirty-bitmap:lost" });
  await compare("no-bitmap");

  await store.delete("full");
  t.match(await store.collectGarbage([], {}), { deletedChunks: 2 }, "the first backup's root and first page");
  await compare("second");
  t.match(await store.verify(null, {}), { damagedChunks: 0, damaged: [] });
});

await t.test("a damaged index page costs only its own part of the disk", async (t) => {
  const dir = await createTempDir(t);
  const path = join(dir, "disk.qcow2");
  const root = join(dir, "store");
  const options = { nodeId: "n1", mayInitialize: true };
  const store = await openBackupStore({ location: { kind: "dir", path: root }, key: null }, options);
  t.teardown(() => store.close());
  await run("qemu-img", ["create", "-f", "qcow2", path, "1026M"]);
  await run("qemu-io", ["-c", "write -P 1 1023M 2M", path]);
  const source = await exportVolume({ kind: "file", path, format: "qcow2" }, { socketPath: join(dir, "source") });
  t.teardown(() => source.close());
  await backUp(store, "b1", { target: "vda", volumeId: "v1", sizeBytes: 1_026 * MIB, address: source.address, base: null });
  const repository = await Repository.open(new DirBackend(root), null, options);
  const pageIds = await readPageIds(repository, (await repository.readManifest("b1"))!.disks[0]!);
  await rm(join(root, toChunkKey(pageIds[1]!)));

  const disk = await store.serve("b1", "vda", join(dir, "restore"));
  const mask = { isDamage: async () => isDamage(await disk.lastError()), signal: new AbortController().signal };
  const lostBytes = await withDamageMasked(disk.location as NbdAddress, mask, async (masked) => {
    await run("qemu-io", ["-r", "-f", "raw", "-c", "read -P 1 1023M 1M", "-c", "read -P 0 1G 2M", formatDiskAddress(masked)]);
  });
  t.equal(lostBytes, 2 * MIB);
});
