/** The Xen plugin with a stand-in for `xl`, which can fail and hang on request. test/e2e/xen.emulated.test.ts uses the real one. */
import { existsSync } from "node:fs";
import { copyFile, mkdir, mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t, { type Test } from "tap";
import { systemClock } from "../../../src/base/clock.ts";
import { newId } from "../../../src/base/ids.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { CORE_CASES, EventLog, runCase, waitUntil } from "../../../src/hypervisor/contract/cases.ts";
import type { DomainSpec, Driver } from "../../../src/hypervisor/driver.ts";
import { openScriptDriver } from "../../../src/hypervisor/script/driver.ts";
import { spawn } from "node:child_process";

/** Each domain is a file with its name, UUID, flags and shutdown code. Its ID is the file's name. The columns are those of Xen 4.17. */
const XL = `#!/bin/sh
cd "$(dirname "$0")"
if [ -e "fail-$1" ]; then echo "libxl: error: no answer" >&2; exit 1; fi
while [ -e "hold-$1" ]; do touch held; sleep 0.02; done
set_state() { read -r name uuid rest <"domains/$1" && echo "$name $uuid $2 $3" >"new-$$" && mv "new-$$" "domains/$1"; }
case $1 in
  info) printf 'nr_cpus : 8\\nvirt_caps : pv hvm hap\\ntotal_memory : 10000\\nxen_version : 4.17.5\\nxen_commandline : dom0_mem=2G\\n' ;;
  list)
    echo "Name ID Mem VCPUs State Time(s) UUID Reason-Code Security Label"
    echo "Domain-0 0 2048 1 r----- 103.4 00000000-0000-0000-0000-000000000000 - -"
    echo "Old 2 server 7 0 1 -b---- 1.0 11111111-1111-1111-1111-111111111111 - -"
    for file in domains/*; do
      if read -r name uuid flags code <"$file"; then echo "$name \${file#*/} 64 1 $flags $(cut -d' ' -f1 /proc/uptime) $uuid $code -"; fi
    done 2>/dev/null ;;
  create) echo $(sed -n 's/^\\(name\\|uuid\\) = "\\(.*\\)"/\\2/p' "$5") --p--- - >"new-$$" && mv "new-$$" "domains/$$" ;;
  unpause) set_state "$2" -b---- - ;;
  pause) set_state "$2" --p--- - ;;
  shutdown) set_state "$2" ---s-- 0 ;;
  reboot) set_state "$2" ---s-- 1 ;;
  destroy) rm "domains/$2" ;;
esac
`;
const boot = { kernelPath: "/vmlinuz", initrdPath: null, cmdline: "" };
const SHAPE = { clusterId: "c1", nodeId: "n1", cpus: 1, memoryMib: 64, boot, disks: [], nics: [], serialLogPath: null };
const PATH = process.env["PATH"];

async function setUp(t: Test) {
  const dir = await mkdtemp(join(tmpdir(), "roost-"));
  const program = join(dir, "xen.py");
  await copyFile(join(import.meta.dirname, "../../../examples/plugins/xen.py"), program);
  await mkdir(join(dir, "domains"));
  await writeFile(join(dir, "xl"), XL, { mode: 0o755 });
  await writeFile(join(dir, "systemctl"), `#!/bin/sh\ntest -e ${dir}/xendomains\n`, { mode: 0o755 });
  await writeFile(join(dir, "xenstore-read"), "#!/bin/sh\necho /dev/null\n", { mode: 0o755 });
  await writeFile(join(dir, "xenstore-ls"), `#!/bin/sh\necho '/qdisk/1/51712/state = "2"'\n`, { mode: 0o755 });
  process.env["PATH"] = `${dir}:${PATH}`;
  const drivers: Driver[] = [];
  const open = async (): Promise<Driver> => {
    const options = { clusterId: "c1", owns: (id: string) => id === "n1", clock: systemClock, log: silentLogger, pollMs: 50 };
    drivers.push(await openScriptDriver({ ...options, program, dir: join(dir, "driver") }));
    return drivers.at(-1)!;
  };
  t.teardown(async () => {
    for (const driver of drivers) await driver.close();
    await rm(dir, { recursive: true, force: true, maxRetries: 5 });
  });
  const driver = await open();
  const session = await driver.login();
  const start = async (changes: Partial<DomainSpec> = {}): Promise<DomainSpec> => {
    const spec = { ...SHAPE, vmId: newId(), generation: 3, name: "web", ...changes };
    await session.define(spec);
    await session.start(spec, { paused: false });
    return spec;
  };
  return { dir, open, driver, session, start, listXen: () => readdir(join(dir, "domains")) };
}

await t.test("the contract", async (t) => {
  const { driver, open } = await setUp(t);
  const harness = { driver, clusterId: "c1", again: open, guestReady: () => Promise.resolve() };
  for (const one of CORE_CASES) t.equal(await runCase({ ...harness, spec: (vm) => Promise.resolve({ ...SHAPE, ...vm }) }, one), "passed");
  // 10000 × 0.98 − 128 for Xen − 2048 for dom0
  t.match(await driver.capabilities(), { computePlugin: { family: "xen" }, cpus: 8, guestMemoryMib: 7_624 });
});

await t.test("a guest is never gone while it reboots, and only roost finishes a reboot that was cut short", async (t) => {
  const { dir, driver, open, session, start, listXen } = await setUp(t);
  const spec = await start();
  await writeFile(join(dir, "hold-create"), "");
  await session.reboot(spec);
  await waitUntil("the second `xl create`", async () => (await session.state(spec)) !== null && existsSync(join(dir, "held")));
  t.same([await listXen(), (await session.state(spec))?.state], [[], "running"]);
  await driver.close();
  await rm(join(dir, "hold-create"));
  const log = new EventLog(await open());
  await log.gone(spec);
  t.same([log.of(spec), await listXen()], [["gone/crashed"], []]);
});

await t.test("a guest whose disk backend has exited counts as crashed", async (t) => {
  const { dir, driver, session, start, listXen } = await setUp(t);
  const backend = spawn("sleep", ["infinity"]);
  t.teardown(() => void backend.kill());
  await writeFile(join(dir, "xenstore-ls"), `#!/bin/sh\necho '/image/device-model-pid = "${backend.pid}"'\n`);
  const log = new EventLog(driver);
  const source = { kind: "file", path: "/a.raw", format: "raw" } as const;
  const spec = await start({ disks: [{ source, target: "vda", bus: "virtio", device: "disk", readonly: false, cache: "none" }] });
  t.equal((await session.state(spec))?.state, "running");
  backend.kill();
  await log.gone(spec);
  t.same([log.of(spec).at(-1), await listXen()], ["gone/crashed", []]);
});

await t.test("a failure of `xl` proves nothing, and leaves nothing behind", async (t) => {
  const { dir, driver, session, start } = await setUp(t);
  await writeFile(join(dir, "fail-create"), "");
  await t.rejects(start(), /`xl create` failed: libxl: error: no answer/);
  t.same(await readdir(join(dir, "driver", "state")), []);
  await rm(join(dir, "fail-create"));
  const spec = await start();
  await writeFile(join(dir, "fail-destroy"), "");
  await t.rejects(session.destroy(spec), /`xl destroy` failed/);
  t.equal((await session.state(spec))?.state, "running");
  await writeFile(join(dir, "fail-list"), "");
  t.match(await driver.check("ask"), { blind: true });
});

await t.test("a request to shut down that fails may be repeated", async (t) => {
  const { dir, session, start } = await setUp(t);
  const spec = await start();
  await writeFile(join(dir, "fail-shutdown"), "");
  t.match(await session.shutdown(spec).catch((error: unknown) => error), { fault: { kind: "unavailable" } });
});

await t.test("a qcow2 image that other nodes can write never reaches Xen, which would open it again at each reboot", async (t) => {
  const { start } = await setUp(t);
  const source = { kind: "file", path: "/shared/a.qcow2", format: "qcow2" } as const;
  const disk = { source, target: "vda", bus: "virtio", device: "disk", readonly: false, cache: "none" } as const;
  await t.rejects(start({ disks: [disk] }), /only raw disks from shared pools/);
});

await t.test("the configuration", async (t) => {
  const { dir, start } = await setUp(t);
  const disk = { bus: "virtio", device: "disk", readonly: false, cache: "none" } as const;
  await start({
    boot: { ...boot, cmdline: 'a" disk = ["/dev/sda"] \\' },
    disks: [
      { ...disk, target: "sda", bus: "sata", device: "cdrom", cache: "default", source: { kind: "file", path: "/a,b.iso", format: "raw" } },
      { ...disk, target: "vda", isLocal: true, source: { kind: "file", path: "/a.qcow2", format: "qcow2" } },
      { ...disk, target: "vdc", source: { kind: "block", path: "/dev/vg/a", format: "raw" } },
    ],
    nics: [{ mac: "02:00:00:00:00:01", bridge: "br0", model: "virtio", port: "port1", mtu: 1_450 }],
  });
  const [home = ""] = await readdir(join(dir, "driver", "state"));
  const lines = (await readFile(join(dir, "driver", "state", home, "xl.cfg"), "utf8")).trim().split("\n");
  t.match(Object.fromEntries(lines.map((line) => line.split(/ = (.*)/, 2)).map(([key, value]) => [key, JSON.parse(value!)])), {
    cmdline: 'a" disk = ["/dev/sda"] \\',
    disk: [
      "vdev=xvdb,format=raw,access=ro,backendtype=qdisk,target=/a,b.iso",
      "vdev=xvda,format=qcow2,access=rw,backendtype=qdisk,target=/a.qcow2",
      "vdev=xvdc,format=raw,access=rw,backendtype=phy,target=/dev/vg/a",
    ],
    vif: ["mac=02:00:00:00:00:01,bridge=br0,vifname=port1,mtu=1450"],
  });
  await t.rejects(start({ ignitionPath: "/config.ign" }), /an Ignition config cannot be passed/);
});

await t.test("a host that would restore saved guests by itself is refused", async (t) => {
  const { dir, open } = await setUp(t);
  await writeFile(join(dir, "xendomains"), "");
  await t.rejects(async () => await (await open()).capabilities(), /systemctl mask xendomains/);
});
