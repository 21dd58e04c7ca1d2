/** Which vdc a network belongs to, who may use it, and what is routed between networks (docs/design/046-vdc-networks.md). Pure. */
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
