/** The resource kinds `vpn` and `vpn-peer`. The API generates their keys (src/api/network/network.ts). */
import { invalid, precondition } from "../../base/errors.ts";
import { list, objectSchema, text } from "../../base/schema.ts";
import { msg } from "../messages/message.ts";
import type { Vpn__Output, VpnPeer__Output } from "../../gen/roost/v1/vpn.ts";
import { describeEdge, EDGE_COLUMNS, edgeDetails } from "../edge/info.ts";
import { formatIp, parseCidr } from "../network/ipv4.ts";
import { validateNetworkUse } from "../edge/nat.ts";
import { DEFAULT_NETWORK, formatSubnet } from "../network/network.ts";
import { findEdgeAddress, validatePort } from "../network/service-networks.ts";
import { canUseNetwork, findDefaultNetwork, getNetworkVdc } from "../network/tenancy.ts";
import {
  blocksOverlap,
  formatPeerConfig,
  KEY_PLACEHOLDER,
  listPeers,
  listReachableNetworks,
  listTunnelBlocks,
  validateBlock,
  type Vpn,
  type VpnPeer,
  vpnSchema,
  WIREGUARD_KEY,
} from "../edge/vpn.ts";
import { VDC_FIELD } from "../resource-fields.ts";
import type { ResourceKind, SpecContext } from "../resource.ts";
import type { View } from "../view.ts";

type VpnSpec = Omit<Vpn, "revision">;
type PeerSpec = Omit<VpnPeer, "revision" | "provenKey">;

const DEFAULT_PORT = 51_820;
const ENDPOINT = /^(?:[A-Za-z0-9.-]{1,253}|\[[0-9A-Fa-f:]{2,39}\]):(\d{1,5})$/;
const MAX_SITE_SUBNETS = 32;

