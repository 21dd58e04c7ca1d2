/** `roost vm import` with real files, a real pool and qemu-img. Only the cluster is in memory. */
import { execFileSync } from "node:child_process";
import { mkdir, readdir, readFile, rename, symlink, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gzipSync, zstdCompressSync } from "node:zlib";
import t, { type Test } from "tap";
import { importDisks } from "../../../src/agent/import/copy-disks.ts";
import { createPermit, describeFiles } from "../../../src/agent/import/files.ts";
import type { JobContext } from "../../../src/agent/jobs/handler.ts";
import { FINISHED_STATES } from "../../../src/model/task/task.ts";
import { worded } from "../../support/messages.ts";
import { openToSend } from "../../../src/daemon/upgrade/program-file.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { poolRow } from "../../storage/support.ts";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { acceptUploads } from "../../support/api/uploads.ts";
import { createDisk, formatOvf, formatVma, MIB, readAsRaw, run, writeOva, writeVmdk } from "../../support/real/foreign-vms.ts";

const FIRST = createDisk();
const SECOND = createDisk(MIB + 512);
const VMX = 'config.version = "8"\ndisplayName = "db"\nmemsize = "256"\nsata0.present = "TRUE"\nsata0:0.present = "TRUE"\n';
const PVE = "name: pve\nmemory: 256\nscsihw: virtio-scsi-pci\nboot: order=scsi0\nscsi0: local:100/vm-100-disk-0.raw,size=2M\n";

async function setUp(test: Test) {
  const host = await cliHost();
  test.teardown(() => host.close());
  const dir = join(host.folder, "files");
  const poolDir = join(host.folder, "pool");
  await Promise.all([mkdir(dir), mkdir(poolDir)]);
  await acceptUploads(host.cluster, poolDir);
  const pool = await openPool(poolRow(poolDir), { nodeId: "a", mayInitialise: true });
  const hostAccess = { hostDirs: { allowed: [], data: poolDir }, readSecret: () => "secret" };
  const { store, server } = host.cluster;
  server.subsystems.imports = {
    ...server.subsystems.imports,
    describe: (request, signal) => describeFiles(hostAccess, pool, request, signal),
    permit: (path) => Promise.resolve(createPermit(hostAccess, path)),
  };
  const seen = new Set<string>();
  const start = (file: string, ...more: string[]) => host.run(["vm", "import", join(dir, file), ...more], {}, { openToSend });
  /** Runs the jobs of the new tasks, and returns the content of their disks. */
  const copy = async (): Promise<Buffer[]> => {
    const disks: Buffer[] = [];
    for (const { id, copy: { origin, disks: wanted } = {} } of store.state.tasks.values()) {
      if (origin?.kind !== "import" || seen.has(id)) continue;
      seen.add(id);
      const targets = wanted!.map(({ from, volumeId }) => ({ address: from, pool, volume: store.state.volumes.get(volumeId)! }));
      const context = { hostAccess, signal: new AbortController().signal, step: () => {}, progress: () => {} };
      await importDisks(context as unknown as JobContext, origin.source, targets);
      for (const { volume } of targets) disks.push(await readAsRaw(host.folder, join(poolDir, volume.file), volume.format!));
    }
    return disks;
  };
  return {
    host,
    dir,
    start,
    copy,
    write: (name: string, data: string | Buffer) => writeFile(join(dir, name), data),
    listLeftovers: async () => (await readdir(poolDir)).filter((name) => /^\.roost-(?!pool|marks)/.test(name)),
    async expect(file: string, more: string[], wanted: Buffer[]): Promise<void> {
      const { code, err } = await start(file, ...more);
      test.equal(code, 0, file, { err });
      const disks = await copy();
      test.ok(disks.length === wanted.length && disks.every((disk, i) => disk.equals(wanted[i]!)), `the disks of ${file} are equal`);
    },
    async refuse(file: string, pattern: RegExp, ...more: string[]): Promise<void> {
      const before = store.state.tasks.size;
      test.match((await start(file, ...more)).err, pattern);
      test.equal(store.state.tasks.size, before, "no task was started");
    },
  };
}

