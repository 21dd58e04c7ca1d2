/** What is open because it predates a safer default. Closing it could cut something off, so that is left to the operator. Pure. */
import { isExposedStore } from "../backup/store.ts";
import { sortedRows } from "../resource.ts";
import { resolveSettings } from "../settings.ts";
import type { View } from "../view.ts";
import { type Finding, findingSubject } from "./finding.ts";
import { isOpenToOutside } from "../network/network.ts";

const CLUSTER_WARNING = { severity: "warning", where: "cluster" } as const;

export function exposureHints(view: View): Finding[] {
  return [...transitFindings(view), ...networkFindings(view), ...storeFindings(view)];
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

function storeFindings({ backupStores }: View): Finding[] {
  const what = "whoever can read its bucket or export can read the disks of the VMs in it";
  const todo = "create an encrypted store in an empty location with `roost backup store create`, and move the schedules to it";
  return sortedRows(backupStores)
    .filter(isExposedStore)
    .map(({ name }) => ({ code: "backup-store-unencrypted", ...CLUSTER_WARNING, ...findingSubject("backup-store", name), what, do: todo }));
}