export const VPN: ResourceKind<Vpn, Vpn__Output, VpnSpec> = {
  name: "vpn",
  plural: "vpns",
  description: "VPNs let laptops and other sites reach the VMs of one vdc through WireGuard.",
  table: { prefix: "73" },
  onRecovery: "keep",
  limit: 200,
  scope: { vdc: ({ vdc }) => vdc },
  permissions: { write: "operator" },
  fields: {
    network: {
      type: "text",
      picks: "networks",
      offers: "lans",
      isImplied: true,
      label: "LAN",
      help: "LAN to listen on, if there are several",
      immutable: true,
    },
    address: { type: "text", label: "IP address", flag: "--ip", help: "address on that LAN; defaults to any free one", immutable: true },
    port: { type: "integer", label: "Port", help: "UDP port to listen on", default: String(DEFAULT_PORT) },
    endpoint: {
      type: "text",
      label: "Public endpoint",
      help: "HOST:PORT that peers connect to, if a router forwards it to the VPN",
      example: "vpn.example.org:51820",
    },
    innerNetwork: {
      type: "text",
      picks: "networks",
      offers: "virtual-networks",
      label: "Inner network",
      help: "virtual network to attach it to; defaults to the vdc's first",
      immutable: true,
    },
    subnet: { type: "text", label: "Peer subnet", help: "subnet for the peers' addresses; defaults to an unused /24", immutable: true },
    vdc: VDC_FIELD,
  },
  advancedFields: ["address", "port", "innerNetwork", "subnet"],
  columns: [
    { label: "Endpoint", cell: ({ endpoint, address, port }) => endpoint || `${address}:${port}` },
    { label: "Routes", cell: ({ routes }) => routes.join(" ") },
    {
      label: "Peers",
      cell: ({ peerCount, connectedCount, edge }) => `${edge?.state === "unknown" ? "?" : connectedCount} of ${peerCount} connected`,
    },
    ...EDGE_COLUMNS,
    { label: "VDC", cell: ({ vdc }) => vdc, wide: true },
  ],
  details: (vpn) => [
    ["Listens on", `${vpn.address}:${vpn.port} (network ${vpn.network})`],
    ["Inner address", `${vpn.innerAddress} (network ${vpn.innerNetwork})`],
    ["Peer subnet", vpn.subnet],
    ["Public key", vpn.publicKey],
    ...edgeDetails(vpn.edge),
  ],
  example: "office --network lan --endpoint vpn.example.org:51820",
  deleteWarning: "Its key will be erased and its addresses released.",

  schema: vpnSchema,
  toSpec(input, context) {
    const { id, name, vdc, networkId, ip, innerNetworkId, subnet, publicKey, privateKey } = context.before ?? newVpn(input, context);
    const kept = { id, name, vdc, networkId, innerNetworkId, subnet, publicKey, privateKey, ...(ip !== undefined && { ip }) };
    return { ...kept, port: input.port || DEFAULT_PORT, endpoint: input.endpoint };
  },
  allocators: { subnet: (vpn, view) => ({ ...vpn, subnet: findFreeSubnet(view) }) },
  toMessage(vpn, view) {
    const { id, name, vdc, port, endpoint, subnet, publicKey, networkId, innerNetworkId, revision = 0 } = vpn;
    const edge = describeEdge(view, id) ?? null;
    const peers = listPeers(view, id);
    return {
      id,
      name,
      vdc,
      port,
      endpoint,
      subnet,
      publicKey,
      revision,
      edge,
      network: view.networks.get(networkId)?.name ?? "",
      address: findEdgeAddress(view, id, networkId),
      innerNetwork: view.networks.get(innerNetworkId)?.name ?? "",
      innerAddress: findEdgeAddress(view, id, innerNetworkId),
      routes: listReachableNetworks(view, vpn).map(formatSubnet),
      peerCount: peers.length,
      connectedCount: peers.filter((peer) => edge?.members[peer.name] === "connected").length,
    };
  },
  warnings: ({ name, peerCount }) =>
    peerCount > 0 ? [] : [`it has no peers yet; print a configuration for one with \`roost vpn peer create NAME --vpn ${name}\``],
  validate({ vdc, port, endpoint, networkId, innerNetworkId, subnet }, view, before) {
    const violations = validatePort("port", port);
    if (endpoint !== "" && validatePort("endpoint", Number(ENDPOINT.exec(endpoint)?.[1])).length > 0)
      violations.push({ field: "endpoint", message: "expected HOST:PORT, such as vpn.example.org:51820" });
    if (before !== undefined) return violations;
    if (view.networks.get(networkId)?.lan === undefined) violations.push({ field: "network", message: "expected a network on a LAN" });
    if (view.networks.get(innerNetworkId)?.lan !== undefined)
      violations.push({ field: "innerNetwork", message: "expected a virtual network, not a LAN" });
    if (!/\/(2[2-9]|30)$/.test(subnet)) violations.push({ field: "subnet", message: "expected a prefix length of 22 to 30" });
    return [
      ...violations,
      ...validateNetworkUse(view, vdc, networkId, "network"),
      ...validateNetworkUse(view, vdc, innerNetworkId, "innerNetwork"),
      ...validateBlock(view, vdc, subnet, "subnet"),
    ];
  },
  addresses: ({ networkId, ip, innerNetworkId }) => [
    { networkId, field: "address", ...(ip !== undefined && { ip }) },
    { networkId: innerNetworkId, field: "innerNetwork" },
  ],
  isAppliedLast: () => true,
  edge: () => ({}),
  summarize: ({ port }) => msg("vpn", { port }),
  usedBy: ({ id }, view) => listPeers(view, id).map(({ name }) => `VPN peer ${name}`),
  mapSecrets: (row, replace) => ({ ...row, privateKey: replace({ place: `vpn/${row.id}`, text: row.privateKey }) }),
};

