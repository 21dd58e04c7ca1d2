/** libvirt takes a domain with secure boot and a TPM as roost describes it, and nothing of the TPM runs on after the domain. */
import { copyFileSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { silentLogger } from "../../../src/base/log.ts";
import type { DomainSpec } from "../../../src/hypervisor/driver.ts";
import { FIRMWARE_FILES, installedFirmwares } from "../../../src/hypervisor/firmware.ts";
import { LibvirtDriver } from "../../../src/hypervisor/libvirt/driver.ts";
import { hasSwtpm, withNewTpm } from "../../../src/hypervisor/process/tpm.ts";
import { createGuestDir, startLibvirtd } from "../../support/real/libvirtd.ts";

const skip = installedFirmwares().length === 2 && hasSwtpm() ? false : "needs Debian's packages ovmf and swtpm-tools";

t.test("secure boot and a TPM", { skip }, async (t) => {
  const libvirtd = await startLibvirtd();
  if ("skip" in libvirtd) return t.plan(0, libvirtd.skip);
  t.teardown(() => libvirtd.stop());
  const folder = await createGuestDir("firmware");
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const nvramPath = join(folder, "nvram.raw");
  const statePath = join(folder, "tpm.raw");
  copyFileSync(FIRMWARE_FILES["uefi-secure"].settings, nvramPath);
  await withNewTpm(undefined, (path) => Promise.resolve(copyFileSync(path, statePath)));

  const disks = ["sda", "sdb", "vdc"].map((target): DomainSpec["disks"][number] => {
    const path = join(folder, `${target}.raw`);
    writeFileSync(path, Buffer.alloc(2 ** 20));
    const source = { kind: "file" as const, path, format: "raw" as const };
    const bus = target === "sda" ? "virtio" : "sata";
    return { source, target, bus, device: "disk", readonly: false, cache: "default" };
  });

  const clusterId = "aaaaaaaa-0000-4000-8000-00000000f1f1";
  const client = { socketPaths: [libvirtd.socketPath] };
  const driver = new LibvirtDriver({ clusterId, acceleration: "tcg", client, migrationDir: folder }, { log: silentLogger });
  t.teardown(() => driver.close());
  const session = await driver.login();
  t.teardown(() => session.logout());
  const spec: DomainSpec = {
    vmId: "6f1c1d8e-9b1a-4a35-8a53-2f8c5f1ff1f1",
    generation: 1,
    clusterId,
    name: "win",
    cpus: 1,
    memoryMib: 64,
    boot: null,
    firmware: { kind: "uefi-secure", nvram: { kind: "file", path: nvramPath } },
    tpm: { state: { kind: "file", path: statePath } },
    os: "windows",
    clock: "local",
    disks,
    nics: [{ mac: "52:54:00:00:00:01", bridge: null, model: "e1000e" }],
    screen: true,
    serialLogPath: null,
  };
  await session.define(spec);
  await session.start(spec, { paused: true });
  t.equal((await session.state(spec))?.state, "paused");
  t.equal(processesWith(statePath), 1, "the TPM's own");
  await session.destroy(spec);
  t.equal(processesWith(statePath), 0);
});

/** How many processes of this host have the text in their command line. */
function processesWith(text: string): number {
  const pids = readdirSync("/proc").filter((name) => /^\d+$/.test(name));
  return pids.filter((pid) => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, "utf8").includes(text);
    } catch {
      return false; // it has just ended
    }
  }).length;
}
