/** Messages about networks and edges. */
import { formatCount, formatList } from "../../base/text/words.ts";
import { describeFirewall, type Firewall } from "../network/firewall.ts";
import { formatPort } from "../network/port-forward.ts";
import { formatSelector } from "../resource-fields.ts";

type Selector = { vms: string[]; labels: Record<string, string> };

export const NETWORK_MESSAGES = {
  certificate: (v: { names: string[]; problem: string }) => v.problem || `valid for ${formatList(v.names) || "no domain yet"}`,
  "deleted-with-vdc": (v: { vdc: string }) => `deleted with vdc ${v.vdc}`,
  "edge-active": (v: { node: string }) => `active on ${v.node}`,
  "edge-failed": (v: { node: string; problem: string }) => `failed on ${v.node}: ${v.problem}`,
  "edge-released": (v: { node: string; why: string }) => `released by ${v.node}${v.why && ` because ${v.why}`}`,
  "edge-not-needed": () => "it is no longer needed",
  "edge-addresses-changed": () => "its addresses have changed",
  "vm-renamed": (v: { from: string; to: string }) => `VM ${v.from} was renamed to ${v.to}`,
  "vm-names-followed": ({ added, removed }: { added: string[]; removed: string[] }) =>
    [added.length > 0 && `now lists ${added.join(", ")}`, removed.length > 0 && `no longer lists ${removed.join(", ")}`]
      .filter((part) => part !== false)
      .join(", and "),
  "lease-observed": (v: { ip: string; network: string }) => `got ${v.ip} from the DHCP server of network ${v.network}`,
  "deleted-with-address": (v: { vm: string; ip: string }) => `deleted because VM ${v.vm} released ${v.ip}`,
  "detached-with-address": (v: { vm: string; ip: string }) => `detached because VM ${v.vm} released ${v.ip}`,
  "attached-to-vm": (v: { vm: string }) => `attached to VM ${v.vm}`,
  "floating-ip-users": (v: Selector) =>
    formatSelector(v.vms, v.labels) === "" ? "not attached" : `may be used by ${formatSelector(v.vms, v.labels)}`,
  "load-balancer": (v: { protocol: string; port: number } & Selector) =>
    `balances ${v.protocol} port ${v.port} over ${formatSelector(v.vms, v.labels)}`,
  "port-forward": (v: { port: number; protocol: string; vmPort: number; vm: string }) =>
    `${formatPort(v)} is forwarded to port ${v.vmPort} on VM ${v.vm}`,
  "nat-gateway": (v: { network: string; lan: string }) => `network ${v.network} leaves through ${v.lan}`,
  peering: (v: { vdc: string; peer: string }) => `${v.vdc} allows routing with ${v.peer}`,
  firewall: (v: { firewall: Firewall }) => describeFirewall(v.firewall),
  vpn: (v: { port: number }) => `listens on UDP port ${v.port}`,
  "vpn-peer": (v: { vpn: string; ip: string }) => `may connect to VPN ${v.vpn} as ${v.ip}`,
  "network-with-external-dhcp": () => "addresses from the LAN's DHCP server",
  network: (v: { size: number; subnet: string }) => `${formatCount(v.size, "address", "addresses")} in ${v.subnet}`,
  "cluster-address": (v: { ip: string }) => `the API and the web UI are served at ${v.ip}`,
};
