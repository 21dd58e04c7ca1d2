import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdtemp, readdir, rmdir, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { openBackupStore } from "../../../src/storage/backup/store.ts";
import { backUp, createTempDir, MIB, restore, serveBuffer } from "./support.ts";

await t.test(
  "a full store fails cleanly, still restores, and can be cleaned up",
  { skip: process.getuid?.() !== 0 && "needs root" },
  async (t) => {
    const dir = await createTempDir(t);
    const path = await mkdtemp(join(tmpdir(), "roost-full-"));
    execFileSync("mount", ["-t", "tmpfs", "-o", "size=8m", "tmpfs", path]);
    t.teardown(async () => {
      execFileSync("umount", ["--lazy", path]);
      await rmdir(path);
    });
    const store = await openBackupStore({ location: { kind: "dir", path }, key: null }, { nodeId: "n1", mayInitialize: true });
    t.teardown(() => store.close());
    const data = randomBytes(2 * MIB);
    await backUp(store, "first", await serveBuffer(t, dir, data));

    await t.rejects(backUp(store, "too-large", await serveBuffer(t, dir, randomBytes(16 * MIB))), {
      name: "RoostError",
      fault: { kind: "exhausted" },
    });
    t.same(await Promise.all(["backups", "leases", "tmp"].map((name) => readdir(join(path, name)))), [["first"], [], []]);
    await t.rejects(writeFile(join(path, "filler"), Buffer.alloc(8 * MIB)), { code: "ENOSPC" }, "not one block is left");
    t.ok((await restore(store, dir, "first")).equals(data));
    t.match(await store.verify(null, {}), { damagedChunks: 0 });

    t.ok((await store.collectGarbage([], {})).freedBytes > 0);
    execFileSync("mount", ["-o", "remount,ro", path]);
    t.ok((await restore(store, dir, "first")).equals(data), "also when it is read-only");
  },
);
