/** Checks whether single packets arrive, without waiting for a connection to time out. */
import type { Site } from "./site.ts";

/** Runs `send` in one namespace, and returns whether a frame that matches the nftables expression has reached `eth0` of another. */
export async function arrives(
  site: Site,
  { at, match, device = "eth0" }: { at: string; match: string; device?: string },
  send: () => Promise<unknown>,
): Promise<boolean> {
  const chain = `add chain netdev probe in { type filter hook ingress device ${device} priority 0; }`;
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
