/** Restores that the random tester cannot judge: of damaged data, tested, attached, and into a new cluster that has only the store and its key. */
// @area backup
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { cp, readdir, rename, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { BOOT_SECTOR_DISK_BYTES, bootSector } from "../../scripts/guest/boot-sector.ts";
import { waitForAgent } from "../../scripts/lab/cluster.ts";
import { waitFor } from "../../scripts/lab/lab.ts";
import type { Backup__Output } from "../../src/gen/roost/v1/backup.ts";
import { clusterForTest, SOON_MS } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { loginGuest } from "./login-guest.ts";

const MIB = 2 ** 20;
const KEY = "a key of more than thirty-two characters";
const MARKER = "a file that was deleted";

t.setTimeout(900_000);
t.test("restores", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "restore", 1);
  const { lab } = cluster;
  const node = cluster.node(1);
  const run = (line: string, input?: string): Promise<string> => cluster.must(line.split(" "), input === undefined ? {} : { input });
  const tryRun = async (line: string): Promise<string> => (await cluster.roost(line.split(" "))).stderr;
  const store = join(lab.base, "store");
  // Incompressible, so that its chunk is the only large one in the store.
  const data = Buffer.concat([Buffer.from(`${MARKER}\n`), randomBytes(MIB)], MIB);
  await writeFile(
    join(lab.sharedDir, "web.img"),
    Buffer.concat([Buffer.concat([bootSector("web")], BOOT_SECTOR_DISK_BYTES), data], 8 * MIB),
  );
  await writeFile(join(lab.base, "store.key"), KEY);
  await node.must(["mkdir", store]);
  await run(
    "vm create -f - --wait",
    "name: web\ncpus: 1\nmemory: 16MiB\nha: {enabled: false}\ndisks: [{pool: shared, source: shared/web.img, format: raw, bus: ide}]\n",
  );
  const { lastN } = await cluster.waitForMarks(node, "web");
  await run(`backup store create nas --path ${store} --key-file ${join(lab.base, "store.key")}`);
  await run("backup create web --wait");
  const getBackup = async (): Promise<Backup__Output> => (await cluster.json<Backup__Output[]>(["backup", "list", "web"]))[0]!;
  const { id: backupId } = await getBackup();

  const findDisk = async (name: string): Promise<string> => {
    const volumes = await cluster.json<{ file: string; vmId: string; id: string }[]>(["volume", "list"]);
    const volumeId = (await cluster.vm(name)).definition?.disks[0]?.volumeId;
    return join(lab.sharedDir, volumes.find((volume) => volume.id === volumeId)!.file);
  };
  /** The second MiB of a VM's disk. */
  const readData = async (name: string): Promise<Buffer> => {
    const { id } = await cluster.vm(name);
    const copy = join(lab.base, `${id}.raw`);
    execFileSync("qemu-img", ["convert", "-U", "-O", "raw", await findDisk(name), copy]);
    return execFileSync("dd", [`if=${copy}`, "bs=1M", "skip=1", "count=1", "status=none"], { maxBuffer: 2 * MIB });
  };
  const chunks = (await readdir(join(store, "chunks"), { recursive: true })).map((name) => join(store, "chunks", name));
  const sizes = await Promise.all(chunks.map(async (path) => (await stat(path)).size));
  const chunk = chunks[sizes.indexOf(Math.max(...sizes))]!;
  const aside = join(lab.base, "chunk");

  await run("vm stop web --force --wait");
  // Otherwise roost would repair the backup from the VM.
  execFileSync("qemu-io", ["-f", "raw", "-c", "write -P 1 1M 1M", await findDisk("web")]);

  await t.test("a live restore that fails keeps the guest's writes", async (t) => {
    await rename(chunk, aside);
    t.match(await tryRun("restore web --name slow --live --wait"), /hda is not fully restored[^]*guest has written is kept/);
    t.match((await cluster.vm("slow")).backupDisks, [{ target: "hda", backup: backupId, state: "restoring" }]);
    for (const line of ["snapshot create slow one", "backup create slow", "vm move-disks slow --pool default", "vm suspend slow"])
      t.match(await tryRun(line), /still being restored/, line);
    t.match(await tryRun(`backup delete ${backupId} --yes`), /VM slow/);

    const before = await cluster.waitForMarks(node, "slow");
    await run("vm stop slow --force --wait");
    await run("vm start slow --wait");
    t.ok((await cluster.waitForMarks(node, "slow", Date.now())).foundN >= before.lastN, "it restarts on the overlay");
    const { pid } = cluster.qemu((await cluster.vm("slow")).id);
    await node.kill("agent");
    await node.startAgent();
    await waitForAgent(node);
    t.equal((await getBackup()).state, "damaged", "the restore has marked it");
    await rename(aside, chunk);
    await run("restore slow --resume --wait");
    t.ok((await readData("slow")).equals(data), "a restarted agent finishes it");
    t.equal(cluster.qemu((await cluster.vm("slow")).id).pid, pid);
    await run("vm delete slow --now --yes --wait");
    await run(`backup verify ${backupId} --wait`);
  });

  await t.test("damaged data can be skipped", async (t) => {
    await rename(chunk, aside);
    t.match(await tryRun("restore web --name plain --wait"), /chunk/, "a plain restore fails");
    t.match(await tryRun(`restore web --backup ${backupId} --name lossy --live --wait`), /--resume --skip-damaged/);
    const before = await cluster.waitForMarks(node, "lossy");
    await run("vm stop lossy --force --wait");
    await run("restore lossy --resume --skip-damaged --yes --wait");
    await rename(aside, chunk);
    t.ok((await readData("lossy")).equals(Buffer.alloc(MIB)));
    await run("vm start lossy --wait");
    t.ok((await cluster.waitForMarks(node, "lossy", Date.now())).foundN >= before.lastN);
    await run("vm delete lossy --now --yes --wait");
    await run(`backup verify ${backupId} --wait`);
  });

  await t.test("tests", async (t) => {
    t.match(await tryRun("backup test web --boot-timeout 3s --wait"), /no guest agent responded.*last console line was "ROOST-GUEST/);
    t.match((await getBackup()).test, { passed: false });
    t.match(await run("backup test web --pattern ready --wait"), /passed the test: the console printed "ready"/);
    t.ok((await cluster.vm("web")).lastRestoreTestAtMs > 0);
    await waitFor("the copies to be deleted", async () => (await cluster.vms()).length === 1, SOON_MS, { everyMs: 500 });
    t.same(node.qemuProcesses(), []);
  });

  await t.test("attach", async (t) => {
    const { key, definition } = await loginGuest(lab);
    await run("vm create -f - --wait", `${definition("helper")}ha: {enabled: false}\n`);
    const ssh = (command: string) => cluster.roost(["vm", "ssh", "helper", "-i", key, "--", command]);
    await cluster.must(["vm", "ssh", "helper", "--timeout", "5m", "-i", key, "--", "true"], { timeoutMs: 5 * SOON_MS });
    t.match(await run("backup attach web hda --vm helper --wait"), /attached as vdy/);
    const read = async (): Promise<boolean> => (await ssh("dd if=/dev/vdb bs=512 skip=2048 count=1 | head -n 1")).stdout.includes(MARKER);
    await waitFor("the guest to read the backup", read, SOON_MS, { everyMs: 1_000 });
    t.equal((await ssh("cat /sys/block/vdb/ro")).stdout, "1\n");
    await run("backup detach helper --wait");
    t.same((await cluster.vm("helper")).backupDisks, []);
    await run("vm delete helper --now --yes --wait");
    t.notMatch((await cluster.roost(["doctor"])).stdout, /volume|orphan/i);
  });

  await t.test("a new cluster restores every VM from the store and its key", async (t) => {
    await run("restore web --name db --wait");
    await run("backup create db --wait");
    await node.kill("all");
    const heir = await clusterForTest(t, "restore-heir", 1);
    await heir.must(["pool", "delete", "shared", "--yes"]);
    const path = join(heir.lab.base, "store");
    await cp(store, path, { recursive: true });
    await heir.must(["backup", "store", "create", "old", "--path", path, "--key-file", join(lab.base, "store.key")]);
    const restoreAll = () => heir.roost("restore --all --store old --start --yes".split(" "));
    t.match(await restoreAll(), { code: 0, stdout: /Restored 2 VMs/, stderr: /pool shared does not exist, so the VM uses pool default/ });
    await heir.until("running", ["web", "db"], ({ state }) => state === "running");
    for (const name of ["web", "db"]) t.ok((await heir.waitForMarks(heir.node(1), name)).foundN >= lastN, name);
    t.match((await restoreAll()).stdout, /Restored 0 VMs; 2 already existed/);
  });
});
