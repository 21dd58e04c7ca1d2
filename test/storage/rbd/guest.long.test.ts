/** A real guest that keeps writing numbered blocks to two RBD volumes. */
// @area rbd
import "../../support/real/private-network.ts";
import t, { type Test } from "tap";
import { sleep } from "../../../src/base/async/timeout.ts";
import { diskFileName } from "../../../src/model/volume/volume.ts";
import type { VolumeLocation } from "../../../src/storage/pool.ts";
import { realNode } from "../../agent/capture/real-node.ts";
import { BackupSeries, DISK_BYTES, readDisk, testDisk } from "../../agent/capture/support.ts";
import { countBlocks } from "../../support/real/block-writer.ts";
import { cephMissing, startCeph } from "../../support/real/ceph.ts";
import { faultOf } from "../support.ts";
import { openOnTwoNodes, qemuIo } from "./support.ts";
import { vmOwner } from "../../../src/model/volume/names.ts";

const INCREMENTAL = { vda: Number, vdb: Number };

/** Returns the number of blocks. */
function requireOneInstant(t: Test, disks: Iterable<Buffer>): number {
  const [first = NaN, second = NaN] = [...disks].map(countBlocks);
  t.ok(second > 0 && (first === second || first === second + 1), `one instant: ${first} and ${second} blocks`);
  return first;
}

t.setTimeout(300_000);
await t.test("a guest on RBD", { skip: cephMissing }, async (t) => {
  const ceph = await startCeph();
  t.teardown(() => ceph.stop());
  // Waiting for a stale watch to expire would hang the test.
  await ceph.admin.command({ prefix: "config set", who: "osd", name: "osd_client_watch_timeout", value: "3600" });
  const { a, b } = await openOnTwoNodes(t, ceph, { name: "ceph" });
  const node = await realNode(t, "tmpfs", [a]);
  if (node === undefined) return;
  const fields = { pool: "ceph", format: "raw" } as const;
  const vm = await node.createVm({ disks: [testDisk("vda", { ...fields, source: "vms/writer.raw" }), testDisk("vdb", fields)] });
  const names = vm.row().definition.disks.map((disk) => diskFileName(node.store.view(), vm.vmId, disk));
  const read = (location: VolumeLocation): Promise<Buffer> =>
    readDisk({ disk: testDisk("vda"), location, sizeBytes: DISK_BYTES, changedContext: null });
  const readVolume = async (name: string): Promise<Buffer> => await read(await b.attach(name, { format: "raw", exclusive: false }));
  const signalQemu = (signal: NodeJS.Signals): void => void process.kill(node.libvirtd.emulators(vm.vmId)[0]!, signal);
  await vm.act("start");
  await node.untilWritten(vm);

  await t.test("snapshots", async (t) => {
    const source = await a.attach(names[0]!, { format: "raw", exclusive: false });
    t.match(await faultOf(b.clone(source, "torn", { format: "raw", sizeBytes: null }, { confirm: null })), { kind: "conflict" });
    t.match(await faultOf(b.delete(names[0]!)), { kind: "conflict" });
    const blocks = await vm.capture({ step: (name, detail) => t.comment(`${name} ${detail}`) }, async ({ disks }) => {
      await node.untilWritten(vm);
      for (const { disk, location } of disks)
        await a.clone(location, `copy-${disk.target}`, { format: "raw", sizeBytes: null }, { confirm: null });
      return requireOneInstant(t, await Promise.all(disks.map(readDisk)));
    });
    t.equal(requireOneInstant(t, [await readVolume("copy-vda"), await readVolume("copy-vdb")]), blocks, "the copies outlive the capture");
    t.same(await node.listScratch(), []);
  });

  await t.test("backups stay incremental, and a crashed QEMU gets its disks back", async (t) => {
    const series = new BackupSeries(vm);
    t.same(await series.backUp(() => node.untilWritten(vm)), { vda: "full", vdb: "full" });
    await t.rejects(series.backUp(() => node.untilWritten(vm).then(() => Promise.reject(new Error("store is full")))));
    const { vda } = await series.backUp();
    t.ok(Number(vda) > 0 && Number(vda) < DISK_BYTES, "a failed backup hides no change");

    signalQemu("SIGKILL");
    await node.until(vm.vmId, (row) => row?.claim === null);
    const startMs = performance.now();
    await vm.act("start");
    await node.untilWritten(vm);
    t.pass(`the guest is writing again after ${Math.round(performance.now() - startMs)} ms`);
    t.match(await series.backUp(), INCREMENTAL, "after a crash");
    await vm.act("force-shutdown");
    t.match(await series.backUp(), INCREMENTAL, "stopped");
    requireOneInstant(t, series.disks.values());
  });

  await t.test("a late write is refused", async (t) => {
    await vm.act("start");
    await node.untilWritten(vm);
    signalQemu("SIGSTOP");
    const holder = { owner: vmOwner(vm.vmId), generation: vm.row().generation + 1 };
    const startMs = performance.now();
    await b.fence!(holder, new AbortController().signal);
    t.comment(`the fence took ${Math.round(performance.now() - startMs)} ms`);
    for (const name of names) await qemuIo(await b.attach(name, { format: "raw", exclusive: true, holder }), `write -P 0 0 ${DISK_BYTES}`);
    signalQemu("SIGCONT");
    while (typeof (await node.session((session) => session.state(vm.ref())))?.stoppedBy !== "object") await sleep(100);
    t.pass("the guest is paused by an I/O error");
    for (const name of names) t.ok((await readVolume(name)).equals(Buffer.alloc(DISK_BYTES)), "the new owner's data is intact");
    signalQemu("SIGKILL");
  });
});
