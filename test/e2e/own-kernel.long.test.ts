/** The package on a Debian that has its own kernel, in an emulated machine. Only there AppArmor confines QEMU, and a watchdog can reset the host. */
import { mkdtemp, readdir, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { unpackKernel } from "../../scripts/guest.ts";
import { writeBootSectorDisk } from "../../scripts/guest/boot-sector.ts";
import { cpioArchive } from "../../scripts/guest/cpio.ts";
import { BINARY } from "../../scripts/lab/binary.ts";
import { debianRoot } from "../../scripts/lab/debian.ts";
import { run } from "../../scripts/lab/run.ts";
import { baseSystem, findKernel } from "../../scripts/machine/files.ts";
import { Machine } from "../../scripts/machine/machine.ts";
import { buildPackage } from "../../scripts/package.ts";

const SLOW = { timeoutMs: 600_000 };
const RC = "mkdir /debian && mount /dev/vda /debian && exec switch_root /debian /lib/systemd/systemd\n";
/** Takes the place of the machine's first process: does what comes on the serial console. */
const SHELL_UNIT = `[Unit]
Wants=multi-user.target
After=multi-user.target
[Service]
Environment=HOME=/root
ExecStart=/bin/sh -c 'exec </dev/ttyS0 >/dev/ttyS0 2>&1; stty -echo; echo machine is up; while read -r line; do eval "$$line" </dev/null 2>&1 | cat; done'
`;

async function boot(work: string): Promise<Machine> {
  const tree = await unpackKernel(work);
  const root = join(work, "root");
  await run(["cp", "-a", await debianRoot((line) => t.comment(line)), root], SLOW);
  await run(["cp", "-a", join(tree, "lib", "modules"), join(root, "usr", "lib")], SLOW);
  await run(["chroot", root, "depmod", ...(await readdir(join(tree, "lib", "modules")))], SLOW);
  await run(["mv", buildPackage({ binary: BINARY, folder: work, quick: true }), join(root, "roost.deb")]);
  await writeBootSectorDisk(join(root, "tiny.raw"), "tiny");
  await writeFile(join(root, "etc", "hostname"), "h1\n");
  await writeFile(join(root, "etc", "machine-id"), "");
  await writeFile(join(root, "etc", "systemd", "system", "shell.service"), SHELL_UNIT);
  const [diskPath, initrdPath] = [join(work, "disk"), join(work, "initrd")];
  await run(["mkfs.ext4", "-q", "-d", root, diskPath, "16G"], SLOW);
  const system = await baseSystem(tree, ["virtio_pci", "virtio_blk"]);
  await writeFile(initrdPath, cpioArchive([...system, { path: "etc/rc", kind: "file", content: RC }]));
  // With soft_noboot the softdog writes a line into the kernel's log instead of resetting the machine.
  const cmdline = "loglevel=1 systemd.unit=shell.service systemd.mask=serial-getty@ttyS0.service softdog.soft_noboot=1";
  return await Machine.boot({
    name: "h1",
    kernelPath: await findKernel(tree),
    initrdPath,
    diskPath,
    cmdline,
    memoryMib: 3_072,
    ownTime: true,
  });
}

t.setTimeout(3_000_000);
t.test("a host with AppArmor and a watchdog", async (t) => {
  const work = await mkdtemp(join(tmpdir(), "roost-own-kernel-"));
  t.teardown(() => rm(work, { recursive: true }));
  const host = await boot(work);
  t.teardown(() => host.reset());
  const type = async (line: string): Promise<string> => {
    const said = await host.run(line);
    t.comment(`$ ${line}\n${said}`);
    return said;
  };
  await type("ip link add name eth0 up type bridge && ip addr add 192.0.2.1/24 dev eth0 && dpkg -i /roost.deb");
  await type("roost up --listen 192.0.2.1");
  t.match(await type("roost node show h1"), /Guardian: +watchdog/, "the package has loaded the softdog");

  await type(
    "mkdir /srv/vms && roost pool create shared --path /srv/vms --shared && roost image import tiny /tiny.raw --pool default --wait",
  );
  const create = "roost vm create --image tiny --cpus 1 --disk 16MiB --user ann --wait";
  t.match(await type(`${create} uefi --memory 128MiB --pool default --secure-boot --tpm`), /uefi: running/);
  await type("roost vm force-shutdown uefi --wait");
  t.match(await type(`${create} v1 --memory 16MiB`), /v1: running/);
  t.match(await type("cat /proc/$(pgrep qemu)/attr/current"), /^libvirt-.*enforce/, "AppArmor confines its QEMU");
  t.match(await type("roost vm set v1 --add-disk 16MiB"), /reconfigure: done/);

  const signal = (name: string, units: string): string => `systemctl kill --kill-whom=main --signal=${name} ${units}`;
  const emulator = await type("pgrep qemu");
  t.match(await type(`${signal("STOP", "roost")}; sleep 10; ps -o state= ${emulator}`), /^T/, "without an agent the VM is frozen");
  t.match(await type(`${signal("CONT", "roost")}; sleep 10; ps -o state= ${emulator}`), /^[RS]/, "and then goes on");
  await type(`systemctl restart roost; sleep 20; ${signal("KILL", "roost-keeper")}; sleep 10`);
  t.equal(await type("pgrep qemu"), emulator, "it outlives an agent and a keeper");
  t.equal(await type("dmesg | grep 'softdog: Triggered'"), "", "nothing of this resets the host");
  t.match(await type(`${signal("STOP", "roost roost-keeper")}; sleep 4; dmesg | grep softdog`), /Triggered/, "it is reset when both hang");
  await type("dmesg | grep DENIED; journalctl -u roost -u roost-keeper -p warning --no-pager -o short-monotonic");
});
