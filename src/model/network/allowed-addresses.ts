/** The addresses that a NIC may use besides its own, as routers and Kubernetes nodes need to (docs/design/networks.md). Pure. */
import { getVdcName } from "../access/vdc.ts";
import type { View } from "../view.ts";
import { DEFAULT_VDC } from "../vm/vm.ts";
import { listInfrastructureHosts } from "./infrastructure.ts";
import { formatIp, type IpRange, parseCidr, parseIp, rangesOverlap, SPECIAL_BLOCKS } from "./ipv4.ts";
import { cidrsOverlap6, isIpv6, normalizeCidr6 } from "./ipv6.ts";
import { getGateway, hasExternalDhcp, leaseRange, type Network, subnetRange } from "./network.ts";
import { getNetworkVdc } from "./tenancy.ts";

/** Stands for every address that is not protected. */
export const ANY_ADDRESS = "0.0.0.0/0";

const MAX_ALLOWED_ADDRESSES = 16;

const SPECIAL_BLOCKS_6 = ["::/8", "fe80::/10", "ff00::/8"];

interface ProtectedRange extends IpRange {
  /** For error messages. It names nothing that belongs to another vdc. */
  holder: string;
}

/** An address, or a CIDR block without host bits. Null for anything else. */
export function parseBlock(text: string): IpRange | null {
  const [address = "", prefix = "32", ...rest] = text.split("/");
  const range = rest.length === 0 ? parseCidr(`${address}/${prefix}`) : null;
  return range?.first === parseIp(address) ? range : null;
}

/** Whether the vdc is trusted to forward for others in the network. A guest in someone else's network could get past their firewalls that way. */
export function canForwardIn(network: Network, vdc: string): boolean {
  return getNetworkVdc(network) === vdc && (network.lan === undefined || vdc === DEFAULT_VDC);
}

/** The addresses that a NIC in this network must never send from, unless they are leased to it. */
export function listProtectedRanges(view: View, own: Network, vdc: string): ProtectedRange[] {
  const ranges: ProtectedRange[] = [];
  const add = (range: IpRange | null, holder: string): void => void (range !== null && ranges.push({ ...range, holder }));
  const routable = new Set<string>();
  for (const network of view.networks.values()) {
    if (hasExternalDhcp(network)) continue;
    const isOwned = getNetworkVdc(network) === vdc;
    const name = isOwned ? `network ${network.name}` : "a network of another vdc";
    const subnet = subnetRange(network);
    const leases = leaseRange(network);
    const gateway = parseBlock(getGateway(network) ?? "");
    if (network.lan !== undefined) {
      // Several networks may be on the NIC's own LAN.
      add(own.lan === undefined ? subnet : leases, name);
      if (network.id === own.id) add(gateway, `the gateway of ${name}`);
    } else if (isOwned && !hasExternalDhcp(own)) {
      if (network.id === own.id) add(leases, `the address range of ${name}`);
      else routable.add(network.id);
      add(gateway, `the gateway of ${name}`);
      add({ first: leases.last + 1, last: subnet.last }, `the nodes' addresses in ${name}`);
    } else add(subnet, name);
  }
  for (const { ip, networkId, vmId, holder } of routable.size === 0 ? [] : view.leases.values()) {
    if (!routable.has(networkId)) continue;
    if ((holder?.vdc ?? getVdcName(view.vms.get(vmId)?.definition ?? {})) !== vdc) add(parseBlock(ip), "an address of another vdc");
  }
  const { nodes, poolServers, powerDevices } = listInfrastructureHosts(view);
  // A VM on a LAN may itself be the server of a pool.
  for (const host of own.lan === undefined ? [...nodes, ...poolServers, ...powerDevices] : nodes)
    add(parseBlock(host), "an address of the cluster's infrastructure");
  for (const block of SPECIAL_BLOCKS) add(parseBlock(block), `the special-purpose block ${block}`);
  return ranges;
}

/** Why a NIC cannot have these allowed addresses, or null. */
export function checkAllowedAddresses(view: View, network: Network, vdc: string, blocks: readonly string[]): string | null {
  if (hasExternalDhcp(network)) return `not needed in network ${network.name}, where a VM may use any address of the LAN`;
  if (!canForwardIn(network, vdc))
    return `requires a virtual network that belongs to vdc ${vdc}; create one with \`roost network create\`, or use a floating IP`;
  if (blocks.length > MAX_ALLOWED_ADDRESSES) return `expected at most ${MAX_ALLOWED_ADDRESSES} ranges, not ${blocks.length}`;
  const ranges = listProtectedRanges(view, network, vdc);
  const refusal = blocks
    .filter(isIpv6)
    .map((block) => checkBlock6(view, network, block))
    .find((one) => one !== null);
  if (refusal !== undefined) return refusal;
  for (const block of blocks.filter((one) => !isIpv6(one))) {
    const range = parseBlock(block);
    if (range === null)
      return `expected an IPv4 address, or a CIDR block without host bits such as 10.244.0.0/16, not ${JSON.stringify(block.slice(0, 80))}`;
    const other = block === ANY_ADDRESS ? undefined : ranges.find((one) => rangesOverlap(one, range));
    if (other !== undefined)
      return `${block} overlaps ${other.holder}; choose a smaller range, or ${ANY_ADDRESS} for all addresses that are not protected`;
  }
  return null;
}

/** Why a NIC cannot send from this IPv6 block, or null. */
export function checkBlock6(view: View, network: Network, block: string): string | null {
  if (network.subnet6 === undefined) return `network ${network.name} has no IPv6`;
  if (normalizeCidr6(block) !== block)
    return `expected an IPv6 CIDR block in its shortest form, such as fd00:10:244::/56, not ${JSON.stringify(block.slice(0, 80))}`;
  const hosts = Object.values(listInfrastructureHosts(view))
    .flat()
    .filter(isIpv6)
    .map((ip) => `${ip}/128`);
  const taken = [...SPECIAL_BLOCKS_6, ...hosts, ...[...view.networks.values()].flatMap(({ subnet6 }) => subnet6 ?? [])];
  return taken.some((other) => cidrsOverlap6(block, other))
    ? `${block} overlaps a network's subnet, the cluster's infrastructure or a special-purpose block`
    : null;
}

/** What is left of the blocks without the given ranges, each as `FIRST-LAST` or a single address. */
export function subtractRanges(blocks: readonly IpRange[], removed: readonly IpRange[]): string[] {
  const holes = removed.toSorted((a, b) => a.first - b.first);
  const left: string[] = [];
  const keep = (first: number, last: number): void =>
    void (first <= last && left.push(first === last ? formatIp(first) : `${formatIp(first)}-${formatIp(last)}`));
  let next = 0;
  for (const block of blocks.toSorted((a, b) => a.first - b.first)) {
    next = Math.max(next, block.first);
    for (const hole of holes) {
      if (!rangesOverlap(hole, block)) continue;
      keep(next, hole.first - 1);
      next = Math.max(next, hole.last + 1);
    }
    keep(next, block.last);
    next = Math.max(next, block.last + 1);
  }
  return left;
}
