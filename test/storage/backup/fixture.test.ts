/** Backups that an earlier version wrote must restore forever. Never regenerate these fixtures; for a new format, add another directory. */
import { cp } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import type { NbdAddress } from "../../../src/model/volume/disk.ts";
import { openBackupStore } from "../../../src/storage/backup/store.ts";
import { NbdClient } from "../../../src/storage/copy/nbd-client.ts";
import { ALLOCATION_CONTEXT } from "../../../src/storage/copy/nbd-protocol.ts";
import { backUp, createPattern, createTempDir, MIB, restore, serveBuffer } from "./support.ts";

const FIXTURES = join(import.meta.dirname, "..", "..", "fixtures", "backup-format-1");
const KEYS = { plain: null, encrypted: `roost-backup-key-${"0123456789abcdef".repeat(4)}` };
const BACKUP_ID = "2026-12-26";
const VDA = Buffer.concat([createPattern("boot"), Buffer.alloc(MIB), createPattern("boot"), createPattern("tail", 512)]);

for (const [name, key] of Object.entries(KEYS))
  await t.test(`format 1, ${name}`, async (t) => {
    const dir = await createTempDir(t);
    const path = join(dir, name);
    await cp(join(FIXTURES, name), path, { recursive: true });
    const store = await openBackupStore({ location: { kind: "dir", path }, key }, { nodeId: "n1", mayInitialize: false });
    t.teardown(() => store.close());
    t.match(await store.read(BACKUP_ID), {
      consistency: "quiesced",
      config: { definition: { name: "payroll", firmware: "uefi" }, layout: { machineType: "pc-q35-7.2" } },
      disks: [{ target: "vda" }, { target: "vdb", sizeBytes: 3 * 2 ** 30 }, { target: "nvram" }],
    });
    t.match(await store.collectGarbage([], {}), { deletedChunks: 0 });
    t.match(await store.verify(null, {}), { damagedChunks: 0 });
    t.ok((await restore(store, dir, BACKUP_ID)).equals(VDA));
    t.ok((await restore(store, dir, BACKUP_ID, "nvram")).equals(createPattern("nvram", 4_096)));

    const sparse = await store.serve(BACKUP_ID, "vdb", join(dir, "vdb"));
    using client = await NbdClient.connect(sparse.location as NbdAddress, ALLOCATION_CONTEXT);
    const data = Buffer.alloc(2 * MIB, 1);
    await client.read(2_048 * MIB, data);
    t.ok(data.equals(Buffer.concat([Buffer.alloc(MIB), createPattern("far")])), "the third page of an index");
    t.match(await backUp(store, "today", await serveBuffer(t, dir, VDA)), { addedBytes: 0 }, "new backups share its chunks");
  });
