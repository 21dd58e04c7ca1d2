/**
 * One DHCP and DNS server for each network of a node: dnsmasq, which answers the VMs of this node from the cluster's leases. It runs on
 * while the agent is restarted. dnsmasq(8) explains the options.
 */
import { formatIp } from "../model/network/ipv4.ts";
import { DNS_DOMAIN } from "../model/network/network.ts";
import type { LocalNetwork } from "./fabric.ts";
import { interfaceNames } from "./interface-names.ts";

export interface ServerFiles {
  /** The options; a change needs a new start. */
  options: string;
  /** Which MAC address gets which address; read again at SIGHUP. */
  leases: string;
  /** Which name has which address; read again at SIGHUP. */
  names: string;
}

/** Texts of the files of a network's server in `dir`. Pure. */
export function buildServerFiles(network: LocalNetwork, dir: string): ServerFiles {
  const { bridge } = interfaceNames(network);
  const { gateway, subnet, mtu, hosts } = network;
  const options = [
    // Who starts it knows its process already.
    "pid-file=",
    `interface=${bridge}`,
    "except-interface=lo",
    "bind-interfaces",
    // Leases never end: an address belongs to its VM. A MAC address that is not in the file gets no answer.
    `dhcp-range=${subnet.split("/")[0]},static,${formatNetmask(network)},infinite`,
    `dhcp-hostsfile=${dir}/leases`,
    "dhcp-ignore=tag:!known",
    // Else the host's log has lines for each VM of the cluster that is created. The agent tells its last words if it ends.
    "log-facility=-",
    "quiet-dhcp",
    // What was given out before means nothing: the cluster's state is the truth.
    "leasefile-ro",
    // An option without a value is not sent.
    `dhcp-option=option:router${gateway === null ? "" : `,${gateway}`}`,
    "dhcp-option=tag:secondary,option:router",
    `dhcp-option=option:mtu,${mtu}`,
    ...(network.lan === undefined ? routedOptions(network, dir) : lanOptions(network)),
  ];
  return {
    options: joinLines(options),
    leases: joinLines(
      hosts.map(({ mac, ip, name, isSecondary }) => `${mac},${isSecondary === true ? "set:secondary," : ""}${ip},${name},infinite`),
    ),
    names: joinLines(hosts.map(({ ip, name }) => `${ip} ${name}`)),
  };
}

function routedOptions({ gateway, dns }: LocalNetwork, dir: string): string[] {
  return [
    "dhcp-authoritative",
    `dhcp-option=option:dns-server,${gateway}`,
    "no-hosts",
    `addn-hosts=${dir}/names`,
    `domain=${DNS_DOMAIN}`,
    `local=/${DNS_DOMAIN}/`,
    "expand-hosts",
    "domain-needed",
    ...(dns === undefined ? [] : ["no-resolv", ...dns.map((server) => `server=${server}`)]),
  ];
}

/** The server has no address of the LAN. So it answers DHCP by broadcast, and VMs cannot ask it for names. */
function lanOptions(network: LocalNetwork): string[] {
  const { subnet, dns = [] } = network;
  return [
    "port=0",
    `shared-network=${interfaceNames(network).bridge},${subnet.split("/")[0]}`,
    "dhcp-broadcast",
    ["dhcp-option=option:dns-server", ...dns].join(","),
  ];
}

function formatNetmask({ prefix }: LocalNetwork): string {
  return formatIp(2 ** 32 - 2 ** (32 - prefix));
}

function joinLines(texts: readonly string[]): string {
  return texts.map((text) => `${text}\n`).join("");
}
