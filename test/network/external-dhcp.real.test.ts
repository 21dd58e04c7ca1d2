/** VMs on a LAN that has its own DHCP server, with real packets. */
import t from "tap";
import { LeaseObserver } from "../../src/agent/network/lease-observer.ts";
import { systemClock } from "../../src/base/clock.ts";
import { NO_RANGE } from "../../src/model/network/network.ts";
import { listVmAddresses } from "../../src/model/network/vm-addresses.ts";
import { NetnsHosts } from "../support/real/lan-hosts.ts";
import { arrives, sendFrom } from "./probe.ts";
import { INNER, Site } from "./site.ts";
import { createFirewall, createNetwork } from "../support/cluster/commands.ts";

const ROUTER = NetnsHosts.outside;

t.setTimeout(600_000);
t.test("a LAN with its own DHCP server", async (t) => {
  const site = await Site.make(t, { isPlain: true });
  const { hosts, log } = site;
  for (const i of [1, 2])
    await site.sh(
      `h${i}`,
      `ip link add name br0 up type bridge; ip address flush dev eth0; ip link set eth0 master br0; ip address add 10.99.0.${i}/24 dev br0`,
    );
  log.ok(createNetwork({ id: "office", name: "office", ...NO_RANGE, mtu: 1_500, lan: { bridge: "br0" } }));
  log.ok(createNetwork(INNER));
  log.ok(createFirewall({ name: "db", vms: ["db"], allow: ["tcp/5432@role=web"] }));
  for (const [name, i] of [
    ["web", 1],
    ["db", 2],
  ] as const) {
    const nics = [{ network: "office", bridge: "", mac: "", model: "virtio" as const }];
    log.running(name, `n${i}`, { nics, labels: { role: name } });
  }
  t.same(await site.apply(), []);
  const web = log.vm("web").definition.nics[0]!;
  const db = log.vm("db").definition.nics[0]!;
  await hosts.plug("web", "h1", web.bridge, web);
  await hosts.plug("db", "h2", db.bridge, db);
  const leases = [`--dhcp-host=${web.mac},10.99.0.51`, `--dhcp-host=${db.mac},10.99.0.52`, "--dhcp-ignore-clid"];
  await site.dnsmasq(t, "lan", ["--dhcp-range=10.99.0.50,10.99.0.60", "--no-ping", "--dhcp-authoritative", ...leases]);
  const observe = (i: number): Promise<void> =>
    new LeaseObserver({
      nodeId: `n${i}`,
      view: () => log.state,
      fabric: site.fabrics[i - 1]!,
      propose: (command) => Promise.resolve(log.ok(command, { origin: `n${i}` })),
      clock: systemClock,
    }).reconcile();

  t.test("VMs get their addresses from the LAN, also behind a firewall", async (t) => {
    t.match(await site.dhcp("web"), `10.99.0.51/24 via ${ROUTER}`);
    t.match(await site.dhcp("db"), `10.99.0.52/24 via ${ROUTER}`);
    await hosts.ip("web", "address add 10.99.0.51/24 dev eth0");
    await hosts.ip("db", "address add 10.99.0.52/24 dev eth0");
    await site.reach("web", ROUTER);
  });

  t.test("the nodes report the leases, even after their rules were replaced, and firewalls use them", async (t) => {
    log.ok(createFirewall({ name: "web", vms: ["web"], allow: ["icmp"] }));
    await site.apply();
    for (const i of [1, 2]) await observe(i);
    t.same(listVmAddresses(log.vm("web")), ["10.99.0.51"]);
    t.same(listVmAddresses(log.vm("db")), ["10.99.0.52"]);
    t.same(await site.fabrics[0]!.listObservedLeases(), [], "a reported lease is not reported again");
    t.same(await site.apply(), []);
    await site.serve(t, "db", 5_432);
    t.equal(await site.ask("web", "10.99.0.52", 5_432), "db");
    t.equal(await site.ask("h2", "10.99.0.52", 5_432), "db", "its own node passes the firewall, as for `roost vm ssh`");
    t.notOk(await arrives(site, { at: "db", match: "udp dport 9" }, () => site.sh("lan", sendFrom(ROUTER, "10.99.0.52"))));
  });

  const reachesLan = (match: string, script: string): Promise<boolean> =>
    arrives(site, { at: "lan", device: "u1", match }, () => site.sh("web", script));

  t.test("a VM may use any address of the LAN, but none that roost manages", async (t) => {
    for (const [source, isAllowed] of [
      ["10.99.0.70", true],
      ["10.200.0.1", false],
    ] as const)
      t.equal(await reachesLan(`ip saddr ${source}`, sendFrom(source, ROUTER)), isAllowed, source);
  });

  t.test("it cannot be a DHCP server, ask for another client's lease, or forge a MAC address", async (t) => {
    const send = (port: number): string => `bash -c 'printf %300s > /dev/udp/${ROUTER}/${port}'`;
    t.ok(await reachesLan("udp dport 69", send(69)));
    t.notOk(await reachesLan("udp dport { 67, 68 }", `${send(67)}; ${send(68)}`));
    const forged = "52:54:00:00:00:77";
    t.notOk(await reachesLan(`ether saddr ${forged}`, `ip link set eth0 address ${forged}; ${sendFrom("10.99.0.51", ROUTER)}`));
  });

  t.test("nothing is left", async (t) => {
    await site.clear();
    t.notMatch(await site.sh("h1", "ip -o link; nft list tables"), "roost");
  });
});
