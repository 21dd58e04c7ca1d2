/**
 * A port of an edge in the host's own namespace: a macvlan interface on the NIC or bridge that is in the address's subnet. It needs no bridge,
 * leaves the host's own interfaces untouched, and the keeper deletes it like any other port.
 */
import { networkInterfaces } from "node:os";
import { precondition, type RoostError } from "../../base/errors.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { formatList } from "../../base/text/words.ts";
import { cidrRange, formatIp, isInCidr, parseCidr, parseIp } from "../../model/network/ipv4.ts";
import { tapName } from "../../model/network/network.ts";
import { type HostAddress, listHostAddresses } from "../host-interfaces.ts";
import { probeNeighbor } from "../neighbor.ts";
import { createNetworkRunner } from "../programs.ts";
import { LanLinks } from "../lan-link.ts";

interface HostPort {
  ip: string;
  mac: string;
}

const SYSCTLS = {
  // Sends a gratuitous ARP when the port comes up, and whenever its MAC address is set.
  arp_notify: 1,
  // Otherwise it would also answer for the host's own addresses, and take them along when it moves.
  arp_ignore: 1,
  // Replies leave through the parent interface.
  rp_filter: 2,
};

/** Returns why this host cannot hold the address, or null. */
export async function checkHostPort(ip: string, nodeName: string): Promise<RoostError | null> {
  const subnets = listSubnets();
  const parent = subnets.find(({ cidr }) => isInCidr(ip, cidr));
  if (parent === undefined) {
    const known = formatList([...new Set(subnets.map(({ cidr }) => cidr))]) || "none";
    return precondition(
      "address-outside-subnet",
      `${ip} is outside the subnets of node ${nodeName} (${known})`,
      "choose an address in the nodes' subnet",
    );
  }
  const { first, last } = parseCidr(parent.cidr)!;
  if ([first, last].includes(parseIp(ip)!))
    return precondition(
      "address-reserved",
      `${ip} is the network or broadcast address of ${parent.cidr}`,
      "choose an address between them",
    );
  const mac = await probeNeighbor(ip, parent.name);
  return mac === undefined
    ? null
    : precondition("address-in-use", `${ip} is in use by the device with the MAC address ${mac}`, "choose an address that is not in use");
}

/** Creates the port unless it exists. It has no address yet, because the host would answer for that even while the port is down. */
export async function prepareHostPort({ ip, mac }: HostPort): Promise<void> {
  const name = tapName(ip);
  const parent = listSubnets().find(({ cidr }) => isInCidr(ip, cidr));
  if (parent === undefined) throw precondition("address-outside-subnet", `this node has no interface in the subnet of ${ip}`);
  const settings = Object.entries(SYSCTLS).map(([key, value]) => `echo ${value} > /proc/sys/net/ipv4/conf/$1/${key}\n`);
  const script = `ip link show dev "$1" > /dev/null 2>&1 || ip link add name "$1" link "$2" address "$3" type macvlan mode bridge
${settings.join("")}[ ! -e /proc/sys/net/ipv6 ] || echo 1 > /proc/sys/net/ipv6/conf/$1/disable_ipv6`;
  await run("sh", ["-ec", script, "sh", name, parent.name, mac]);
}

/** It fails if the keeper has deleted the port. With the prefix length 32, the host never chooses the address for its own connections. */
export async function activateHostPort({ ip }: HostPort): Promise<void> {
  await run("ip", ["-batch", "-"], `address replace ${ip}/32 dev ${tapName(ip)}\nlink set dev ${tapName(ip)} up\n`);
}

/** Sends another gratuitous ARP. */
export async function announceHostPort({ ip, mac }: HostPort): Promise<void> {
  await run("ip", ["link", "set", "dev", tapName(ip), "address", mac]);
}

/** Why the port cannot be reached from its LAN, or null. A port on a bridge keeps its carrier when the bridge's uplink fails. */
export function checkHostPortLink({ ip }: HostPort): string | null {
  const isUp = networkInterfaces()[tapName(ip)]?.some(({ address }) => address === ip) === true;
  const parent = listSubnets().find(({ cidr }) => isInCidr(ip, cidr));
  return isUp && parent !== undefined ? new LanLinks().check(parent.name) : `the interface of ${ip} is down`;
}

function listSubnets(): { name: string; cidr: string }[] {
  const isLan = ({ family, internal, cidr }: HostAddress): boolean => family === "IPv4" && !internal && cidr !== null;
  return listHostAddresses()
    .filter(isLan)
    .map((own) => {
      const prefix = Number(own.cidr!.split("/")[1]);
      // An address with a label is listed as `eth0:label`.
      return { name: own.interface.replace(/:.*/, ""), cidr: `${formatIp(cidrRange(parseIp(own.address)!, prefix).first)}/${prefix}` };
    });
}

async function run(program: "ip" | "sh", args: string[], input?: string): Promise<void> {
  await createNetworkRunner("configuring the cluster address", [])({ privileges: PRIVILEGES.networkTool }, [program, ...args], input);
}