t.test("an OVA with two VMs, and a compressed, a chunked and a blank disk", async (test) => {
  const { dir, write, expect, start, refuse, copy, listLeftovers } = await setUp(test);
  await Promise.all([writeVmdk(dir, "a.vmdk", FIRST), writeVmdk(dir, "b.vmdk", SECOND)]);
  const packed = gzipSync(await readFile(join(dir, "b.vmdk")));
  await Promise.all([write("b.gz.000000000", packed.subarray(0, 50_000)), write("b.gz.000000001", packed.subarray(50_000))]);
  const chunked = { file: "b.gz", bytes: SECOND.length, attributes: 'ovf:compression="gzip" ovf:chunkSize="50000"' };
  const vms = [
    { name: "Web 1", mac: "00:50:56:01:02:03", disks: [{ file: "a.vmdk", bytes: FIRST.length }, { bytes: MIB }] },
    { name: "db", disks: [chunked] },
  ];
  const ova = await writeOva(dir, "app", vms, ["a.vmdk", "b.gz.000000000", "b.gz.000000001"]);
  await refuse("app.ova", /No network or bridge is named "VM Network"/);
  await refuse("app.ova", /the file contains Web 1, db/, "other");
  const plans = (JSON.parse((await start("app.ova", "web-1", "--dry-run", "-o", "json")).out) as { plans: object[] }).plans;
  test.match(plans, [{ definition: { name: "web-1", nics: [{ mac: "00:50:56:01:02:03" }] }, blockers: [{ subject: "NIC 1" }] }]);
  await expect("app.ova", ["--network", "none"], [FIRST, Buffer.alloc(MIB), SECOND]);
  await refuse("app.ova", /"db" already exists/, "db");
  const copied = await start("app.ova", "web-1", "--network", "default", "--new-identity", "--dry-run");
  test.match(copied.out, /MAC address: The NIC gets a new one, as requested/);

  const bytes = await readFile(ova);
  await write("edited.ova", Buffer.from(bytes.toString("latin1").replace("Web 1<", "Web 2<"), "latin1"));
  await refuse("edited.ova", /app.ovf .* does not match its checksum/);
  await write("half.ova", bytes.subarray(0, bytes.length / 2));
  await refuse("half.ova", /truncated or corrupt: it ends within/);
  // The converter ignores this part of the disk.
  await write("flipped.ova", Buffer.from(bytes).fill(1, bytes.indexOf("KDMV") + 200, bytes.indexOf("KDMV") + 201));
  await start("flipped.ova", "web-1", "--name", "flipped", "--network", "none");
  await test.rejects(copy(), /a.vmdk .* does not match its checksum/);
  test.same(await listLeftovers(), []);
});

t.test("a VMX with a snapshot, uploaded", async (test) => {
  const { host, dir, write, expect, refuse } = await setUp(test);
  await writeVmdk(dir, "db.vmdk", FIRST, "monolithicFlat");
  await run(dir, "qemu-img", "create", "-f", "vmdk", "-F", "vmdk", "-b", "db.vmdk", "db-000001.vmdk");
  await run(dir, "qemu-io", "-c", "write -P 7 4096 512", "db-000001.vmdk");
  await write("db.vmx", `${VMX}sata0:0.fileName = "db-000001.vmdk"\n`);
  await write("stale.vmx", `${VMX}sata0:0.fileName = "db.vmdk"\n`);
  await refuse("stale.vmx", /db.vmdk lacks the changes in its snapshot/);
  await refuse("db.vmdk", /db.vmdk is a disk, not a VM/);
  await refuse("db.vmx", /db-flat.vmdk lacks the changes/, "--disk", `sata0:0=${dir}/db-flat.vmdk`);

  // Without a permit the node refuses the path, as it does for any user but its own root.
  const { store, server } = host.cluster;
  server.subsystems.imports.permit = () => Promise.resolve("forged");
  await refuse("db.vmx", /outside the directories that this node allows/, "--node", "n1");
  await expect("db.vmx", [], [Buffer.from(FIRST).fill(7, 4_096, 4_608)]);
  const agents = startFakeAgents(host.cluster, undefined, ({ action }) => (action === "import" ? { ok: true } : null));
  test.teardown(agents);
  await agents.quiet();
  test.equal(
    [...store.state.volumes.values()].flatMap(({ role }) => (role.kind === "leftover" ? (role.staged ?? []) : [])).length,
    4,
    "a task deletes the uploads",
  );
  test.same(
    [...store.state.tasks.values()].flatMap(({ action, state }) => (FINISHED_STATES.has(state) ? [] : action)),
    ["delete-volume"],
  );

  await truncate(join(dir, "db-flat.vmdk"), MIB);
  await refuse("db.vmx", /db-flat.vmdk is truncated/, "--name", "short");
  await rename(join(dir, "db.vmdk"), join(dir, "elsewhere.vmdk"));
  await refuse("db.vmx", /its parent "db.vmdk" is missing/, "--name", "orphan");
});

