/** A VPN with real WireGuard, from the cluster's state to real packets. The laptop is a namespace on the hosts' LAN. */
import { existsSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { waitFor } from "../../scripts/lab/wait.ts";
import { VpnService } from "../../src/agent/edge/vpn.ts";
import { systemClock } from "../../src/base/clock.ts";
import { killStaleProcess } from "../../src/base/process/pid.ts";
import { tapName } from "../../src/model/network/network.ts";
import { formatPeerConfig, KEY_PLACEHOLDER, type Vpn, type VpnPeer } from "../../src/model/edge/vpn.ts";
import { isInstalled } from "../../src/network/programs.ts";
import { generateKeys, WIREGUARD } from "../../src/network/wireguard.ts";
import { NetnsHosts } from "../support/real/lan-hosts.ts";
import { startEdge } from "./edge.ts";
import { makeBridgedSite } from "./nat.ts";
import { INNER } from "./site.ts";
import { createNetwork, createVdc } from "../support/cluster/commands.ts";

const GATEWAY = "10.200.255.254";
const TUNNEL = "10.255.0.1";
const VPN: Vpn = {
  id: "office",
  name: "office",
  vdc: "default",
  networkId: "office",
  port: 51_820,
  endpoint: "",
  innerNetworkId: "inner",
  subnet: "10.255.0.0/24",
  ...generateKeys(),
};

t.setTimeout(600_000);
t.test("a VPN", { skip: !isInstalled("wg") && "wireguard-tools is not installed" }, async (t) => {
  const site = await makeBridgedSite(t);
  const { hosts, log } = site;
  log.ok(createNetwork({ ...INNER, id: "back", name: "back", base: "10.201.0.0" }));
  log.ok(createVdc("other"));
  const web = await site.guest("web", 2, { network: "inner" });
  const db = await site.guest("db", 1, { network: "back" });
  await hosts.ip("db", "route add default via 10.201.255.254");
  log.running("theirs", "n1", { vdc: "other", nics: [{ network: "inner", bridge: "", mac: "", model: "virtio" }] });
  const { ip: theirs = "", mac, bridge } = log.vm("theirs").definition.nics[0]!;
  await hosts.plug("theirs", "h1", bridge, { ip: theirs, mac });

  const { publicKey, privateKey } = generateKeys();
  const peer: VpnPeer = {
    id: "p",
    name: "laptop",
    vdc: "default",
    vpnId: "office",
    publicKey,
    ip: "10.255.0.2",
    subnets: ["192.168.10.0/24"],
  };
  log.ok({ type: "resource.create", kind: "vpn", spec: VPN });
  log.ok({ type: "resource.create", kind: "vpn-peer", spec: peer });
  const start = (host: number) => startEdge(t, site, { id: "office", host }, (context) => new VpnService(context));
  let edge = await start(1);
  t.same(await edge.service.readStatus(), { problem: "", members: {} });

  // Every laptop's interface needs its own name, because wireguard-go's sockets are shared between namespaces.
  const device = `lt${process.pid}`;
  const path = join(site.folder, `${device}.conf`);
  await writeFile(path, formatPeerConfig(log.state, VPN, peer).replace(KEY_PLACEHOLDER, privateKey), { mode: 0o600 });
  await hosts.plug("laptop", "lan", "br0", { ip: "10.99.0.78", mac: "52:54:00:00:00:78" });
  t.teardown(async () => void (await hosts.output("laptop", ["ip", "link", "delete", device])));
  await site.sh("laptop", `wg-quick up ${path}`);

  await t.test("the printed configuration reaches the vdc's VMs and names", async (t) => {
    for (const ip of [web, db]) await site.reach("laptop", ip);
    await hosts.ip("laptop", "address add 192.168.10.5/32 dev lo");
    t.match(await site.sh("laptop", `busybox ping -c1 -W8 -s 1392 -I 192.168.10.5 ${web}`), "1 packets received", "from the site's subnet");
    const lookUp = async () => (await site.sh("laptop", `busybox nslookup -type=a web.roost.internal ${TUNNEL}`)).includes(web);
    await waitFor("the VM's name to resolve", lookUp, 30_000);
    t.same((await edge.service.readStatus()).members, { laptop: "connected" });
  });

  await t.test("a peer that routes everything into the tunnel reaches nothing more", async (t) => {
    const targets = [theirs, GATEWAY, "10.200.255.253", "10.99.0.1", NetnsHosts.outside];
    const routes = targets.map((ip) => `ip route replace ${ip} dev ${device}`).join("; ");
    t.equal(await site.sh("laptop", `wg set ${device} peer ${VPN.publicKey} allowed-ips 0.0.0.0/0; ${routes}`), "");
    await site.reach("web", theirs);
    const reached = await Promise.all(targets.map(async (ip) => ((await hosts.canReach("laptop", ip)) ? [ip] : [])));
    t.same(reached.flat(), []);
    await hosts.ip("lan", `route add 10.200.0.0/16 via ${log.state.edges.get("office")!.ports[0]!.ip}`);
    t.notOk(await hosts.canReach("lan", web), "the LAN cannot use it as a router");
  });

  await t.test("it comes back after a crash, and on another node with the same key", async (t) => {
    const waitForExit = async (): Promise<void> => {
      await waitFor("wireguard-go to exit", () => !existsSync("/run/wireguard/wg0a630064.sock"), 30_000);
      await t.rejects(edge.service.readStatus());
    };
    await edge.namespace.run(["ip", "link", "delete", "wg0a630064"]);
    await waitForExit();
    await edge.configure();
    t.equal((await edge.namespace.runWith(WIREGUARD, ["wg", "show", "wg0a630064", "public-key"])).trim(), VPN.publicKey);
    await edge.stop();
    await waitForExit();
    edge = await start(2);
    // This spares the test the 15 seconds after which WireGuard starts a new handshake.
    await site.sh("laptop", `wg-quick strip ${path} | wg setconf ${device} /dev/stdin`);
    await site.reach("laptop", web);
  });

  await t.test("a removed peer is cut off, also by a new agent that cannot reach a voter", async (t) => {
    log.ok({ type: "resource.delete", kind: "vpn-peer", key: "p" });
    const service = new VpnService({
      namespace: edge.namespace,
      clock: systemClock,
      readEdgeKey: () => Promise.reject(new Error("no voter")),
    });
    await service.configure(log.state, log.state.edges.get("office")!);
    t.notOk(await hosts.canReach("laptop", web));
    t.notMatch(await edge.namespace.run(["ip", "route"]), "192.168.10.0");
  });

  await t.test("it starts again on the same node after its namespace has lost its holder", async (t) => {
    const names = log.state.edges.get("office")!.ports.map(({ ip }) => tapName(ip));
    await killStaleProcess(join(edge.namespace.dir, "namespace.pid"));
    await edge.namespace.deletePorts(names);
    await edge.namespace.remove(names);
    await t.resolves(start(2));
  });
});