function newVpn({ name, vdc, network, innerNetwork, address, subnet }: Vpn__Output, context: SpecContext<Vpn>): VpnSpec {
  const { unfilteredView: view, findNetwork } = context;
  const networks = [...view.networks.values()].toSorted((a, b) => a.number - b.number);
  const lans = networks.filter((one) => one.lan !== undefined && one.size > 0 && canUseNetwork(one, vdc));
  if (network === "" && lans.length === 0)
    throw precondition("no-lan", `a VPN needs an address on a LAN, and vdc ${vdc} can use none`, "add a LAN first; see `roost docs vpn`");
  if (network === "" && lans.length > 1) throw invalid("network", `expected one of ${lans.map((lan) => lan.name).join(", ")}`);
  const own = networks.find((one) => one.lan === undefined && getNetworkVdc(one) === vdc);
  return {
    id: context.newId(),
    name,
    vdc,
    networkId: findNetwork(network || lans[0]!.name).id,
    ...(address !== "" && { ip: address }),
    innerNetworkId: findNetwork(innerNetwork || (own?.name ?? findDefaultNetwork(view, vdc) ?? DEFAULT_NETWORK)).id,
    subnet: subnet || findFreeSubnet(view),
    port: DEFAULT_PORT,
    endpoint: "",
    publicKey: "",
    privateKey: "",
  };
}

/** Avoiding the other VPNs' subnets lets a laptop connect to several at once. */
function findFreeSubnet({ networks, vpns }: View): string {
  const taken = [...[...networks.values()].map(formatSubnet), ...[...vpns.values()].map((vpn) => vpn.subnet)];
  const candidates = ["10.255", "172.31"].flatMap((prefix) => Array.from({ length: 256 }, (_, i) => `${prefix}.${i}.0/24`));
  return candidates.find((block) => !taken.some((other) => blocksOverlap(block, other))) ?? "";
}

