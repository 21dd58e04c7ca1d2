import { execFileSync } from "node:child_process";
import { mkdir, readdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { setImmediate } from "node:timers/promises";
import t, { type Test } from "tap";
import { systemClock } from "../../../src/base/clock.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { KnownPools } from "../../../src/agent/pool/known-pools.ts";
import { PoolManager } from "../../../src/agent/pool/pools.ts";
import { createVolumeTagger } from "../../../src/agent/pool/tagger.ts";
import type { Volume } from "../../../src/model/volume/volume.ts";
import { POOL_OPENERS } from "../../../src/storage/drivers.ts";
import type { StoragePool } from "../../../src/storage/pool.ts";
import { DirPool } from "../../../src/storage/dir/pool.ts";
import type { PoolStatus } from "../../../src/model/node/node.ts";
import { diskIn } from "../../state/log.ts";
import { nodeInfo, testCluster } from "../../support/api/cluster.ts";
import { testPool, testVm } from "../../support/cluster/builders.ts";
import { createPool } from "../../support/cluster/commands.ts";

/** `allowed`: folders of the host in which pools may be. */
const effects = async (folder: string, allowed = [dirname(folder)]) => ({
  known: await KnownPools.open(folder),
  hostDirs: { allowed, data: folder },
  clock: systemClock,
  log: silentLogger,
});

t.test("a shared pool comes up with its directory, and is marked until two nodes have opened it", async (t) => {
  const { store, nodeIds } = await testCluster(2);
  const root = t.testdir();
  const folder = join(root, "share");
  const pools = await Promise.all(nodeIds.map(async (id) => new PoolManager(id, store, await effects(join(root, id)))));
  const pool = { id: "p", name: "shared", kind: "dir" as const, path: folder, shared: true };
  store.nowMs = Date.now() - 120_000; // not a new one any more
  await store.propose(createPool(pool), { actor: "test" });
  /** What a node sees, as it reports it. */
  const look = async (i: number): Promise<PoolStatus | undefined> => {
    const statuses = await Promise.all((await pools[i]!.listOpen()).map((one) => one.status()));
    const nodeId = (store.origin = nodeIds[i] ?? "");
    await store.propose({ type: "node.info", nodeId, info: nodeInfo({ pools: statuses }) }, { actor: "test" });
    return statuses[0];
  };
  const isProven = (): boolean => store.view().pools.get("p")?.proven === true;

  t.match(await look(0), { available: false, problem: /does not exist on this node; create it, or mount the share there/ });
  t.equal(await pools[0]!.retryDelayMs(), 5_000);
  await mkdir(folder);
  t.match(await look(1), { available: false, problem: /no marker/ }, "one node marks it");
  t.match(await look(0), { available: true });
  t.notOk(isProven());

  // The share is mounted over the folder that was marked.
  await rm(folder, { recursive: true });
  await mkdir(folder);
  t.match(await look(0), { available: true }, "marked again");
  t.match(await look(1), { available: true });
  t.ok(isProven(), "the same folder on both");
  t.equal(await pools[0]!.retryDelayMs(), null);

  // The mount is gone, on all nodes at once.
  await rm(folder, { recursive: true });
  await mkdir(folder);
  t.match(await look(0), { available: false, problem: /no marker/ });
  t.match(await look(1), { available: false });
  t.match(await look(0), { available: false });
  t.same(await readdir(folder), [], "an empty mount point is never taken for the share");
});

t.test("the first node that can mount an NFS export marks it", { skip: process.getuid?.() !== 0 && "needs root" }, async (t) => {
  const { store, nodeIds } = await testCluster(2);
  const root = t.testdir({ share: {} });
  const path = join(root, "share");
  // All that the pool can see of an NFS mount is its source.
  execFileSync("mount", ["-t", "tmpfs", "nas:/vms", path]);
  try {
    await store.propose(createPool({ id: "p", name: "vms", path, shared: true, settings: { nfs: "nas:/vms" } }), { actor: "test" });
    const second = new PoolManager(nodeIds[1] ?? "", store, await effects(join(root, "data")));
    const [unmarked] = await second.statuses();
    t.match(unmarked, { available: false, problem: /no marker/ }, "the first node has not reported yet");
    const reportFirst = async (status: PoolStatus): Promise<void> => {
      const nodeId = (store.origin = nodeIds[0] ?? "");
      await store.propose({ type: "node.info", nodeId, info: nodeInfo({ pools: [status] }) }, { actor: "test" });
    };
    await reportFirst(unmarked!);
    t.match(await second.statuses(), [{ available: false }], "the first node has mounted it too");
    await reportFirst({ poolId: "p", available: false, problem: "failed to mount nas:/vms", totalBytes: 0, freeBytes: 0 });
    t.match(await second.statuses(), [{ available: true }]);
  } finally {
    execFileSync("umount", [path]);
  }
});

t.test("a shared pool with an image is not marked again, also if only one node has had it", async (t) => {
  const { store, nodeIds } = await testCluster(1);
  const root = t.testdir({ share: {} });
  const pool = { id: "p", name: "shared", kind: "dir" as const, path: join(root, "share"), shared: true };
  await store.propose(createPool(pool), { actor: "test" });
  const image = { id: "i", pool: "shared", file: "image-debian", nodeId: null, sizeBytes: 1, format: "raw", vdc: "default" } as const;
  store.state.write({
    table: "volumes",
    key: "i",
    row: { ...image, vmId: null, role: { kind: "imported" }, state: "ready", source: "", createdAtMs: 0, revision: 1 },
  });
  const pools = new PoolManager(nodeIds[0] ?? "", store, await effects(join(root, "data")));
  t.match(await pools.statuses(), [{ available: false, problem: /no marker/ }]);
});

t.test("the format of a disk that is used in place comes from its volume's row", async (t) => {
  const { store, nodeIds } = await testCluster(1);
  const root = t.testdir({ share: { "one.img": Buffer.alloc(1_024), "two.img": Buffer.alloc(1_024) } });
  const path = join(root, "share");
  await store.propose(createPool({ id: "p", name: "shared", path, shared: true }), { actor: "test" });
  const pool = (await new PoolManager(nodeIds[0] ?? "", store, await effects(join(root, "data"))).current()).get("shared")!;
  // A qcow2 header whose backing file is two.img: the name is at offset 72 and has 7 bytes.
  const header = Buffer.alloc(1_024);
  header.write("QFI\xfb\0\0\0\x02", "latin1");
  header.writeBigUInt64BE(72n, 8);
  header.writeUInt32BE(7, 16);
  header.write("two.img", 72);
  await writeFile(join(path, "one.img"), header);
  const attach = (name: string) => pool.attach(name, { format: "raw", exclusive: true });
  await t.rejects(attach("one.img"), { message: /is in qcow2 format, not raw/ }, "before the first start, the definition is what is wrong");
  const measured = { reference: "shared/one.img", format: "raw", lengthBytes: 1_024 };
  const row = {
    id: "one",
    pool: "shared",
    file: "one.img",
    role: { kind: "in-place" },
    nodeId: null,
    vmId: null,
    state: "ready",
    measured,
  };
  store.state.write({ table: "volumes", key: row.id, row: row as Volume });
  await t.resolves(attach("two.img"), "the neighbour starts");
  await t.resolves(attach("one.img"), "afterwards the guest may have written the header");
});

t.test("a local pool's empty directory is marked once, and again only with an operator's confirmation", async (t) => {
  const { store, nodeIds } = await testCluster(2);
  const root = t.testdir();
  const folder = join(root, "ssd");
  const [other = "", owner = ""] = nodeIds;
  await store.propose(createPool({ id: "p", name: "ssd", path: folder, shared: false }), { actor: "test" });
  /** What an agent that has just started sees. */
  const look = async (nodeId: string): Promise<PoolStatus | undefined> => {
    const [pool] = await new PoolManager(nodeId, store, await effects(join(root, nodeId))).listOpen();
    return await pool?.status();
  };
  t.match(await look(owner), { available: true }, "made and marked");
  await writeFile(join(folder, "only-copy.raw"), "x");

  // The host boots, and the disk is not mounted yet.
  await rename(folder, join(root, "disk"));
  t.match(await look(owner), { available: false, problem: /does not exist/ });
  await mkdir(folder);
  const problem = `${folder} has no marker file for pool "ssd"; check that its disk is mounted; if the disk is new, run \`roost pool take-over ssd --node n2\``;
  t.match(await look(owner), { available: false, problem });
  t.same(await readdir(folder), [], "nothing is put where the mount would hide it");
  await rm(folder, { recursive: true });
  await rename(join(root, "disk"), folder);
  t.match(await look(owner), { available: true });

  // Another machine gets the disk, or the same one after it was removed and joined anew.
  t.match(await look(other), { available: false, problem: /is in use by node n2; .* create the pool with `--shared`/ });
  store.state.write({ table: "nodes", key: owner, row: { ...store.state.nodes.get(owner)!, state: "removed" } });
  const left = await look(other);
  t.match(left, {
    available: false,
    problem: /was used by a node that has left the cluster .* `roost pool take-over ssd --node n1`$/,
  });
  await store.propose({ type: "pool.take-over", name: "ssd", nodeId: other }, { actor: "test" });
  t.match(await look(other), { available: true });
  t.equal(await readFile(join(folder, "only-copy.raw"), "utf8"), "x", "with all that is in it");

  // An operator's word holds for what he saw, not for what comes later.
  await rm(join(folder, ".roost-pool"));
  t.match(await look(other), { available: false, problem: /no marker/ });
});

t.test("a pool must be in a directory that the node allows, but an older pool stays and is reported", async (t) => {
  const { store, nodeIds } = await testCluster(1);
  const root = t.testdir({ allowed: {}, elsewhere: {} });
  const [nodeId = ""] = nodeIds;
  const pools = new PoolManager(nodeId, store, await effects(join(root, "data"), [join(root, "allowed")]));
  const add = (name: string, path: string) => store.propose(createPool({ name, path, shared: false }), { actor: "test" });
  await add("in", join(root, "allowed", "in"));
  await add("out", join(root, "elsewhere", "out"));
  const statuses = await pools.statuses();
  t.match(
    statuses.find(({ poolId }) => poolId === "out"),
    { available: false, problem: /is outside the directories that this node allows.*roost up --pool-dirs/ },
  );
  t.same(await readdir(join(root, "elsewhere")), [], "no directory was created for it");
  t.equal(statuses.find(({ poolId }) => poolId === "in")?.available, true);
});

t.test("a disk that was full for a moment does not close the pools for good", async (t) => {
  const { store, nodeIds } = await testCluster(1);
  const root = t.testdir({ known: {}, disks: {} });
  const pools = new PoolManager(nodeIds[0] ?? "", store, await effects(join(root, "known")));
  const pool = { id: "p", name: "disks", kind: "dir" as const, path: join(root, "disks"), shared: false };
  await store.propose(createPool(pool), { actor: "test" });
  // What the node remembers of its pools cannot be written.
  await rm(join(root, "known"), { recursive: true });
  await t.rejects(pools.current(), { code: "ENOENT" });
  await mkdir(join(root, "known"));
  t.same([...(await pools.current()).keys()], ["disks"]);
});

t.test("a pool formats no disk of a witness, or of a node that joined later", async (t) => {
  const { store, nodeIds } = await testCluster(1);
  const [nodeId = ""] = nodeIds;
  const node = store.view().nodes.get(nodeId)!;
  const pool = { id: "p", name: "fast", kind: "lvm-thin", settings: { source: "/dev/absent" }, shared: false, revision: 1 };
  store.state.write({ table: "pools", key: "p", row: { ...pool, createdAtMs: node.joinedAtMs - 1 } });
  const pools = new PoolManager(nodeId, store, await effects(t.testdir()));
  store.state.write({ table: "nodes", key: nodeId, row: { ...node, witness: true } });
  t.same(await pools.statuses(), []);
  store.state.write({ table: "nodes", key: nodeId, row: node });
  t.match(await pools.statuses(), [
    { available: false, problem: /to format its \/dev\/absent, run `roost pool take-over fast --node n1`/ },
  ]);
  t.match(await pools.listOpen(), [{ devices: { options: { mayInitialise: false } } }]);

  const remains = { policies: [], fenceDevices: [], vdcIds: {}, pools: [], snapshots: [], trash: [], userData: {}, replicas: [] };
  store.state.write({ table: "nodeRemains", key: "old", row: { ...remains, nodeId: "old", successorId: nodeId } });
  store.state.write({ table: "pools", key: "p", row: { ...pool, createdAtMs: node.joinedAtMs - 1, nodeIds: [nodeId], revision: 2 } });
  t.match(await pools.statuses(), [{ problem: /run `roost pool take-over fast/ }], "nor of one that has only inherited its place");
});

t.test("a node lets go of a pool that leaves it out, or that was deleted while its agent was down", async (t) => {
  const { store, nodeIds } = await testCluster(2);
  const [first = "", second = ""] = nodeIds;
  const root = t.testdir({ share: {} });
  let forgotten = Promise.withResolvers<string>();
  t.capture(DirPool.prototype, "forget", async function (this: DirPool) {
    forgotten.resolve(this.pool.name);
  });
  const start = async (nodeId: string) => new PoolManager(nodeId, store, await effects(join(root, nodeId)));
  const row = { ...testPool("vms", true), path: join(root, "share") };
  store.state.write({ table: "pools", key: row.id, row: { ...row, nodeIds: [second] } });
  t.same(await (await start(first)).statuses(), []);
  const pools = await start(second);
  t.match(await pools.statuses(), [{ available: true }], "the first node that is allowed marks it");

  store.state.write({ table: "pools", key: row.id, row: { ...row, nodeIds: [first], revision: 1 } });
  t.same(await pools.statuses(), []);
  t.equal(await forgotten.promise, "vms");
  await t.rejects(pools.require("vms"), /limited to other nodes/);

  forgotten = Promise.withResolvers();
  store.state.write({ table: "pools", key: row.id, row: null });
  await (await start(second)).refresh();
  t.equal(await forgotten.promise, "vms");
});

/** The node has the local pool `old` open. Each of its releases lasts until the test ends it. */
async function openOldPool(t: Test) {
  const { store, nodeIds } = await testCluster(1);
  const root = t.testdir({ disk: {} });
  const releases: PromiseWithResolvers<void>[] = [];
  t.capture(DirPool.prototype, "forget", () => {
    releases.push(Promise.withResolvers());
    return releases.at(-1)!.promise;
  });
  const time = { nowMs: 0 };
  const clock = { ...systemClock, wallMs: () => Date.now(), monotonicMs: () => time.nowMs };
  const pools = new PoolManager(nodeIds[0]!, store, { ...(await effects(join(root, "data"))), clock });
  const row = { ...testPool("old", false), path: join(root, "disk") };
  store.state.write({ table: "pools", key: row.id, row });
  await pools.refresh();
  const endRelease = async (outcome: "done" | "failed"): Promise<void> => {
    if (outcome === "done") releases.at(-1)!.resolve();
    else releases.at(-1)!.reject(unavailable("pool-unavailable", "a device is open"));
    await setImmediate();
  };
  const leaveOut = (): void => store.state.write({ table: "pools", key: row.id, row: { ...row, nodeIds: ["another"], revision: 9 } });
  return { store, pools, row, releases, time, endRelease, leaveOut };
}

t.test("a pool waits for the release of an earlier one on its storage, which is not repeated", async (t) => {
  const { store, pools, row, releases, time, endRelease } = await openOldPool(t);
  store.state.write({ table: "pools", key: row.id, row: null });
  store.state.write({ table: "pools", key: "new", row: { ...row, id: "new" } });
  t.match(await pools.statuses(), [{ poolId: "new", available: false, problem: /still cleaning up after pool old/ }]);
  t.equal(pools.byName.size, 0);
  await t.rejects(pools.require("old"), /still cleaning up/);
  await endRelease("failed");
  t.equal((await pools.require("old")).pool.id, "new");
  time.nowMs += 600_000;
  await pools.refresh();
  t.equal(releases.length, 1);
});

t.test("a release that fails is repeated", async (t) => {
  const { pools, releases, time, endRelease, leaveOut } = await openOldPool(t);
  leaveOut();
  await pools.refresh();
  await endRelease("failed");
  t.same([await pools.retryDelayMs(), releases.length], [5_000, 1]);
  time.nowMs += 5_000;
  await pools.refresh();
  t.equal(releases.length, 2);
  await endRelease("done");
  t.equal(await pools.retryDelayMs(), null);
});

t.test("each volume is tagged with its VM and role, also after a rename", async (t) => {
  const { store, nodeIds } = await testCluster(1);
  const [nodeId = ""] = nodeIds;
  const root = t.testdir({ share: { "now.raw": "", "then.raw": "", "lun+luns+far.raw.raw": "", "vm-web-nvram.raw": "" } });
  await store.propose(createPool({ name: "vms", path: join(root, "share"), shared: true }), { actor: "test" });
  const pools = new PoolManager(nodeId, store, await effects(join(root, "data")));
  await pools.refresh();
  const luns = { ...testPool("luns", true), kind: "iscsi", settings: { backing: "vms" }, nodeIds: ["another"] };
  store.state.write({ table: "pools", key: luns.id, row: luns });
  const vm = testVm("web", { disks: [{ ...diskIn("vms"), volumeId: "now" }] });
  const addVolume = (id: string, changes: Partial<Volume>): void => {
    const row = { id, pool: "vms", file: `${id}.raw`, role: { kind: "disk" }, nodeId: null, vmId: null, state: "ready", ...changes };
    store.state.write({ table: "volumes", key: id, row: row as Volume });
  };
  addVolume("now", { vmId: vm.id });
  addVolume("web-nvram", { vmId: vm.id, file: "vm-web-nvram.raw" });
  addVolume("then", { role: { kind: "standalone" }, removed: { vm: "old", atMs: 0 } });
  addVolume("far", { role: { kind: "standalone" }, pool: "luns", name: "data" });
  const deps = { nodeId, store, listPools: () => pools.listMaintained(), ready: Promise.resolve(), clock: systemClock, log: silentLogger };
  const tagger = createVolumeTagger(deps);
  for (const name of ["web", "shop"]) {
    store.state.write({ table: "vms", key: vm.id, row: { ...vm, definition: { ...vm.definition, name } } });
    await tagger.reconcile({ term: 0, signal: new AbortController().signal });
    t.same(JSON.parse(await readFile(join(root, "share", ".roost-tags"), "utf8")), {
      "lun+luns+far.raw.raw": { role: "standalone", vm: "-", disk: "-", name: "data" },
      "now.raw": { role: "disk", vm: name, disk: "vda", name: "-" },
      "then.raw": { role: "trash", vm: "old", disk: "-", name: "-" },
      "vm-web-nvram.raw": { role: "disk", vm: name, disk: "nvram", name: "-" },
    });
  }
});

t.test("a node's own polling notices a replaced LUN, and that it is back", async (t) => {
  const { store, nodeIds } = await testCluster(1);
  const row = { ...testPool("san", true), kind: "iscsi-san" as const };
  store.state.write({ table: "pools", key: row.id, row });
  let isLunReplaced = true;
  const status = async (): Promise<PoolStatus> => ({
    poolId: row.id,
    available: false,
    problem: "",
    totalBytes: 0,
    freeBytes: 0,
    isLunReplaced,
  });
  t.capture(POOL_OPENERS, "iscsi-san", async () => ({ pool: row, status }) as StoragePool);
  const pools = new PoolManager(nodeIds[0]!, store, await effects(t.testdir()));
  await pools.retryDelayMs();
  t.same([...pools.replacedLuns], [row.id]);
  isLunReplaced = false;
  await pools.statuses();
  t.same([...pools.replacedLuns], []);
});
