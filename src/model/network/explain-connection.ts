/** Follows a connection past everything that could stop it, for `roost firewall test`. It mirrors the rules in src/network. Pure. */
import { invalid } from "../../base/errors.ts";
import { splitHostPort } from "../../base/host-port.ts";
import { formatList } from "../../base/text/words.ts";
import { sortedRows } from "../resource.ts";
import { resolveSettings } from "../settings.ts";
import type { View } from "../view.ts";
import { DEFAULT_VDC, type Vm } from "../vm/vm.ts";
import type { Direction, RuleRef } from "./firewall.ts";
import { judgePacket, matchesPacket, type Packet, PolicyResolver } from "./firewall-policy.ts";
import { getProtocolNumbers, hasPorts, parseFirewallRule, splitRules } from "./firewall-rule.ts";
import { ALLOW_SETTINGS, type InfrastructureGroup, LAN_BLOCKED_UDP_PORTS, listInfrastructureHosts } from "./infrastructure.ts";
import { isInCidr } from "./ipv4.ts";
import { isInCidr6, isIpv6, isUla } from "./ipv6.ts";
import { findHeldAddress } from "../edge/nat.ts";
import { findDefaultRouteNic, findNetworkByName, formatSubnet, getGateway, type Network, nodeAddresses, toIpv6 } from "./network.ts";
import { canRoute } from "./tenancy.ts";
import { findObservedAddress } from "./vm-addresses.ts";

export interface Check {
  stage: Direction | "routing" | "hosts" | "reply";
  allowed: boolean;
  firewall: string;
  rule: string;
  reason: string;
}

export interface Endpoint {
  address: string;
  vm: Vm | undefined;
  network: Network | undefined;
}

export interface Connection {
  source: Endpoint;
  destination: Endpoint;
  /** An IP protocol number. */
  protocol: number;
  port: number;
}

const TCP = 6;
const UDP = 17;
const ICMP = 1;
const ICMP6 = 58;
/** Stands for the source port that the guest picks. */
const CLIENT_PORT = 49_152;
const GROUP_NAMES = { nodes: "nodes", poolServers: "storage servers", powerDevices: "fence devices" } as const;

/**
 * @param ends VMs, or addresses in their shortest form
 * @throws RoostError `invalid`
 */
export function resolveConnection(view: View, ends: readonly [Vm | string, Vm | string], traffic: string, ipv6: boolean): Connection {
  const isV6 = ipv6 || ends.some((end) => typeof end === "string" && isIpv6(end));
  const service = parseTraffic(traffic, isV6);
  const [sources = [], destinations = []] = ends.map((end, i) => {
    const found = (typeof end === "string" ? [findEndpoint(view, end)] : listEndpoints(view, end)).filter(
      ({ address }) => isIpv6(address) === isV6,
    );
    if (found.length > 0) return found;
    const name = typeof end === "string" ? end : `VM ${end.definition.name}`;
    throw invalid(i === 0 ? "source" : "destination", `${name} has no IPv${isV6 ? 6 : 4} address in a network of this cluster`);
  });
  const findNeighbor = (among: readonly Endpoint[], others: readonly Endpoint[]): Endpoint =>
    among.find(({ network }) => others.some((other) => other.network === network)) ?? among[0]!;
  const destination = findNeighbor(destinations, sources);
  return { source: findNeighbor(sources, [destination]), destination, ...service };
}

/** @throws RoostError `invalid` */
export function parseTraffic(traffic: string, isV6: boolean): Pick<Packet, "protocol" | "port"> {
  const rule = parseFirewallRule(traffic);
  const protocol = getProtocolNumbers(rule?.protocol ?? "any")?.at(isV6 ? -1 : 0);
  if (
    rule === null ||
    protocol === undefined ||
    rule.peer !== null ||
    (hasPorts(rule.protocol) && (rule.ports?.[0] ?? 0) !== rule.ports?.[1])
  )
    throw invalid(
      "traffic",
      `expected one protocol and port, such as tcp/5432, udp/53 or icmp, not ${JSON.stringify(traffic.slice(0, 80))}`,
    );
  return { protocol, port: rule.ports?.[0] ?? 0 };
}

