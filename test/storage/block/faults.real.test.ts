/** Block pools on loop devices, when a node or the storage fails. */
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { open, rm } from "node:fs/promises";
import t, { type Test } from "tap";
import { waitFor } from "../../../scripts/lab/lab.ts";
import { MIB } from "../../../src/base/units.ts";
import type { PoolMembers, ResolvedOpenOptions, StoragePool } from "../../../src/storage/pool.ts";
import { LOOP_BIN, loopSkipReason, LoopStorage, SHARED } from "../../support/loop/storage.ts";
import { openLoopPool } from "../../support/loop/store.ts";

const limits = { fileMs: 30_000, statusMs: 30_000, toolMs: 30_000, copyMs: 60_000 };
const holder = { owner: "vm-1", generation: 1 };
const skip = loopSkipReason();
process.env["PATH"] = `${LOOP_BIN}:${process.env["PATH"]}`;
t.setTimeout(120_000);

/** Node a has attached a volume for `holder`. */
async function setUp(t: Test, shared: boolean) {
  const storage = LoopStorage.create();
  t.teardown(() => storage.remove());
  const pool = { id: randomUUID(), name: "block", kind: shared ? "lvm" : "lvm-thin", shared, createdAtMs: 0, revision: 1 };
  const members: PoolMembers = {
    ownNumber: 1,
    listFailed: () => [],
    isRemoved: () => false,
    hasEnded: () => false,
    hasClaim: () => false,
    listWork: () => [],
    noteInUse: () => {},
    listDeleted: async (names) => [...names],
  };
  const openOn = (nodeId: string, options: Partial<ResolvedOpenOptions> = {}): Promise<StoragePool> =>
    openLoopPool(storage, nodeId, pool, { nodeId, mayInitialise: true, limits, members, ...options });
  const a = await openOn("a");
  await a.create("disk.raw", { format: "raw", sizeBytes: MIB }, { confirm: null });
  const { path } = (await a.attach("disk.raw", { format: "raw", exclusive: true, holder })) as { path: string };
  return { storage, members, openOn, a, path };
}

await t.test("the disk of a failed node's VM can be deleted once its claim has ended", { skip }, async (t) => {
  const { storage, members, openOn, path } = await setUp(t, true);
  const b = await openOn("b");
  members.listFailed = () => ["a"];
  // Both nodes share this kernel, so b would take a's mapping for its own.
  execFileSync("dmsetup", ["remove", "--retry", path.split("/").at(-1)!]);
  await t.rejects(b.delete("disk.raw"), /in use on node a/);
  t.notOk(storage.isEvicted("a"));
  members.hasEnded = () => true;
  t.ok(await b.delete("disk.raw"));
  t.ok(storage.isEvicted("a"));
});

await t.test("a fence covers a generation that detached while its disk was open", { skip }, async (t) => {
  const { storage, members, openOn, a, path } = await setUp(t, true);
  const b = await openOn("b");
  await using _ = await open(path);
  await a.detach!(holder);
  await t.rejects(b.fence!({ ...holder, generation: 2 }, AbortSignal.timeout(30_000)), /in use on node a/);
  members.listFailed = () => ["a"];
  await b.fence!({ ...holder, generation: 2 }, AbortSignal.timeout(30_000));
  t.ok(storage.isEvicted("a"));
});

for (const hasDetached of [false, true])
  await t.test(`a fence outlasts an online resize, if the guest has ${hasDetached ? "" : "not "}detached`, { skip }, async (t) => {
    const { members, openOn, a, path } = await setUp(t, true);
    const b = await openOn("b");
    // Both nodes share this kernel, so b disconnects a's mapping when it joins. The resize connects it again.
    await b.list();
    await using guest = await open(path, "rs+");
    await a.growInUse!("disk.raw", 2 * MIB);
    await guest.write("fresh", 0);
    if (hasDetached) await a.detach(holder);
    members.listFailed = () => ["a"];
    await b.fence!({ ...holder, generation: 2 }, AbortSignal.timeout(30_000));
    members.listFailed = () => [];
    t.match(await a.status(), { available: true });
    await t.rejects(guest.write("stale", 0), { code: "EPERM" }, "the guest cannot write after its node has rejoined");
  });

