/** The resource kind `network`. */
import { denied, invalid, RoostError, type Violation } from "../../base/errors.ts";
import { defineIndex } from "../../base/row-index.ts";
import { formatCount } from "../../base/text/words.ts";
import { msg } from "../messages/message.ts";
import type { Network__Output, NetworkNode__Output } from "../../gen/roost/v1/network.ts";
import { listObservedLeases } from "../network/vm-addresses.ts";
import { cidrRange, formatIp, parseIp, type IpRange } from "../network/ipv4.ts";
import { deriveUlaSubnet, isUla, normalizeCidr6, parseCidr6, parseIp6 } from "../network/ipv6.ts";
import {
  computePrefixLength,
  defaultNetwork,
  defaultRange,
  DNS_DOMAIN,
  findNetworkByName,
  type FixedAddress,
  fixedRange,
  formatSubnet,
  getGateway,
  hasExternalDhcp,
  isOpenToOutside,
  isUnfiltered,
  type Lease,
  leaseRange,
  MTU,
  type Network,
  networkBridgeName,
  type NewNetwork,
  newNetworkSchema,
  NO_RANGE,
  nodeAddresses,
  PREFIX_LENGTH,
  subnetRange,
  toIpv6,
} from "../network/network.ts";
import type { NetworkStatus } from "../node/node.ts";
import { checkNetworkConflicts, listHostRanges } from "../network/conflicts.ts";
import { validateNetwork } from "../network/validate.ts";
import { vdcExists } from "../access/vdc.ts";
import { ALL_VDCS, TENANT_PREFIX, findTenantSubnet, getNetworkVdc, listNetworkVdcs } from "../network/tenancy.ts";
import { VDC_FIELD } from "../resource-fields.ts";
import { listResources, type ResourceKind, type SpecContext } from "../resource.ts";
import { resolveSettings } from "../settings.ts";
import type { View } from "../view.ts";
import { DEFAULT_VDC } from "../vm/vm.ts";
import { getShownReport } from "../node/report.ts";
import { listNodes } from "../node/choose.ts";
import { listNetworkUsers, listNetworkVms } from "../access/grants.ts";
import { normalizeMac } from "../network/mac.ts";

const NOT_CREATED = "not created yet";

