/** A NIC on a bridge of the hosts, in the forms that otherwise pick a network. */
import { parseIntOption } from "../../base/text/option-values.ts";
import { isNetworkBridge } from "../../model/network/network.ts";
import { MAX_VLAN, parseVlansOption } from "../../model/network/vlans.ts";
import { hasRole, type Node } from "../client/store.ts";

/** Marks a bridge among the networks. */
export const BRIDGE_PREFIX = "bridge=";

export const VLAN_FIELDS = {
  vlan: { label: "VLAN", placeholder: "Untagged", faults: /\bvlan\b/ },
  trunks: {
    label: "Trunks",
    placeholder: "Such as 20, 30-39",
    help: "VLANs that the guest tags itself, as a router does",
    faults: /trunks/,
  },
} as const;

/** Labels by value. Empty for a tenant, who may not use them. */
export function listBridgeOptions(nodes: readonly Node[]): Record<string, string> {
  const bridges = hasRole("operator", null) ? nodes.flatMap((node) => node.bridges).filter((bridge) => !isNetworkBridge(bridge)) : [];
  return Object.fromEntries(bridges.toSorted().map((bridge) => [BRIDGE_PREFIX + bridge, `Host bridge ${bridge}`]));
}

/** @throws RoostError `invalid` */
export function readVlans({ vlan = "", trunks = "" }: { vlan?: string; trunks?: string }): { vlan: number; trunks: number[] } {
  return { vlan: vlan === "" ? 0 : parseIntOption("vlan", vlan, 1, MAX_VLAN), trunks: parseVlansOption("trunks", trunks) };
}
