/** Builds the forms that update a VM's definition. */
import type { UpdateVmResponse__Output } from "../../gen/roost/v1/vm.ts";
import { describeChanges, desiredDefinition } from "../../model/vm/definition-diff.ts";
import type { DefinitionInput } from "../../model/vm/definition-format.ts";
import { applySetOptions, type SetOptions } from "../../model/vm/definition-options.ts";
import type { Vm } from "../client/store.ts";
import { definitionYaml } from "../format/definition.ts";
import { formatCommand, withInput } from "../format/shell-commands.ts";
import type { Form } from "./form.ts";

const APPLY_COMMAND = "roost vm apply --file -";

type Values = Record<string, string>;

/** The flags of `roost vm set`, or for a change that has none, the fields to replace. */
export type VmChange = SetOptions | { replace: DefinitionInput };

/** @param toChange `changed` has only the edited values, which keeps the equivalent command short */
export function updateForm(
  vm: Vm,
  parts: Pick<Form, "title" | "about" | "verb" | "fields" | "edits" | "isFinal">,
  toChange: (values: Values, changed: Values) => VmChange,
): Form {
  const getChange = (values: Values): VmChange =>
    toChange(
      values,
      Object.fromEntries(Object.entries(values).filter(([key, value]) => value !== (parts.fields[key]?.value ?? "").trim())),
    );
  const apply = (change: VmChange): DefinitionInput =>
    "replace" in change ? { ...desiredDefinition(vm), ...change.replace } : applySetOptions(desiredDefinition(vm), change);
  return {
    ...parts,
    call: (values) => ({ method: "PUT", path: `/vms/${vm.id}`, body: { definition: apply(getChange(values)), revision: vm.revision } }),
    command(values) {
      const change = getChange(values);
      if ("replace" in change) return withInput(APPLY_COMMAND, definitionYaml(apply(change)));
      return formatCommand(["vm", "set", vm.name], { ...change, yes: change.removeDisk !== undefined });
    },
    yaml(values) {
      const change = getChange(values);
      // `apply` matches VMs by name, so a new name would create a second VM. It also asks before it removes a disk.
      if ("replace" in change || change.name !== undefined || change.removeDisk !== undefined) return null;
      return { command: APPLY_COMMAND, text: definitionYaml(apply(change)) };
    },
    plan: (response: UpdateVmResponse__Output) => describeChanges(vm, response.vm ?? vm).map(labelDevice),
    warnings: ({ warnings }: UpdateVmResponse__Output) => warnings,
  };
}

/** Names a device as the Hardware tab does: `disks[vda].size: …` becomes `Disk vda size: …`. */
function labelDevice(change: string): string {
  return change.replace(
    /^(disks|nics)\[([^\]]*)\](\.)?/,
    (_, list: string, key: string, dot?: string) => `${list === "disks" ? "Disk" : "NIC"} ${key}${dot === undefined ? "" : " "}`,
  );
}
