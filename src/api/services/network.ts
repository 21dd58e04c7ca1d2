/** Virtual networks, and which VM has which address in them. */
import { invalid, RoostError } from "../../base/errors.ts";
import type { ServiceMethods } from "../../base/rpc/rpc.ts";
import type {
  CreateNetworkRequest__Output,
  Forward__Output,
  Lease as LeaseMessage,
  Network as NetworkMessage,
} from "../../gen/roost/v1/network.ts";
import { formatIp, parseIp } from "../../model/network/address.ts";
import { networkFaults } from "../../model/network/faults.ts";
import { firewallFaults, isBehind } from "../../model/network/firewall.ts";
import { findPortConflict, type Forward, forwardFaults } from "../../model/network/forward.ts";
import type { Lease } from "../../model/network/lease.ts";
import { bridgeOf } from "../../model/network/bridge.ts";
import {
  defaultNetwork,
  defaultRange,
  DOMAIN,
  type FixedAddress,
  fixedRange,
  gatewayOf,
  MTU,
  type Network,
  type NewNetwork,
  networkNamed,
  nodeAddresses,
  prefixFor,
  rangeOf,
  subnetOf,
  subnetText,
} from "../../model/network/network.ts";
import type { View } from "../../model/view.ts";
import { answeredBefore, propose, readState } from "../context.ts";
import type { CallContext } from "../context.ts";
import { findNetwork, findVm, pageByText } from "../lookup.ts";
import { seenByNodes } from "../seen.ts";

function toNetwork(view: View, network: Network): NetworkMessage {
  const { id, name, size, mtu, createdAtMs } = network;
  const { first, last } = rangeOf(network);
  const nodes = [...view.nodes.values()].filter((node) => node.state !== "removed" && node.witness !== true);
  const addresses = nodeAddresses(network, nodes);
  return {
    id,
    name,
    subnet: subnetText(network),
    first: formatIp(first),
    last: formatIp(last),
    gateway: gatewayOf(network) ?? "",
    hostBridge: network.lan?.bridge ?? "",
    vlan: network.lan?.vlan ?? 0,
    dns: network.dns ?? [],
    domain: network.lan === undefined ? DOMAIN : "",
    fixed: (network.fixed ?? []).map(({ ip, mac = "" }) => ({ ip, mac })),
    mtu,
    size,
    leased: [...view.leases.values()].filter((lease) => lease.networkId === id).length,
    bridge: bridgeOf(network),
    createdAtMs,
    nodes: nodes
      .toSorted((a, b) => a.peerId - b.peerId)
      .map((node) => {
        const status = node.info?.networks?.find(({ networkId }) => networkId === id);
        const address = status?.mode === "bridged" ? (addresses.get(node.id) ?? "") : "";
        return { node: node.name, mode: status?.mode ?? "", problem: status?.problem ?? "the node has not made it yet", address };
      }),
  };
}

function toLease(view: View, { ip, mac, networkId, vmId }: Lease): LeaseMessage {
  return {
    ip,
    mac,
    network: view.networks.get(networkId)?.name ?? networkId,
    vm: view.vms.get(vmId)?.definition.name ?? vmId,
    vmId,
  };
}

function toForward(view: View, { ip, networkId, vmId }: Omit<Lease, "mac">, forward: Forward): Forward__Output {
  return { ...forward, ip, network: view.networks.get(networkId)?.name ?? networkId, vm: view.vms.get(vmId)?.definition.name ?? vmId };
}

function protocolOf(said: string): Forward["protocol"] {
  if (said !== "" && said !== "tcp" && said !== "udp") throw invalid("protocol", "expected tcp or udp");
  return said === "" ? "tcp" : said;
}

/**
 * The same as for the network `default` of a new cluster, in a range that no other network uses. When a node makes the network, it reports if it
 * reaches something else at these addresses.
 */
function freeRange(view: View): Pick<Network, "base" | "size" | "prefix"> {
  const range = defaultRange([...view.networks.values()].map(subnetOf));
  if (range === null) throw invalid("base", "all usual ranges are taken by other networks", "name one: 10.20.0.0, for example");
  return range;
}

function askedFixed({ fixed }: Pick<CreateNetworkRequest__Output, "fixed">): FixedAddress[] {
  return fixed.map(({ ip, mac }) => (mac === "" ? { ip } : { ip, mac: mac.toLowerCase() }));
}

function askedRange(view: View, request: CreateNetworkRequest__Output): Pick<Network, "base" | "size" | "prefix" | "fixed"> {
  const { base, size, prefix, hostBridge } = request;
  // The prefix of a LAN cannot be guessed.
  const prefixOf = (from: number, count: number): number => (prefix === 0 && hostBridge === "" ? prefixFor(from, count) : prefix);
  if (request.fixed.length > 0) {
    if (base !== "") throw invalid("fixed", "expected a list of addresses or a base, not both");
    const range = fixedRange(askedFixed(request));
    const { first, last } = rangeOf(range);
    return { ...range, prefix: prefixOf(first - 1, last - first + 1) };
  }
  if (base !== "") return { base, size, prefix: prefixOf(parseIp(base) ?? 0, size) };
  if (hostBridge === "") return freeRange(view);
  throw invalid(
    "base",
    "expected addresses of the LAN that nobody else has or gives out",
    "--base 192.168.1.199 --size 50 gives VMs 192.168.1.200 to 192.168.1.249",
  );
}