export const NETWORK: ResourceKind<Network, Network__Output, NewNetwork> = {
  name: "network",
  plural: "networks",
  description: "Virtual networks connect VMs across all nodes. With a host bridge, the VMs join that bridge's LAN instead.",
  table: { prefix: "34", readByScheduler: true },
  onRecovery: "keep",
  limit: 4_000,
  scope: { vdc: getNetworkVdc, sharedWith: listNetworkVdcs },
  // src/api/auth/network-access.ts has what needs an admin.
  permissions: { write: "operator", nodesList: true },
  fields: {
    subnet: {
      type: "text",
      label: "Subnet",
      help: "subnet in CIDR notation; defaults to an unused /16 (/22 for a tenant), or with a host bridge to the LAN's own DHCP",
      immutable: true,
      example: "192.168.50.0/24",
    },
    ipv6: { type: "boolean", label: "IPv6", help: "also give VMs IPv6 addresses, from a unique local subnet by default" },
    subnet6: {
      type: "text",
      label: "IPv6 subnet",
      help: "IPv6 /64 in CIDR notation; a unique local one uses NAT, and a global one is routed",
      example: "2001:db8:0:1::/64",
    },
    first: {
      type: "text",
      label: "First address",
      help: "first IP address to assign to VMs; required for a LAN's subnet",
      flag: "--first-ip",
      immutable: true,
    },
    size: { type: "integer", label: "Number of addresses", help: "number of IP addresses to assign to VMs; required for a LAN's subnet" },
    fixed: { type: "list", label: "Fixed addresses", help: "individual addresses for VMs instead of a range, each as IP or IP=MAC" },
    hostBridge: {
      type: "text",
      label: "Host bridge",
      help: "attach VMs to the LAN of this existing bridge",
      flag: "--bridge",
      isKeptIfOmitted: true,
    },
    vlan: { type: "integer", label: "VLAN", help: "VLAN ID on the host bridge, or 0 for untagged", isKeptIfOmitted: true },
    gateway: {
      type: "text",
      label: "Gateway",
      help: "gateway address: the router's IP on a LAN, or the IP that the nodes share on a virtual network",
      isKeptIfOmitted: true,
    },
    routed: { type: "boolean", label: "Routed mode", help: "forward traffic without NAT; your router needs a route to the subnet" },
    unfiltered: {
      type: "boolean",
      isGrant: true,
      label: "Unfiltered",
      help: "on a LAN, let VMs connect to nodes, storage servers and BMCs; with a global IPv6 subnet, let the outside connect to VMs without a firewall",
    },
    dns: { type: "list", label: "DNS servers", help: "up to three DNS servers; defaults to the gateway" },
    mtu: {
      type: "integer",
      label: "MTU",
      help: "maximum packet size; defaults to the MTU of the `default` network, or 1500 on a LAN",
      isKeptIfOmitted: true,
    },
    vdc: VDC_FIELD,
    sharedWith: {
      type: "list",
      allowsAll: true,
      picks: "vdcs",
      isGrant: true,
      label: "Shared with",
      help: "other vdcs that may use it, or * for all; their VMs can reach each other there",
    },
  },
  advancedFields: ["sharedWith", "subnet6", "first", "size", "fixed", "vlan", "routed", "unfiltered", "dns", "mtu"],
  questions: {
    Type: {
      "Virtual network": { allows: ["subnet", "ipv6", "subnet6", "first", "size", "fixed", "gateway", "routed", "dns"] },
      "LAN with its own DHCP server": { needs: ["hostBridge"], allows: ["vlan"] },
      "LAN with an address range for VMs": { needs: ["hostBridge", "subnet", "first", "size"], allows: ["gateway", "vlan", "dns"] },
      "LAN with single addresses for VMs": { needs: ["hostBridge", "subnet", "fixed"], allows: ["gateway", "vlan", "dns"] },
    },
  },
  columns: [
    { label: "Subnet", cell: ({ subnet }) => subnet },
    { label: "IPv6 subnet", cell: ({ subnet6 }) => subnet6, wide: true },
    { label: "Addresses", cell: describeAddresses },
    { label: "Leased", cell: ({ leased, size }) => (size === 0 ? String(leased) : `${leased} of ${size}`), numeric: true },
    { label: "Gateway", cell: ({ gateway }) => gateway },
    { label: "LAN", cell: ({ hostBridge, vlan }) => (vlan ? `${hostBridge}, VLAN ${vlan}` : hostBridge) },
    { label: "DNS", cell: ({ dns, gateway }) => dns.join(", ") || gateway, wide: true },
    { label: "MTU", cell: ({ mtu }) => String(mtu), numeric: true, wide: true },
    { label: "Bridge", cell: ({ bridge }) => bridge, wide: true },
    { label: "VDC", cell: ({ vdc, sharedWith }) => (sharedWith.length === 0 ? vdc : `${vdc}, shared with ${sharedWith.join(",")}`) },
    { label: "Problem", cell: summarizeProblems },
  ],
  details: ({ routed, unfiltered, fixed, gateway6, domain, nodes }) => [
    ["IPv6 gateway", gateway6],
    ["Mode", routed ? "routed, without NAT" : ""],
    ["Filter", unfiltered ? "off" : ""],
    ["Fixed", fixed.join(", ")],
    ["Domain", domain],
    ...nodes.map((node): [string, string] => [`Node ${node.node}`, describeNode(node)]),
  ],
  example: "backend --subnet 192.168.50.0/24",
  deleteWarning: "Its bridge will be removed from all nodes.",

  schema: newNetworkSchema,
  toSpec(input, context) {
    const { before, updated, newId } = context;
    const sharedWith = [...new Set(input.sharedWith)].filter((vdc) => vdc !== input.vdc).toSorted();
    const dns = input.dns.length > 0 && { dns: input.dns };
    const routed = input.routed && { routed: true };
    const subnet6 = readSubnet6(input, updated, () => before?.subnet6 ?? deriveUlaSubnet(newId()));
    // The hosts may use any subnet that roost has not chosen at random.
    if (!context.isAdmin && input.subnet6 !== "" && input.subnet6 !== before?.subnet6)
      throw denied("role-required", "choosing an IPv6 subnet requires the admin role in the cluster", "use `--ipv6` to have one assigned");
    if (before !== undefined) {
      const {
        routed: _routed,
        isFiltered: _isFiltered,
        number: _number,
        createdAtMs: _createdAtMs,
        revision: _revision,
        dns: _dns,
        subnet6: _subnet6,
        gateway: _gateway,
        ...spec
      } = before;
      if ((input.hostBridge === "") !== (before.lan === undefined))
        throw invalid(
          "hostBridge",
          "a virtual network cannot become a LAN, or a LAN a virtual network",
          "create another network, and move the VMs there",
        );
      // A virtual network shows its default gateway, without storing it.
      const gateway = input.gateway === getGateway(before) ? (before.gateway ?? "") : input.gateway;
      return {
        ...spec,
        ...resize(input, before, updated),
        ...readLan(input),
        ...(gateway !== "" && { gateway }),
        mtu: input.mtu || before.mtu,
        ...(updated.has("sharedWith") && { sharedWith }),
        ...dns,
        ...subnet6,
        ...routed,
        ...readFiltering(input, { ...spec, ...subnet6 }, context),
      };
    }
    const { name, hostBridge: bridge, gateway, mtu } = input;
    const lan = readLan(input);
    return {
      id: newId(),
      name,
      vdc: input.vdc,
      sharedWith,
      ...readRange({ ...input, subnet: input.subnet || chooseTenantSubnet(input, context) }, context.unfilteredView),
      mtu: mtu || (bridge === "" ? overlayMtu(context.unfilteredView) : MTU.lan),
      ...lan,
      ...(gateway !== "" && { gateway }),
      ...dns,
      ...subnet6,
      ...routed,
      ...readFiltering(input, { ...lan, ...subnet6 }, context),
    };
  },
  toMessage(network, view) {
    const {
      number: _number,
      base: _base,
      prefix: _prefix,
      isFiltered: _isFiltered,
      originalName: _name,
      renames: _renames,
      lan,
      ...fields
    } = network;
    const { first, last } = leaseRange(network);
    return {
      ...fields,
      formerNames: network.formerNames ?? [],
      vdc: getNetworkVdc(network),
      dns: network.dns ?? [],
      routed: network.routed === true,
      unfiltered: isUnfiltered(network),
      subnet: formatSubnet(network),
      ipv6: network.subnet6 !== undefined,
      subnet6: network.subnet6 ?? "",
      gateway6: toIpv6(network, getGateway(network) ?? "") ?? "",
      first: formatIp(first),
      last: formatIp(last),
      gateway: getGateway(network) ?? "",
      hostBridge: lan?.bridge ?? "",
      vlan: lan?.vlan,
      domain: lan === undefined ? DNS_DOMAIN : "",
      fixed: (network.fixed ?? []).map(({ ip, mac }) => (mac === undefined ? ip : `${ip}=${mac}`)),
      leased: indexLeasesByNetwork(view.leases)(network.id).length,
      bridge: networkBridgeName(network),
      nodes: listNetworkNodes(view, network),
      ...(hasExternalDhcp(network) && { subnet: "", first: "", last: "", leased: listObservedLeases(view, network).length }),
    };
  },
  warnings: (network) => [
    // No node has created a new network yet, so that is not worth a warning.
    ...(network.nodes.every(({ problem }) => problem === "" || problem === NOT_CREATED)
      ? []
      : [`${summarizeProblems(network)} (see \`roost network show ${network.name}\`)`]),
    ...(network.routed ? [`your router needs a route to ${network.subnet} through a node (see \`roost docs floating-ips\`)`] : []),
    ...(network.subnet6 === "" || isUla(network.subnet6)
      ? []
      : [
          `${network.subnet6} has no NAT, so your router needs a route to it, and its VMs need a firewall to ${network.unfiltered ? "refuse" : "accept"} connections (see \`roost docs ipv6\`)`,
        ]),
    ...(network.gateway === "" && network.size > 0 ? [`without a gateway, its VMs can only reach ${network.subnet}`] : []),
  ],
  validate: validateNetwork,
  checkConflicts(network, view, before) {
    const unknown = network.sharedWith.find((vdc) => vdc !== ALL_VDCS && !vdcExists(view, vdc));
    if (unknown !== undefined) throw invalid("sharedWith", `vdc ${JSON.stringify(unknown)} not found`, "list vdcs with `roost vdc list`");
    checkNetworkConflicts(network, view, before);
  },
  allocators: { subnet: allocateSubnet },
  init(view) {
    const taken = new Set(listResources(NETWORK, view).map(({ number }) => number));
    let number = 1;
    while (taken.has(number)) number++;
    return { number };
  },
  summarize: (network) =>
    hasExternalDhcp(network) ? msg("network-with-external-dhcp") : msg("network", { size: network.size, subnet: formatSubnet(network) }),
  usedByVms: (network, view) => listNetworkVms(view, network),
  usedBy: (network, view) => listNetworkUsers(view, network).map(({ name }) => name),
};

