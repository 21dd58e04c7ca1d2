/** QEMU's tools, libvirt and swtpm on real RBD images, with a key that only a file holds. */
import "../../support/real/private-network.ts";
import { execFileSync } from "node:child_process";
import { randomBytes, randomUUID } from "node:crypto";
import { copyFileSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import t from "tap";
import { sleep } from "../../../src/base/async/timeout.ts";
import { silentLogger } from "../../../src/base/log.ts";
import type { DiskAttachment, DomainSpec } from "../../../src/hypervisor/driver.ts";
import { FIRMWARE_FILES, installedFirmwares } from "../../../src/hypervisor/firmware.ts";
import { LibvirtDriver } from "../../../src/hypervisor/libvirt/driver.ts";
import { kill } from "../../../src/hypervisor/process/kill.ts";
import { hasSwtpm, stopTpm, tpmSocket, withNewTpm } from "../../../src/hypervisor/process/tpm.ts";
import { NETWORK_TPM_BYTES } from "../../../src/model/volume/nvram.ts";
import { copyVolume, findDifference, measureVolume } from "../../../src/storage/copy/copy-volume.ts";
import type { VolumeLocation } from "../../../src/storage/pool.ts";
import { cephMissing, startCeph } from "../../support/real/ceph.ts";
import { createGuestDir, startLibvirtd } from "../../support/real/libvirtd.ts";

const skip = cephMissing || (!(installedFirmwares().length > 0 && hasSwtpm()) && "needs Debian's packages ovmf and swtpm-tools");
const MIB = 2 ** 20;
const LIMIT = { what: "copying", timeoutMs: 60_000 };

t.setTimeout(240_000);
t.test("a guest with its disks, UEFI variables and TPM state on RBD", { skip }, async (t) => {
  const libvirtd = await startLibvirtd(1, { sharesNetwork: true });
  if ("skip" in libvirtd) return t.plan(0, libvirtd.skip);
  t.teardown(() => libvirtd.stop());
  const ceph = await startCeph();
  t.teardown(() => ceph.stop());
  const dir = await createGuestDir("network-disks");
  t.teardown(() => rmSync(dir, { recursive: true, force: true }));

  const auth = { user: "roost", secretId: randomUUID(), secretPath: join(dir, "key") };
  writeFileSync(auth.secretPath, ceph.user.key, { mode: 0o600 });
  const hosts = [{ name: ceph.user.monitors.split(":")[1]!, port: 3300 }];
  const file = (name: string) => ({ kind: "file", path: join(dir, `${name}.raw`), format: "raw" }) as const;
  const createImage = (name: string, sizeBytes: number): VolumeLocation => {
    execFileSync("rbd", ["-c", ceph.configPath, "create", "--size", `${sizeBytes}B`, `roost/${name}`]);
    return { kind: "network", protocol: "rbd", name: `roost/${name}`, hosts, auth, format: "raw" };
  };
  const upload = async (name: string, sizeBytes = statSync(file(name).path).size): Promise<VolumeLocation> => {
    const image = createImage(name, sizeBytes);
    await copyVolume(file(name), image, { ...LIMIT, isTargetZero: true });
    return image;
  };
  const waitUntil = async (isDone: () => Promise<boolean> | boolean): Promise<void> => {
    while (!(await isDone())) await sleep(500);
  };
  for (const name of ["boot", "data"]) writeFileSync(file(name).path, randomBytes(MIB));
  copyFileSync(FIRMWARE_FILES.uefi.settings, file("nvram").path);
  await withNewTpm(undefined, (path) => Promise.resolve(copyFileSync(path, file("tpm").path)));
  t.equal(readFileSync(file("tpm").path).readUInt32LE(12), 4_096, "the TPM's state starts on a page, so swtpm syncs all of it");
  const boot = await upload("boot");
  const nvram = await upload("nvram");
  const state = await upload("tpm", NETWORK_TPM_BYTES);
  t.equal((await measureVolume(boot, LIMIT)).sizeBytes, MIB);

  const overlay = { kind: "file", path: join(dir, "overlay.qcow2"), format: "qcow2" } as const;
  execFileSync("qemu-img", ["create", "-q", "-f", "qcow2", "-b", auth.secretPath, "-F", "raw", overlay.path]);
  await t.rejects(copyVolume(overlay, boot, LIMIT), /backing file/, "an image cannot smuggle in a file of the node");

  const clusterId = "aaaaaaaa-0000-4000-8000-00000000d15c";
  const client = { socketPaths: [libvirtd.socketPath] };
  const driver = new LibvirtDriver({ clusterId, acceleration: "tcg", client, migrationDir: dir }, { log: silentLogger });
  t.teardown(() => driver.close());
  const session = await driver.login();
  t.teardown(() => session.logout());
  const disk = (target: string, source: VolumeLocation): DiskAttachment => ({
    source,
    target,
    bus: "virtio",
    device: "disk",
    readonly: false,
    cache: "none",
  });
  const cd: DiskAttachment = { ...disk("sda", createImage("cd", MIB)), bus: "sata", device: "cdrom", readonly: true };
  const spec: DomainSpec = {
    vmId: "6f1c1d8e-9b1a-4a35-8a53-2f8c5f1fd15c",
    generation: 1,
    clusterId,
    name: "rbd",
    cpus: 1,
    memoryMib: 128,
    boot: null,
    firmware: { kind: "uefi", nvram },
    tpm: { state },
    disks: [disk("vda", boot), { ...disk("vdb", file("data")), cache: "default" }, cd],
    nics: [],
    serialLogPath: null,
  };
  t.teardown(() => stopTpm(dir, spec));
  await session.define(spec);
  await session.start(spec, { paused: false });
  t.same(findCommandLines(ceph.user.key), [], "the key is in no command line");
  await waitUntil(async () => (await findDifference(file("tpm"), state, LIMIT)) !== null);
  t.pass("the TPM's writes reach its volume while the guest is running");
  await session.pause(spec);

  // Each needs a secret that libvirt does not know yet.
  const withNewSecret = (image: VolumeLocation) => ({ ...image, auth: { ...auth, secretId: randomUUID() } });
  const moved = createImage("moved", MIB);
  await session.startMirror(spec, "vdb", withNewSecret(moved));
  await waitUntil(async () => (await session.diskStatus(spec, "vdb")).mirror?.isReady === true);
  t.equal(await session.endMirror(spec, "vdb", "pivot"), "rbd:roost/moved");
  t.equal(await findDifference(file("data"), moved, LIMIT), null);
  await session.plug(spec, { disk: disk("vdc", withNewSecret(createImage("plugged", MIB))) });
  await session.grow(spec, { target: "vdc", sizeBytes: 2 * MIB });
  t.match(await session.diskStatus(spec, "vdc"), { address: "rbd:roost/plugged", sizeBytes: 2 * MIB });

  await session.unplug(spec, { disk: "sda" });
  t.notOk((await session.devices(spec)).disks.includes("sda"), "an ejected drive is empty");
  await session.plug(spec, { disk: cd });
  t.ok((await session.devices(spec)).disks.includes("sda"));

  t.equal(findCommandLines(dirname(tpmSocket(dir, spec))).length, 3, "QEMU, swtpm and its export");
  t.notMatch(readFileSync("/proc/self/mounts", "utf8"), dir, "the export is mounted only for them");
  // As the keeper does it, which knows only QEMU.
  await kill(driver.killRecipe(spec), { libvirtTimeoutMs: 5_000, timeoutMs: 30_000, log: silentLogger });
  await waitUntil(() => findCommandLines(dirname(tpmSocket(dir, spec))).length === 0);
  t.pass("they end with QEMU");
});

function findCommandLines(text: string): string[] {
  const pids = readdirSync("/proc").filter((name) => /^\d+$/.test(name));
  return pids.flatMap((pid) => {
    try {
      const line = readFileSync(`/proc/${pid}/cmdline`, "utf8");
      return line.includes(text) ? line : [];
    } catch {
      return []; // it has just ended
    }
  });
}
