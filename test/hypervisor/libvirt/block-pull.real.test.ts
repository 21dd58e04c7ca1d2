/** A real QEMU on an overlay whose blocks come from an NBD export, as in a live restore. */
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { chownSync, existsSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import t from "tap";
import { silentLogger } from "../../../src/base/log.ts";
import type { DiskAttachment, DomainSpec } from "../../../src/hypervisor/driver.ts";
import { LibvirtDriver } from "../../../src/hypervisor/libvirt/driver.ts";
import { exportVolume, type VolumeExport } from "../../../src/storage/copy/export.ts";
import { openPool } from "../../../src/storage/drivers.ts";
import { guestDisk } from "../../support/real/guest.ts";
import { createGuestDir, startLibvirtd } from "../../support/real/libvirtd.ts";

const CLUSTER = "aaaaaaaa-0000-4000-8000-00000000b10c";
const MIB = 2 ** 20;
/** The guest writes its counter to the second sector. */
const UNTOUCHED = 1_024;

async function until(isMet: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await isMet())) await sleep(50);
}

t.test("a disk that is read from an export", { timeout: 120_000 }, async (t) => {
  const libvirtd = await startLibvirtd();
  if ("skip" in libvirtd) return t.plan(0, libvirtd.skip);
  t.teardown(() => libvirtd.stop());
  const root = await createGuestDir("p");
  t.teardown(() => rmSync(root, { recursive: true, force: true }));
  const driver = new LibvirtDriver(
    { clusterId: CLUSTER, acceleration: "tcg", client: { socketPaths: [libvirtd.socketPath] }, migrationDir: root },
    { log: silentLogger },
  );
  t.teardown(() => driver.close());
  const session = await driver.login();
  t.teardown(() => session.logout());
  const pool = await openPool(
    { id: CLUSTER, name: "local", kind: "dir", path: join(root, "pool"), shared: false, createdAtMs: 0, revision: 1 },
    { nodeId: "n1", mayInitialise: true },
  );
  const content = Buffer.concat([guestDisk(), randomBytes(8 * MIB), Buffer.alloc(8 * MIB), randomBytes(MIB)]);
  const original = join(root, "original.raw");
  writeFileSync(original, content);
  const ref = { vmId: "11111111-2222-4333-8444-0000000000b1", generation: 1, name: "pull" };

  const serve = async (target: string): Promise<VolumeExport> => {
    const { path, owner } = (await session.findExportSocket(ref, target))!;
    const served = await exportVolume({ kind: "file", path: original, format: "raw" }, { socketPath: path });
    t.teardown(() => served.close());
    if (owner !== null) chownSync(path, owner.uid, owner.gid);
    return served;
  };
  const createOverlay = async (name: string): Promise<DiskAttachment["source"]> => {
    await pool.overlays!.create(name, { sizeBytes: content.length, source: null, label: "b1/vda" }, { confirm: null });
    return await pool.attach(name, { format: "qcow2", exclusive: true, hasBacking: true });
  };
  const read = async (name: string): Promise<Buffer> => {
    const { path } = (await pool.attach(name, { format: "qcow2", exclusive: true })) as { path: string };
    execFileSync("qemu-img", ["convert", "-f", "qcow2", "-O", "raw", path, join(root, "read.raw")]);
    return readFileSync(join(root, "read.raw"));
  };
  const serialLogPath = join(root, "serial.log");
  const disk = { target: "vda", bus: "virtio", device: "disk", readonly: false, cache: "default" } as const;
  const boot = async (name: string, { address }: VolumeExport): Promise<void> => {
    const disks = [{ ...disk, source: await createOverlay(name), backing: address }];
    const spec: DomainSpec = {
      ...ref,
      clusterId: CLUSTER,
      cpus: 1,
      memoryMib: 32,
      boot: null,
      disks,
      nics: [],
      serialLogPath,
    };
    rmSync(serialLogPath, { force: true });
    await session.define(spec);
    await session.start(ref, { paused: false });
    await until(() => existsSync(serialLogPath) && readFileSync(serialLogPath, "latin1").includes("guest up\n."));
  };
  const pull = async (): Promise<string> => {
    await session.startPull(ref, "vda");
    await until(async () => (await session.getPull(ref, "vda")).state !== "running");
    return (await session.getPull(ref, "vda")).state;
  };
  const kill = async (): Promise<void> => {
    for (const pid of libvirtd.emulators(ref.vmId)) process.kill(pid, "SIGKILL");
    await session.destroy(ref);
  };

  let served = await serve("vda");
  await boot("running.qcow2", served);
  t.same(await session.getPull(ref, "vda"), { state: "idle" });
  t.same(await session.getPull(ref, "vdb"), { state: "closed" });
  t.same(await driver.detachedDisks(ref), []);
  await served.close();
  t.equal(await pull(), "idle", "a pull fails without the export");
  served = await serve("vda");
  // A paused guest cannot flush the disk.
  await session.pause(ref);
  await until(async () => (await pull()) === "done");
  await kill();
  const pulled = await read("running.qcow2");
  t.ok(pulled.subarray(UNTOUCHED).equals(content.subarray(UNTOUCHED)), "QEMU reconnects, and a finished pull survives kill -9");
  t.ok(pulled.readUInt32LE(512) > 0, "the guest's write is kept");

  await boot("failing.qcow2", served);
  await session.pause(ref);
  await session.startPull(ref, "vda");
  // Unlike `getPull`, this does not flush.
  await until(
    () => !execFileSync("virsh", ["-c", `qemu+unix:///system?socket=${libvirtd.socketPath}`, "dumpxml", ref.vmId]).includes("nbd"),
  );
  for (const pid of libvirtd.emulators(ref.vmId)) {
    // Its own user needs no capability for this.
    const { uid, gid } = statSync(`/proc/${pid}`);
    execFileSync("prlimit", [`--pid=${pid}`, "--fsize=0"], { uid, gid });
  }
  const outcome = await session.getPull(ref, "vda").then(({ state }) => state, String);
  await kill();
  // Unlike QEMU 7, QEMU 10 has already written them by now.
  const isComplete = (await read("failing.qcow2")).subarray(UNTOUCHED).equals(content.subarray(UNTOUCHED));
  t.match(outcome, isComplete ? /^done$/ : /failed to flush/, "a pull is not done if its last blocks cannot be written");

  await boot("stopped.qcow2", served);
  const attached = await serve("vdy");
  await session.plug(ref, { disk: { ...disk, target: "vdy", readonly: true, source: { ...attached.address, format: "raw" } } });
  t.same((await session.devices(ref)).disks, ["vda", "vdy"], "an export can be hot-plugged");
  await t.rejects(pool.overlays!.fill("stopped.qcow2", served.address, {}), /is locked/);
  await kill();
  await t.rejects(read("stopped.qcow2"), /has a backing file/, "an incomplete volume cannot be used by itself");
  const percents: number[] = [];
  await pool.overlays!.fill("stopped.qcow2", served.address, { progress: (done) => void percents.push(done) });
  await pool.overlays!.fill("stopped.qcow2", served.address, {});
  const filled = await read("stopped.qcow2");
  t.equal(percents.at(-1), 100);
  t.ok(filled.subarray(UNTOUCHED).equals(content.subarray(UNTOUCHED)), "the volume of a stopped VM is completed");
  t.ok(filled.readUInt32LE(512) > 0, "the guest's write is kept");
});
