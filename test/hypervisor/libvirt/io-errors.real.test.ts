/** A real QEMU on a full file system: libvirt says which disk stopped the guest, and with room again the guest goes on as if nothing had been. */
import { execFileSync } from "node:child_process";
import { copyFileSync, mkdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { ensureGuest, guestCmdline } from "../../../scripts/guest.ts";
import { silentLogger } from "../../../src/base/log.ts";
import type { DomainSpec } from "../../../src/hypervisor/driver.ts";
import { LibvirtDriver } from "../../../src/hypervisor/libvirt/driver.ts";
import { createGuestDir, startLibvirtd } from "../../support/real/libvirtd.ts";
import { waitUntil } from "../../../src/hypervisor/contract/cases.ts";

const CLUSTER = "aaaaaaaa-0000-4000-8000-00000000d15c";
const MIB = 1024 * 1024;

t.test("a guest that writes to a full pool", { timeout: 120_000 }, async (t) => {
  if (process.getuid?.() !== 0) return t.plan(0, "mounting needs root");
  const guest = await ensureGuest(() => {});
  const root = await createGuestDir("full");
  const kernelPath = join(root, "kernel");
  const initrdPath = join(root, "initrd");
  copyFileSync(guest.kernelPath, kernelPath);
  copyFileSync(guest.initrdPath, initrdPath);
  const small = join(root, "small");
  mkdirSync(small);
  execFileSync("mount", ["-t", "tmpfs", "-o", "size=256k", "none", small]);
  t.teardown(() => {
    execFileSync("umount", ["--lazy", small]);
    rmSync(root, { recursive: true, force: true });
  });
  // After the mount, which it sees in a namespace of its own.
  const libvirtd = await startLibvirtd();
  if ("skip" in libvirtd) return t.plan(0, libvirtd.skip);
  t.teardown(() => libvirtd.stop());
  const driver = new LibvirtDriver(
    { clusterId: CLUSTER, acceleration: "tcg", client: { socketPaths: [libvirtd.socketPath] } },
    { log: silentLogger },
  );
  t.teardown(() => driver.close());
  const path = join(small, "vda.raw");
  writeFileSync(path, "");
  truncateSync(path, MIB);
  const filler = join(small, "filler");
  t.throws(() => writeFileSync(filler, new Uint8Array(MIB)), { code: "ENOSPC" });

  const spec: DomainSpec = {
    vmId: "11111111-2222-4333-8444-0000000000d1",
    generation: 1,
    clusterId: CLUSTER,
    name: "full",
    cpus: 1,
    memoryMib: 128,
    boot: { kernelPath, initrdPath, cmdline: guestCmdline("full") },
    disks: [
      { source: { kind: "file", path, format: "raw" }, target: "vda", bus: "virtio", device: "disk", readonly: false, cache: "default" },
    ],
    nics: [],
    serialLogPath: null,
  };
  const session = await driver.login();
  t.teardown(() => session.logout());
  const next = (kind: string): Promise<void> =>
    new Promise((resolve) => {
      const stop = driver.watch((event) => {
        if (event.kind !== kind) return;
        stop();
        resolve();
      });
    });
  await session.define(spec);
  await session.start(spec, { paused: false });
  // Every domain starts paused, so that event alone says nothing.
  await waitUntil("the I/O error", async () => (await session.state(spec))?.state === "paused");
  t.match(await session.state(spec), { state: "paused", stoppedBy: { cause: "no-space", disks: ["vda"] } });

  const again = next("paused");
  await session.resume(spec);
  await again;
  t.match(
    await session.list(),
    [{ state: "paused", stoppedBy: { cause: "no-space" } }],
    "let go on too early it stops again, and loses nothing",
  );

  rmSync(filler);
  await session.resume(spec);
  // The button is heard when the guest goes on; what it wrote before is on the disk by then.
  const gone = next("gone");
  await session.shutdown(spec);
  await gone;
  t.match(readFileSync(path, "latin1").slice(0, 64), /^roost-counter \d+ full/, "the write that had no room");
});