/** The NIC with the default route comes first. */
export function listEndpoints(view: View, vm: Vm): Endpoint[] {
  const { nics } = vm.definition;
  return [...new Set([findDefaultRouteNic(view, nics), ...nics])].flatMap((nic) => {
    const network = findNetworkByName(view, nic?.network ?? "");
    const ip = nic?.ip ?? findObservedAddress(vm, nic?.mac ?? "");
    return network === null || ip === undefined ? [] : withIp6(network, ip).map((address) => ({ address, vm, network }));
  });
}

function withIp6(network: Network, ip: string): string[] {
  return [ip, toIpv6(network, ip) ?? []].flat();
}

function findEndpoint(view: View, address: string): Endpoint {
  const owned = [...view.vms.values()].flatMap((vm) => listEndpoints(view, vm)).find((endpoint) => endpoint.address === address);
  const contains = (network: Network): boolean => isInCidr(address, formatSubnet(network)) || isInCidr6(address, network.subnet6 ?? "");
  return owned ?? { address, vm: undefined, network: [...view.networks.values()].find(contains) };
}

function isVirtual(network: Network | undefined): network is Network {
  return network !== undefined && network.lan === undefined;
}

function toCheck(stage: Check["stage"], allowed: boolean, reason: string): Check {
  return { stage, allowed, firewall: "", rule: "", reason };
}

export class ConnectionExplainer {
  readonly #view: View;
  readonly #visible: Pick<View, "vms" | "firewalls">;
  readonly #resolver: PolicyResolver;

  /** @param visible what the caller may see; nothing else is named */
  constructor(view: View, visible: Pick<View, "vms" | "firewalls"> = view) {
    this.#view = view;
    this.#visible = visible;
    this.#resolver = new PolicyResolver(view);
  }

  explain(connection: Connection): Check[] {
    const { source, destination, protocol, port } = connection;
    const isGateway = isVirtual(source.network) && withIp6(source.network, getGateway(source.network) ?? "").includes(destination.address);
    if (isGateway && [TCP, UDP].includes(protocol) && port === 53)
      return [toCheck("outbound", true, "DNS queries to the gateway are always allowed.")];
    const checks = [
      ...this.#checkFirewalls(source, "outbound", { protocol, port, peer: destination.address }),
      ...this.#follow(connection),
    ];
    const replies = checks.every(({ allowed }) => allowed) ? this.#checkReply(source, "inbound", protocol, destination.address) : [];
    return [...checks, ...replies];
  }

