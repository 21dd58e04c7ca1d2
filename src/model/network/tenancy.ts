/** Which vdc a network belongs to, who may use it, and what is routed between networks (docs/design/046-vdc-networks.md). Pure. */
import type { View } from "../view.ts";
import { DEFAULT_VDC } from "../vm/vm.ts";
import type { Network } from "./network.ts";

/** In a list of vdcs, stands for all of them. */
export const ALL_VDCS = "*";

export function getNetworkVdc({ vdc }: Pick<Network, "vdc">): string {
  return vdc ?? DEFAULT_VDC;
}

/** Whether the vdc's VMs and edges may have addresses in the network. */
export function canUseNetwork(network: Pick<Network, "vdc" | "sharedWith">, vdc: string): boolean {
  const { sharedWith = [ALL_VDCS] } = network;
  return getNetworkVdc(network) === vdc || sharedWith.includes(vdc) || sharedWith.includes(ALL_VDCS);
}

/** The vdcs that may use the network, sorted, or just `*`. */
export function listNetworkVdcs(network: Pick<Network, "vdc" | "sharedWith">): string[] {
  return canUseNetwork(network, ALL_VDCS) ? [ALL_VDCS] : [...new Set([getNetworkVdc(network), ...(network.sharedWith ?? [])])].toSorted();
}

/** True if each vdc lists the other as a peer. */
export function arePeers({ vdcs }: Pick<View, "vdcs">, a: string, b: string): boolean {
  return vdcs.get(a)?.peers?.includes(b) === true && vdcs.get(b)?.peers?.includes(a) === true;
}

/**
 * Whether the nodes route between two virtual networks. They do if the same vdcs may use both, or if every vdc on one side is a peer of every
 * other vdc on the other side. So a shared network is no way into a private one. The result is the same in both directions.
 * A LAN is outside: every virtual network reaches it through NAT, and the nodes route nothing from it.
 */
export function canRoute(view: Pick<View, "vdcs">, from: Network, to: Network): boolean {
  if (from.lan !== undefined || to.lan !== undefined) return to.lan !== undefined;
  return canConnectVdcs(view, listNetworkVdcs(from), listNetworkVdcs(to));
}

/** `canRoute` for the results of `listNetworkVdcs`. */
export function canConnectVdcs(view: Pick<View, "vdcs">, from: readonly string[], to: readonly string[]): boolean {
  return from.every((a) => to.every((b) => a === b || arePeers(view, a, b))) || from.join() === to.join();
}
