/** A user who deletes a VM and creates it again may expect it to be where the old one was listed. */
import { getVdcName } from "../../model/access/vdc.ts";
import { sortedRows } from "../../model/resource.ts";
import type { View } from "../../model/view.ts";
import { isSuccessor, NAME_LIST_TABLES, NAME_LISTS, type NameList } from "../../model/vm/name-lists.ts";
import { matchesSelector } from "../../model/vm/selector.ts";
import type { VmDefinition } from "../../model/vm/vm.ts";

export function warnFormerMembers(view: View, candidates: readonly { definition: VmDefinition }[], replacedId: string): string[] {
  const definitions = new Map(candidates.map(({ definition }) => [definition.name, definition]));
  return NAME_LIST_TABLES.flatMap((table) =>
    sortedRows<NameList>(view[table]).flatMap((list) => {
      const { noun, command, protects } = NAME_LISTS[table];
      const { deletedVms = [] } = list;
      const names = [...new Set(deletedVms.map(({ name }) => name))].filter((name) => {
        const definition = definitions.get(name);
        if (definition === undefined || matchesSelector(list, definition)) return false;
        if (deletedVms.some((one) => one.name === name && isSuccessor({ ...definition, ids: [replacedId] }, one, protects))) return false;
        return list.vdc === undefined || list.vdc === getVdcName(definition);
      });
      const fix = `roost ${command} set ${list.name} --vms ${[...list.vms, ...names].join(",")}`;
      return names.length === 0
        ? []
        : `${noun} ${list.name} listed the deleted ${names.join(", ")}, but not the new one; add it with \`${fix}\``;
    }),
  );
}
