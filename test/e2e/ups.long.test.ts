/**
 * The recipe of docs/how-to/cluster-shutdown.md#ups, with NUT's dummy driver. Each host has its own systemd in its own PID namespace, so powering it off ends only
 * that namespace.
 */
// @area cluster
import { copyFile, mkdtemp, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { BINARY } from "../../scripts/lab/binary.ts";
import { type DebianHost, DebianHosts } from "../../scripts/lab/debian.ts";
import { buildPackage } from "../../scripts/package.ts";
import type { VmRow } from "../support/real/e2e.ts";
import { guestDisk } from "../support/real/guest.ts";
import { readGuide } from "../support/guide.ts";

const POWER_OFF_MS = 120_000;
/** `dns` and `db` are on h1, and only `web` is HA-protected. */
const VMS = { dns: "--node h1 --pool default", db: "--node h1 --pool default", web: "--node h2 --pool shared", idle: "--pool shared" };

t.setTimeout(900_000);
t.test("a low battery powers off the hosts, and the VMs return with the power", async (t) => {
  const base = await mkdtemp(join(tmpdir(), "roost-ups-"));
  const all = await DebianHosts.make(base, 3, (line) => t.comment(line));
  t.teardown(async () => {
    const log = ["journalctl", "--no-pager", "-n", "60", "-u", "nut*", "-u", "roost"];
    for (const host of t.passing() ? [] : all.hosts) t.comment(await Promise.try(() => host.run(log)).catch(String));
    await all.remove();
  });
  const { hosts } = all;
  const [h1, h2, h3] = hosts as [DebianHost, DebianHost, DebianHost];
  const built = buildPackage({ binary: BINARY, folder: base, quick: true });
  await writeFile(join(base, "shared", "button.raw"), guestDisk());
  for (const host of hosts) {
    await host.boot();
    await copyFile(built, host.path("/root/roost.deb"));
    await host.type("dpkg -i /root/roost.deb");
    await host.install("nut-client", ...(host === h1 ? ["nut-server"] : []));
  }
  await h1.type(`roost up --advertise ${h1.ip}`);
  for (const host of [h2, h3]) {
    await writeFile(host.path("/root/token"), await h1.type("roost token create"), { mode: 0o600 });
    await host.type(`roost join --advertise ${host.ip} --token-file /root/token && echo MODE=netclient >/etc/nut/nut.conf`);
  }
  await h1.until("test $(roost node list | grep -cE 'leader|voter') = 3");
  await h1.type("roost pool create shared --path /srv/shared --shared");
  await h1.until("roost image import button /srv/shared/button.raw --pool shared --wait");
  for (const [name, flags] of Object.entries(VMS))
    await h1.type(`roost vm create ${name} --image button --cpus 1 --memory 32MiB --disk 1MiB --wait ${flags}`);
  await h1.type("roost vm set dns --start-order 1 && roost vm set db --start-order 2 && roost vm stop idle --force --wait");

  // The driver compares the charge when it reads the status.
  const setUps = (status: string, charge: number): Promise<string> =>
    h1.type(`printf 'battery.charge: ${charge}\\nups.status: ${status}\\n' >/etc/nut/ups.dev`);
  const guide = readGuide("cluster-shutdown#ups");
  const [server = "", monitor = ""] = [...guide.matchAll(/```sh\n(.*?)```/gs)].map(([, block = ""]) => block.replace("10.0.0.1", h1.ip));
  await setUps("OL", 100);
  await h1.type(server.replace(/driver = .*ondelay = \d+/s, "driver = dummy-ups\nport = ups.dev"));
  for (const host of hosts) await host.type(host === h1 ? monitor.replace("secondary", "primary") : monitor);

  const listVms = async (): Promise<VmRow[]> => JSON.parse(await h1.type("roost vm list -o json")) as VmRow[];
  const waitForMonitors = (): Promise<void> => h1.until(`test $(upsc -c ups@${h1.ip} | sort -u | wc -l) = 3`);
  const powerCycle = async (): Promise<void> => {
    for (const host of hosts) await host.waitForPowerOff(POWER_OFF_MS);
    for (const host of hosts) {
      await host.boot();
      await host.type("ip link set eth0 up");
    }
    await h1.until("test $(roost vm list | grep -c running) = 3");
  };
  /** How each guest of the host has ended last, oldest first. */
  const listEnds = (host: DebianHost): Promise<string> =>
    host.type(
      "cd /var/log/libvirt/qemu && grep -H 'shutting down, reason' roost-*.log | grep -v ^roost-idle | sed -E 's/^roost-([a-z]+)[^:]*:(.*): shutting down, reason=/\\2 \\1 /' | sort | cut -d' ' -f3- | xargs",
    );
  // The dummy driver must find mains power again after the boot.
  await h1.type(
    "mkdir -p /etc/tmpfiles.d && printf '%s\\n' 'f+ /etc/nut/ups.dev 0644 - - - ups.status: OL\\nbattery.charge: 100\\n' >/etc/tmpfiles.d/ups.conf",
  );

  await waitForMonitors();
  await setUps("OB", 40);
  await powerCycle();
  t.equal(await listEnds(h1), "db shutdown dns shutdown", "with quorum, the start order is reversed");
  t.equal(await listEnds(h2), "web shutdown");
  t.equal((await listVms()).find(({ name }) => name === "idle")?.state, "stopped");

  // The switch is not on the UPS. The others last hear that the UPS is on battery, and h1 sees it run low.
  await waitForMonitors();
  await h1.until("roost cluster start --wait");
  await setUps("OB", 90);
  // The hosts share this machine's boot ID, so their journals do not tell their boots apart.
  const journal = "journalctl _SYSTEMD_INVOCATION_ID=$(systemctl show --value -p InvocationID nut-monitor)";
  for (const host of [h2, h3]) await host.until(`${journal} | grep -q 'on battery'`);
  for (const host of [h2, h3]) await host.type("ip link set eth0 down");
  await setUps("OB", 40);
  await powerCycle();
  t.equal(await listEnds(h1), "db shutdown dns shutdown db shutdown dns shutdown", "and also without quorum");
  t.match(await listEnds(h2), /^web shutdown web (?!shutdown)/, "a frozen VM is not resumed for its shutdown");
  for (const host of hosts) t.match(await host.type("journalctl -u roost | grep 'no quorum; shutting down'"), /by itself/);
  t.equal((await listVms()).find(({ name }) => name === "idle")?.state, "stopped");
});