await t.test("a fence outlasts another VM's use of the same disk", { skip }, async (t) => {
  const { members, openOn, a, path } = await setUp(t, true);
  const b = await openOn("b");
  await using guest = await open(path, "rs+");
  await a.attach("disk.raw", { format: "raw", exclusive: false, shareable: true, holder: { owner: "vm-2", generation: 1 } });
  members.listFailed = () => ["a"];
  await b.fence!({ ...holder, generation: 2 }, AbortSignal.timeout(30_000));
  members.listFailed = () => [];
  t.match(await a.status(), { available: true });
  await t.rejects(guest.write("stale", 0), { code: "EPERM" });
});

await t.test("a fence that is in force needs no lock", { skip }, async (t) => {
  const { storage, a } = await setUp(t, true);
  await a.marks.add(holder.owner, holder.generation);
  await a.fence!(holder, AbortSignal.timeout(30_000));
  storage.evict("a");
  await t.resolves(a.fence!(holder, AbortSignal.timeout(30_000)));
  await t.rejects(a.fence!({ ...holder, generation: 2 }, AbortSignal.timeout(30_000)), /evicted/);
});

await t.test("a node that lets go of a shared pool leaves nothing for the others to wait for", { skip }, async (t) => {
  const { storage, openOn, a } = await setUp(t, true);
  await a.forget();
  t.ok(storage.isEvicted("a"), "its key is gone");
  t.ok(await (await openOn("b")).delete("disk.raw"));
  t.equal(storage.listFiles(SHARED).size, 0);
});

await t.test("a removed node loses its access", { skip }, async (t) => {
  const { storage, members, openOn, a } = await setUp(t, true);
  await (await openOn("b")).list();
  Object.assign(members, { listFailed: () => ["b"], isRemoved: (id: string) => id === "b" });
  t.notOk(storage.isEvicted("b"));
  await a.status();
  t.ok(storage.isEvicted("b"));
});

await t.test("a local pool whose disk was replaced is initialized again, but only when an operator says so", { skip }, async (t) => {
  const { storage, openOn, a } = await setUp(t, false);
  await rm(storage.locate("a"), { recursive: true });
  t.match(await a.status(), { available: false });
  await t.rejects(a.list());
  t.notOk(existsSync(storage.locate("a", "catalog")));
  await openOn("a", { takeOver: true });
  await waitFor("the pool", async () => (await a.status()).available, 30_000);
  t.same(await a.list(), []);
});

await t.test("a node whose agent has stopped is not evicted for its leftovers", { skip }, async (t) => {
  const { storage, members, openOn, a } = await setUp(t, true);
  const b = await openOn("b");
  await b.list();
  await a.growInUse!("disk.raw", 2 * MIB);
  await a.detach(holder);
  await a.stop?.();
  members.listFailed = () => ["a"];
  await b.attach("disk.raw", { format: "raw", exclusive: true, holder: { ...holder, generation: 2 } });
  t.notOk(storage.isEvicted("a"));
  await t.rejects(a.marks.add("vm-2", 1), /stopping/, "it takes the lock no more");
});

await t.test("a node is not evicted for a volume that its guest is still reading", { skip }, async (t) => {
  const { storage, members, openOn, a } = await setUp(t, true);
  const b = await openOn("b");
  await a.create("cd.raw", { format: "raw", sizeBytes: MIB }, { confirm: null });
  await a.attach("cd.raw", { format: "raw", exclusive: false, readonly: true, holder });
  Object.assign(members, { listFailed: () => ["a"], hasClaim: () => true });
  await t.rejects(b.attach("cd.raw", { format: "raw", exclusive: true }), /in use on node a/);
  t.notOk(storage.isEvicted("a"));
  members.hasClaim = () => false;
  await t.resolves(b.attach("cd.raw", { format: "raw", exclusive: true }));
});
