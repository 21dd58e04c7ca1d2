/** Keeps firewalls and floating IPs in step with the VMs that they name. */
import { LEVEL_5 } from "../../model/cluster/feature-level.ts";
import type { Transaction } from "../transaction.ts";

/** Firewalls follow a renamed VM, which would otherwise accept all connections. */
export function onVmRenamed(tx: Transaction, before: string, after: string, vdc: string): void {
  for (const firewall of tx.rows("firewalls", (row) => (row.vdc ?? vdc) === vdc && row.vms.includes(before))) {
    const vms = [...new Set(firewall.vms.map((name) => (name === before ? after : name)))].toSorted();
    tx.put("firewalls", firewall.name, { ...firewall, vms, ...(tx.hasLevel(LEVEL_5) && { revision: tx.index }) });
    tx.emit("firewall.changed", firewall.name, firewall.name, `VM ${before} was renamed to ${after}`);
  }
  for (const row of tx.rows("floatingIps", (one) => one.vdc === vdc && one.vms.includes(before))) {
    const vms = [...new Set(row.vms.map((name) => (name === before ? after : name)))].toSorted();
    tx.put("floatingIps", row.id, { ...row, vms, revision: tx.index });
  }
}
