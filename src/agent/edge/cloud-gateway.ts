/**
 * The edge service of a cloud gateway. It dials out to each instance through `eth0`, like any guest, and stands in for the instance on that
 * port. WireGuard ties each instance to its address, and the node filters that address at the port as it would a local VM's NIC.
 */
import { getTunnelMtu, listGatewayVms, TUNNEL_PORT } from "../../model/edge/cloud-gateway.ts";
import type { Edge, EdgeStatus } from "../../model/edge/edge.ts";
import { parseIp } from "../../model/network/ipv4.ts";
import { getGateway } from "../../model/network/network.ts";
import { validatePort } from "../../model/network/service-networks.ts";
import type { View } from "../../model/view.ts";
import { EdgeWireguard } from "../../network/edge/wireguard.ts";
import { quote } from "../../network/rules/syntax.ts";
import { deriveInstanceKeys } from "../../network/wireguard.ts";
import type { EdgeContext, EdgeService } from "./service.ts";

/** Keeps the NAT on the way open, so that an instance can also send first. */
const KEEPALIVE_SECONDS = 15;

/** For packets from the tunnel. It sends those for other instances through the node, where their firewalls are. */
const HAIRPIN_TABLE = "100";

/** Those packets come back on `eth0`, which a reverse path filter would not accept. */
const SYSCTLS = `cd /proc/sys/net/ipv4
echo 0 | tee neigh/eth0/proxy_delay conf/all/rp_filter conf/eth0/rp_filter conf/all/accept_source_route`;

interface Peer {
  name: string;
  ip: string;
  publicKey: string;
}

export class CloudGatewayService implements EdgeService {
  readonly #context: Omit<EdgeContext, "log">;
  #latest: [View, Edge] | null = null;
  #isActive = false;
  /** Null until the first instance has an endpoint. */
  #wireguard: EdgeWireguard | null = null;
  #peers: readonly Peer[] = [];
  #announced = new Set<string>();
  /** The configuration that is in force, or "" if that is unknown. */
  #applied = "";

  constructor(context: Omit<EdgeContext, "log">) {
    this.#context = context;
  }

  /** It waits for `activate`, because a handshake that is sent while the port is down is repeated only after five seconds. */
  async configure(view: View, edge: Edge): Promise<void> {
    this.#latest = [view, edge];
    if (this.#isActive) await this.#apply(view, edge);
  }

  async activate(): Promise<void> {
    this.#isActive = true;
    if (this.#latest !== null) await this.#apply(...this.#latest);
  }

  async readStatus(): Promise<EdgeStatus> {
    const connected = await this.#wireguard?.filterConnected(this.#peers, this.#context.clock.wallMs()).catch((thrown: unknown) => {
      // The next `configure` starts wireguard-go again.
      this.#applied = "";
      throw thrown;
    });
    await this.#announce(connected ?? []);
    return { problem: "", members: Object.fromEntries((connected ?? []).map(({ name }) => [name, "connected"])) };
  }

  /** wireguard-go exits by itself when the namespace's interfaces are deleted. */
  async stop(): Promise<void> {}

  async #apply(view: View, edge: Edge): Promise<void> {
    const [port] = edge.ports;
    const network = view.networks.get(port?.networkId ?? "");
    if (port === undefined || network === undefined) return;
    const instances = listGatewayVms(view, edge).flatMap(({ vm: { id: vmId, definition, instance }, ip }) => {
      const { generation = 0, tunnelEndpoint: endpoint = "" } = instance ?? {};
      return isEndpoint(endpoint) ? [{ vmId, generation, name: definition.name, ip, endpoint }] : [];
    });
    const wanted = JSON.stringify(instances);
    if (wanted === this.#applied) return;

    this.#applied = "";
    const { namespace, readEdgeKey } = this.#context;
    const wireguard = new EdgeWireguard(namespace, port.ip);
    const { device } = wireguard;
    await namespace.run(["nft", "-f", "-"], formatRules(device));
    // The cluster may have no key before its first instance is launched.
    const key = (await wireguard.open()) ?? (instances.length === 0 ? null : await readEdgeKey(view, edge.id));
    if (key !== null) {
      const peers = instances.map((instance) => ({ ...instance, publicKey: deriveInstanceKeys(key, instance).publicKey }));
      await namespace.run(["sh", "-e"], SYSCTLS);
      await wireguard.configure({ key, port: TUNNEL_PORT, mtu: getTunnelMtu(network), peers: peers.map(formatPeer) });
      [this.#wireguard, this.#peers] = [wireguard, peers];
      await this.#route(wireguard, getGateway(network) ?? "");
    }
    this.#applied = wanted;
  }

  /** The kernel answers ARP for a proxied address while its route leads to another interface. */
  async #route(wireguard: EdgeWireguard, gateway: string): Promise<void> {
    const { namespace } = this.#context;
    const ips = this.#peers.map(({ ip }) => ip);
    const intoTunnel = ips.map((ip) => `${ip} dev ${wireguard.device}`);
    const viaNode = ips.map((ip) => `${ip} via ${gateway} dev eth0`);
    await wireguard.setRoutes(viaNode, HAIRPIN_TABLE);
    const hasRule = (await namespace.run(["ip", "rule"])).includes(wireguard.device);
    const steps = [
      ...(hasRule ? [] : [`rule add iif ${wireguard.device} table ${HAIRPIN_TABLE}\n`]),
      ...ips.map((ip) => `neighbor replace proxy ${ip} dev eth0\n`),
    ];
    await namespace.run(["ip", "-batch", "-"], steps.join(""));
    await wireguard.setRoutes(intoTunnel);
  }

  /**
   * Sends a gratuitous ARP for each instance that has just connected, because neighbors may remember another MAC address for it. The kernel
   * does that only for its own addresses, so it gets each one for a moment.
   */
  async #announce(connected: readonly Peer[]): Promise<void> {
    const steps = connected.flatMap(({ ip }) =>
      this.#announced.has(ip)
        ? []
        : `address replace ${ip}/32 dev eth0 scope link
neighbor replace ${ip} dev eth0 use
address delete ${ip}/32 dev eth0
neighbor delete ${ip} dev eth0
`,
    );
    if (steps.length > 0) await this.#context.namespace.run(["ip", "-force", "-batch", "-"], steps.join(""));
    this.#announced = new Set(connected.map(({ ip }) => ip));
  }
}

/** An endpoint comes from the cloud, and goes into a configuration file. */
function isEndpoint(text: string): boolean {
  const [, ip = "", port] = /^([\d.]+):(\d+)$/.exec(text) ?? [];
  return parseIp(ip) !== null && validatePort("port", Number(port)).length === 0;
}

function formatPeer({ publicKey, ip, endpoint }: Peer & { endpoint: string }): string {
  return `[Peer]\nPublicKey = ${publicKey}\nAllowedIPs = ${ip}/32\nEndpoint = ${endpoint}\nPersistentKeepalive = ${KEEPALIVE_SECONDS}\n`;
}

/** Nothing passes from one instance straight to another. */
function formatRules(device: string): string {
  return `table inet gateway
delete table inet gateway
table inet gateway {
  chain input {
    type filter hook input priority 0; policy drop;
    iifname "eth0" udp dport ${TUNNEL_PORT} accept
    iifname "eth0" meta l4proto { icmp, icmpv6 } accept
  }
  chain forward {
    type filter hook forward priority 0; policy drop;
    iifname ${quote(device)} oifname "eth0" accept
    iifname "eth0" oifname ${quote(device)} accept
  }
}
`;
}