/** With defaults for what the request leaves out; not checked yet. */
function askedNetwork(view: View, request: CreateNetworkRequest__Output): Omit<NewNetwork, "id"> {
  const { name, mtu, hostBridge: bridge, vlan, gateway, dns } = request;
  if (vlan !== 0 && bridge === "") throw invalid("vlan", "expected a bridge of the hosts too, which carries the VLAN", "add --bridge br0");
  const standard = networkNamed(view, defaultNetwork(view) ?? "");
  const betweenNodes = standard === null || standard.lan !== undefined ? MTU.usual : standard.mtu;
  const usualMtu = bridge === "" ? betweenNodes : MTU.lan;
  return {
    name,
    ...askedRange(view, request),
    mtu: mtu === 0 ? usualMtu : mtu,
    ...(bridge === "" ? {} : { lan: vlan === 0 ? { bridge } : { bridge, vlan } }),
    ...(gateway === "" ? {} : { gateway }),
    ...(dns.length === 0 ? {} : { dns }),
  };
}

export const networkService: ServiceMethods<"NetworkService", CallContext> = {
  async ListNetworks({ consistency }, context) {
    const { view, info } = await readState(context, consistency);
    const networks = [...view.networks.values()].toSorted((a, b) => (a.name < b.name ? -1 : 1));
    return { networks: networks.map((network) => toNetwork(view, network)), read: info };
  },

  async GetNetwork({ network, consistency }, context) {
    const { view, info } = await readState(context, consistency);
    return { network: toNetwork(view, findNetwork(view, network)), read: info };
  },

  async CreateNetwork(request, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const network = { id: context.newId(), ...askedNetwork(view, request) };
    const violations = networkFaults(network);
    if (violations.length > 0) throw new RoostError({ kind: "invalid", violations });
    const { ids } = await propose(context, { type: "network.create", network }, request.requestId);
    const [id = ""] = ids ?? [];
    await seenByNodes(context, ({ info }) => info?.networks?.some(({ networkId }) => networkId === id) === true);
    const after = context.store.view();
    const row = after.networks?.get(id);
    return { network: row === undefined ? null : toNetwork(after, row) };
  },

  async UpdateNetwork(request, context) {
    const { network, size, fixed, dns, clearDns, requestId } = request;
    if (clearDns && dns.length > 0) throw invalid("dns", "expected servers or clear_dns, not both");
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const networkId = findNetwork(view, network).id;
    const changes = {
      ...(size === 0 ? {} : { size }),
      ...(fixed.length === 0 ? {} : { fixed: askedFixed(request) }),
      ...(dns.length === 0 && !clearDns ? {} : { dns }),
    };
    await propose(context, { type: "network.change", networkId, ...changes }, requestId);
    const after = context.store.view();
    return { network: toNetwork(after, findNetwork(after, networkId)) };
  },

  async DeleteNetwork({ network, requestId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    if (answeredBefore(context, view, requestId) !== null) return {};
    await propose(context, { type: "network.delete", networkId: findNetwork(view, network, "destroy").id }, requestId);
    return {};
  },

  async ListLeases({ network, consistency, pageSize, pageToken }, context) {
    const { view, info } = await readState(context, consistency);
    const only = network === "" ? null : findNetwork(view, network).id;
    const leases = [...view.leases.values()].filter(({ networkId }) => only === null || networkId === only);
    const page = pageByText(leases, ({ ip }) => String(parseIp(ip) ?? 0).padStart(10, "0"), { pageSize, pageToken });
    return { leases: page.rows.map((lease) => toLease(view, lease)), nextPageToken: page.nextPageToken, read: info };
  },

  async ListForwards({ network, consistency }, context) {
    const { view, info } = await readState(context, consistency);
    const only = network === "" ? null : findNetwork(view, network).id;
    const leases = [...view.leases.values()].filter(({ networkId }) => only === null || networkId === only);
    const forwards = leases.flatMap((lease) => (lease.forwards ?? []).map((forward) => toForward(view, lease, forward)));
    return { forwards: forwards.toSorted((a, b) => a.port - b.port || (a.protocol < b.protocol ? -1 : 1)), read: info };
  },

  async AddForward({ network, protocol, port, vm, vmPort, requestId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const target = { networkId: findNetwork(view, network).id, vmId: findVm(view, vm).id };
    const forward = { protocol: protocolOf(protocol), port, vmPort };
    const conflict = findPortConflict(forward, view.nodes.values());
    // The applier reports the other validation errors, all at once.
    if (conflict !== null && forwardFaults(forward, []).length === 0) throw invalid("port", `${conflict}: choose another port`);
    const { ids } = await propose(context, { type: "forward.add", ...target, forward }, requestId);
    return { forward: toForward(view, { ...target, ip: ids?.[0] ?? "" }, forward) };
  },

  async RemoveForward({ network, protocol, port, requestId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const networkId = findNetwork(view, network).id;
    await propose(context, { type: "forward.remove", networkId, protocol: protocolOf(protocol), port }, requestId);
    return {};
  },

  async ListFirewalls({ consistency }, context) {
    const { view, info } = await readState(context, consistency);
    return { firewalls: [...view.firewalls.values()].toSorted((a, b) => (a.name < b.name ? -1 : 1)), read: info };
  },

  async SetFirewall({ firewall, requestId }, context) {
    if (firewall === null) throw invalid("firewall", "expected one");
    const violations = firewallFaults(firewall);
    if (violations.length > 0) throw new RoostError({ kind: "invalid", violations });
    await propose(context, { type: "firewall.set", firewall }, requestId);
    const behind = [...context.store.view().vms.values()].filter(({ definition }) => isBehind(firewall, definition));
    return { vms: behind.map(({ definition }) => definition.name).toSorted() };
  },

  async DeleteFirewall({ name, requestId }, context) {
    await propose(context, { type: "firewall.delete", name }, requestId);
    return {};
  },
};