function readLan({ hostBridge: bridge, vlan = 0 }: Network__Output): Pick<Network, "lan"> {
  if (bridge !== "") return { lan: vlan === 0 ? { bridge } : { bridge, vlan } };
  if (vlan !== 0) throw invalid("vlan", "a VLAN requires a host bridge", "create the network with `--bridge br0`");
  return {};
}

type Range = Pick<Network, "base" | "size" | "prefix" | "fixed">;

/** In a routed subnet, the top addresses go to the nodes and the gateway: an eighth of the subnet, within these bounds. */
const RESERVED_ADDRESSES = { min: 4, max: 256 };

function readRange({ subnet, first, size, fixed, hostBridge }: Network__Output, view: View): Range {
  const list = fixed.length > 0 ? fixedRange(fixed.map(parseFixedAddress)) : null;
  if (subnet === "") {
    if (hostBridge !== "" && first === "" && size === 0 && list === null) return NO_RANGE;
    if (hostBridge !== "" || first !== "") throw invalid("subnet", "expected a subnet in CIDR notation, such as 192.168.1.0/24");
    if (list !== null)
      return { ...list, prefix: computePrefixLength(leaseRange(list).first - 1, leaseRange(list).last - leaseRange(list).first + 1) };
    const free = chooseDefaultRange(view);
    return { ...free, size: size || free.size };
  }
  const { prefix, block } = parseSubnet(subnet);
  const start = list === null ? (first === "" ? block.first + 1 : parseIp(first)) : parseIp(list.fixed[0]?.ip ?? "");
  if (start === null || start <= block.first || start >= block.last)
    throw invalid(list === null ? "first" : "fixed", `expected an address in ${subnet}`);
  if (list !== null) return { ...list, prefix };
  if (hostBridge !== "") {
    const message = "required on a LAN, to avoid assigning VMs addresses that are already in use";
    const violations: Violation[] = [
      ...(first === "" ? [{ field: "first", message }] : []),
      ...(size === 0 ? [{ field: "size", message }] : []),
    ];
    if (violations.length > 0)
      throw new RoostError(
        { kind: "invalid", violations },
        "for example, add `--first-ip 192.168.1.200 --size 50`, or omit `--subnet` to use the LAN's own DHCP server",
      );
  }
  const reserved = Math.min(Math.max((block.last - block.first + 1) / 8, RESERVED_ADDRESSES.min), RESERVED_ADDRESSES.max);
  return { base: formatIp(start - 1), size: size || Math.max(1, block.last - reserved - start + 1), prefix };
}

