/** Live disk copies with a real QEMU and a guest that writes numbered blocks. */
import { execFileSync } from "node:child_process";
import { constants, existsSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import t from "tap";
import { silentLogger } from "../../../src/base/log.ts";
import type { DiskAttachment, DomainSpec } from "../../../src/hypervisor/driver.ts";
import { LibvirtDriver } from "../../../src/hypervisor/libvirt/driver.ts";
import { SCATTERED_WRITER_DISK_BYTES, scatteredWriterDisk, readBlocks } from "../../support/real/scattered-writer.ts";
import { createGuestDir, startLibvirtd } from "../../support/real/libvirtd.ts";
import { loopSkipReason } from "../../support/loop/storage.ts";
import { findProcesses } from "../../../src/hypervisor/process/kill.ts";
import { processMark } from "../../../src/hypervisor/libvirt/domain-mark.ts";

const CLUSTER = "aaaaaaaa-0000-4000-8000-00000000b10c";

async function until(what: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
  for (const deadlineMs = performance.now() + 30_000; !(await isDone()); await sleep(20))
    if (performance.now() > deadlineMs) throw new Error(`timed out waiting for ${what}`);
}

t.test("a running guest's disk is copied", { timeout: 180_000 }, async (t) => {
  if (process.getuid?.() !== 0) return t.plan(0, "mounting needs root");
  const root = await createGuestDir("mirror");
  const small = join(root, "small");
  mkdirSync(small);
  execFileSync("mount", ["-t", "tmpfs", "-o", "size=320k", "none", small]);
  t.teardown(() => {
    execFileSync("umount", ["--lazy", small]);
    rmSync(root, { recursive: true, force: true });
  });
  const libvirtd = await startLibvirtd();
  if ("skip" in libvirtd) return t.plan(0, libvirtd.skip);
  t.teardown(() => libvirtd.stop());
  const options = { clusterId: CLUSTER, acceleration: "tcg", client: { socketPaths: [libvirtd.socketPath] } } as const;
  const driver = new LibvirtDriver(options, { log: silentLogger });
  t.teardown(() => driver.close());
  const session = await driver.login();
  t.teardown(() => session.logout());

  const create = (name: string): DiskAttachment["source"] & { path: string } => {
    const path = join(root, name);
    execFileSync("qemu-img", ["create", "-q", "-f", "qcow2", path, String(SCATTERED_WRITER_DISK_BYTES)]);
    return { kind: "file", path, format: "qcow2" };
  };
  /** Fails if QEMU has the file open. */
  const read = ({ path }: { path: string }): Buffer => {
    execFileSync("qemu-img", ["convert", "-f", "qcow2", "-O", "raw", path, join(root, "read.raw")]);
    return readFileSync(join(root, "read.raw"));
  };
  const first = create("first.qcow2");
  writeFileSync(join(root, "guest.raw"), scatteredWriterDisk());
  execFileSync("qemu-img", ["convert", "-f", "raw", "-O", "qcow2", join(root, "guest.raw"), first.path]);
  const serialLogPath = join(libvirtd.folder, "serial");
  const spec: DomainSpec = {
    vmId: "11111111-2222-4333-8444-00000000b10c",
    generation: 1,
    clusterId: CLUSTER,
    name: "mirror",
    cpus: 1,
    memoryMib: 8,
    boot: null,
    disks: [{ source: first, target: "vda", bus: "virtio", device: "disk", readonly: false, cache: "default", isLocal: true }],
    nics: [],
    serialLogPath,
  };
  const printed = (): string => (existsSync(serialLogPath) ? readFileSync(serialLogPath, "latin1") : "");
  const keepsWriting = (from = printed().length): Promise<void> => until("the guest's writes", () => printed().length > from + 30);
  const mirror = async (to: DiskAttachment["source"]): Promise<void> => {
    await session.startMirror(spec, "vda", to);
    await until("the mirror", async () => (await session.diskStatus(spec, "vda")).mirror?.isReady !== false);
    await keepsWriting();
  };
  await session.define(spec);
  await session.start(spec, { paused: false });
  await keepsWriting();
  t.match(await session.diskStatus(spec, "vda"), { address: first.path, sizeBytes: SCATTERED_WRITER_DISK_BYTES, mirror: null });

  const second = create("second.qcow2");
  await mirror(second);
  t.equal(await session.endMirror(spec, "vda", "abort"), first.path, "an abort keeps the original");

  await mirror(create("small/full.qcow2"));
  t.equal((await session.diskStatus(spec, "vda")).mirror, null, "a full target ends the mirror, but does not stop the guest");
  t.equal(await session.endMirror(spec, "vda", "pivot"), first.path);

  const deleted = create("deleted.qcow2");
  await mirror(deleted);
  rmSync(deleted.path);
  t.equal(await session.endMirror(spec, "vda", "pivot"), first.path, "it never switches to a copy that was deleted");

  await t.test("a block device bypasses the page cache", { skip: loopSkipReason() }, async (t) => {
    execFileSync("truncate", [`--size=${SCATTERED_WRITER_DISK_BYTES}`, join(root, "device")]);
    const path = execFileSync("losetup", ["--find", "--show", join(root, "device")], { encoding: "utf8" }).trim();
    t.teardown(() => execFileSync("losetup", ["--detach", path]));
    await mirror({ kind: "block", path, format: "raw" });
    t.equal(await session.endMirror(spec, "vda", "pivot"), path);
    const [qemu] = await findProcesses({ uuid: spec.vmId, processMark: processMark(spec) });
    const fd = execFileSync("find", [`/proc/${qemu!.pid}/fd`, "-lname", path, "-printf", "%f", "-quit"], { encoding: "utf8" });
    const [, flags = ""] = /flags:\s+(\d+)/.exec(readFileSync(`/proc/${qemu!.pid}/fdinfo/${fd}`, "utf8")) ?? [];
    t.ok(Number.parseInt(flags, 8) & constants.O_DIRECT);
    await mirror(first);
    t.equal(await session.endMirror(spec, "vda", "pivot"), first.path);
  });

  await mirror(second);
  libvirtd.killDaemon();
  await libvirtd.startDaemon();
  await until("libvirtd", async () => (await session.diskStatus(spec, "vda").catch(() => null))?.mirror?.isReady === true);
  const pausedMs = performance.now();
  await session.pause(spec);
  t.equal(await session.endMirror(spec, "vda", "pivot"), second.path, "a mirror survives libvirtd, and reuses the aborted copy");
  t.comment(`the pivot took ${Math.round(performance.now() - pausedMs)} ms`);
  t.equal(await session.endMirror(spec, "vda", "pivot"), second.path, "a repeated pivot says the same");
  execFileSync("qemu-img", ["compare", "--force-share", first.path, second.path]);
  t.same(readBlocks(read(first)).missing, [], "while the guest is paused, both files are equal and complete");
  await session.resume(spec);

  // QEMU opens a raw file again by its path whenever a mirror ends.
  const raw = { kind: "file", path: join(root, "disk.raw"), format: "raw" } as const;
  execFileSync("truncate", [`--size=${SCATTERED_WRITER_DISK_BYTES}`, raw.path]);
  rmSync(second.path);
  await mirror(raw);
  t.equal(await session.endMirror(spec, "vda", "pivot"), raw.path, "a deleted qcow2 file is rescued");
  await session.pause(spec);
  const { allocatedBytes } = await session.diskStatus(spec, "vda");
  t.ok(Math.abs(allocatedBytes - statSync(raw.path).blocks * 512) < 2 ** 16, "a raw disk is measured by its blocks");
  t.ok(allocatedBytes < SCATTERED_WRITER_DISK_BYTES, "a mirror keeps a raw file sparse");
  await session.resume(spec);
  await mirror(create("aborted.qcow2"));
  rmSync(raw.path);
  execFileSync("install", ["--mode=666", join(root, "guest.raw"), raw.path]);
  await session.endMirror(spec, "vda", "abort");
  await keepsWriting();
  t.ok(
    readFileSync(raw.path).equals(readFileSync(join(root, "guest.raw"))),
    "the guest does not switch to a file that has replaced its own",
  );
  rmSync(raw.path);
  t.match(await driver.detachedDisks(spec), [{ target: "vda" }]);
  const rescued = create("rescued.qcow2");
  await mirror(rescued);
  await session.pause(spec);
  t.equal(await session.endMirror(spec, "vda", "pivot"), rescued.path);
  t.same(await driver.detachedDisks(spec), [], "a deleted disk is rescued");
  const [qemu] = await findProcesses({ uuid: spec.vmId, processMark: processMark(spec) });
  t.equal(execFileSync("find", [`/proc/${qemu!.pid}/fd`, "-lname", `${raw.path}*`], { encoding: "utf8" }), "", "and its space is freed");
  await session.resume(spec);
  await keepsWriting();
  await session.destroy(spec);
  const { last, missing } = readBlocks(read(rescued));
  t.same(missing, []);
  t.ok(last >= printed().length - 1, `it has all ${last} blocks`);
  t.notMatch(printed(), "!", "no write failed");
});
