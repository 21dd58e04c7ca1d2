/** Keeps the resources that list VMs by name in step with those VMs (model/vm/name-lists.ts). */
import { msg } from "../../model/messages/message.ts";
import { followNameChanges, NAME_LIST_TABLES, NAME_LISTS, type NameChange } from "../../model/vm/name-lists.ts";
import type { NamedVm, NameList, NameListTable } from "../../model/vm/name-lists.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { Transaction } from "../transaction.ts";

export function followVmNames(tx: Transaction, command: Command): void {
  const changes = listNameChanges(tx, command);
  if (changes.length === 0) return;
  const names = new Set(changes.flatMap(({ before, after, trashedName }) => [before?.name, after?.name, trashedName]));
  const ids = new Set(changes.flatMap(({ after }) => after?.ids ?? []));
  const isConcerned = ({ vms, deletedVms = [] }: NameList): boolean =>
    vms.some((name) => names.has(name)) || deletedVms.some(({ id, name }) => ids.has(id) || names.has(name));
  for (const table of NAME_LIST_TABLES) for (const row of tx.rows(table, isConcerned)) updateList(tx, table, row, changes);
}

function listNameChanges(tx: Transaction, command: Command): NameChange[] {
  const replacedId = command.type === "vm.create" || command.type === "vm.clone" ? command.replacedId : undefined;
  const changes = tx.changes().flatMap(({ table, key }): NameChange | [] => {
    if (table !== "vms") return [];
    const before = tx.state.vms.get(key);
    const after = tx.get("vms", key);
    if (before?.definition.name === after?.definition.name && before?.definition.vdc === after?.definition.vdc) return [];
    const isPurged = before === undefined && after?.desired.deleted === true;
    if (isPurged || (before !== undefined && after === undefined && isFailedCopy(tx, before))) return [];
    const trashedName = tx.state.trash.get(key)?.vm.definition.name;
    return { before: before && toNamedVm(before), after: after && toNamedVm(after, replacedId), trashedName };
  });
  return changes.toSorted((a, b) => ((a.after ?? a.before)!.ids[0] < (b.after ?? b.before)!.ids[0] ? -1 : 1));
}

/** The name of a clone or import that has failed waits for the next attempt. That of a restored VM returns with the next attempt. */
function isFailedCopy(tx: Transaction, { id, formerIds }: Vm): boolean {
  const copies = tx.writtenRows("tasks").flatMap(({ state, copy }) => (state === "done" ? [] : (copy?.destination ?? [])));
  return formerIds === undefined && copies.some((to) => to.kind === "vm" && to.vmId === id && to.isNew);
}

function toNamedVm({ id, definition, formerIds = [], member }: Vm, replacedId?: string): NamedVm {
  const others = [...formerIds, member?.serviceId, replacedId].filter((other) => other !== undefined);
  return { name: definition.name, ...(definition.vdc !== undefined && { vdc: definition.vdc }), ids: [id, ...others] };
}

function updateList(tx: Transaction, table: NameListTable, row: NameList & { id?: string }, changes: readonly NameChange[]): void {
  const { kind, protects } = NAME_LISTS[table];
  const isInTrash = (vmId: string): boolean => tx.get("trash", vmId) !== undefined;
  const { vms, deletedVms, borrowedNames } = followNameChanges(row, changes, { protects, isInTrash });
  const added = vms.filter((name) => !row.vms.includes(name));
  const removed = row.vms.filter((name) => !vms.includes(name));
  const isChanged = added.length + removed.length > 0;
  const { deletedVms: _deleted, borrowedNames: _borrowed, ...rest } = row;
  const updated = {
    ...rest,
    ...(isChanged && { vms, revision: tx.index }),
    ...(deletedVms.length > 0 && { deletedVms }),
    ...(borrowedNames.length > 0 && { borrowedNames }),
  };
  if (isDeepEqual(updated, row)) return;
  const key = table === "firewalls" ? row.name : row.id!;
  tx.put(table, key, updated as never);
  if (!isChanged) return;
  const from = removed.join();
  const to = added.join();
  const isRename = changes.some(({ before, after }) => before?.name === from && after?.name === to);
  tx.emit(`${kind}.changed`, key, row.name, isRename ? msg("vm-renamed", { from, to }) : msg("vm-names-followed", { added, removed }));
  if (row.vdc !== undefined) tx.assignLastEvent(row.vdc);
}
