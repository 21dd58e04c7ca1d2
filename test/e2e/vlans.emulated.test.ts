/**
 * Two emulated hosts with the bond and the VLAN-aware bridge of docs/how-to/vlans.md. Their NICs are cabled to each other, so each is the
 * other's LACP partner. test/network/vlan.emulated.test.ts sends the guests' traffic.
 */
// @area network
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { run } from "../../scripts/lab/run.ts";
import { waitFor } from "../../scripts/lab/wait.ts";
import type { Machine } from "../../scripts/machine/machine.ts";
import { findFreePorts } from "../support/free-ports.ts";
import { NO_APPARMOR, say, STEP_MS } from "../support/real/block-lab.ts";
import { bootDebianDisk } from "../support/real/debian-machine.ts";
import { buildKvmDisk, CMDLINE, SLOW_HOST_SETTINGS, SLOW_RAFT } from "../support/real/kvm-hosts.ts";
import { readGuide } from "../support/guide.ts";

const ROOT = { release: "13", kernel: "linux-image-amd64", packages: ["ifupdown", "ifenslave", "bridge-utils"] } as const;
const OPTIONS = `${SLOW_RAFT} --acceleration emulation --guardian none`;

async function must(host: Machine, line: string): Promise<string> {
  const output = await host.must(line);
  say(`$ ${line}`);
  return output;
}

t.setTimeout(3_600_000);
t.test("a bond carries management and a router's VLANs", async (t) => {
  const work = await mkdtemp(join(tmpdir(), "roost-vlans-"));
  t.teardown(() => rm(work, { recursive: true }));
  const guide = readGuide("vlans");
  const interfaces = /```text\n(auto bond0.*?)```/s.exec(guide)![1]!.replace("eno1 eno2", "eth0 eth1");
  const disk = await buildKvmDisk(work, say, { ...NO_APPARMOR, "root/interfaces": interfaces }, ROOT);
  const cables = [await findFreePorts(), await findFreePorts()];
  const boot = async (index: number): Promise<Machine> => {
    const name = `h${index}`;
    const diskPath = join(work, `${name}.qcow2`);
    await run(["qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", disk.diskPath, diskPath]);
    const nics = cables.flatMap((port, i) => [
      "-netdev",
      `socket,id=n${i},localaddr=127.0.0.${index}:${port},udp=127.0.0.${3 - index}:${port}`,
      // LACP aggregates only links whose speed is known.
      "-device",
      `virtio-net-pci,netdev=n${i},mac=52:54:00:00:0${index}:0${i},speed=1000,duplex=full`,
    ]);
    // With one CPU, the agent's own helper programs time out.
    const hardware = [...nics, "-smp", "2", "-uuid", `00000000-0000-4000-8000-00000000000${index}`];
    const host = await bootDebianDisk({ ...disk, name, diskPath, hardware, cmdline: CMDLINE });
    t.teardown(() => host.reset());
    await must(
      host,
      `echo 127.0.0.1 localhost ${name} >/etc/hosts && sed 's,\\.1/24,.${index}/24,' /root/interfaces >>/etc/network/interfaces && ifup -a`,
    );
    return host;
  };
  const [h1, h2] = await Promise.all([boot(1), boot(2)]);
  const type = async (host: Machine, line: string): Promise<string> => {
    const output = await host.run(line);
    say(`$ ${line}\n${output}`);
    return output;
  };
  const until = (host: Machine, line: string, pattern: RegExp): Promise<string> =>
    waitFor(`${line}: ${pattern.source}`, async () => pattern.exec(await type(host, line))?.input, STEP_MS, { everyMs: 3_000 });
  // The VLANs of all the VM's ports, in one line.
  const showVlans =
    "ls /sys/class/net/br0/brif | grep ^rv | xargs -rn1 bridge -c=never -com vlan show dev | grep -v ^port | sed 's/^rv[^ ]*//' | xargs";

  await must(h1, `roost up --advertise 10.0.0.1 ${OPTIONS}`);
  // Nothing here needs it, and configuring it takes an emulated host minutes.
  await until(h1, "roost --timeout 10m network delete default --yes && echo deleted", /deleted$/);
  for (const [key, value] of Object.entries(SLOW_HOST_SETTINGS)) await must(h1, `roost --timeout 10m settings set ${key} ${value}`);
  // This, and the VM below, are refused while the node's pool is slow to respond.
  await until(h1, "roost --timeout 10m image import tiny /tiny.raw --wait && echo imported", /imported$/);
  const token = await must(h1, "roost --timeout 10m token create 2>/dev/null");
  await must(h2, `(umask 077; echo ${token} >/root/token) && roost join --token-file /root/token --advertise 10.0.0.2 ${OPTIONS}`);
  await must(h1, "roost --timeout 10m network create servers --bridge br0 --vlan 20");

  const create = "roost vm create router --image tiny --cpus 1 --memory 32MiB --disk 1MiB --node h1 --wait --timeout 10m";
  await until(h1, `${create} --network bridge=br0,vlan=20,trunks=30`, /router: running/);
  t.equal(await type(h1, showVlans), "20 PVID Egress Untagged 30", "a start");
  await type(h1, "roost --timeout 10m vm set router --set-nic trunks=30-31");
  await until(h1, showVlans, /^20 PVID Egress Untagged 30-31$/);
  t.match(await type(h1, "roost --timeout 10m vm set router --add-nic bridge=br0,trunks=40"), /done/);
  const both = /^(?:40 20 PVID Egress Untagged 30-31|20 PVID Egress Untagged 30-31 40)$/;
  t.match(await type(h1, showVlans), both, "a hot plug");
  await type(h1, "roost vm migrate router --node h2 --yes --wait --timeout 10m");
  t.match(await type(h2, showVlans), both, "a live migration");

  await must(
    h2,
    "systemctl stop roost && for port in $(ls /sys/class/net | grep ^rv); do ip link set $port nomaster; done && systemctl start roost",
  );
  t.ok(await until(h2, showVlans, both), "a new agent reconnects the NICs");
  await until(h1, "roost node list", /h2 +ready/);

  // It stands in for a switch port without VLAN 31.
  await must(
    h2,
    "nft 'add table netdev switch; add chain netdev switch port { type filter hook ingress device bond0 priority 0; }; add rule netdev switch port vlan id 31 drop'",
  );
  await must(h1, "roost --timeout 10m cluster test --no-wait");
  const results = await until(h1, "roost --timeout 10m cluster test --last", /vlans[^]*vlans/);
  // The canaries are not under test, and may have ended already.
  await type(h1, "roost --timeout 10m cluster test --cancel");
  t.match(results, "the switch does not carry VLAN 31 from bond0 (eth0, eth1) of h2 to h1");
  t.notMatch(results, /VLANs? [24]0/);

  t.notMatch(await type(h1, "roost doctor"), /bond0/, "the guide's bond has no findings");
  await must(h2, "ip link set eth1 down");
  await must(h1, "ip link set bond0 down && ip link set bond0 type bond lacp_rate slow && ip link set bond0 up");
  t.ok(await until(h1, "roost doctor", /^(?=[^]*there is no link on eth1)(?=[^]*slow LACP rate)/));
});
