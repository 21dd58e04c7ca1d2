/** Converts an OpenNebula virtual network template to a network in manifest form (docs/how-to/other-clients.md#opennebula). Pure. */
import { cidrRange, formatIp, parseIp } from "../network/ipv4.ts";
import { computePrefixLength, PREFIX_LENGTH } from "../network/network.ts";
import { toRoostName } from "./names.ts";
import type { Section } from "./section.ts";

const CLASS_PREFIXES: Readonly<Record<string, number>> = { A: 8, B: 16, C: 24 };
const USUAL_PREFIX = 24;
/** Bounds the work. Validation has the real limit. */
const MAX_LISTED = 4_096;

export function isNetworkTemplate(template: Section): boolean {
  return ["TYPE", "BRIDGE", "AR", "LEASES", "NETWORK_ADDRESS", "VN_MAD"].some((key) => template.has(key)) && !template.has("MEMORY");
}

export function convertNetwork(template: Section): Record<string, unknown> {
  const driver = template.choice("VN_MAD", ["bridge", "dummy", "fw", "802.1q", "vxlan"]);
  // Nothing outside the cluster can know a VLAN that OpenNebula picks, so such a network is private too.
  const isVirtual = driver === "vxlan" || ((driver === "802.1q" || template.has("VLAN")) && !template.has("VLAN_ID"));
  const hostBridge = isVirtual ? undefined : template.text("BRIDGE", "host-bridge");
  if (isVirtual) template.warn("VN_MAD", "this becomes a virtual network, whose VMs reach other networks through NAT");
  else if (hostBridge === undefined && (driver === "802.1q" || template.has("PHYDEV")))
    template.refuse("BRIDGE", "required, because roost attaches a LAN through a host bridge; name the one that contains PHYDEV");
  const gateway = readIp(template, "GATEWAY");
  return {
    name: toRoostName(template.text("NAME") ?? ""),
    "host-bridge": hostBridge,
    ...convertAddresses(template, hostBridge !== undefined, gateway),
    gateway: gateway === undefined ? undefined : formatIp(gateway),
    dns: template.text("DNS")?.match(/[^\s,]+/g),
    vlan: isVirtual ? undefined : template.integer("VLAN_ID", "vlan"),
    mtu: template.integer("MTU"),
    vdc: template.text("VDC"),
  };
}

function convertAddresses(template: Section, isLan: boolean, gateway: number | undefined): Record<string, unknown> {
  const type = template.choice("TYPE", ["ranged", "fixed"]);
  const address = readIp(template, "NETWORK_ADDRESS", "subnet");
  const mask = template.parse("NETWORK_MASK", "a netmask such as 255.255.255.0", parseNetmask);
  /** Without a netmask, this is the /24 of the addresses, or the smallest larger subnet that holds them all. */
  const findSubnet = (first: number, last: number): string => {
    const low = Math.min(address ?? first - 1, gateway ?? first);
    const high = Math.max(last, gateway ?? last);
    let prefix = mask ?? (isLan ? USUAL_PREFIX : Math.min(USUAL_PREFIX, computePrefixLength(low, last - low)));
    if (mask === undefined) while (prefix > PREFIX_LENGTH.shortest && cidrRange(low, prefix).last <= high) prefix--;
    return `${formatIp(cidrRange(low, prefix).first)}/${prefix}`;
  };

  const toFixed = (leases: readonly { ip: number; mac?: string | undefined }[]): Record<string, unknown> => {
    const ips = leases.map(({ ip }) => ip);
    const fixed = leases.map(({ ip, mac }) => formatIp(ip) + (mac === undefined ? "" : `=${mac}`));
    return { subnet: findSubnet(Math.min(...ips), Math.max(...ips)), fixed };
  };

  if (type === "fixed" || (type === undefined && template.has("LEASES"))) {
    const leases = template.list("LEASES", "fixed").map((lease) => ({ ip: requireIp(lease, "IP"), mac: lease.text("MAC") }));
    return leases.length === 0 ? { fixed: template.refuse("LEASES", "required for a FIXED network") } : toFixed(leases);
  }
  const ranges = template.list("AR", "range").flatMap((range) => {
    const size = range.integer("SIZE") || 1;
    // A range of MAC addresses leaves the IP addresses to the LAN.
    if (range.choice("TYPE", ["ip4", "ether"]) === "ether") return [];
    return { first: requireIp(range, "IP"), size, mac: size === 1 ? range.text("MAC") : undefined };
  });
  if (ranges.length === 1 && ranges[0]!.mac === undefined) {
    const { first, size } = ranges[0]!;
    return { subnet: findSubnet(first, first + size - 1), first: formatIp(first), size };
  }
  if (ranges.reduce((sum, { size }) => sum + size, 0) > MAX_LISTED)
    return { fixed: template.refuse("AR", "expected one range of this size") };
  if (ranges.length > 0)
    return toFixed(ranges.flatMap(({ first, size, mac }) => Array.from({ length: size }, (_, i) => ({ ip: first + i, mac }))));
  if (template.has("AR")) return {};
  if (address === undefined) {
    const isNeeded = type === "ranged" || mask !== undefined;
    return { subnet: isNeeded && !template.has("NETWORK_ADDRESS") ? template.refuse("NETWORK_ADDRESS", "required") : undefined };
  }
  const wanted =
    template.parse("NETWORK_SIZE", "a number of addresses, or A, B or C", parseSize, "size") ?? 2 ** (32 - (mask ?? USUAL_PREFIX));
  // A size such as 256 or C counts the whole subnet, including the addresses that no VM can have.
  const prefix = mask ?? Math.min(Math.max(32 - Math.ceil(Math.log2(wanted)), PREFIX_LENGTH.shortest), USUAL_PREFIX);
  const subnet = cidrRange(address, prefix);
  if (wanted > 2 ** (32 - prefix)) template.refuse("NETWORK_SIZE", `does not fit in ${formatIp(subnet.first)}/${prefix}`);
  const first = address + (gateway === address + 1 ? 2 : 1);
  const last = subnet.last - (isLan ? (gateway === subnet.last - 1 ? 2 : 1) : 3);
  return { subnet: `${formatIp(subnet.first)}/${prefix}`, first: formatIp(first), size: Math.max(1, Math.min(wanted, last - first + 1)) };
}

function parseSize(text: string): number | undefined {
  if (/^[ABC]$/i.test(text)) return 2 ** (32 - (CLASS_PREFIXES[text.toUpperCase()] ?? 0));
  return /^[1-9]\d{0,7}$/.test(text) ? Number(text) : undefined;
}

function parseNetmask(text: string): number | undefined {
  const prefix = 32 - Math.log2(2 ** 32 - (parseIp(text) ?? NaN));
  return Number.isInteger(prefix) ? prefix : undefined;
}

function readIp(section: Section, key: string, field?: string): number | undefined {
  return section.parse(key, "an IPv4 address", (text) => parseIp(text) ?? undefined, field);
}

function requireIp(section: Section, key: string): number {
  return readIp(section, key) ?? section.refuse(key, "an IPv4 address is required") ?? 1;
}