  /** From where the packet has left its source. */
  #follow(connection: Connection): Check[] {
    const { source, destination, protocol, port } = connection;
    const group = this.#findHostGroup(destination);
    const forward = sortedRows(this.#view.portForwards).find(
      (one) => one.port === port && getProtocolNumbers(one.protocol)?.[0] === protocol,
    );
    if (group === "nodes" && !isVirtual(destination.network) && forward !== undefined) {
      const inbound = this.#checkFirewalls(findEndpoint(this.#view, forward.ip), "inbound", {
        protocol,
        port: forward.vmPort,
        peer: source.address,
      });
      return [toCheck("routing", true, `A port forward leads to port ${forward.vmPort} of a VM.`), ...inbound];
    }
    const isBlockedOnLan = protocol === TCP || (protocol === UDP && LAN_BLOCKED_UDP_PORTS.includes(port));
    const isRestricted = (source.vm !== undefined && source.network?.isFiltered === true && isBlockedOnLan) || isVirtual(source.network);
    if (group !== undefined && isRestricted) return [this.#checkHosts(group, { protocol, port, peer: source.address })];
    if (isVirtual(source.network) && destination.network === undefined && this.#isNearby6(destination.address) && protocol !== ICMP6)
      return [toCheck("hosts", false, "Over IPv6, VMs cannot connect to the hosts' subnets or to other unique local addresses.")];
    const isLocalIpv6 = isVirtual(source.network) && !isVirtual(destination.network) && isInCidr6(destination.address, "fc00::/7");
    if (isLocalIpv6 && protocol !== ICMP6)
      return [toCheck("hosts", false, "VMs may not connect to local IPv6 addresses outside the virtual networks.")];
    const peer = isVirtual(destination.network) ? source.address : this.#translateSource(source);
    const holderId = this.#view.leases.get(destination.address)?.holder?.id ?? "";
    const target = this.#view.floatingIps.get(holderId)?.target;
    const receiver = target === undefined ? destination : findEndpoint(this.#view, target.ip);
    const routing = target === undefined ? this.#checkRouting(connection) : [toCheck("routing", true, "A floating IP leads to a VM.")];
    return [...routing, ...this.explainArrival(receiver, { protocol, port, peer })];
  }

  /** What the receiver's firewalls do with a packet that has reached it, and with the reply. */
  explainArrival(receiver: Endpoint, packet: Packet): Check[] {
    const inbound = this.#checkFirewalls(receiver, "inbound", packet);
    if (inbound.some(({ allowed }) => !allowed) || this.#isOwnNode(receiver, packet.peer)) return inbound;
    return [...inbound, ...this.#checkReply(receiver, "outbound", packet.protocol, packet.peer)];
  }

  #checkRouting({ source: { network: from, address }, destination: { network: to } }: Connection): Check[] {
    if (from === undefined || to === undefined || from === to || canRoute(this.#view, from, to)) return [];
    if (from.lan === undefined) return [toCheck("routing", false, "The two networks belong to vdcs that are isolated from each other.")];
    const isRouted = isIpv6(address) ? !isUla(to.subnet6 ?? "") : to.routed === true;
    return isRouted
      ? []
      : [toCheck("routing", false, "A LAN reaches a virtual network only through a floating IP, a port forward or routed mode.")];
  }

  /** The address that machines outside the virtual networks see. */
  #translateSource({ address, vm, network }: Endpoint): string {
    if (!isVirtual(network) || network.routed === true || isIpv6(address)) return address;
    const view = this.#view;
    const floatingIp = sortedRows(view.floatingIps).find(({ target }) => target?.ip === address);
    if (floatingIp !== undefined) return findHeldAddress(view, floatingIp.id, floatingIp.networkId);
    const gateway = sortedRows(view.natGateways).find(({ networkId }) => networkId === network.id);
    if (gateway !== undefined) return findHeldAddress(view, gateway.id, gateway.lanId);
    return splitHostPort(view.nodes.get(vm?.claim?.nodeId ?? "")?.peerAddress ?? address).host;
  }

  #findHostGroup({ address, network }: Endpoint): InfrastructureGroup | undefined {
    if (isVirtual(network)) {
      const own = [getGateway(network) ?? "", ...nodeAddresses(network, this.#view.nodes.values()).values()];
      return own.some((ip) => withIp6(network, ip).includes(address)) ? "nodes" : undefined;
    }
    return Object.entries(listInfrastructureHosts(this.#view)).find(([, hosts]) => hosts.includes(address))?.[0] as
      | InfrastructureGroup
      | undefined;
  }

  #isNearby6(address: string): boolean {
    const subnets = listInfrastructureHosts(this.#view).nodes.map((host) => `${host}/64`);
    return ["fc00::/7", ...subnets].some((subnet) => isInCidr6(address, subnet));
  }

  #checkHosts(group: InfrastructureGroup, packet: Packet): Check {
    if ([ICMP, ICMP6].includes(packet.protocol)) return toCheck("hosts", true, `VMs may ping ${GROUP_NAMES[group]}.`);
    const setting = ALLOW_SETTINGS[group];
    const isException = splitRules(resolveSettings(this.#view.cluster)[setting])
      .flatMap((rule) => parseFirewallRule(rule) ?? [])
      .some((rule) => matchesPacket({ ...rule, peers: this.#resolver.resolvePeer(rule, DEFAULT_VDC) }, packet));
    return toCheck(
      "hosts",
      isException,
      `VMs may not connect to ${GROUP_NAMES[group]}, ${isException ? "but" : "and"} \`${setting}\` has ${isException ? "an" : "no"} exception for this.`,
    );
  }

  #isOwnNode({ vm, network }: Endpoint, address: string): boolean {
    const node = this.#view.nodes.get(vm?.claim?.nodeId ?? "");
    if (node === undefined || network === undefined) return false;
    const own = isVirtual(network) ? nodeAddresses(network, [node]).get(node.id) : undefined;
    return own !== undefined && withIp6(network, own).includes(address);
  }

  #checkFirewalls(endpoint: Endpoint, direction: Direction, packet: Packet): Check[] {
    const { vm } = endpoint;
    // Another tenant's VM looks like any other address.
    if (vm === undefined || !this.#visible.vms.has(vm.id)) return [];
    const { name } = vm.definition;
    const policy = this.#resolver.getPolicy(vm);
    const withDefault = direction === "inbound" && endpoint.network ? this.#resolver.applyDefault(endpoint.network, policy) : policy;
    if (withDefault !== policy && isIpv6(packet.peer) && !judgePacket({ ...withDefault!.inbound, deny: [] }, packet).isAllowed)
      return [toCheck(direction, false, `No firewall allows it, so ${name} accepts no IPv6 connections from outside the cluster.`)];
    if (policy === undefined) return [toCheck(direction, true, `No firewall applies to ${name}.`)];
    if (direction === "inbound" && this.#isOwnNode(endpoint, packet.peer))
      return [toCheck(direction, true, `The node of ${name} can always reach it.`)];
    const { isAllowed, rules, closedBy } = judgePacket(policy[direction], packet);
    if (rules.length > 0)
      return rules.map((rule) => this.#describeRule(direction, rule, `${isAllowed ? "allows" : "denies"} it for ${name}`));
    if (isAllowed) return [toCheck(direction, true, `No rule matches, and ${name} allows other ${direction} traffic.`)];
    const names = formatList([...new Set(closedBy.map((firewall) => this.#describeFirewall(firewall)))]);
    const firewall = closedBy.find((one) => this.#visible.firewalls.has(one)) ?? "";
    return [
      { ...toCheck(direction, false, `No rule allows it, and other ${direction} traffic of ${name} is denied by ${names}.`), firewall },
    ];
  }

  /** Deny rules also drop replies. */
  #checkReply({ vm }: Endpoint, direction: Direction, protocol: number, peer: string): Check[] {
    if (vm === undefined || !this.#visible.vms.has(vm.id) || ![TCP, UDP, ICMP, ICMP6].includes(protocol)) return [];
    const denial = this.#resolver
      .getPolicy(vm)
      ?.[direction].deny.find((rule) => matchesPacket(rule, { protocol, port: CLIENT_PORT, peer }));
    return denial === undefined ? [] : [this.#describeRule("reply", denial, `drops the ${direction} replies of ${vm.definition.name}`)];
  }

  #describeRule(stage: Check["stage"], { firewall, action, rule }: RuleRef, effect: string): Check {
    if (!this.#visible.firewalls.has(firewall)) return toCheck(stage, action === "allow", `A rule of a cluster-wide firewall ${effect}.`);
    return { stage, allowed: action === "allow", firewall, rule, reason: `Rule ${rule} of firewall ${firewall} ${effect}.` };
  }

  #describeFirewall(name: string): string {
    return this.#visible.firewalls.has(name) ? `firewall ${name}` : "a cluster-wide firewall";
  }
}