/** Empty if the network is not a tenant's, or its addresses are given in another way. */
function chooseTenantSubnet(
  { vdc, hostBridge, first, fixed }: Network__Output,
  { isAdmin, unfilteredView: view }: SpecContext<Network>,
): string {
  if ((isAdmin && vdc === DEFAULT_VDC) || hostBridge !== "" || first !== "" || fixed.length > 0) return "";
  return findFreeTenantSubnet(view);
}

function listUsedRanges(view: View): IpRange[] {
  return [...listResources(NETWORK, view).map(subnetRange), ...listHostRanges(view)];
}

function chooseDefaultRange(view: View): Range {
  const free = defaultRange(listUsedRanges(view));
  if (free !== null) return free;
  throw invalid("subnet", "all default subnets are in use", "choose one, such as `--subnet 10.20.0.0/24`");
}

function findFreeTenantSubnet(view: View): string {
  const range = resolveSettings(view.cluster)["network.tenantRange"];
  const subnet = findTenantSubnet(range, listUsedRanges(view));
  if (subnet !== null) return subnet;
  throw invalid("subnet", `no subnet is free in network.tenantRange (${range || "not set"})`, "ask an admin to change that setting");
}

/** Moves the network to the lowest free subnet of the same kind. A LAN and fixed addresses determine their subnet themselves. */
function allocateSubnet(network: NewNetwork, view: View): NewNetwork {
  if (network.lan !== undefined || network.fixed !== undefined) return network;
  const isTenantSubnet = network.prefix === TENANT_PREFIX.usual;
  return {
    ...network,
    base: isTenantSubnet ? formatIp(parseSubnet(findFreeTenantSubnet(view)).block.first) : chooseDefaultRange(view).base,
  };
}

