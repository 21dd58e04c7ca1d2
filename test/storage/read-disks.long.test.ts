/** docs/how-to/restore.md#read-disks for directories and backups. The tests of the other drivers run their own sections. */
// @area volume
// @lane shared
import { execFileSync } from "node:child_process";
import { readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { formatDiskAddress } from "../../src/model/volume/disk.ts";
import { openPool } from "../../src/storage/drivers.ts";
import { followGuide, listGuideTags, readGuideBlock } from "../support/read-disks-guide.ts";
import { installPackages } from "../support/real/packages.ts";
import { createPattern, MIB } from "./backup/support.ts";
import { poolRow } from "./support.ts";

installPackages(["jq", "python3-cryptography"]);

await t.test("a directory", async (t) => {
  const dir = t.testdir({ pool: {} });
  const path = join(dir, "pool");
  const pool = await openPool(poolRow(path), { nodeId: "a", mayInitialise: true });
  for (const name of ["a.qcow2", "b.qcow2", "c.qcow2"]) await pool.create(name, { format: "qcow2", sizeBytes: MIB }, { confirm: null });
  execFileSync("qemu-io", ["-c", "write -P 65 0 1M", formatDiskAddress(await pool.attach("b.qcow2", { format: null, exclusive: true }))]);
  await pool.tag!(listGuideTags("a.qcow2", "c.qcow2"));
  // As after a rollback.
  await pool.tag!(listGuideTags("b.qcow2", "a.qcow2"));
  t.ok(followGuide("From a directory", dir, { POOL_DIR: path }).equals(Buffer.alloc(MIB, "A")));

  await pool.delete("a.qcow2");
  await pool.tag!(new Map());
  const tagged = Object.keys(JSON.parse(await readFile(join(path, ".roost-tags"), "utf8")) as object);
  t.same(tagged, ["b.qcow2", "c.qcow2"], "a volume that the cluster does not know keeps its tags, as long as it exists");
});

for (const [name, key] of Object.entries({ plain: "", encrypted: `roost-backup-key-${"0123456789abcdef".repeat(4)}` }))
  await t.test(`a backup, ${name}`, async (t) => {
    const dir = t.testdir();
    await writeFile(join(dir, "read-backup.py"), readGuideBlock("From a backup", "python"));
    const variables = { STORE: join(import.meta.dirname, "../fixtures/backup-format-1", name), BACKUP: "2026-12-26", BACKUP_KEY: key };
    const expected = Buffer.concat([createPattern("boot"), Buffer.alloc(MIB), createPattern("boot"), createPattern("tail", 512)]);
    t.ok(followGuide("From a backup", dir, variables).equals(expected));
    await rm(join(dir, "web1.raw"));
    if (key !== "") t.throws(() => followGuide("From a backup", dir, { ...variables, BACKUP_KEY: "wrong" }), /set BACKUP_KEY/);

    const script = "python3 read-backup.py $STORE $BACKUP vdb sparse && dd if=sparse bs=1M skip=2049 count=1 status=none";
    const far = execFileSync("sh", ["-c", script], { cwd: dir, env: { ...process.env, ...variables }, maxBuffer: 2 * MIB });
    t.ok(far.equals(createPattern("far")), "the third page of an index");
  });
