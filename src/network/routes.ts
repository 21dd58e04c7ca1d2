/** Reads the host's routes outside of virtual networks. */
import { cidrRange, formatIp, type IpRange } from "../model/network/ipv4.ts";
import { isManagedInterface } from "./interface-names.ts";

/** The kernel's IPv4 routes, proc_pid_net(5). Numbers are in host byte order, which is little-endian on all supported architectures. */
export const ROUTES_PATH = "/proc/net/route";

export interface Route extends IpRange {
  interface: string;
}

/** From the text of `ROUTES_PATH`, without default routes and those to virtual networks. */
export function parseRoutes(text: string): Route[] {
  const rows = text.trim().split("\n").slice(1);
  return rows.flatMap((row) => {
    const [name = "", destination = "", , , , , , mask = ""] = row.split("\t");
    const prefix = prefixLength(fromHex(mask));
    return prefix === 0 || isManagedInterface(name) ? [] : [{ interface: name, ...cidrRange(fromHex(destination), prefix) }];
  });
}

export function formatRoute({ first, last }: IpRange): string {
  return `${formatIp(first)}/${32 - Math.log2(last - first + 1)}`;
}

function fromHex(text: string): number {
  return Number.parseInt(text.trim().match(/../g)?.toReversed().join("") ?? "0", 16);
}

function prefixLength(mask: number): number {
  return mask.toString(2).replaceAll("0", "").length;
}
