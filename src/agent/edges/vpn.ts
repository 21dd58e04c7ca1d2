/** The edge service of a VPN: WireGuard listens on `eth0`, the LAN, and the peers' traffic leaves through `eth1` with that port's address. */
import type { Edge, EdgeStatus } from "../../model/network/edge.ts";
import { formatSubnet, getGateway, tapName } from "../../model/network/network.ts";
import { getTunnelAddress, listPeers, listReachableAddresses, listReachableNetworks, type VpnPeer } from "../../model/network/vpn.ts";
import type { View } from "../../model/view.ts";
import { nftSet, quote } from "../../network/rules/syntax.ts";
import { addWireguardInterface } from "../../network/wireguard.ts";
import type { EdgeContext, EdgeService } from "./service.ts";

/** WireGuard rejects a session that is older than this, and a peer with a keepalive renews it every two minutes. */
const SESSION_MS = 180_000;
const WIREGUARD_OVERHEAD_BYTES = 80;

export class VpnService implements EdgeService {
  readonly #context: Omit<EdgeContext, "log">;
  #device = "";
  #peers: readonly VpnPeer[] = [];
  /** The configuration that is in force, or "" if that is unknown. */
  #applied = "";

  constructor(context: Omit<EdgeContext, "log">) {
    this.#context = context;
  }

  async configure(view: View, { id, ports: [outer] }: Edge): Promise<void> {
    const vpn = view.vpns.get(id);
    const [lan, inner] = [view.networks.get(vpn?.networkId ?? ""), view.networks.get(vpn?.innerNetworkId ?? "")];
    if (vpn === undefined || lan === undefined || inner === undefined || outer === undefined) return;
    // The name is unique on the host, because wireguard-go keeps its sockets in one directory for all namespaces.
    const device = (this.#device = tapName(outer.ip).replace("rg", "wg"));
    const [address, gateway] = [getTunnelAddress(vpn), getGateway(inner) ?? ""];
    this.#peers = listPeers(view, id);
    const rules = formatRules({ device, address, gateway, port: vpn.port, reachable: listReachableAddresses(view, vpn) });
    const peers = this.#peers.map(
      ({ publicKey, ip, subnets }) => `[Peer]\nPublicKey = ${publicKey}\nAllowedIPs = ${[`${ip}/32`, ...subnets].join(", ")}\n`,
    );
    const routes = [
      ...[vpn.subnet, ...this.#peers.flatMap(({ subnets }) => subnets)].map((block) => `${block} dev ${device}`),
      ...listReachableNetworks(view, vpn).flatMap((network) =>
        network === inner ? [] : `${formatSubnet(network)} via ${gateway} dev eth1`,
      ),
    ];
    const mtu = lan.mtu - WIREGUARD_OVERHEAD_BYTES;
    const wanted = JSON.stringify([rules, peers, routes, mtu]);
    if (wanted === this.#applied) return;

    this.#applied = "";
    const { namespace, readVpnKey } = this.#context;
    await namespace.run(["nft", "-f", "-"], rules);
    // An interface that exists knows its key, so removing a peer never has to wait for a voter.
    let key = (await namespace.run(["wg", "show", device, "private-key"]).catch(() => null))?.trim();
    if (key === undefined) await addWireguardInterface(device, (command) => namespace.run(command));
    if (key === undefined || key === "(none)") key = await readVpnKey(view, vpn);
    // The key is never written to disk. `cat` turns Node's socket into a pipe, which wg can open by name.
    const config = `[Interface]\nPrivateKey = ${key}\nListenPort = ${vpn.port}\n${peers.join("")}`;
    await namespace.run(["sh", "-ec", `cat | wg syncconf ${device} /dev/stdin; echo 1 > /proc/sys/net/ipv4/ip_forward`], config);
    await namespace.run(["ip", "-batch", "-"], `address replace ${address}/32 dev ${device}\nlink set dev ${device} mtu ${mtu} up\n`);
    await this.#setRoutes(routes);
    this.#applied = wanted;
  }

  async readStatus(): Promise<EdgeStatus> {
    const { namespace, clock } = this.#context;
    const output = await namespace.run(["wg", "show", this.#device, "latest-handshakes"]).catch((thrown: unknown) => {
      // If wireguard-go has crashed, the next `configure` starts it again.
      this.#applied = "";
      throw thrown;
    });
    const handshakes = new Map(output.split("\n").map((line) => line.split("\t") as [publicKey: string, seconds: string]));
    const connected = this.#peers.filter(({ publicKey }) => clock.wallMs() - Number(handshakes.get(publicKey)) * 1_000 < SESSION_MS);
    return { problem: "", members: Object.fromEntries(connected.map(({ name }) => [name, "connected"])) };
  }

  /** wireguard-go exits by itself when the namespace's interfaces are deleted. */
  async stop(): Promise<void> {}

  /** @param routes each starts with its destination. The protocol `static` marks them, so that stale ones can be found. */
  async #setRoutes(routes: readonly string[]): Promise<void> {
    const { namespace } = this.#context;
    const wanted = new Set(routes.map((route) => route.split(" ")[0]?.replace(/\/32$/, "")));
    const found = JSON.parse(await namespace.run(["ip", "-json", "route", "show", "protocol", "static"])) as { dst: string }[];
    const steps = [
      ...found.flatMap(({ dst }) => (wanted.has(dst) ? [] : `route delete ${dst} protocol static\n`)),
      ...routes.map((route) => `route replace ${route} protocol static\n`),
    ];
    await namespace.run(["ip", "-batch", "-"], steps.join(""));
  }
}

interface Rules {
  device: string;
  /** Its address in the tunnel. */
  address: string;
  /** The inner network's gateway, which is its DNS server. */
  gateway: string;
  port: number;
  reachable: readonly string[];
}

/** Each packet from a peer is checked, not only the first, so an address that passes to another vdc is cut off at once. */
function formatRules({ device, address, gateway, port, reachable }: Rules): string {
  const tunnel = quote(device);
  return `table inet vpn
delete table inet vpn
table inet vpn {
${nftSet("reachable", "ipv4_addr", reachable)}
  chain input {
    type filter hook input priority 0; policy drop;
    iifname "eth0" udp dport ${port} accept
    iifname ${tunnel} ip daddr != ${address} drop
    meta l4proto { icmp, ipv6-icmp } accept
  }
  chain forward {
    type filter hook forward priority 0; policy drop;
    iifname ${tunnel} oifname "eth1" ip daddr @reachable accept
    iifname ${tunnel} oifname "eth1" ct status dnat accept
    iifname "eth1" oifname ${tunnel} ct direction reply accept
  }
  chain dns {
    type nat hook prerouting priority -100; policy accept;
    iifname ${tunnel} ip daddr ${address} meta l4proto { tcp, udp } th dport 53 dnat ip to ${gateway}
  }
  chain outbound {
    type nat hook postrouting priority 100; policy accept;
    oifname "eth1" masquerade
  }
}
`;
}
