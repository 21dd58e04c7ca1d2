import { readdir, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { ignore } from "../../../src/base/failures.ts";
import { waitFor } from "../../../scripts/lab/wait.ts";
import { copyVolume } from "../../../src/storage/copy/copy-volume.ts";
import { exportUnlocked } from "../../../src/storage/copy/export.ts";
import { poolContract } from "../../contract/pool.ts";
import { storageFenceContract } from "../../contract/storage-fence.ts";
import { followGuide, listGuideTags } from "../../support/read-disks-guide.ts";
import { cephMissing, startCeph } from "../../support/real/ceph.ts";
import { connect, openOnTwoNodes, openRbd, qemuIo, RBD_BYTES, rbdRow, run } from "./support.ts";

await t.test("the rbd driver", { skip: cephMissing, timeout: 300_000 }, async (t) => {
  const ceph = await startCeph();
  t.teardown(() => ceph.stop());
  await poolContract(t, {
    name: "rbd",
    formats: ["raw"],
    open: (t) => openOnTwoNodes(t, ceph),
    bytes: RBD_BYTES,
    ownership: {
      rivals: "separated",
      openRival: (t, row, { nodeId }) => openRbd(t, row, nodeId, ceph.user.key),
      readHost: (t) => readdir(`${t.testdirName}-run/rival`).catch(ignore("ENOENT", [])),
    },
  });
  await storageFenceContract(t, { open: (t) => openOnTwoNodes(t, ceph), connect: async (at) => (await connect(t, at)).write });

  await t.test("a take-over gets another cluster's volumes and records, and cuts that cluster off", async (t) => {
    await ceph.createPool("lost");
    const { a: old } = await openOnTwoNodes(t, ceph, { settings: { pool: "lost" } });
    const request = { format: "raw", exclusive: true, holder: { owner: "vm", generation: 1 } } as const;
    await old.create("disk", { format: "raw", sizeBytes: 2 ** 20 }, { confirm: null });
    await old.records!.write(new Map([["vm-damaged", "{"]]));
    const guest = await connect(t, await old.attach("disk", request));
    t.ok(await guest.write());

    const row = rbdRow(ceph, { settings: { pool: "lost" } });
    const { otherPools } = await (await openRbd(t, row, "new", ceph.user.key)).status();
    t.same(otherPools, [{ id: old.pool.id, ownerId: old.pool.id, volumeCount: 1, vmNames: [] }]);
    const adopt = (acceptedEvidence: string) =>
      openRbd(t, { ...row, adoptedId: old.pool.id }, "new", ceph.user.key, { takeOver: true, acceptedEvidence });
    const refused = await adopt("another owner");
    t.match(await refused.status(), { available: false, problem: /belong to another cluster/ });
    await t.rejects(refused.delete("disk"), /belong to another cluster/);
    t.ok(await guest.write(), "nothing happens without consent");

    const heir = await adopt(old.pool.id);
    await waitFor("the take-over", async () => (await heir.status()).available, 30_000);
    t.notOk(await guest.write(), "the old guest is blocklisted");
    await t.rejects(old.attach("disk", request), /belong to another cluster/, "and its cluster cannot start it again");
    await t.rejects(old.delete("disk"), /belong to another cluster/);
    t.match(old.ownerProblem, { use: "unknown", evidence: row.id });
    t.same(await heir.records!.list(), ["vm-damaged"]);
    const disk = await heir.attach("disk", { ...request, holder: { owner: "vm", generation: 2 } });
    t.equal(await RBD_BYTES.read(disk, 0, 2), "\x01\x01");
    const successor = await connect(t, disk);
    await (await adopt(old.pool.id)).status();
    t.ok(await successor.write(), "repeating it cuts nobody off");
  });

  await t.test("a disk can be found by its tags, and read without roost", async (t) => {
    const { a } = await openOnTwoNodes(t, ceph);
    for (const name of ["old.raw", "new.raw"]) await a.create(name, { format: "raw", sizeBytes: 2 ** 20 }, { confirm: null });
    await qemuIo(await a.attach("new.raw", { format: "raw", exclusive: true }), "write -P 65 0 1M");
    await a.tag!(listGuideTags("new.raw", "old.raw"));
    const disk = followGuide("From Ceph", t.testdir(), { CEPH_CONF: ceph.configPath, CEPH_POOL: "roost" });
    t.ok(disk.equals(Buffer.alloc(2 ** 20, "A")));
  });

  await t.test("a backup of a clone reads the data of all its ancestors, and none of its holes", async (t) => {
    const { a } = await openOnTwoNodes(t, ceph);
    const MIB = 2 ** 20;
    const locate = (name: string) => a.attach(name, { format: "raw", exclusive: false });
    await a.create("image", { format: "raw", sizeBytes: 16 * MIB }, { confirm: null });
    await qemuIo(await locate("image"), "write 5M 512");
    await a.clone(await locate("image"), "template", { format: "raw", sizeBytes: 64 * MIB }, { confirm: null });
    await qemuIo(await locate("template"), "write 40M 512");
    await a.clone(await locate("template"), "disk", { format: "raw", sizeBytes: 1_024 * MIB }, { confirm: null });
    await qemuIo(await locate("disk"), "write 1000M 512");
    for (const name of ["image", "template"]) await a.delete(name);
    const snapshot = await a.prepareSnapshot!("disk", { isInUse: false, checkpoint: { series: "store", name: "first", since: null } });
    await snapshot.take();
    const { dataRanges } = await snapshot.open();
    await snapshot.remove();
    t.same(
      dataRanges,
      [4, 40, 1_000].map((mib) => ({ offset: mib * MIB, length: 4 * MIB })),
    );
    t.same(await a.checkpoints!.list("disk"), ["first"]);
    await a.checkpoints!.remove("disk", "first");
    t.same([await a.checkpoints!.list("disk"), await a.checkpoints!.list("missing")], [[], []]);
  });

  await t.test("a deleted volume that another program's snapshot keeps is a warning, whose advice frees it", async (t) => {
    const { a } = await openOnTwoNodes(t, ceph);
    const rbd = async (...args: string[]): Promise<string> => (await run("rbd", ["-c", ceph.configPath, ...args])).stdout;
    await a.create("disk", { format: "raw", sizeBytes: 2 ** 20 }, { confirm: null });
    await rbd("snap", "create", `roost/roost.${a.pool.id}.disk@theirs`);
    await a.delete("disk");
    const warning = await waitFor("a warning", async () => (await a.status()).warnings?.[0] ?? null, 20_000);
    t.match(warning.what, /^the space of 1 deleted volume is kept by .*\(theirs\)$/);
    await rbd(.../`rbd (.*)`/.exec(warning.do)![1]!.split(" "));
    // The pool looks again after a while.
    const now = performance.now.bind(performance);
    t.capture(performance, "now", () => now() + 60_000);
    await waitFor("the warning to end", async () => (await a.status()).warnings === undefined, 20_000);
    t.notMatch(await rbd("trash", "ls", "roost"), a.pool.id);
  });

  await t.test("another node cannot make a volume read from a private file of this host", { skip: process.getuid?.() !== 0 }, async (t) => {
    const path = join(t.testdir(), "node.key");
    await writeFile(path, Buffer.alloc(4_096), { mode: 0o600 });
    const { a } = await openOnTwoNodes(t, ceph);
    const source = JSON.stringify({ type: "raw", stream: { type: "file", file_path: path } });
    const image = `roost/roost.${a.pool.id}.bait`;
    await run("rbd", ["-c", ceph.configPath, "migration", "prepare", "--import-only", "--source-spec", source, image]);
    await t.rejects(a.attach("bait", { format: "raw", exclusive: false }));
    await t.rejects(a.prepareSnapshot!("bait", { isInUse: true }));

    // The attacker can also redirect the image after that check, just before a tool opens it.
    await a.create("decoy", { format: "raw", sizeBytes: 2 ** 20 }, { confirm: null });
    const decoy = await a.attach("decoy", { format: "raw", exclusive: false });
    const bait = { ...decoy, name: image };
    const limit = { what: "copying", timeoutMs: 60_000 };
    await t.rejects(copyVolume(bait, decoy, limit), /error reading header/, "qemu-img");
    await t.rejects(exportUnlocked(bait, undefined), /error reading header/, "qemu-nbd");
  });
});
