/** Records the leases that a LAN's own DHCP server gives to guests. Pure. */
import { formatIp, parseIp } from "../../model/network/ipv4.ts";
import type { GuestNic, ObservedLease } from "../fabric.ts";
import { matchDhcpClient } from "./extra-addresses.ts";
import { quote } from "./syntax.ts";

/** Unlike roost's other tables it is never replaced, so a lease that has not been reported yet survives rule changes and agent restarts. */
const TABLE = "bridge roost_dhcp";

/** The field `yiaddr` (RFC 2131), in bits from the start of the UDP header. */
const ADDRESS = "@th,192,32";

/** Servers put the message type first among the options. With one that does not, its offers count as well. */
const IS_NO_OFFER = "@th,1984,24 != 0x350102";

export const LIST_OBSERVED_LEASES = ["nft", "--json", `list set ${TABLE} leases`] as const;

export function dhcpSnoopingTable(nics: readonly GuestNic[]): string {
  const clients = nics.filter(({ extra }) => extra?.isDhcpClient === true);
  if (clients.length === 0) return `add table ${TABLE}\ndelete table ${TABLE}\n`;
  const rules = clients.map(
    ({ port, mac }) =>
      `add rule ${TABLE} replies oifname ${quote(port)} ${matchDhcpClient(mac, "==")} update @leases { oifname . ${ADDRESS} }\n`,
  );
  return `add table ${TABLE}
add set ${TABLE} leases { typeof oifname . ${ADDRESS}; size 65535; flags dynamic, timeout; timeout 1d; }
add chain ${TABLE} postrouting { type filter hook postrouting priority 0; }
add chain ${TABLE} replies
flush chain ${TABLE} postrouting
flush chain ${TABLE} replies
add rule ${TABLE} postrouting ether type ip udp sport 67 udp dport 68 ${ADDRESS} != 0 ${IS_NO_OFFER} jump replies
${rules.join("")}`;
}

interface SetListing {
  nftables: { set?: { elem?: { elem: { val: { concat: [port: string, ip: number] }; expires: number } }[] } }[];
}

/** Returns the leases from oldest to newest. */
export function parseObservedLeases(json: string): ObservedLease[] {
  const elements = (JSON.parse(json) as SetListing).nftables.flatMap(({ set }) => set?.elem ?? []).map(({ elem }) => elem);
  return elements.toSorted((a, b) => a.expires - b.expires).map(({ val: { concat } }) => ({ port: concat[0], ip: formatIp(concat[1]) }));
}

/** A script for `nft -f`. Adding the elements first keeps it from failing on one that has expired. */
export function forgetLeasesScript(leases: readonly ObservedLease[]): string {
  const elements = leases.map(({ port, ip }) => `${quote(port)} . ${parseIp(ip)}`).join(", ");
  return ["add", "delete"].map((verb) => `${verb} element ${TABLE} leases { ${elements} }\n`).join("");
}
