/** Backups of a guest that is writing to its disk, through the CLI, libvirt and an encrypted store. */
import { randomBytes } from "node:crypto";
import { globSync } from "node:fs";
import { readFile, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { bootSector } from "../../../scripts/guest/boot-sector.ts";
import type { Backup__Output } from "../../../src/gen/roost/v1/backup.ts";
import type { Task__Output } from "../../../src/gen/roost/v1/task.ts";
import { clusterForTest } from "../../support/real/e2e.ts";
import { labSkipReason } from "../../support/real/lab.ts";

const MIB = 2 ** 20;

t.setTimeout(280_000);
t.test("backups are incremental, verified, repaired, rediscovered and deleted", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "backups", 1);
  const { sharedDir } = cluster.lab;
  const image = randomBytes(16 * MIB).fill(0, 0, MIB);
  image.set(bootSector("web"));
  await writeFile(join(sharedDir, "web.img"), image);
  const input = "name: web\ncpus: 1\nmemory: 16MiB\ndisks: [{pool: default, source: shared/web.img, bus: ide}]\n";
  await cluster.must(["vm", "create", "-f", "-", "--wait"], { input });
  await cluster.waitForMarks(cluster.node("n1"), "web");

  const path = join(sharedDir, "..", "backups");
  const [, key = ""] =
    /^Encryption key: (\S+)$/m.exec(await cluster.must(["backup", "store", "create", "nas", "--path", path, "--encrypt"])) ?? [];
  const listBackups = (): Promise<Backup__Output[]> => cluster.json(["backup", "list"]);
  const listChunks = (): string[] => globSync(join(path, "chunks", "*", "*"));
  /** Returns how much of the disk it read. */
  const backUp = async (): Promise<string> => {
    const [{ taskId }] = await cluster.json<[{ taskId: string }]>(["backup", "create", "web", "--wait"]);
    const { jobs } = await cluster.json<Task__Output>(["task", "show", taskId]);
    return /^read (\S+ \S+),/.exec(jobs[0]?.steps.at(-1)?.detail ?? "")?.[1] ?? "";
  };
  t.match(await backUp(), /^1[56](\.\d)? MiB$/);
  t.match(await backUp(), /^[0-4](\.\d)? MiB$|KiB$/, "the second backup reads only what the guest has written");
  t.match(await cluster.must(["backup", "verify", "--all", "--wait"]), /backups verified \(2 backups/);

  const sizes = await Promise.all(listChunks().map(async (file) => ({ file, size: (await stat(file)).size })));
  const { file } = sizes.toSorted((a, b) => b.size - a.size)[0]!;
  await writeFile(file, (await readFile(file)).fill(1, 100, 200));
  t.match(await cluster.roost(["backup", "verify", "web", "--wait"]), { code: 8, stderr: /is damaged/ });
  t.match(await listBackups(), [{ state: "damaged", damagedDisks: ["hda"] }, { state: "damaged" }], "both share the chunk");
  await backUp();
  await cluster.must(["backup", "store", "scan", "nas", "--wait"]);
  t.match(await listBackups(), [{ state: "ok" }, { state: "ok" }, { state: "ok" }], "the next backup repaired them");

  await cluster.must(["vm", "delete", "web", "--yes", "--wait"]);
  t.match((await cluster.roost(["backup", "store", "delete", "nas", "--yes"])).stderr, /confirm-key nas/);
  await cluster.must(["backup", "store", "confirm-key", "nas", "--file", "-"], { input: key });
  await cluster.must(["backup", "store", "delete", "nas", "--yes"]);
  t.match((await cluster.roost(["backup", "store", "create", "nas", "--path", path])).stderr, /encrypted/);
  await cluster.must(["backup", "store", "create", "again", "--path", path, "--key-file", "-"], { input: key });
  await cluster.must(["backup", "store", "scan", "again", "--wait"]);
  const found = await listBackups();
  t.same(
    found.map(({ vm, vmExists, store, foreign }) => [vm, vmExists, store, foreign]),
    Array.from({ length: 3 }, () => ["web", false, "again", false]),
  );

  await cluster.must(["backup", "delete", found[1]!.id, found[2]!.id, "--now", "--yes", "--wait"]);
  t.match(await cluster.must(["backup", "verify", "web", "--wait"]), /1 backup,/, "the newest backup does not need the older ones");
  await cluster.must(["backup", "delete", found[0]!.id, "--yes", "--wait"]);
  t.not(listChunks().length, 0, "the trash keeps its chunks");
  await cluster.must(["backup", "delete", found[0]!.id, "--now", "--yes", "--wait"]);
  t.same([await listBackups(), listChunks()], [[], []]);
});