function parseSubnet(subnet: string): { prefix: number; block: { first: number; last: number } } {
  const [, address = "", bits] = /^(.*)\/(\d{1,2})$/.exec(subnet) ?? [];
  const ip = parseIp(address);
  const prefix = Number(bits);
  if (ip === null || prefix < PREFIX_LENGTH.shortest || prefix > PREFIX_LENGTH.longest)
    throw invalid(
      "subnet",
      `expected an IPv4 subnet between /8 and /30, such as 192.168.50.0/24, not ${JSON.stringify(subnet.slice(0, 80))}`,
    );
  const block = cidrRange(ip, prefix);
  if (block.first !== ip) throw invalid("subnet", `${subnet} has host bits set`, `did you mean ${formatIp(block.first)}/${prefix}?`);
  return { prefix, block };
}

/** Turning `ipv6` off removes the subnet, unless the same update sets one. */
/** A network from before the filter stays as it is, until someone sets the field. */
function readFiltering(
  { unfiltered }: Network__Output,
  network: Pick<Network, "lan" | "subnet6">,
  { before, isAdmin }: SpecContext<Network>,
): Pick<Network, "isFiltered"> {
  const wasUnfiltered = before !== undefined && isUnfiltered(before);
  if (!isOpenToOutside(network)) {
    if (unfiltered && !wasUnfiltered) throw invalid("unfiltered", "applies only to a LAN or a global IPv6 subnet");
    return {};
  }
  if (unfiltered && !wasUnfiltered && !isAdmin)
    throw denied("role-required", "turning off a network's filter requires the admin role in the cluster");
  return unfiltered && wasUnfiltered && before.isFiltered === undefined ? {} : { isFiltered: !unfiltered };
}

