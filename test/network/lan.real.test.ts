/** VMs on the LAN of the hosts' bridge br0, with real packets. VLANs are in vlan.emulated.test.ts. */
import t from "tap";
import { NetnsHosts } from "../support/real/lan-hosts.ts";
import { INNER, Site } from "./site.ts";
import { createFirewall, createNetwork, deleteResource } from "../support/cluster/commands.ts";

const ROUTER = NetnsHosts.outside;
const OFFICE = { id: "office", name: "office", base: "10.99.0.99", size: 20, prefix: 24, mtu: 1_500, gateway: ROUTER, dns: ["10.99.0.53"] };

t.setTimeout(600_000);
t.test("a network on the hosts' bridge", async (t) => {
  const site = await Site.make(t);
  const { hosts, log } = site;
  log.ok(createNetwork({ ...OFFICE, lan: { bridge: "br0" } }));
  log.ok(createNetwork(INNER));
  await hosts.ip("h2", "link add name br0 type veth peer name other");
  t.match(await site.apply(), [/^h1 office: bridge br0 does not exist on this node; create it/, /^h2 office: br0 is not a bridge/]);
  await hosts.ip("h2", "link delete br0");
  for (const i of [1, 2]) {
    // A bridge would take a lower MAC address or MTU from a new port.
    const steps = [
      `link set eth0 address fe:fe:00:00:00:0${i} mtu 9000`,
      "link add name br0 type bridge",
      "address flush dev eth0",
      "link set eth0 master br0",
      `address add 10.99.0.${i}/24 dev br0`,
      "link set br0 up",
    ];
    for (const step of steps) await hosts.ip(`h${i}`, step);
  }
  const owners = (): Promise<string> =>
    site.sh("h1", "cd /sys/class/net; for d in eth0 br0; do cat $d/address $d/mtu $d/flags; ip -o -4 address show $d; done");
  const before = await owners();
  t.same(await site.apply(), []);
  t.equal(await owners(), before, "the host's own interfaces are as they were");
  const a = await site.guest("a", 1, { network: "office" });
  const b = await site.guest("b", 2, { network: "office" });
  await site.guest("inside", 1, { network: "inner" });
  await hosts.ip("inside", "route add default via 10.200.255.254");
  await hosts.plug("desk", "lan", "br0", { ip: "10.99.0.77", mac: "52:54:00:00:00:77" });

  t.test("VMs reach the LAN and each other, and are reached", async (t) => {
    for (const to of [b, ROUTER, "10.99.0.1"]) await site.reach("a", to);
    await site.serve(t, "a", 80);
    for (const from of ["desk", "h1", "h2", "inside"]) t.equal(await site.ask(from, a, 80), "a", from);
    t.match(await site.sh("a", "ip neigh show 10.99.0.1"), "fe:fe:00:00:00:01", "only br0 answers for the node");
  });

  t.test("a firewall keeps out all but the VM's own node", async (t) => {
    await site.serve(t, "b", 22);
    log.ok(createFirewall({ name: "shut", vms: ["b"], allow: [] }));
    await site.apply();
    t.equal(await site.ask("h2", b, 22), "b");
    t.notOk(await hosts.canReach("h1", b));
    t.notOk(await hosts.canReach("desk", b));
    log.ok(deleteResource("firewall", "shut"));
    await site.apply();
  });

  t.test("each DHCP server has its own clients", async (t) => {
    await site.dnsmasq(t, "lan", ["--dhcp-range=10.99.0.50,10.99.0.50", "--no-ping", "--dhcp-authoritative"]);
    await site.sh(
      "lan",
      "nft 'add table ip seen; add chain ip seen c { type filter hook input priority 0; }; add rule ip seen c udp dport { 67, 68 } counter'",
    );
    t.equal(await site.dhcp("a"), `${a}/24 via ${ROUTER} dns 10.99.0.53`);
    t.match(await site.sh("lan", "nft list table ip seen"), "packets 0 ", "the LAN has heard neither question nor answer");
    t.match(await site.dhcp("desk"), /^10\.99\.0\.50\//);
  });

  t.test("a VM is no DHCP server of the LAN", async (t) => {
    await site.dnsmasq(t, "a", ["--dhcp-range=10.99.0.60,10.99.0.60", "--no-ping"]);
    t.equal(await site.dhcp("desk", 1), "");
  });

  t.test("nor is roost, even if somebody takes its rules away", async (t) => {
    await site.sh("h1", "nft flush ruleset");
    t.equal(await site.dhcp("desk", 1), "");
    await site.apply();
  });

  t.test("a VM cannot take another address of the LAN", async (t) => {
    await hosts.ip("a", "address add 10.99.0.9/24 dev eth0");
    t.match(await site.sh("a", `busybox ping -c1 -W1 -I 10.99.0.9 ${ROUTER}`), "0 packets received");
    await hosts.ip("a", "address delete 10.99.0.9/24 dev eth0");
  });

  t.test("Docker's rules cut no VM off", async (t) => {
    await site.sh("h1", "iptables -w -N DOCKER-USER; iptables -w -A FORWARD -j DOCKER-USER; iptables -w -P FORWARD DROP");
    t.same(await site.apply(), []);
    await site.reach("a", ROUTER);
  });

  t.test("nothing is left", async (t) => {
    await site.clear();
    // The host has a bridge of its own, so forwarding stays on, and with it the table that confines it.
    t.notMatch(await site.sh("h1", "ip -o link; iptables -w -S; nft list tables"), /roost(?!_no_transit)/);
    t.equal(await owners(), before);
  });
});
