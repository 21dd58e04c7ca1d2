/** A VM's files against their rows: real appliers, a real directory, and status files as libvirtd writes them. */
import { mkdir, rename, rm, stat, truncate, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t, { type Test } from "tap";
import { prepareDisks } from "../../../../src/agent/vm/disks/disks.ts";
import { DiskLostError, DiskOutdatedError } from "../../../../src/agent/vm/disks/errors.ts";
import { OverlayWatcher } from "../../../../src/agent/vm/disks/overlay-watcher.ts";
import { createRecorder, createVolumeMeasurer } from "../../../../src/agent/volume/measure.ts";
import { inspectNode } from "../../../../src/agent/node/inspect.ts";
import { systemClock } from "../../../../src/base/clock.ts";
import { DiskChainReader } from "../../../../src/hypervisor/libvirt/disk-chains.ts";
import { domainName } from "../../../../src/hypervisor/libvirt/domain-mark.ts";
import { keepLastStatuses, toKeptStatusPath } from "../../../../src/hypervisor/process/last-status.ts";
import { volumeFileFindings } from "../../../../src/model/health/volume-files.ts";
import type { DiskDefinition, Vm } from "../../../../src/model/vm/vm.ts";
import { findDiskVolume, listRawFileNames, expectVolume } from "../../../../src/model/volume/expected-file.ts";
import type { Command } from "../../../../src/state/commands.ts";
import { openPool } from "../../../../src/storage/drivers.ts";
import { CommandLog, diskIn, pool } from "../../../state/log.ts";
import { errorOf, poolRow } from "../../../storage/support.ts";
import { waitFor } from "../../../../scripts/lab/wait.ts";
import { deferAsync } from "../../../../src/base/defer.ts";
import { openVolume } from "../../../../src/storage/open-volume.ts";

const ID = "0b5c1f0e-0000-4000-8000-000000000001";
const OWN: DiskDefinition = { ...diskIn("shared"), format: "raw", sizeBytes: 8_192 };
const IN_PLACE: DiskDefinition = { ...OWN, source: "shared/data.img", clone: false, sizeBytes: null };

async function setUp(t: Test, disk: DiskDefinition) {
  const root = t.testdir({ p: { "data.img": Buffer.alloc(8_192) }, live: {} });
  const log = CommandLog.withNodes(1);
  log.ok(pool("shared", true));
  log.create(ID, { name: "web", disks: [disk] });
  log.place(ID, "n1");
  const row = poolRow(join(root, "p"), { id: "p-shared", name: "shared" });
  const storage = await openPool(row, { nodeId: "n1", mayInitialise: true, rawFiles: () => listRawFileNames(log.state, row, "n1") });
  const pools = new Map([["shared", storage]]);
  const store = { view: () => log.state, propose: async (command: Command) => log.ok(command, { origin: "n1" }) } as never;
  const volume = () => findDiskVolume(log.state, log.vm(ID), log.vm(ID).definition.disks[0]!)!;
  const prepare = (vm = log.vm(ID)) => prepareDisks(log.state, vm, pools, { record: createRecorder(store, "n1") });
  const diagnose = async () => {
    const deps = {
      nodeId: "n1",
      driver: null,
      listVms: () => [],
      keeper: { list: async () => ({ vms: [] }) },
      pools: async () => [storage],
    };
    const { volumes } = await inspectNode(deps as never);
    return volumeFileFindings(log.state, [{ nodeId: "n1", volumes }]);
  };
  return { root, log, pools, store, volume, prepare, diagnose, path: join(root, "p", volume().file) };
}

t.test("a disk that was cut short is refused, and one whose growth is pending is not", async (t) => {
  const { log, volume, prepare, diagnose, path } = await setUp(t, OWN);
  await prepare();
  log.done(ID, "configure");
  t.match(volume().measured, { format: "raw", lengthBytes: 8_192 });
  const vm = log.vm(ID);
  const grown = { ...vm, definition: { ...vm.definition, disks: [{ ...vm.definition.disks[0]!, sizeBytes: 16_384 }] } };
  await truncate(path, 4_096);
  const error = await errorOf(prepare(grown));
  t.ok(error instanceof DiskLostError);
  t.match(error.message, `${path} was cut short: it has 4096 of its 8192 bytes`);
  t.equal((await stat(path)).size, 4_096, "it was not padded");
  t.match(await diagnose(), [{ code: "damaged-volume", what: volume().file }]);

  await truncate(path, 8_192);
  t.same(await diagnose(), []);
  await prepare(grown);
  t.match(volume().measured, { lengthBytes: 16_384 });
});

t.test("a file in place is probed until it has been measured, and never afterwards", async (t) => {
  const { volume, prepare, path } = await setUp(t, IN_PLACE);
  const header = Buffer.concat([Buffer.from("QFI\xfb\0\0\0\x03", "latin1")], 8_192);
  await writeFile(path, header);
  await t.rejects(prepare(), /is in qcow2 format, not raw/);
  t.equal(volume().measured, undefined);
  await writeFile(path, Buffer.alloc(8_192));
  await prepare();
  await writeFile(path, header);
  t.match((await prepare()).disks, [{ source: { format: "raw" } }], "its guest has written that header");
  await truncate(path, 512);
  await t.rejects(prepare(), /was cut short/);
});

t.test("a read-only file may be replaced with a shorter one", async (t) => {
  const { prepare, diagnose, path } = await setUp(t, { ...IN_PLACE, readonly: true });
  await prepare();
  await writeFile(path, Buffer.alloc(1_024));
  await t.resolves(prepare());
  t.same(await diagnose(), []);
});

async function setUpRunning(t: Test) {
  const setup = await setUp(t, OWN);
  const { root, log, store, pools, path } = setup;
  await setup.prepare();
  log.done(ID, "power-on");
  const dirs = { live: join(root, "live"), kept: join(root, "kept") };
  const reader = new DiskChainReader(dirs);
  const watcher = new OverlayWatcher({
    nodeId: "n1",
    store,
    pools: () => pools,
    driver: { diskChains: (ref) => reader.read(ref) },
    clock: systemClock,
  });
  const name = domainName({ vmId: ID, generation: log.vm(ID).generation }, "web");
  const statusPath = join(dirs.live, `${name}.xml`);
  await mkdir(join(root, "elsewhere"));
  const overlay = join(root, "elsewhere", "tool.qcow2");
  await writeFile(overlay, "");
  async function setChain(...files: string[]): Promise<void> {
    await using _ = deferAsync(keepLastStatuses(dirs));
    const chain = files.reduceRight((below, file) => `<source file='${file}'/><backingStore>${below}</backingStore>`, "");
    const disk = `<disk type='file'>${chain}<target dev='vda'/></disk>`;
    await writeFile(
      `${statusPath}.new`,
      `<domstatus><domain type='kvm'><name>${name}</name><devices>${disk}</devices></domain></domstatus>`,
    );
    await rename(`${statusPath}.new`, statusPath);
    const inode = (file: string) =>
      stat(file).then(
        ({ ino }) => ino,
        () => 0,
      );
    await waitFor("the kept status", async () => (await inode(toKeptStatusPath(dirs, ID))) === (await inode(statusPath)), 10_000);
  }
  await setChain(path);
  return { ...setup, watcher, overlay, setChain, statusPath };
}

t.test("an external snapshot is recorded until the guest writes to its volume again", async (t) => {
  const { log, watcher, volume, setChain, overlay, path, diagnose } = await setUpRunning(t);
  await watcher.record(ID);
  t.equal(volume().measured?.overlay, undefined);
  await setChain(overlay, path);
  await watcher.record(ID);
  t.same(volume().measured?.overlay, { nodeName: "n1", paths: [overlay] });
  t.match(await diagnose(), [{ code: "external-snapshot", severity: "warning", what: overlay, do: "blockcommit" }]);
  t.match(log.refused({ type: "volume.accept-file", volumeId: volume().id }), { code: "volume-in-use" });
  await setChain(overlay);
  await watcher.record(ID);
  t.same(volume().measured?.overlay?.paths, [overlay], "a block pull leaves the volume behind too");
  await setChain(path);
  await watcher.record(ID);
  t.equal(volume().measured?.overlay, undefined);
});

t.test("a snapshot of a domain that ended while the agent was down keeps the VM from starting, until the file is accepted", async (t) => {
  const { log, watcher, volume, setChain, overlay, path, statusPath, pools } = await setUpRunning(t);
  const running = log.vm(ID);
  await setChain(overlay, path);
  await rm(statusPath);
  log.report(ID, { kind: "gone", cause: "shutdown", detail: "" });
  await watcher.recordEndedRuns();
  const start = () => prepareDisks(log.state, running, pools);
  const error = await errorOf(start());
  t.ok(error instanceof DiskOutdatedError);
  t.match(error.message, `${overlay} on node n1`);
  t.match(error.hint, `qemu-img commit ${overlay}`);

  await rm(overlay);
  await watcher.record(ID);
  await t.rejects(start(), /external|outside/, "a file that has vanished was not necessarily merged");
  log.ok({ type: "volume.accept-file", volumeId: volume().id });
  await watcher.record(ID);
  await t.resolves(start());
  t.match(volume().measured, { lengthBytes: 8_192 }, "the length is still known");
});

t.test("an old copy of an inherited pool is refused, and the pool itself is not", async (t) => {
  const { log, pools, volume } = await setUpRunning(t);
  const first = log.vm(ID);
  const toGeneration = (generation: number): Vm => ({ ...first, generation, claim: { ...first.claim!, generation } });
  const last = first.generation + 1;
  const row = { ...volume(), measured: { ...volume().measured!, lastRun: { vmId: ID, generation: last, earlier: [first.generation] } } };
  const start = () => prepareDisks({ volumes: new Map([[row.id, row]]) }, toGeneration(last + 1), pools);
  for (const attempt of ["first", "second"]) await t.rejects(start(), /is an older copy of the pool/, attempt);
  await t.rejects(openVolume(pools.get(row.pool)!, expectVolume(row), { exclusive: false }), /older copy/, "nor is it copied");
  await prepareDisks(log.state, toGeneration(last), pools);
  await t.resolves(start());
});

t.test("a node measures a volume that has no record, as after an upgrade", async (t) => {
  const { log, pools, store, volume } = await setUpRunning(t);
  const { id: volumeId, measured } = volume();
  log.ok({ type: "volume.measure", files: [{ volumeId, reference: measured!.reference, found: null }] }, { origin: "n1" });
  const measurer = createVolumeMeasurer({ nodeId: "n1", store, pools: async () => pools, ready: Promise.resolve() });
  t.equal(volume().measured, undefined);
  for (const [, item] of measurer.select!()) await measurer.reconcile({ term: 0, signal: new AbortController().signal }, item);
  t.same([volume().measured, [...measurer.select!()]], [measured, []]);
});
