/** Checks whether single packets arrive, without waiting for a timeout. */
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

/** A command that sends one ping from any source address. The neighbor must be known, or else answer ARP at once. */
export function forgePing(source: string, to: string): string {
  const rule = `add chain ip forge out { type filter hook output priority 0; }; add rule ip forge out icmp type echo-request ip saddr set ${source}`;
  return `nft 'add table ip forge; ${rule}'; timeout 0.1 busybox ping -c1 ${to}; nft delete table ip forge`;
}
