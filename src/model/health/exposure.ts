/** What is open because it predates a safer default, or has none. Closing it could cut something off, so that is left to the operator. Pure. */
import { isExposedStore } from "../backup/store.ts";
import { sortedRows } from "../resource.ts";
import { resolveSettings } from "../settings.ts";
import type { View } from "../view.ts";
import { type Finding, findingSubject } from "./finding.ts";
import { isOpenToOutside } from "../network/network.ts";
import { isInCidr, NON_PUBLIC_CIDRS, parseIp } from "../network/ipv4.ts";
import { isInCidr6, isIpv6 } from "../network/ipv6.ts";
import { listNodes } from "../node/choose.ts";
import { splitHostPort } from "../../base/host-port.ts";

const CLUSTER_WARNING = { severity: "warning", where: "cluster" } as const;

export function exposureHints(view: View): Finding[] {
  return [...transitFindings(view), ...networkFindings(view), ...encryptionFindings(view), ...storeFindings(view)];
}

function transitFindings({ cluster, networks }: View): Finding[] {
  if (networks.size === 0 || resolveSettings(cluster)["network.transit"] === "block") return [];
  const what =
    "a machine on one of a host's networks, such as the office LAN, can send packets through it into the others, such as the storage network";
  const todo =
    "on a host that is meant to be a router, set net.ipv4.ip_forward=1 in /etc/sysctl.d and reboot it; then run `roost settings set network.transit block`";
  return [{ code: "host-transit", ...CLUSTER_WARNING, subject: "network.transit", what, do: todo }];
}

function networkFindings({ networks }: View): Finding[] {
  return sortedRows(networks)
    .filter((network) => isOpenToOutside(network) && network.isFiltered === undefined)
    .map(({ name, lan }) => {
      const what =
        lan === undefined
          ? "its VMs accept IPv6 connections from outside the cluster, unless they have a firewall"
          : "its VMs can connect to the nodes, storage servers and fence devices";
      const first =
        lan === undefined
          ? "give the VMs that serve something a firewall that allows it"
          : "add what they need to the network.allowTo settings";
      const todo = `${first}; then run \`roost network set ${name} --no-unfiltered\``;
      return { code: "network-unfiltered", ...CLUSTER_WARNING, ...findingSubject("network", name), what, do: todo };
    });
}

/** Between private addresses, the operator controls the path. Setting `none` by hand says so for public ones. */
function encryptionFindings({ cluster, networks, nodes }: View): Finding[] {
  if (cluster?.settings["network.encryption"] !== undefined || networks.values().every(({ lan }) => lan !== undefined)) return [];
  const hosts = listNodes(nodes.values(), { state: "member", role: "host" });
  const exposed = hosts.find(({ peerAddress }) => isPublicAddress(splitHostPort(peerAddress).host));
  if (hosts.length < 2 || exposed === undefined) return [];
  const what = `${exposed.name} has a public address, so the traffic between VMs on different nodes may cross networks where others can read it`;
  const todo =
    "install wireguard-tools on every node, allow UDP port 7713 between them, and run `roost settings set network.encryption wireguard`; if you trust the network, run `roost settings set network.encryption none`";
  return [{ code: "network-unencrypted", ...CLUSTER_WARNING, subject: "network.encryption", what, do: todo }];
}

/** For documentation and benchmarks. */
const RESERVED_CIDRS = ["192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24", "198.18.0.0/15"];

function isPublicAddress(host: string): boolean {
  if (isIpv6(host)) return isInCidr6(host, "2000::/3") && !isInCidr6(host, "2001:db8::/32");
  return parseIp(host) !== null && ![...NON_PUBLIC_CIDRS, ...RESERVED_CIDRS].some((cidr) => isInCidr(host, cidr));
}

function storeFindings({ backupStores }: View): Finding[] {
  const what = "whoever can read its bucket or export can read the disks of the VMs in it";
  const todo = "create an encrypted store in an empty location with `roost backup store create`, and move the schedules to it";
  return sortedRows(backupStores)
    .filter(isExposedStore)
    .map(({ name }) => ({ code: "backup-store-unencrypted", ...CLUSTER_WARNING, ...findingSubject("backup-store", name), what, do: todo }));
}
