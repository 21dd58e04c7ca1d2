/** What guests may reach through NAT, and what is left of that after `nft flush ruleset`. Guests are network namespaces. */
import t from "tap";
import { waitFor } from "../../scripts/lab/wait.ts";
import { NetnsHosts } from "../support/real/lan-hosts.ts";
import { INNER, Site } from "./site.ts";
import { createFirewall, createNetwork } from "../support/cluster/commands.ts";
import { arrives } from "./probe.ts";

const GATEWAY = "10.200.255.254";
const OUTSIDE = NetnsHosts.outside;
const NAS = "10.99.0.20";
const BMC = "10.99.0.30";
const METADATA_SERVICE = "169.254.169.254";
const SECOND_ADDRESS = "10.99.0.42";

t.setTimeout(300_000);
t.test("guest isolation", async (t) => {
  const site = await Site.make(t);
  const { hosts, log } = site;
  for (const address of [NAS, BMC]) await hosts.ip("lan", `address add ${address}/24 dev br0`);
  await hosts.ip("h2", `address add ${SECOND_ADDRESS}/24 dev eth0`);
  const mount = { type: "nfs4", source: "nas.example.org:/vms", at: "/vms", options: `rw,addr=${NAS}` };
  Object.assign(log.state.nodes.get("n2")!.info!, {
    addresses: [SECOND_ADDRESS],
    pools: [{ poolId: "nfs", available: true, problem: "", totalBytes: 1, freeBytes: 1, mount }],
  });
  const device = { name: "bmc", level: 1, agent: "fence_ipmilan", options: { ip: BMC }, secrets: {}, timeoutMs: 30_000 };
  log.ok({ type: "fencing.set", nodeId: "n2", device });
  log.ok(createNetwork(INNER));
  const a = await site.guest("a", 1, { network: "inner" });
  const b = await site.guest("b", 1, { network: "inner" });
  await hosts.ip("a", `route add default via ${GATEWAY}`);
  for (const name of ["h1", "h2", "lan", "b"]) await site.serve(t, name, 7_711);
  const set = async (key: string, value: string): Promise<void> => {
    log.ok({ type: "setting.set", key, value });
    t.same(await site.apply(), []);
  };

  t.test("nodes, pool servers and power devices refuse guests", async (t) => {
    const ownAddresses = await Promise.all(
      ["h1", "h2"].map((host) => site.sh(host, "ip -4 -o address show roost1-ip | grep -Eo '10[.0-9]+'")),
    );
    for (const to of [GATEWAY, "10.99.0.1", "10.99.0.2", SECOND_ADDRESS, ...ownAddresses, NAS, BMC])
      t.match(await site.ask("a", to, 7_711), "refused", to);
    t.equal(await site.ask("a", OUTSIDE, 7_711), "lan");
    t.equal(await site.ask("h2", b, 7_711), "b", "nodes still reach guests");
  });

  t.test("so does the metadata service of a node that is a cloud instance, which has the node's credentials", async (t) => {
    await hosts.ip("lan", `address add ${METADATA_SERVICE}/32 dev br0`);
    await hosts.ip("h1", `route add ${METADATA_SERVICE} dev eth0`);
    t.equal(await site.ask("h1", METADATA_SERVICE, 7_711), "lan");
    await set("network.allowToNodes", "tcp");
    t.match(await site.ask("a", METADATA_SERVICE, 7_711), "refused");
    await set("network.allowToNodes", "");
  });

  t.test("a port that another program forwards, as Docker does, is no way around it", async (t) => {
    const chain = `chain c { type nat hook prerouting priority -100; fib daddr type local tcp dport 9000 dnat to ${OUTSIDE}:7711; }`;
    t.equal(await site.sh("h1", `nft 'table ip other { ${chain}; }'`), "");
    t.notOk(
      await arrives(site, { at: "lan", device: "br0", match: "tcp dport 7711" }, () => site.sh("a", `busybox nc -w 1 ${GATEWAY} 9000`)),
    );
  });

  t.test("IPv6 link-local is no way around it", async (t) => {
    await site.sh("h1", "echo 0 > /proc/sys/net/ipv6/conf/roost1/disable_ipv6; ip address add fe80::1/64 dev roost1 nodad");
    await hosts.ip("a", "address add fe80::2/64 dev eth0 nodad");
    t.match(await site.sh("a", "busybox ping -6 -c1 -W1 fe80::1%eth0"), "0 packets received");
  });

  t.test("nor is a MAC address that bridges hand straight to the host", async (t) => {
    const countUnanswered = (): Promise<string> => site.sh("h1", "awk '/^Udp: [0-9]/ { print $3 }' /proc/net/snmp");
    const before = await countUnanswered();
    await hosts.ip("b", "route add 10.99.0.1 dev eth0");
    await hosts.ip("b", "neigh replace 10.99.0.1 dev eth0 lladdr 01:80:c2:00:00:0e");
    await site.sh("b", "bash -c 'echo hello > /dev/udp/10.99.0.1/9'");
    await site.reach("b", GATEWAY);
    t.equal(await countUnanswered(), before);
  });

  t.test("an operator allows a port for one source", async (t) => {
    await set("network.allowToNodes", `tcp/7711@${b}`);
    t.match(await site.ask("a", "10.99.0.2", 7_711), "refused");
    await set("network.allowToNodes", `tcp/7711@${a}`);
    t.same([await site.ask("a", GATEWAY, 7_711), await site.ask("a", "10.99.0.2", 7_711)], ["h1", "h2"]);
    t.match(await site.ask("a", NAS, 7_711), "refused");
    await set("network.allowToPoolServers", "tcp");
    t.equal(await site.ask("a", NAS, 7_711), "lan");
    await set("network.allowToNodes", "");
  });

  t.test("NAT never uses a privileged source port", async (t) => {
    const perl = (script: string): string[] => ["perl", "-MIO::Socket::INET", "-e", script];
    const server = hosts.start("lan", perl("$c = IO::Socket::INET->new(LocalPort => 2049, Listen => 1)->accept; print $c $c->peerport"));
    t.teardown(() => void server.kill("SIGKILL"));
    await hosts.waitForPorts("lan", [2_049]);
    const seen = await hosts.output("a", perl(`print readline IO::Socket::INET->new(PeerAddr => "${OUTSIDE}:2049", LocalPort => 700)`));
    t.ok(Number(seen) >= 1_024, `the server sees port ${seen}`);
  });

  t.test("a firewall passes replies to UDP sent from a low port, and nothing else to that port", async (t) => {
    log.ok(createFirewall({ name: "shut", vms: ["a"], allow: [] }));
    await site.apply();
    const udp = (script: string): string[] => [
      "perl",
      "-MIO::Socket::INET",
      "-e",
      `sub udp { IO::Socket::INET->new(Proto => "udp", @_) } ${script}`,
    ];
    const server = hosts.start(
      "b",
      udp(`$s = udp(LocalPort => 123); while ($to = $s->recv($x, 9)) { udp()->send("other", 0, $to); $s->send("reply", 0, $to) }`),
    );
    t.teardown(() => void server.kill("SIGKILL"));
    await waitFor("the UDP server", async () => (await site.sh("b", "ss -Huln")).includes(":123"), 10_000);
    const client = udp(
      `alarm 5; $s = udp(LocalPort => 123); $s->send("hi", 0, pack_sockaddr_in(123, inet_aton("${b}"))); $s->recv($x, 9); print $x`,
    );
    t.equal(await hosts.output("a", client), "reply");
  });

  t.test("DHCP offers a gateway on a VM's first NIC only", async (t) => {
    const nic = { network: "inner", bridge: "", mac: "", model: "virtio" } as const;
    log.running("two", "n2", { nics: [nic, nic] });
    await site.apply();
    for (const [i, { ip = "", mac, bridge }] of log.vm("two").definition.nics.entries()) {
      await hosts.plug(`nic${i}`, "h2", bridge, { ip, mac });
      t.equal(await site.dhcp(`nic${i}`), `${ip}/16 via ${i === 0 ? GATEWAY : ""} dns ${GATEWAY}`);
    }
  });

  t.test("NICs fail closed after a flush, until the rules are back", async (t) => {
    await site.sh("h1", "nft flush ruleset");
    const countReceived = (): Promise<string> => site.sh("a", "nstat -asz IcmpInEchos | grep Echos");
    const before = await countReceived();
    const reached = await Promise.all([hosts.canReach("a", GATEWAY), hosts.canReach("b", a), hosts.canReach("h2", a)]);
    t.same(reached, [false, false, false]);
    t.equal(await countReceived(), before, "no ping reaches the guest");
    t.same(await site.apply(), []);
    await site.reach("a", OUTSIDE);
  });
});
