/** Captures with real files and qemu-nbd, on a simulated hypervisor. */
// @slow
import { execFileSync } from "node:child_process";
import { copyFileSync, mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import t from "tap";
import { Captures } from "../../../src/agent/capture/captures.ts";
import { planBitmaps } from "../../../src/agent/capture/checkpoints.ts";
import { planSnapshot } from "../../../src/agent/capture/context.ts";
import { Leftovers } from "../../../src/agent/capture/leftovers.ts";
import { GuestManager } from "../../../src/agent/guest-agents/guests.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { GuestAgentError, type GuestAgents } from "../../../src/hypervisor/guest-agents.ts";
import { exportVolume } from "../../../src/storage/copy/export.ts";
import { readBitmaps } from "../../../src/storage/images/bitmaps.ts";
import { blockWriterDisk } from "../../support/real/block-writer.ts";
import { BackupSeries, INTERRUPTED, capturingNode, DISK_BYTES, MIB, readDisk, type TestVm, untilAborted, writeToImage } from "./support.ts";
import type { FailedCheck } from "../../../src/model/health/doctor.ts";
import { errorWith } from "../../support/messages.ts";
import { runUnconfined } from "../../support/real/programs.ts";
import { expectNewFile } from "../../../src/model/volume/expected-file.ts";
import { openVolume } from "../../../src/storage/open-volume.ts";

const CLUSTER_BYTES = 65_536;
const checkpoint = { series: "store", name: "new", since: null };
const dir = mkdtempSync(join(tmpdir(), "roost-capture-"));
t.teardown(() => rmSync(dir, { recursive: true }));
const node = await capturingNode(t, dir);
const readNothing = (): Promise<void> => Promise.resolve();

async function runningVm(): Promise<TestVm> {
  const vm = await node.createVm();
  await vm.act("start");
  return vm;
}

async function stoppedVm(): Promise<TestVm> {
  const vm = await runningVm();
  await vm.act("force-shutdown");
  return vm;
}

const nextEvent = (kind: string): Promise<void> =>
  new Promise((resolve) => {
    const stop = node.driver.watch((event) => void (event.kind === kind && [stop(), resolve()]));
  });

t.test("a bitmap belongs to one disk, size and series", async (t) => {
  const disk = { vmId: "v", target: "vda", reference: "vms/a", inode: "1", sizeBytes: MIB };
  const [name = ""] = planBitmaps({ series: "s", name: "1", since: null }, disk, []).add;
  const has = [{ name, isBroken: false }];
  const next = { series: "s", name: "2", since: "1" };
  t.match(planBitmaps(next, disk, has), { since: name, remove: { length: 0 } });
  for (const other of [{ vmId: "w" }, { target: "vdb" }, { reference: "vms/b" }, { inode: "2" }, { sizeBytes: 2 * MIB }])
    t.match(planBitmaps(next, { ...disk, ...other }, has), { since: null, remove: [name] }, JSON.stringify(other));
  t.match(planBitmaps({ ...next, series: "t" }, disk, has), { since: null, remove: { length: 0 } });
  t.match(planBitmaps(next, disk, [{ name, isBroken: true }]), { since: null, remove: [name] });
  t.same(planBitmaps({ series: "s", name: "1", since: null }, disk, has), { since: null, remove: [], add: [] }, "a retry keeps its bitmap");
});

t.test("a pool's checkpoint belongs to one target, because a VM's disks can exchange their files", async (t) => {
  const next = { series: "s", name: "2", since: "1" };
  const listNames = async (target: string): Promise<unknown[]> => {
    let asked: typeof next | undefined;
    const pool = { prepareSnapshot: async (_: string, options: { checkpoint: typeof next }) => void (asked = options.checkpoint) };
    const context = { request: { checkpoint: next }, vm: { claim: null } };
    await planSnapshot(context as never, { disk: { target }, pool, name: "file" } as never);
    return [asked?.name, asked?.since];
  };
  t.equal(new Set([...(await listNames("vda")), ...(await listNames("vdb"))]).size, 4);
});

t.test("incremental backups of a stopped VM", async (t) => {
  const vm = await stoppedVm();
  const series = new BackupSeries(vm);
  t.same(await series.backUp(), { vda: "full", vdb: "full" });
  const path = vm.path("vdb");
  await writeToImage(path, MIB, 1);
  await t.rejects(
    series.backUp(() => Promise.reject(new Error("store is full"))),
    /store is full/,
  );
  copyFileSync(path, `${path}.copy`);
  await writeToImage(path, 2 * MIB, 2);
  t.same(await series.backUp(), { vda: 0, vdb: 2 * CLUSTER_BYTES }, "a failed backup hides no change");
  t.equal((await readBitmaps(path))?.length, 2, "its bitmap is pruned");
  await node.pool.clone({ kind: "file", path, format: "qcow2" }, "clone.qcow2", { format: "qcow2", sizeBytes: null }, { confirm: null });
  t.same(await readBitmaps(await node.pool.file("clone.qcow2")), [], "a clone has no bitmaps");
  renameSync(`${path}.copy`, path);
  t.same(await series.backUp(), { vda: 0, vdb: "full" }, "a disk that was replaced by an older copy");
});

t.test("a start wins over the capture of a stopped VM", async (t) => {
  const vm = await stoppedVm();
  const reading = vm.capture({ checkpoint }, async ({ disks: [, disk] }) => {
    await t.resolves(node.pool.attach(basename(vm.path("vdb")), { format: null, exclusive: true }), "the export holds no lock");
    await readDisk(disk!);
    await vm.act("start");
  });
  await t.rejects(reading, INTERRUPTED);
  t.equal(vm.row().state, "running");
});

t.test("a stopped VM's disk that something else writes to", async (t) => {
  const vm = await stoppedVm();
  const path = vm.path("vdb");
  await t.rejects(
    vm.capture({}, () => writeToImage(path, 0, 1)),
    /disk vdb was modified/,
  );
  const writer = await exportVolume({ kind: "file", path, format: "qcow2" }, { socketPath: join(dir, "nbd"), writable: true });
  t.teardown(() => writer.close());
  await t.rejects(vm.capture({}, readNothing), errorWith("disk-locked", "is writing to it"));
});

t.test("disks that were never created, and lost ones", async (t) => {
  const fresh = await node.createVm({ firmware: "uefi", memoryMib: 256 });
  const [vda, vdb, ...rest] = await fresh.capture({}, ({ disks }) => Promise.all(disks.map(readDisk)));
  t.ok(vda?.equals(blockWriterDisk()), "the image");
  t.ok(vdb?.equals(Buffer.alloc(DISK_BYTES)), "zeros");
  t.same(rest, [], "no UEFI state");
  t.same(await node.listScratch(), []);
  await t.rejects(fresh.capture({ targets: ["vdz"] }, readNothing), /vdz/);

  const used = await stoppedVm();
  rmSync(used.path("vdb"));
  await t.rejects(used.capture({}, readNothing), errorWith("disk-lost", "disk vdb of VM"));
});

t.test("a snapshot displaces a backup, and a backup waits for its turn", async (t) => {
  const vm = await stoppedVm();
  const order: string[] = [];
  const began = Promise.withResolvers<void>();
  const first = t.rejects(
    vm.capture({ checkpoint }, (capture) => {
      began.resolve();
      return untilAborted(capture);
    }),
    /a snapshot or clone needed them/,
  );
  await began.promise;
  let second: Promise<unknown> = Promise.resolve();
  await vm.capture({}, async (capture) => {
    second = vm.capture({ checkpoint }, () => Promise.resolve(order.push("backup")));
    await readDisk(capture.disks[0]!);
    order.push("snapshot");
  });
  await Promise.all([first, second]);
  t.same(order, ["snapshot", "backup"]);
});

t.test("a backup does not wait long for an export, because it holds a slot", async (t) => {
  const vm = await stoppedVm();
  await vm.capture({}, () =>
    t.rejects(
      vm.capture({ checkpoint, isBackup: true }, async () => {}),
      /cannot be read yet: an export/,
    ),
  );
});

t.test("the next agent ends a leftover backup job, but not one that is being read", async (t) => {
  const vm = await runningVm();
  const current = (): Promise<string | null> => node.session((session) => session.currentBackup(vm.ref()));
  await vm.capture({ checkpoint }, () => node.captures.endLeftovers());
  await node.session((session) => session.beginBackup(vm.ref(), []));
  await node.captures.endLeftovers();
  t.equal(await current(), null);
});

t.test("a reflink capture pauses the guest briefly, and resumes it only if that is safe", async (t) => {
  // Copies stand in for reflinks, which this file system may lack.
  const files = node.pool.files!;
  const reserve = files.reserveScratch.bind(files);
  t.capture(files, "hasReflink", () => Promise.resolve(true));
  let onCopy: () => unknown = () => {};
  t.capture(files, "reserveScratch", async () => {
    const file = await reserve();
    return { ...file, copyFrom: (path: string) => Promise.resolve(onCopy()).then(() => file.copyFrom(path, "copy")) };
  });
  const vm = await runningVm();
  const state = async (): Promise<string | undefined> => (await node.session((session) => session.state(vm.ref())))?.state;

  t.equal(await vm.capture({}, state), "running");
  t.equal(node.driver.countEffects("resume", vm.vmId), 2);
  t.notOk(
    vm.row().history.some((entry) => entry.state === "paused"),
    "the cluster never sees the pause",
  );

  onCopy = () => Promise.reject(new Error("no space"));
  await t.rejects(vm.capture({}, state), /no space/);
  t.equal(await state(), "running", "after a failed copy");
  onCopy = () => {};

  node.driver.injectFault({ operation: "resume", vmId: vm.vmId, fail: unavailable("injected", "libvirt restarted") });
  const resumed = nextEvent("resumed");
  await t.rejects(vm.capture({}, state), /libvirt restarted/);
  await resumed;
  t.pass("the reconciler resumes a guest that a capture left paused");

  const { confirm } = node.keeper;
  node.keeper.confirm = () => Promise.resolve({ ok: false, reason: "dead", detail: "its claim expired" });
  await t.rejects(vm.capture({}, state), /its claim expired/);
  t.equal(await state(), "paused", "never without the keeper's consent");
  const allowed = nextEvent("resumed");
  node.keeper.confirm = confirm;
  await allowed;

  let pausing: Promise<void> | null = null;
  onCopy = () => void (pausing ??= vm.act("pause"));
  await vm.capture({}, () => pausing!);
  t.equal(await state(), "paused", "a user's pause that arrives during the capture's");
  t.equal(await vm.capture({}, state), "paused", "a paused VM stays paused");
  t.same(await node.listScratch(), []);
});

t.test("leftover scratch files and broken bitmaps are found, and those in use are kept", async (t) => {
  const leftovers = new Leftovers(node.deps);
  const vm = await stoppedVm();
  await vm.capture({ checkpoint }, readNothing);
  const inUse = await node.pool.files!.reserveScratch();
  await inUse.createBlank(MIB);
  t.teardown(() => inUse.remove());
  t.same(await leftovers.list([]), []);

  for (const owner of ["n1", "n2"]) writeFileSync(join(dir, `.roost-tmp.${owner}.0`), "data");
  await t.rejects(runUnconfined("qemu-io", ["-c", "write 0 512", "-c", "sigraise 9", vm.path("vda")], { timeoutMs: 60_000 }));
  const found = await leftovers.list([]);
  t.match(found, { length: 2, 0: { kind: "scratch", id: "p" }, 1: { kind: "bitmaps", id: vm.vmId } });
  for (const leftover of found) await leftovers.remove(leftover);
  t.same(await leftovers.list([]), []);
  t.same((await node.listScratch()).toSorted(), [basename(inUse.path), ".roost-tmp.n2.0"], "files that may be in use stay");
  t.equal((await readBitmaps(vm.path("vdb")))?.length, 1, "so do intact bitmaps");

  t.capture(node.pool.files!, "listScratch", () => Promise.reject(new Error("EIO")));
  const unchecked: FailedCheck[] = [];
  await leftovers.list(unchecked);
  t.match(unchecked, [{ what: /scratch files/, problem: /EIO/ }], "a search that fails is not clean");
});

t.test("a guest is quiesced for a capture, and thawed before the disks are read", async (t) => {
  const calls: string[] = [];
  let failing = "";
  const call = <T>(name: string, result: T) => {
    calls.push(name);
    return name === failing ? Promise.reject(new GuestAgentError(name === "addresses" ? "absent" : "silent")) : Promise.resolve(result);
  };
  const agents = { addresses: () => call("addresses", []), quiesce: () => call("freeze", undefined), unquiesce: () => call("thaw", true) };
  const guests = new GuestManager("n1", {
    agents: agents as Partial<GuestAgents> as GuestAgents,
    view: () => node.store.view(),
    propose: (command) => node.store.propose(command, { actor: "node:n1" }),
    clock: { ...systemClock, wallMs: () => node.store.nowMs },
    log: silentLogger,
  });
  const captures = new Captures({ ...node.deps, guests });
  const vm = await runningVm();
  const run = (): Promise<string> =>
    vm.capture(
      {},
      async ({ consistency, freezeError }) =>
        [calls.splice(0).join(" "), consistency, ...(freezeError === undefined ? [] : [freezeError])].join(": "),
      captures,
    );

  t.equal(await run(), "addresses freeze thaw: quiesced", "thawed before anything is read");
  t.equal(vm.row().claim?.guest?.quiesced, undefined);
  failing = "addresses";
  const { revision } = vm.row();
  t.equal(await run(), "addresses: crash");
  t.equal(vm.row().revision, revision, "a guest without an agent causes no write");
  failing = "freeze";
  t.match(await run(), /^addresses freeze: crash: .* did not respond in time/);
  t.match(vm.row().claim?.guest?.quiesced, { owner: "node:n1" }, "the row makes the node thaw a guest that answers late");
  t.match(await run(), /^: crash: .* already quiesced/, "somebody else's freeze is left alone");
});

t.test("a stopped VM whose latest data is in an external snapshot", async (t) => {
  const vm = await runningVm();
  const path = vm.path("vdb");
  execFileSync("qemu-img", ["create", "-q", "-f", "qcow2", "-F", "qcow2", "-b", path, `${path}.external`]);
  await vm.act("force-shutdown");
  for (const request of [{}, { checkpoint }]) await t.rejects(vm.capture(request, readNothing), /outside of roost/);
  await t.rejects(
    openVolume(node.pool, expectNewFile(basename(path), null), { exclusive: true }),
    /outside of roost/,
    "a start still notices it",
  );
});
