/** Floating IPs, NAT gateways, and how a VM's traffic leaves the cluster (docs/design/networks.md). Pure. */
import type { NameListStatus } from "../vm/name-lists.ts";
import { invalid, precondition, type Violation } from "../../base/errors.ts";
import { type Infer, object, text, optional, list, record } from "../../base/schema.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { describeEdge } from "./info.ts";
import { findDefaultRouteNic, findNetworkByName, getGateway, type NewNetwork } from "../network/network.ts";
import { canUseNetwork } from "../network/tenancy.ts";

/** With the value `none`, the VM cannot use a floating IP that a group shares. */
export const SHARED_IP_LABEL = "floating-ip";

export function mayUseSharedIp({ definition }: Pick<Vm, "definition">): boolean {
  return definition.labels[SHARED_IP_LABEL] !== "none";
}

export type FloatingIp = Infer<typeof floatingIpSchema> & NameListStatus & { revision?: number };
export const floatingIpSchema = object({
  id: text,
  name: text,
  vdc: text,
  networkId: text,
  /** The address that the user asked for. The actual one is in its lease; see `findHeldAddress`. */
  ip: optional(text),
  /** From a LAN only. It is removed with the lease of `ip`, so it never leads to the next VM that gets the address. */
  target: optional(object({ vmId: text, networkId: text, ip: text })),
  /** From a virtual network only: the VMs with these names, or with all these labels, may use it. Only those in its own vdc count. */
  vms: list(text),
  labels: record(text),
});

export interface NatGateway {
  id: string;
  name: string;
  vdc: string;
  /** The virtual network that it serves. */
  networkId: string;
  lanId: string;
  /** The LAN address that the user asked for. */
  ip?: string;
  revision?: number;
}

/** Returns the address that a resource has leased in a network, or "" before it is stored. */
export function findHeldAddress({ leases, edges }: Pick<View, "leases" | "edges">, id: string, networkId: string): string {
  const port = edges.get(id)?.ports.find((one) => one.networkId === networkId);
  return (port ?? [...leases.values()].find((lease) => lease.holder?.id === id && lease.networkId === networkId))?.ip ?? "";
}

/** Checks that a vdc may take an address from a network. */
export function validateNetworkUse(view: View, vdc: string, networkId: string, field: string): Violation[] {
  const network = view.networks.get(networkId);
  if (network === undefined) return [{ field, message: "the network no longer exists" }];
  return canUseNetwork(network, vdc) ? [] : [{ field, message: `network ${network.name} is not shared with vdc ${vdc}` }];
}

/** Returns why an edge cannot translate between these networks, or null. */
export function checkTranslation(view: View, lanId: string, networkId: string): string | null {
  const lan = view.networks.get(lanId);
  const network = view.networks.get(networkId);
  if (lan === undefined || network === undefined) return "the network no longer exists";
  if (network.lan !== undefined) return `network ${network.name} is a LAN, whose VMs need no NAT`;
  if (network.routed === true) return `network ${network.name} is in routed mode, so its VMs need no NAT`;
  // The nodes recognize an edge by its MAC address, which is unique in the cluster only if it derives from the IP address.
  if (network.fixed?.some(({ mac }) => mac !== undefined) === true) return `network ${network.name} has fixed MAC addresses`;
  return getGateway(lan) === null ? `network ${lan.name} has no gateway for outbound traffic` : null;
}

/** An edge would translate the replies to connections that were routed to a VM directly. @throws RoostError if the network cannot be routed */
export function checkRoutedMode({ id, name, lan }: NewNetwork, view: View): void {
  if (lan !== undefined) throw invalid("routed", "the nodes do not route a network on a host bridge");
  const gateway = sortedRows(view.natGateways).find(({ networkId }) => networkId === id);
  if (gateway !== undefined) {
    const hint = `delete it first with \`roost nat-gateway delete ${gateway.name}\``;
    throw precondition("has-nat-gateway", `network ${name} has a NAT gateway`, hint);
  }
  const floatingIp = sortedRows(view.floatingIps).find(({ target }) => target?.networkId === id);
  if (floatingIp !== undefined) {
    const hint = `detach it first with \`roost ip detach ${floatingIp.name}\``;
    throw precondition("has-floating-ip", `a VM in network ${name} has a floating IP`, hint);
  }
}

/** Returns why a live migration would break the VM's outbound connections, and how to avoid it, worded to follow "would". Null if it would not. */
export function describeConnectionLoss(view: View, { id, definition }: Vm): string | null {
  const network = findNetworkByName(view, findDefaultRouteNic(view, definition.nics)?.network ?? "");
  if (network === null || network.lan !== undefined || network.routed === true) return null;
  const floatingIp = [...view.floatingIps.values()].find(({ target }) => target?.vmId === id);
  const holder = floatingIp ?? [...view.natGateways.values()].find(({ networkId }) => networkId === network.id);
  const loss = "lose open outbound connections";
  if (holder === undefined)
    return `${loss}; to keep them, use a NAT gateway for network ${network.name}, a floating IP or routed mode (see \`roost docs floating-ips\`)`;
  if (describeEdge(view, holder.id)?.state === "active") return null;
  const [noun, command] = floatingIp === undefined ? ["NAT gateway", "nat-gateway"] : ["floating IP", "ip"];
  return `${loss}, because ${noun} ${holder.name} is not active (see \`roost ${command} show ${holder.name}\`)`;
}
