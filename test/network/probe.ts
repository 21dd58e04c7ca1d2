/** Checks whether single packets arrive, without waiting for a connection to time out. */
import { parseIp } from "../../src/model/network/ipv4.ts";
import type { Site } from "./site.ts";

/** Runs `send` in one namespace, and returns whether a frame that matches the nftables expression has reached `eth0` of another. */
export async function arrives(
  site: Site,
  { at, match, device = "eth0", hook = "ingress" }: { at: string; match: string; device?: string; hook?: "ingress" | "egress" },
  send: () => Promise<unknown>,
): Promise<boolean> {
  const chain = `add chain netdev probe in { type filter hook ${hook} device ${device} priority 0; }`;
  const error = await site.sh(at, `nft 'add table netdev probe; ${chain}; add rule netdev probe in ${match} counter'`);
  if (error !== "") throw new Error(error);
  await send();
  return !(await site.sh(at, "nft list table netdev probe; nft delete table netdev probe")).includes("packets 0 ");
}

/** A command that sends one UDP packet to port 9 from any source address, and returns at once. */
export function sendFrom(source: string, to: string): string {
  const chain = "add chain inet forge out { type filter hook output priority 0; }";
  const rule = `add rule inet forge out udp dport 9 ${source.includes(":") ? "ip6" : "ip"} saddr set ${source}`;
  return `nft 'add table inet forge; ${chain}; ${rule}'; bash -c 'echo > /dev/udp/${to}/9'; nft delete table inet forge`;
}

/** A command that adds an address, and makes the kernel announce it with a gratuitous ARP. */
export function takeAddress(cidr: string): string {
  const announce = "echo 1 > /proc/sys/net/ipv4/conf/eth0/arp_notify; ip link set eth0 address $(cat /sys/class/net/eth0/address)";
  return `ip address add ${cidr} dev eth0; ${announce}`;
}

/** A Perl script that sends its arguments, which come from `encodePacket`. */
export const SEND_RAW = `use Socket; socket(S, AF_INET, SOCK_RAW, 255) or die $!;
for (@ARGV) { $packet = pack("H*", $_); send(S, $packet, 0, pack_sockaddr_in(0, unpack("x16 a4", $packet))) or die $! }`;

export interface RawPacket {
  protocol: number;
  ports?: [source: number, destination: number];
  flags?: number;
  /** In units of 8 bytes. */
  offset?: number;
}

export function encodePacket(from: string, to: string, id: number, { protocol, ports = [0, 0], flags = 0, offset = 0 }: RawPacket): string {
  const packet = Buffer.alloc(40);
  for (const [at, value] of Object.entries({
    0: 0x45_00,
    4: id,
    6: offset,
    8: 0x40_00 + protocol,
    20: ports[0],
    22: ports[1],
    24: 20,
    32: 0x50_00 + flags,
  }))
    packet.writeUInt16BE(value, Number(at));
  for (const [i, address] of [from, to].entries()) packet.writeUInt32BE(parseIp(address)!, 12 + 4 * i);
  return packet.toString("hex");
}
