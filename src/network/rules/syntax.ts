/** Building blocks of nftables rules. Pure. */

/**
 * Marks packets from the node itself to its firewalled VMs, as for `roost vm ssh`. Matching the source address is not enough, because anyone
 * on a LAN can spoof it. The value is "roos" in ASCII.
 */
export const HOST_MARK = "0x726f6f73";

/** Marks a guest's frame for the guard table, which runs next and clears the mark again. "root" in ASCII. */
export const FILTERED_MARK = "0x726f6f74";

/**
 * The host receives packets directly on a guest's port, past all bridge rules and with any source address, if they go to the MAC addresses
 * 01:80:c2:00:00:0x or if the port is off its bridge. The kind keeps a physical NIC with a similar name from matching.
 */
export const DROP_UNBRIDGED = 'iifname "rg*" meta iifkind { "tun", "veth" } drop';

export function nftSet(name: string, type: string, elements: readonly string[], more = ""): string {
  return `  set ${name} { type ${type};${more}${elements.length === 0 ? "" : ` elements = { ${elements.join(", ")} }`} }`;
}

export function quote(name: string): string {
  return `"${name}"`;
}
