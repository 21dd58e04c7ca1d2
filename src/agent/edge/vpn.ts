/** The edge service of a VPN: WireGuard listens on `eth0`, the LAN, and the peers' traffic leaves through `eth1` with that port's address. */
import type { Edge, EdgeStatus } from "../../model/edge/edge.ts";
import { formatSubnet, getGateway, WIREGUARD_OVERHEAD_BYTES } from "../../model/network/network.ts";
import { getTunnelAddress, listPeers, listReachableAddresses, listReachableNetworks, type VpnPeer } from "../../model/edge/vpn.ts";
import type { View } from "../../model/view.ts";
import { EdgeWireguard } from "../../network/edge/wireguard.ts";
import { nftSet, quote } from "../../network/rules/syntax.ts";
import type { EdgeContext, EdgeService } from "./service.ts";
import { isSuspended } from "../../model/access/suspension.ts";

export class VpnService implements EdgeService {
  readonly #context: Omit<EdgeContext, "log">;
  #wireguard: EdgeWireguard | null = null;
  #peers: readonly VpnPeer[] = [];
  /** The configuration that is in force, or "" if that is unknown. */
  #applied = "";

  constructor(context: Omit<EdgeContext, "log">) {
    this.#context = context;
  }

  async configure(view: View, { id, ports: [outer] }: Edge): Promise<void> {
    const vpn = view.vpns.get(id);
    const lan = view.networks.get(vpn?.networkId ?? "");
    const inner = view.networks.get(vpn?.innerNetworkId ?? "");
    if (vpn === undefined || lan === undefined || inner === undefined || outer === undefined) return;
    const wireguard = (this.#wireguard = new EdgeWireguard(this.#context.namespace, outer.ip));
    const { device } = wireguard;
    const address = getTunnelAddress(vpn);
    const gateway = getGateway(inner) ?? "";
    this.#peers = listPeers(view, id).filter(({ revision }) => !isSuspended(view, revision));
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
    const { namespace, readEdgeKey } = this.#context;
    await namespace.run(["nft", "-f", "-"], rules);
    const key = (await wireguard.open()) ?? (await readEdgeKey(view, id));
    await wireguard.configure({ key, port: vpn.port, mtu, peers });
    await namespace.run(["ip", "address", "replace", `${address}/32`, "dev", device]);
    await wireguard.setRoutes(routes);
    this.#applied = wanted;
  }

  async readStatus(): Promise<EdgeStatus> {
    const connected = await this.#wireguard?.filterConnected(this.#peers, this.#context.clock.wallMs()).catch((thrown: unknown) => {
      // The next `configure` starts wireguard-go again.
      this.#applied = "";
      throw thrown;
    });
    return { problem: "", members: Object.fromEntries((connected ?? []).map(({ name }) => [name, "connected"])) };
  }

  /** wireguard-go exits by itself when the namespace's interfaces are deleted. */
  async stop(): Promise<void> {}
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
    meta l4proto { icmp, icmpv6 } accept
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
