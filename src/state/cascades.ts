/**
 * The resources that a command deletes or detaches besides its own subject, such as the port forwards of a NIC that it removes. They count among
 * its losses (destruction.ts), so that every dry run and every confirmation names them.
 */
import { listAddressLosses, toDeletion } from "../model/network/address-losses.ts";
import { kindNoun, type ResourceKind, type ResourceRow } from "../model/resource.ts";
import { RESOURCES } from "../model/resources.ts";
import type { Service } from "../model/service/service.ts";
import type { Vm } from "../model/vm/vm.ts";
import type { Loss } from "../model/volume/data-loss.ts";
import type { Command } from "./commands.ts";
import type { Transaction } from "./transaction.ts";

export function listCascades(tx: Transaction, command: Command): Loss[] {
  const changes = tx.changes();
  // A VM or a service lets go of these only later, when its task gets that far.
  const announced = changes.flatMap(({ table, key }) => {
    if (table === "vms") return listVmCascades(tx, tx.state.vms.get(key));
    return table === "services" ? listServiceCascades(tx, tx.state.services.get(key)) : [];
  });
  const deleted = changes.flatMap(({ table, key, row }): Loss | [] => {
    const kind = (RESOURCES as Partial<Record<string, unknown>>)[table] as ResourceKind | undefined;
    const before = kind !== undefined && row === null ? (tx.state.table(table).get(key) as ResourceRow | undefined) : undefined;
    if (kind === undefined || before === undefined) return [];
    const isSubject = command.type === "resource.delete" && command.kind === kind.name && command.key === key;
    return isSubject ? [] : toDeletion(kindNoun(kind), before.name);
  });
  return [...announced, ...deleted];
}

function listVmCascades(tx: Transaction, before: Vm | undefined): Loss[] {
  return before === undefined ? [] : listAddressLosses(tx.state, before, tx.get("vms", before.id));
}

function listServiceCascades(tx: Transaction, before: Service | undefined): Loss[] {
  if (before === undefined || before.power === "deleted" || tx.get("services", before.id)?.power !== "deleted") return [];
  const members = tx.rows("vms", ({ member }) => member?.serviceId === before.id);
  const balancers = before.roles.flatMap(({ loadBalancerId = "" }) => tx.get("loadBalancers", loadBalancerId) ?? []);
  const policies = before.roles.flatMap(({ policyIds }) => policyIds.flatMap((id) => tx.get("policies", id) ?? []));
  return [
    ...members.flatMap((vm) => listAddressLosses(tx.state, vm, undefined)),
    ...balancers.map(({ name }) => toDeletion("load balancer", name)),
    ...policies.map(({ name }) => toDeletion("policy", name)),
  ];
}
