/** Whose VMs a selector takes in. Tenants choose their VMs' names and labels, so they can join whatever selects by those. Pure. */
import { isGranted } from "../access/grant-list.ts";
import { DEFAULT_VDC } from "./vm.ts";

/**
 * - `every-vdc`: all, unless it names some. Only where joining gives a tenant nothing at the expense of others.
 * - `named-vdcs`: those that it names, or else its author's own.
 * - `own-vdc`: the vdc that owns it.
 * - `none`: it selects no VMs by name or label.
 */
type Reach = "every-vdc" | "named-vdcs" | "own-vdc" | "none";

/** Each resource kind by its table, which does not compile without an entry (resources.ts), and all else that selects VMs. */
export const SELECTOR_REACH = {
  // It protects the VM that joins.
  firewalls: "every-vdc",
  backupSchedules: "every-vdc",
  "backup batch": "every-vdc",
  // These only show the VM, under its own name.
  "vm list": "every-vdc",
  "ssh config": "every-vdc",
  // A member keeps the others off its node, or ties them to it.
  policies: "named-vdcs",
  // The VM would be let in. A rule names the vdc of the VM that it protects, and `default`.
  "firewall peer": "named-vdcs",
  // The VM would get an admin's change, keys or playbook secrets.
  "vm batch": "named-vdcs",
  inventory: "named-vdcs",
  loadBalancers: "own-vdc",
  floatingIps: "own-vdc",
  schedules: "own-vdc",
  backupStores: "none",
  certificates: "none",
  clouds: "none",
  clusterAddresses: "none",
  hostDevices: "none",
  natGateways: "none",
  networks: "none",
  peerings: "none",
  pools: "none",
  portForwards: "none",
  receivers: "none",
  subscriptions: "none",
  vdcs: "none",
  vpnPeers: "none",
  vpns: "none",
} as const satisfies Record<string, Reach>;

export type SelectorUser = keyof typeof SELECTOR_REACH;

export interface SelectorScope {
  /** The vdcs that the selector names, or `*`. */
  named?: readonly string[] | undefined;
  /** Those of its owner or author. Absent: `default`. */
  own?: readonly string[];
}

/** Whether the selector may take in a VM of this vdc. */
export function reachesVdc(user: SelectorUser, { named, own = [DEFAULT_VDC] }: SelectorScope, vdc: string): boolean {
  switch (SELECTOR_REACH[user]) {
    case "every-vdc":
      return isGranted(named, vdc);
    case "named-vdcs":
      return isGranted(named ?? own, vdc);
    case "own-vdc":
      return own.includes(vdc);
    case "none":
      return false;
  }
}
