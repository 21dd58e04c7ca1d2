/** Every declared resource kind. To add one, see docs/development/new-resource.md. */
import type { Secret } from "./cluster/keyring.ts";
import { getResourceVdc, isTenantKind, kindNoun, listResources, listSecrets, type ResourceKind, type ResourceRow } from "./resource.ts";
import { BACKUP_SCHEDULE } from "./resources/backup-schedule.ts";
import { BACKUP_STORE } from "./resources/backup-store.ts";
import { CERTIFICATE } from "./resources/certificate.ts";
import { CLOUD } from "./resources/cloud.ts";
import { CLUSTER_ADDRESS } from "./resources/cluster-address.ts";
import { FIREWALL } from "./resources/firewall.ts";
import { HOST_DEVICE } from "./resources/host-device.ts";
import { LOAD_BALANCER } from "./resources/load-balancer.ts";
import { FLOATING_IP } from "./resources/floating-ip.ts";
import { NAT_GATEWAY } from "./resources/nat-gateway.ts";
import { NETWORK } from "./resources/network.ts";
import { PEERING } from "./resources/peering.ts";
import { POLICY } from "./resources/policy.ts";
import { POOL } from "./resources/pool.ts";
import { PORT_FORWARD } from "./resources/port-forward.ts";
import { RECEIVER } from "./resources/receiver.ts";
import { SCHEDULE } from "./resources/schedule.ts";
import { SUBSCRIPTION } from "./resources/subscription.ts";
import { VDC } from "./resources/vdc.ts";
import { VPN, VPN_PEER } from "./resources/vpn.ts";
import type { View } from "./view.ts";
import type { SelectorUser } from "./vm/selector-reach.ts";

/** By table name, which is the plural in camel case. `roost apply` follows this order, so a kind comes after those that it refers to. */
export const RESOURCES = {
  pools: POOL,
  vdcs: VDC,
  clouds: CLOUD,
  networks: NETWORK,
  peerings: PEERING,
  firewalls: FIREWALL,
  policies: POLICY,
  portForwards: PORT_FORWARD,
  certificates: CERTIFICATE,
  loadBalancers: LOAD_BALANCER,
  floatingIps: FLOATING_IP,
  natGateways: NAT_GATEWAY,
  vpns: VPN,
  vpnPeers: VPN_PEER,
  clusterAddresses: CLUSTER_ADDRESS,
  receivers: RECEIVER,
  subscriptions: SUBSCRIPTION,
  backupStores: BACKUP_STORE,
  backupSchedules: BACKUP_SCHEDULE,
  schedules: SCHEDULE,
  hostDevices: HOST_DEVICE,
} satisfies Partial<Record<SelectorUser, unknown>>;

export type ResourceTable = keyof typeof RESOURCES;
export type ResourceRows = { [Table in ResourceTable]: Parameters<(typeof RESOURCES)[Table]["toMessage"]>[0] };

/** The kinds without their specific types, for code that treats them all alike. */
export const RESOURCE_KINDS = Object.values(RESOURCES) as unknown as readonly ResourceKind[];

export function findKind(name: string): ResourceKind | undefined {
  return RESOURCE_KINDS.find((kind) => kind.name === name || kind.plural === name);
}

/** What keeps a resource from being deleted, such as `VM web1`. */
export function listResourceUsers(view: View, kind: ResourceKind, row: ResourceRow): string[] {
  const owned = kind.name === VDC.name ? listVdcResources(view, row.name) : [];
  const vms = (kind.usedByVms?.(row, view) ?? []).map(({ definition }) => `VM ${definition.name}`);
  return [...new Set([...vms, ...(kind.usedBy?.(row, view) ?? []), ...owned])].toSorted();
}

/** The resources that a vdc owns, such as `network backend`. */
function listVdcResources(view: View, vdc: string): string[] {
  return RESOURCE_KINDS.filter(isTenantKind).flatMap((kind) =>
    listResources(kind, view).flatMap((row) => (getResourceVdc(kind, row) === vdc ? `${kindNoun(kind)} ${row.name}` : [])),
  );
}

interface ResourceWithSecrets {
  kind: ResourceKind;
  row: ResourceRow;
  mapSecrets: (replace: (secret: Secret) => string) => ResourceRow;
}

/** Returns the rows that a key rotation must encrypt again. */
export function listResourcesWithSecrets(view: View): ResourceWithSecrets[] {
  return RESOURCE_KINDS.flatMap((kind) =>
    listResources(kind, view)
      .filter((row) => listSecrets(kind, row).length > 0)
      .map((row): ResourceWithSecrets => ({ kind, row, mapSecrets: (replace) => kind.mapSecrets?.(row, replace) ?? row })),
  );
}