t.test("the dry run says how to leave SATA, and its command works", async (test) => {
  const { host, dir, write, start, expect } = await setUp(test);
  await writeVmdk(dir, "db.vmdk", FIRST);
  await write("db.vmx", `${VMX.replaceAll("sata", "scsi")}scsi0.virtualDev = "lsilogic"\nscsi0:0.fileName = "db.vmdk"\n`);
  const [, command = ""] = /SATA driver: .*`roost (.*)`/.exec((await start("db.vmx", "--dry-run")).out) ?? [];
  test.equal(command, "vm set db --set-disk sda,bus=scsi");
  await expect("db.vmx", [], [FIRST]);
  const agents = startFakeAgents(host.cluster, undefined, ({ action }) => (action === "import" ? { ok: true } : null));
  test.teardown(agents);
  await agents.quiet();
  test.match(await host.run(command.split(" ")), { code: 0 });
  test.match(worded([...host.cluster.store.state.vms.values()]), [{ definition: { disks: [{ target: "sda", bus: "scsi" }] } }]);
});

t.test("each cancelled import has its own upload deleted", async (test) => {
  const { host, dir, start } = await setUp(test);
  const { store, server } = host.cluster;
  server.subsystems.imports.permit = () => Promise.resolve("forged");
  await writeVmdk(dir, "a.vmdk", FIRST);
  await writeOva(dir, "app", [{ name: "app", disks: [{ file: "a.vmdk", bytes: FIRST.length }] }], ["a.vmdk"]);
  for (const name of ["first", "second"]) test.match(await start("app.ova", "--name", name), { code: 0 });
  for (const taskId of Array.from(store.state.tasks.keys())) await store.propose({ type: "task.cancel", taskId }, { actor: "test" });
  const staged = [...store.state.volumes.values()].map(({ role }) => (role.kind === "leftover" ? role.staged?.[0]?.source : undefined));
  test.match(staged, [/^upload:/, /^upload:/]);
  test.equal(new Set(staged).size, 2);
  test.equal(store.state.vms.size, 0);
});

t.test("a description reaches no file outside its directory", async (test) => {
  const { host, dir, write, refuse, start } = await setUp(test);
  await writeFile(join(host.folder, "secret.vmdk"), FIRST);
  await symlink("../secret.vmdk", join(dir, "link.vmdk"));
  for (const file of ["../secret.vmdk", join(host.folder, "secret.vmdk"), "link.vmdk"]) {
    await write("x.ovf", formatOvf([{ name: "x", disks: [{ file, bytes: FIRST.length }] }]));
    await refuse("x.ovf", /there is no file|outside|path/);
    await write("x.vmx", `${VMX}sata0:0.fileName = "${file}"\n`);
    await refuse("x.vmx", /there is no file/);
  }
  await run(dir, "tar", "-cf", "x.ova", "x.ovf", "link.vmdk");
  await refuse("x.ova", /there is no file "link.vmdk"/);
  await Promise.all([write("x.vmx", `${VMX}sata0:0.fileName = "id_rsa"\n`), write("id_rsa", FIRST)]);
  test.match((await start("x.vmx", "--dry-run")).out, /id_rsa is not a VMware disk/);
  await write("x.conf", PVE.replace("100/vm-100-disk-0.raw", "id_rsa"));
  await refuse("x.conf", /id_rsa is not named like a disk/);
  await write("key.ovf", formatOvf([{ name: "x", disks: [{ file: "id_rsa", bytes: FIRST.length }] }]));
  await refuse("key.ovf", /id_rsa is not named like a disk/);
  const offline = await start("x.ovf", "--dry-run", "--socket", join(dir, "no.sock"));
  test.match(offline, { code: 4, out: /Kept:\n +CPUs: 1\n[^]*Blockers:/, err: /no cluster is reachable/ });
});

t.test("a Proxmox VE backup that is compressed with LZO", async (test) => {
  const { write, expect } = await setUp(test);
  await write(
    "a.vma.lzo",
    execFileSync("lzop", { input: Buffer.concat(formatVma(PVE, { efidisk0: FIRST, scsi0: SECOND })), maxBuffer: Infinity }),
  );
  await expect("a.vma.lzo", [], [SECOND]);
});

t.test("Proxmox VE", async (test) => {
  const { dir, write, expect, refuse, start, copy, listLeftovers } = await setUp(test);
  const config = `${PVE}virtio1: local:vm-100-disk-1,size=1M\nvirtio2: local:vm-100-disk-2,backup=0,size=1M\n`;
  const parts = formatVma(config, { efidisk0: FIRST, scsi0: FIRST, virtio1: SECOND });
  await write("a.vma.zst", zstdCompressSync(Buffer.concat(parts)));
  test.match((await start("a.vma.zst", "--dry-run")).out, /Not imported:[^]*Disk virtio2: It is not in the backup/);
  await expect("a.vma.zst", [], [FIRST, SECOND]);
  await write("short.vma", Buffer.concat(parts.toSpliced(1, 1)));
  await start("short.vma", "--name", "short");
  await test.rejects(copy(), /only 16 of the 17 clusters of virtio1/);
  test.same(await listLeftovers(), []);

  // A guest has written a qcow2 header into its raw disk.
  const raw = Buffer.from(FIRST).fill("QFI\xfb", 0, 4, "latin1");
  await Promise.all([write("100.conf", PVE), write("disk", raw), write("half", raw.subarray(MIB))]);
  await refuse("100.conf", /--disk scsi0=FILE/, "--name", "conf");
  await refuse("100.conf", /smaller than its disk/, "--name", "conf", "--disk", `scsi0=${dir}/half`);
  await expect("100.conf", ["--name", "conf", "--disk", `scsi0=${dir}/disk`], [raw]);
});

