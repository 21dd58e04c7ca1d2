/** Arithmetic on IPv6 addresses. An address is a bigint from 0 to 2¹²⁸ − 1. Pure. */

/** Inclusive at both ends. */
export interface Ip6Range {
  first: bigint;
  last: bigint;
}

/** The smallest MTU that IPv6 allows (RFC 8200). */
export const MIN_IPV6_MTU = 1_280;

export const LINK_LOCAL_SUBNET = "fe80::/64";

/** Tells the two IP versions apart in a validated address or CIDR block. */
export function isIpv6(text: string): boolean {
  return text.includes(":");
}

/** Returns the shortest form (RFC 5952), or null if the text is not an IPv6 address. */
export function normalizeIp6(text: string): string | null {
  return /^[\da-f:.]{2,45}$/i.test(text) ? (URL.parse(`http://[${text}]`)?.hostname.slice(1, -1) ?? null) : null;
}

export function parseIp6(text: string): bigint | null {
  const halves = normalizeIp6(text)?.split("::");
  if (halves === undefined) return null;
  const [head = [], tail = []] = halves.map((half) => half.match(/[^:]+/g) ?? []);
  const groups = [...head, ...Array<string>(8 - head.length - tail.length).fill("0"), ...tail];
  return BigInt(`0x${groups.map((group) => group.padStart(4, "0")).join("")}`);
}

export function formatIp6(ip: bigint): string {
  return normalizeIp6(ip.toString(16).padStart(32, "0").match(/.{4}/g)?.join(":") ?? "") ?? "";
}

/** `fd00::/8`; null if it is anything else. Host bits are ignored. */
export function parseCidr6(text: string): Ip6Range | null {
  const [, address = "", length] = /^(.*)\/(0|[1-9]\d{0,2})$/.exec(text) ?? [];
  const ip = parseIp6(address);
  if (ip === null || Number(length) > 128) return null;
  const hostBits = (1n << BigInt(128 - Number(length))) - 1n;
  return { first: ip & ~hostBits, last: ip | hostBits };
}

/** Returns the block in its shortest form and without host bits, or null. */
export function normalizeCidr6(text: string): string | null {
  const range = parseCidr6(text);
  return range === null ? null : `${formatIp6(range.first)}/${text.split("/")[1]}`;
}

export function isInCidr6(address: string, cidr: string): boolean {
  const ip = parseIp6(address);
  const range = parseCidr6(cidr);
  return ip !== null && range !== null && ip >= range.first && ip <= range.last;
}

export function cidrsOverlap6(a: string, b: string): boolean {
  const one = parseCidr6(a);
  const other = parseCidr6(b);
  return one !== null && other !== null && one.first <= other.last && other.first <= one.last;
}

/** Whether the subnet has unique local addresses (RFC 4193), which are not routed on the Internet. */
export function isUla(subnet: string): boolean {
  return cidrsOverlap6(subnet, "fd00::/8");
}

/** Returns a ULA /64 whose other 56 bits come from a random UUID, so that it is unlikely to be in use anywhere else. */
export function deriveUlaSubnet(uuid: string): string {
  const random = BigInt(`0x0${(uuid.slice(0, 8) + uuid.slice(-6)).replaceAll(/[^\da-f]/g, "")}`);
  return `${formatIp6((0xfdn << 120n) | (random << 64n))}/64`;
}