export const VPN_PEER: ResourceKind<VpnPeer, VpnPeer__Output, PeerSpec> = {
  name: "vpn-peer",
  plural: "vpn-peers",
  command: "vpn peer",
  description: "VPN peers are the laptops and sites that may connect to a VPN. Each has its own key.",
  table: { prefix: "78" },
  onRecovery: "keep",
  limit: 5_000,
  scope: { vdc: ({ vdc }) => vdc },
  permissions: { write: "operator", recentLogin: true },
  fields: {
    vpn: { type: "text", picks: "vpns", isImplied: true, label: "VPN", help: "VPN to connect to, if there are several", immutable: true },
    publicKey: { type: "text", label: "Public key", help: "the peer's own public key; by default roost generates a key pair" },
    subnets: { type: "list", label: "Site subnets", help: "for a site, the subnets behind the peer", example: "192.168.10.0/24" },
    vdc: VDC_FIELD,
  },
  advancedFields: ["vdc"],
  columns: [
    { label: "State", cell: ({ connected }) => (connected === undefined ? "unknown" : connected ? "connected" : "disconnected") },
    { label: "VPN", cell: ({ vpn }) => vpn },
    { label: "Address", cell: ({ address }) => address },
    { label: "Site subnets", cell: ({ subnets }) => subnets.join(" ") },
    { label: "Public key", cell: ({ publicKey }) => publicKey, wide: true },
    { label: "VDC", cell: ({ vdc }) => vdc, wide: true },
  ],
  details: ({ config }) => [["Configuration", `\n\n${config}`]],
  example: "laptop > roost.conf",
  deleteWarning: "It will be disconnected immediately, and its configuration will stop working.",

  schema: objectSchema<PeerSpec>({ id: text, name: text, vdc: text, vpnId: text, publicKey: text, ip: text, subnets: list(text) }),
  toSpec(input, { view, before, newId }) {
    const { name, subnets } = input;
    const publicKey = input.publicKey || (before?.publicKey ?? "");
    const vpn = view.vpns.get(before?.vpnId ?? "") ?? chooseVpn(view, input);
    const ip = before?.ip ?? findFreeAddress(view, vpn);
    return { id: before?.id ?? newId(), name, vdc: vpn.vdc, vpnId: vpn.id, publicKey, ip, subnets: subnets.toSorted() };
  },
  allocators: { address: (peer, view) => ({ ...peer, ip: findFreeAddress(view, view.vpns.get(peer.vpnId)!) }) },
  toMessage(peer, view) {
    const { id, name, vdc, vpnId, publicKey, subnets, ip, revision = 0 } = peer;
    const vpn = view.vpns.get(vpnId);
    const edge = describeEdge(view, vpnId);
    const status = edge?.state !== "unknown" && { connected: edge?.members[name] === "connected" };
    const config = vpn === undefined ? "" : formatPeerConfig(view, vpn, peer);
    return { id, name, vdc, publicKey, subnets, revision, ...status, config, address: ip, vpn: vpn?.name ?? "" };
  },
  shownOnce: ({ config }) => ({
    label: "Configuration",
    value: config,
    isFile: true,
    warning: config.includes(KEY_PLACEHOLDER)
      ? "Fill in the peer's private key, and then pass this file to `wg-quick up`."
      : "Save this file now, and pass it to `wg-quick up`. Its private key is not stored, and will not be shown again.",
  }),
  validate: ({ vdc, vpnId, publicKey, subnets }, view) => [
    ...(view.vpns.get(vpnId)?.vdc === vdc ? [] : [{ field: "vpn", message: "the VPN no longer exists" }]),
    ...(publicKey === "" || WIREGUARD_KEY.test(publicKey) ? [] : [{ field: "publicKey", message: "expected the output of `wg pubkey`" }]),
    ...(subnets.length > MAX_SITE_SUBNETS
      ? [{ field: "subnets", message: `expected at most ${MAX_SITE_SUBNETS} subnets` }]
      : subnets.flatMap((block) => validateBlock(view, vdc, block, "subnets"))),
  ],
  checkConflicts({ id, vpnId, ip, publicKey, subnets }, view) {
    const vpn = view.vpns.get(vpnId)!;
    const others = listPeers(view, vpnId).filter((peer) => peer.id !== id);
    const twin = [vpn, ...others].find((other) => other.publicKey === publicKey);
    if (twin !== undefined) throw invalid("publicKey", `${twin.name} already has this key`, "generate one with `wg genkey`");
    if (others.some((peer) => peer.ip === ip)) throw precondition("address-in-use", `another peer has the address ${ip}`);
    const taken = listTunnelBlocks(view, vpn).filter((other) => other.id !== id);
    for (const block of subnets) {
      const other = taken.find((one) => blocksOverlap(one.block, block));
      if (other !== undefined) throw invalid("subnets", `${block} overlaps ${other.holder} (${other.block})`);
      taken.push({ id, block, holder: "another of this peer's subnets" });
    }
  },
  // Like its VPN.
  isAppliedLast: () => true,
  summarize: ({ ip, vpnId }, view) => msg("vpn-peer", { vpn: view.vpns.get(vpnId)?.name ?? "", ip }),
};

function chooseVpn(view: View, { vpn: name, vdc }: VpnPeer__Output): Vpn {
  const vpns = [...view.vpns.values()].filter((vpn) => (name === "" ? vpn.vdc === vdc : vpn.name === name));
  if (vpns.length === 1) return vpns[0]!;
  const why =
    name === "" ? `is required, because vdc ${vdc} has ${vpns.length === 0 ? "no VPN" : "several VPNs"}` : `VPN ${name} not found`;
  throw invalid("vpn", why, "list the VPNs with `roost vpn list`");
}

function findFreeAddress(view: View, { id, name, subnet }: Vpn): string {
  const { first, last } = parseCidr(subnet)!;
  const taken = new Set(listPeers(view, id).map(({ ip }) => ip));
  for (let ip = first + 2; ip < last; ip++) if (!taken.has(formatIp(ip))) return formatIp(ip);
  const hint = "remove a peer with `roost vpn peer delete NAME`";
  throw precondition("no-free-address", `VPN ${name} has no free addresses in ${subnet}`, hint);
}
