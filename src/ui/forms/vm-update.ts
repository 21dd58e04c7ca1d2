/** Builds the forms that update a VM's definition. */
import type { SetVmResponse__Output } from "../../gen/roost/v1/vm.ts";
import { describeChanges, desiredDefinition, labelChange } from "../../model/vm/definition-diff.ts";
import { type DefinitionInput, writeDefinition } from "../../model/vm/definition-format.ts";
import { applySetOptions, type SetOptions } from "../../model/vm/definition-options.ts";
import type { Vm } from "../client/store.ts";
import { definitionYaml } from "../format/definition.ts";
import { formatCommand, withInput } from "../format/shell-commands.ts";
import { choices, type Form, type FormField } from "./form.ts";
import { listVmFields, type VmFieldTopic } from "../../model/vm/fields.ts";
import { capitalize } from "../../base/text/words.ts";

const APPLY_COMMAND = "roost apply --file -";

type Values = Record<string, string>;

/** The flags of `roost vm set`, and the fields to replace for a change that has no flag. */
export type VmChange = SetOptions & { replace?: DefinitionInput };

/** The inputs of the declared fields (src/model/vm/fields.ts). Their values are those of the flags. */
export function buildVmFieldInputs(vm: Vm, topic: VmFieldTopic): Record<string, FormField> {
  const current = writeDefinition(desiredDefinition(vm));
  const fields = listVmFields("form").filter((field) => field.topic === topic);
  const inputs = fields.map(({ name, key, option, label, help, type, default: initial = "" }): [string, FormField] => {
    const value = (current[key] === true ? "on" : current[key]) as string | number | undefined;
    const input = type.choices === undefined ? { placeholder: capitalize(initial) } : { options: choices(type.choices) };
    return [
      option,
      {
        label,
        help,
        value: String(value || (type.choices?.[0] ?? "")),
        faults: new RegExp(key),
        ...input,
        ...(name.endsWith("Mib") && { isSize: true }),
      },
    ];
  });
  return Object.fromEntries(inputs);
}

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
  const apply = (change: VmChange): DefinitionInput => applySetOptions({ ...desiredDefinition(vm), ...change.replace }, change);
  return {
    ...parts,
    call(values) {
      const change = getChange(values);
      const body = { definition: apply(change), revision: vm.revision, ...(change.vdc !== undefined && { moveToVdc: true }) };
      return { method: "PUT", path: `/vms/${vm.id}`, body };
    },
    command(values) {
      const change = getChange(values);
      const { replace, ...flags } = change;
      if (replace !== undefined) return withInput(APPLY_COMMAND, definitionYaml(apply(change)));
      return formatCommand(["vm", "set", vm.name], { ...flags, yes: flags.removeDisk !== undefined });
    },
    yaml(values) {
      const change = getChange(values);
      // `apply` matches VMs by name, so a new name would create a second VM. It also asks before it removes a disk, and never moves a VM.
      if ("replace" in change || (change.name ?? change.removeDisk ?? change.vdc) !== undefined) return null;
      return { command: APPLY_COMMAND, text: definitionYaml(apply(change)) };
    },
    plan: (response: SetVmResponse__Output) => describeChanges(vm, response.vm ?? vm).map(labelChange),
  };
}