function readSubnet6({ ipv6, subnet6 }: Network__Output, updated: ReadonlySet<string>, getDefault: () => string): Pick<Network, "subnet6"> {
  if (!ipv6 && (subnet6 === "" || (updated.has("ipv6") && !updated.has("subnet6")))) return {};
  if (subnet6 === "") return { subnet6: getDefault() };
  const normalized = normalizeCidr6(subnet6);
  if (normalized !== null && parseIp6(subnet6.split("/")[0] ?? "") !== parseCidr6(normalized)?.first)
    throw invalid("subnet6", `${subnet6} has host bits set`, `did you mean ${normalized}?`);
  return { subnet6: normalized ?? subnet6 };
}

function parseFixedAddress(text: string): FixedAddress {
  const [ip = "", ...mac] = text.split("=");
  return mac.length === 0 ? { ip } : { ip, mac: normalizeMac(mac.join("=")) };
}

/** A network keeps its style of addressing. An unset size or list leaves it unchanged. */
function resize({ size, fixed }: Network__Output, before: Network, updated: ReadonlySet<string>): Partial<Range> {
  if (hasExternalDhcp(before) && (size !== 0 || fixed.length > 0))
    throw invalid(
      size === 0 ? "fixed" : "size",
      `network ${before.name} uses the LAN's own DHCP server`,
      "create another network with `--subnet`",
    );
  if (before.fixed === undefined) {
    if (fixed.length > 0) throw invalid("fixed", `network ${before.name} has an address range`, "change its size instead");
    return { size: size || before.size };
  }
  if (updated.has("size") && size !== 0 && size !== fixed.length)
    throw invalid("size", `network ${before.name} has fixed addresses`, "specify the full list of addresses instead");
  return fixed.length === 0 ? {} : fixedRange(fixed.map(parseFixedAddress));
}

/** The MTU of the default network was measured between the nodes when the cluster was created. */
function overlayMtu(view: View): number {
  const standard = findNetworkByName(view, defaultNetwork(view) ?? "");
  return standard === null || standard.lan !== undefined ? MTU.usual : standard.mtu;
}

/** By a node's report, which never changes. A list of networks would otherwise search each report once for each network. */
const statusIndexes = new WeakMap<readonly NetworkStatus[], ReadonlyMap<string, NetworkStatus>>();

export function findNetworkStatus(report: readonly NetworkStatus[], networkId: string): NetworkStatus | undefined {
  if (!statusIndexes.has(report)) statusIndexes.set(report, new Map(report.map((status) => [status.networkId, status])));
  return statusIndexes.get(report)!.get(networkId);
}

const indexLeasesByNetwork = defineIndex<Lease>(({ networkId }) => [networkId]);

function listNetworkNodes(view: View, network: Network): NetworkNode__Output[] {
  const nodes = listNodes(view.nodes.values(), { state: "member", role: "host" });
  const addresses = nodeAddresses(network, nodes);
  return nodes.map((node) => {
    const status = findNetworkStatus(getShownReport(node)?.networks ?? [], network.id);
    const address = status?.mode === "bridged" ? (addresses.get(node.id) ?? "") : "";
    return { node: node.name, mode: status?.mode ?? "", problem: status?.problem ?? NOT_CREATED, address };
  });
}

function describeAddresses({ first, last, fixed, size }: Network__Output): string {
  if (size === 0) return "from the LAN's DHCP";
  return fixed.length === 0 ? `${first} to ${last}` : `${fixed.length} fixed`;
}

function describeNode({ mode, address, problem }: NetworkNode__Output): string {
  if (problem !== "") return problem;
  if (mode !== "outgoing") return `${mode} ${address}`.trim();
  return "outbound only; to allow inbound connections, the agent must run as root, be the only agent on its host, and use a non-loopback address";
}

function summarizeProblems({ nodes }: Network__Output): string {
  const affected = nodes.filter(({ problem }) => problem !== "");
  return affected.length === 0 ? "" : `${affected.length} of ${formatCount(nodes.length, "node")}: ${affected[0]?.problem ?? ""}`;
}