t.test("disks on two datastores, whose files have the same names", async (test) => {
  const { dir, write, expect, refuse } = await setUp(test);
  const other = Buffer.alloc(FIRST.length, "B");
  await mkdir(join(dir, "two"));
  await writeVmdk(dir, "db.vmdk", FIRST, "monolithicFlat");
  await writeVmdk(join(dir, "two"), "db.vmdk", other, "monolithicFlat");
  await write(
    "db.vmx",
    `${VMX}sata0:0.fileName = "db.vmdk"\nsata0:1.present = "TRUE"\nsata0:1.fileName = "/vmfs/volumes/two/db/db.vmdk"\n`,
  );
  await refuse("db.vmx", /have the same file name; say which file it is with `--disk sata0:1=FILE`/);
  await refuse("db.vmx", /have the same file name/, "--disk", `sata0:0=${dir}/two/db.vmdk`);
  const second = ["--disk", `sata0:1=${dir}/two/db.vmdk`];
  await refuse("db.vmx", /sata0:1 is given twice/, ...second, ...second);
  await expect("db.vmx", second, [FIRST, other]);

  await rename(join(dir, "two/db.vmdk"), join(dir, "two/data.vmdk"));
  await expect("db.vmx", ["--name", "renamed", "--disk", `sata0:1=${dir}/two/data.vmdk`], [FIRST, other]);

  await rename(join(dir, "two/data.vmdk"), join(dir, "data.vmdk"));
  await refuse("db.vmx", /db-flat.vmdk already holds the data of disk sata0:0/, "--name", "mixed", "--disk", `sata0:1=${dir}/data.vmdk`);
});

t.test("two disks whose files are equal, one of which the description places elsewhere", async (test) => {
  const { host, dir, write, start, expect, refuse } = await setUp(test);
  // So they are uploaded, and equal files share an upload.
  host.cluster.server.subsystems.imports.permit = () => Promise.resolve("forged");
  await Promise.all(["db.vmdk", "db_1.vmdk"].map((name) => writeVmdk(dir, name, FIRST, "monolithicFlat")));
  const elsewhere = "/vmfs/volumes/two/db/db_1.vmdk";
  await write("db.vmx", `${VMX}sata0:0.fileName = "db.vmdk"\nsata0:1.present = "TRUE"\nsata0:1.fileName = "${elsewhere}"\n`);
  test.match(await start("db.vmx", "--dry-run"), { code: 4, out: elsewhere });
  await refuse("db.vmx", /db_1.vmdk next to it may be an old copy; say which file it is with `--disk sata0:1=FILE`/);
  await expect("db.vmx", ["--disk", `sata0:1=${dir}/db_1.vmdk`], [FIRST, FIRST]);

  await Promise.all([write("vm-100-disk-0.raw", FIRST), write("100.conf", PVE)]);
  const { out } = await start("100.conf", "--dry-run");
  test.match(out.replaceAll(/\s+/g, " "), "scsi0: The data comes from vm-100-disk-0.raw next to 100.conf, which names local:100/");
});

t.test("disks that a description gives the same address", async (test) => {
  const { dir, write, expect, refuse } = await setUp(test);
  const other = Buffer.alloc(FIRST.length, "B");
  await Promise.all([writeVmdk(dir, "a.vmdk", FIRST), writeVmdk(dir, "b.vmdk", other)]);
  const files = ["a.vmdk", "b.vmdk"];
  const ovf = formatOvf([{ name: "twins", disks: files.map((file) => ({ file, bytes: FIRST.length })) }]);
  // As on two controllers that have no address.
  await write("twins.ovf", ovf.replace("<rasd:AddressOnParent>1", "<rasd:AddressOnParent>0"));
  await expect("twins.ovf", [], [FIRST, other]);

  await Promise.all([write("a.raw", FIRST), write("b.raw", other)]);
  const disks = ["a", "b"].map((name) => `<disk><source file="/${name}.raw"/><target dev="vda"/></disk>`).join("");
  await write(
    "x.xml",
    `<domain type="kvm"><name>x</name><memory>262144</memory><os><type>hvm</type></os><devices>${disks}</devices></domain>`,
  );
  await refuse("x.xml", /Disk vda: 2 disks have this address/);
});
