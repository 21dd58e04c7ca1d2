/** Keeps firewalls, floating IPs and load balancers in step with the VMs that they name. */
import { LEVEL_5 } from "../../model/cluster/feature-level.ts";
import type { Transaction } from "../transaction.ts";

/** Firewalls follow a renamed VM, which would otherwise accept all connections. */
export function onVmRenamed(tx: Transaction, before: string, after: string, vdc: string): void {
  const rename = (vms: string[]): string[] => [...new Set(vms.map((name) => (name === before ? after : name)))].toSorted();
  for (const firewall of tx.rows("firewalls", (row) => (row.vdc ?? vdc) === vdc && row.vms.includes(before))) {
    tx.put("firewalls", firewall.name, { ...firewall, vms: rename(firewall.vms), ...(tx.hasLevel(LEVEL_5) && { revision: tx.index }) });
    tx.emit("firewall.changed", firewall.name, firewall.name, `VM ${before} was renamed to ${after}`);
  }
  for (const table of ["floatingIps", "loadBalancers"] as const)
    for (const row of tx.rows(table, (one) => one.vdc === vdc && one.vms.includes(before)))
      tx.put(table, row.id, { ...row, vms: rename(row.vms), revision: tx.index });
}
