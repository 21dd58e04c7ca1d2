/** Releases a VM's addresses together with everything that leads to them, so that nothing reaches the next VM that gets one. */
import { FLOATING_IP } from "../../model/resources/floating-ip.ts";
import type { ResourceKind } from "../../model/resource.ts";
import { listDefinitions, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import { msg } from "../../model/messages/message.ts";
import type { Transaction } from "../transaction.ts";
import { syncEdge } from "../edge/edges.ts";

/** @param kept definitions whose addresses the VM keeps */
export function releaseLeases(tx: Transaction, vm: Vm, kept: readonly VmDefinition[] = []): void {
  const named = new Set(kept.flatMap(({ nics }) => nics.map(({ ip }) => ip)));
  for (const { ip = "" } of listDefinitions(vm).flatMap(({ nics }) => nics)) {
    if (named.has(ip) || tx.get("leases", ip)?.vmId !== vm.id) continue;
    tx.put("leases", ip, null);
    for (const { name } of tx.rows("portForwards", (forward) => forward.ip === ip)) {
      tx.put("portForwards", name, null);
      tx.emit("port-forward.deleted", name, name, msg("deleted-with-address", { vm: vm.definition.name, ip }));
    }
    detachFloatingIps(tx, vm, ip);
  }
}

export function detachFloatingIps(tx: Transaction, vm: Vm, ip: string): void {
  for (const { target: _, ...rest } of tx.rows("floatingIps", ({ target }) => target?.ip === ip)) {
    const row = { ...rest, revision: tx.index };
    tx.put("floatingIps", row.id, row);
    syncEdge(tx, FLOATING_IP as unknown as ResourceKind, row, false);
    tx.emit("floating-ip.changed", row.id, row.name, msg("detached-with-address", { vm: vm.definition.name, ip }));
    tx.assignLastEvent(row.vdc);
  }
}
