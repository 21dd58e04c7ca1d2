/** A host between an office LAN and a storage network, with real packets. */
import { chmod, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t, { type Test } from "tap";
import { systemClock } from "../../src/base/clock.ts";
import { silentLogger } from "../../src/base/log.ts";
import type { NodeNetworks } from "../../src/network/fabric.ts";
import { LinuxFabric } from "../../src/network/linux.ts";
import { NetnsHosts } from "../support/real/lan-hosts.ts";
import { tapName } from "../../src/model/network/network.ts";

const NAS = "10.98.0.5";
const NOTHING: NodeNetworks = { networks: [], nics: [], underlay: { own: "10.99.0.1", others: [] } };
const SUBNET = { subnet: "10.200.0.0/16", prefix: 16, gateway: "10.200.255.254", own: "10.200.255.253" };
const WANTED: NodeNetworks = { ...NOTHING, networks: [{ id: "net", name: "default", number: 1, mtu: 1_450, hosts: [], ...SUBNET }] };

/** h1 is the node, and h2 a machine in the office that uses it as a router. */
async function setUp(t: Test, forwarding: 0 | 1) {
  const hosts = await NetnsHosts.create(2);
  const dir = await mkdtemp(join(tmpdir(), "roost-net-"));
  await chmod(dir, 0o755);
  const fabric = new LinuxFabric(dir, { clock: systemClock, log: silentLogger, enter: hosts.enter("h1") });
  t.teardown(async () => {
    await fabric.apply(NOTHING, false);
    await hosts.remove();
    await rm(dir, { recursive: true });
  });
  await hosts.output("h1", ["sh", "-c", `echo ${forwarding} > /proc/sys/net/ipv4/ip_forward`]);
  for (const words of ["link add name san type bridge", "link set san up", "address add 10.98.0.1/16 dev san"]) await hosts.ip("h1", words);
  await hosts.plug("nas", "h1", "san", { ip: NAS, mac: "02:00:00:00:00:05" });
  // With the name of a guest's port, it would be filtered as one.
  for (const words of ["down", "name nas0", "up"]) await hosts.ip("h1", `link set ${words === "up" ? "nas0" : tapName(NAS)} ${words}`);
  await hosts.ip("nas", "route add default via 10.98.0.1");
  await hosts.ip("h2", "route add 10.98.0.0/16 via 10.99.0.1");
  return { hosts, fabric };
}

t.test("a host does not become a router because roost has turned forwarding on", async (t) => {
  const { hosts, fabric } = await setUp(t, 0);
  t.same([...(await fabric.apply(WANTED, false))], []);
  t.notOk(await hosts.canReach("h2", NAS));
  t.notOk(await hosts.canReach("nas", "10.99.0.2"));
  t.ok(await hosts.canReach("h1", NAS), "its own traffic is not affected");
  await fabric.apply({ ...WANTED, allowsTransit: true }, false);
  t.ok(await hosts.canReach("h2", NAS), "an upgraded cluster routes as before");
  await fabric.apply(WANTED, false);

  const nat =
    "add table ip docker; add chain ip docker out { type nat hook postrouting priority 100; }; add rule ip docker out iifname san masquerade";
  await hosts.output("h1", ["nft", nat]);
  t.ok(await hosts.canReach("nas", "10.99.0.2"), "what another program translates gets through");
  t.notOk(await hosts.canReach("h2", NAS));
  await fabric.apply(NOTHING, false);
  t.notOk(await hosts.canReach("h2", NAS), "nor when forwarding stays on for that program");
});

t.test("a host that was a router stays one", async (t) => {
  const { hosts, fabric } = await setUp(t, 1);
  await fabric.apply(WANTED, false);
  t.ok(await hosts.canReach("h2", NAS));
});
