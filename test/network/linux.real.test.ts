/** Virtual networks on three hosts of one LAN, with real packets. */
import { chmod, mkdtemp, readdir, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { systemClock } from "../../src/base/clock.ts";
import { silentLogger } from "../../src/base/log.ts";
import { FIRST_JAIL_UID } from "../../src/base/process/jail.ts";
import type { ResolvedRule } from "../../src/model/network/firewall-policy.ts";
import { ipToMac, tapName } from "../../src/model/network/network.ts";
import type { GuestNic, LocalNetwork, NodeNetworks } from "../../src/network/fabric.ts";
import { LinuxFabric } from "../../src/network/linux.ts";
import { NetnsHosts } from "../support/real/lan-hosts.ts";

const HOSTS = ["h1", "h2", "h3"] as const;
const BRIDGE = "roost1";
const GATEWAY = "10.200.255.254";
const guest = (ip: string) => ({ ip, mac: ipToMac(ip) });
const GUESTS = { g1: guest("10.200.0.1"), g2: guest("10.200.0.2"), g3: guest("10.200.0.3") } as const;

function allowOnly(allow: ResolvedRule[]): NonNullable<GuestNic["firewall"]> {
  return { policy: { inbound: { deny: [], layers: [{ closedBy: ["f"], allow }] }, outbound: { deny: [], layers: [] } }, forwarded: [] };
}

/** @param on the guests on this host @param allow what may come to them */
function wanted(host: number, on: readonly (keyof typeof GUESTS)[], allow?: ResolvedRule[]): NodeNetworks {
  const network: LocalNetwork = {
    id: "net",
    name: "default",
    number: 1,
    subnet: "10.200.0.0/16",
    prefix: 16,
    mtu: 1_450,
    gateway: GATEWAY,
    own: `10.200.255.${253 - host}`,
    hosts: Object.entries(GUESTS).map(([name, addresses]) => ({ name, ...addresses })),
  };
  const addresses = HOSTS.map((_, i) => `10.99.0.${i + 1}`);
  return {
    networks: [network],
    nics: on.map((name) => ({ ...GUESTS[name], port: tapName(GUESTS[name].ip), number: 1, ...(allow && { firewall: allowOnly(allow) }) })),
    underlay: { own: addresses[host - 1] ?? "", others: addresses.filter((_, i) => i !== host - 1) },
  };
}

/** Everything that networks could leave on a host. */
async function whatIsOn(hosts: NetnsHosts, host: string): Promise<string> {
  const looks = [
    "ip -o link",
    "ip -o -4 address",
    "ip -4 route show table all",
    "bridge fdb",
    "nft list ruleset",
    "cat /proc/sys/net/ipv4/ip_forward",
  ];
  return (await Promise.all(looks.map((look) => hosts.output(host, look.split(" "))))).join("\n").replaceAll(/ (?:expires|used) \S+/g, "");
}

t.setTimeout(300_000);
t.test("guests on three hosts", async (t) => {
  const hosts = await NetnsHosts.create(3);
  const folder = await mkdtemp(join(tmpdir(), "roost-net-"));
  // The servers read their files as another user.
  await chmod(folder, 0o755);
  const fabrics = HOSTS.map(
    (host) => new LinuxFabric(join(folder, host), { clock: systemClock, log: silentLogger, enter: hosts.enter(host) }),
  );
  const nothing = (i: number): NodeNetworks => ({ ...wanted(i + 1, []), networks: [] });
  t.teardown(async () => {
    for (const [i, fabric] of fabrics.entries()) await fabric.apply(nothing(i), false);
    await hosts.remove();
    await rm(folder, { recursive: true });
  });
  const before = await whatIsOn(hosts, "h1");
  const where = [["g1"], ["g2"], ["g3"]] as const;
  for (const [i, fabric] of fabrics.entries()) t.same([...(await fabric.apply(wanted(i + 1, where[i] ?? []), false))], [], `h${i + 1}`);
  for (const [i, [name]] of where.entries()) await hosts.plug(name, `h${i + 1}`, BRIDGE, GUESTS[name]);
  for (const name of ["g1", "g2", "g3"]) await hosts.ip(name, `route add default via ${GATEWAY}`);

  t.test("reach each other, the gateway and the outside, and are reached from every host", async (t) => {
    for (const from of ["g1", "g3"])
      for (const to of [GUESTS.g2.ip, GATEWAY, NetnsHosts.outside]) t.ok(await hosts.canReach(from, to), `${from} → ${to}`);
    for (const host of HOSTS) t.ok(await hosts.canReach(host, GUESTS.g2.ip), `${host} → g2`);
  });

  t.test("get their addresses by DHCP, and find each other by name", async (t) => {
    const asked = await hosts.output("g1", ["busybox", "udhcpc", "-i", "eth0", "-f", "-n", "-q", "-t3", "-T1", "-s", "/bin/true"]);
    t.match(asked, /lease of 10\.200\.0\.1 obtained/);
    t.match(await hosts.output("g1", ["busybox", "nslookup", "g3.roost.internal", GATEWAY]), /10\.200\.0\.3/);
  });

  t.test("talk to a DHCP server that is not root, and sees only its own settings", async (t) => {
    const dir = join(folder, "h1", "servers", BRIDGE);
    const pid = Number.parseInt(await readFile(join(dir, "pid"), "utf8"));
    t.match(await readFile(`/proc/${pid}/status`, "utf8"), new RegExp(`^Uid:\\t${FIRST_JAIL_UID + pid}\\t`, "m"));
    t.same(await readdir(`/proc/${pid}/root${join(folder, "h1")}`), ["servers"]);
    t.equal(await readFile(join(dir, "upstream"), "utf8"), await readFile("/etc/resolv.conf", "utf8"), "and the host's resolvers");
  });

  t.test("can send only from their own addresses", async (t) => {
    await hosts.ip("g1", "address add 10.200.0.9/16 dev eth0");
    t.notOk((await hosts.output("g1", ["busybox", "ping", "-c1", "-W1", "-I", "10.200.0.9", GUESTS.g2.ip])).includes("1 packets received"));
    await hosts.ip("g1", "address delete 10.200.0.9/16 dev eth0");
    t.ok(await hosts.canReach("g1", GUESTS.g2.ip), "and go on with the right one");
  });

  t.test("are blocked until their rules are loaded", async (t) => {
    const [, , fabric] = fabrics;
    await fabric?.apply(wanted(3, []), false);
    t.notOk(await hosts.canReach("g3", GUESTS.g1.ip));
    await fabric?.apply(wanted(3, ["g3"]), false);
    t.ok(await hosts.canReach("g3", GUESTS.g1.ip));
  });

  t.test("behind a firewall receive only allowed traffic and replies", async (t) => {
    const tcp = (port: number, peers: readonly string[] | null): ResolvedRule => ({
      firewall: "f",
      direction: "inbound",
      action: "allow",
      rule: `tcp/${port}`,
      protocol: "tcp",
      ports: [port, port],
      peers,
    });
    await fabrics[0]?.apply(wanted(1, ["g1"], [tcp(80, null), tcp(81, [GUESTS.g2.ip])]), false);
    const servers = [80, 81, 82].map((port) => hosts.start("g1", ["busybox", "nc", "-ll", "-p", String(port), "-e", "/bin/echo", "hello"]));
    await hosts.waitForPorts("g1", [80, 81, 82]);
    const answers = async (from: string, port: number): Promise<boolean> =>
      (await hosts.output(from, ["busybox", "nc", "-w", "1", GUESTS.g1.ip, String(port)])).includes("hello");
    const cases = [
      ["g2", 80, true],
      ["g2", 81, true],
      ["g2", 82, false],
      ["h2", 80, true],
      ["h2", 81, false],
      // Its own node, by which roost vm ssh comes.
      ["h1", 82, true],
    ] as const;
    for (const [from, port, isOpen] of cases) t.equal(await answers(from, port), isOpen, `${from} → ${port}`);
    t.notOk(await hosts.canReach("g2", GUESTS.g1.ip), "no ping");
    t.ok(await hosts.canReach("g1", NetnsHosts.outside), "but its own is answered");
    t.match(await hosts.output("g1", ["busybox", "nslookup", "g3.roost.internal", GATEWAY]), /10\.200\.0\.3/);
    for (const server of servers) server.kill();
    await fabrics[0]?.apply(wanted(1, ["g1"]), false);
    t.ok(await hosts.canReach("g2", GUESTS.g1.ip), "open again");
  });

  t.test("keep their network when the host gets an overlapping route, but a new network is refused there", async (t) => {
    await hosts.ip("h1", "route add 10.0.0.0/8 dev eth0");
    const now = wanted(1, ["g1"]);
    const second = {
      ...wanted(1, []).networks[0]!,
      id: "second",
      number: 2,
      subnet: "10.50.0.0/16",
      gateway: "10.50.255.254",
      own: "10.50.255.253",
    };
    const problems = await fabrics[0]?.apply({ ...now, networks: [...now.networks, second] }, true);
    t.same([...(problems ?? [])], [["second", "10.50.0.0/16 overlaps the route to 10.0.0.0/8 via eth0 on this node"]]);
    t.ok(await hosts.canReach("g1", GUESTS.g2.ip));
    await hosts.ip("h1", "route delete 10.0.0.0/8 dev eth0");
  });

  t.test("reach each other on a host whose firewall drops all forwarded traffic, as Docker's does", async (t) => {
    const iptables = (rule: string): Promise<string> => hosts.output("h1", ["iptables", "-w", ...rule.split(" ")]);
    await iptables("-N DOCKER-USER");
    await iptables("-A FORWARD -j DOCKER-USER");
    await iptables("-P FORWARD DROP");
    t.notOk(await hosts.canReach("g1", NetnsHosts.outside));
    await fabrics[0]?.apply(wanted(1, ["g1"]), true);
    for (const to of [NetnsHosts.outside, GUESTS.g2.ip]) t.ok(await hosts.canReach("g1", to), `g1 → ${to}`);
    t.equal((await iptables("-S DOCKER-USER")).match(/ACCEPT/g)?.length, 2);
    await iptables("-P FORWARD ACCEPT");
    await iptables("-D FORWARD -j DOCKER-USER");
  });

  t.test("migrate to another host and are reached at once", async (t) => {
    await fabrics[0]?.apply(wanted(1, ["g1", "g3"]), false);
    await hosts.move("h3", "h1", BRIDGE, GUESTS.g3);
    for (const to of [GATEWAY, NetnsHosts.outside, GUESTS.g2.ip]) t.ok(await hosts.canReach("g3", to), `g3 → ${to}`);
    t.ok(await hosts.canReach("g2", GUESTS.g3.ip), "g2 → g3");
  });

  t.test("are reached at once after they boot on another host, even by peers that knew the old one", async (t) => {
    // g2 and its host know that g1 is on h1.
    t.ok(await hosts.canReach("g2", GUESTS.g1.ip));
    await fabrics[2]?.apply(wanted(3, ["g1"]), false);
    await hosts.move("h1", "h3", BRIDGE, GUESTS.g1);
    // A guest that boots knows nobody, and asks for the gateway first.
    await hosts.ip("g1", "neigh flush all");
    t.ok(await hosts.canReach("g1", GATEWAY));
    t.ok(await hosts.canReach("g2", GUESTS.g1.ip));
  });

  t.test("a deleted network leaves nothing behind", async (t) => {
    await hosts.ip("h1", `link delete ${tapName(GUESTS.g3.ip)}`);
    await fabrics[0]?.apply(nothing(0), false);
    t.equal(await hosts.output("h1", ["iptables", "-w", "-S", "DOCKER-USER"]), "-N DOCKER-USER\n");
    await hosts.output("h1", ["nft", "delete", "table", "ip", "filter"]);
    t.equal(await whatIsOn(hosts, "h1"), before);
  });
});
