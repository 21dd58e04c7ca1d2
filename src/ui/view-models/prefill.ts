/** Fills in a form from the options of a command. The forms in question name their fields after the command's flags. */
import { camelCase } from "../../model/resource.ts";
import type { Vm } from "../client/store.ts";
import type { Form } from "../forms/form.ts";
import { encodePrefill } from "../forms/values.ts";
import { changeCpus, changeFirmware, changeMemory } from "../forms/vm-hardware.ts";
import { changeVm } from "../forms/vm.ts";

type Options = Record<string, string>;

export function toValues(options: Options): Options {
  return Object.fromEntries(Object.entries(options).map(([flag, value]) => [camelCase(flag), value]));
}

/** An edit form folds away the fields that the options leave alone. An option without a value only keeps its field in view. */
export function prefill(form: Form, options: Options): Form {
  const values = toValues(options);
  const typed = encodePrefill(form.fields, Object.fromEntries(Object.entries(values).filter(([, value]) => value !== "")));
  const isNarrowed = form.edits === true && Object.keys(values).length > 0;
  const advanced = (isNarrowed ? Object.keys(form.fields) : (form.advanced ?? [])).filter((key) => !(key in values));
  return { ...form, typed: { ...form.typed, ...typed }, advanced };
}

/** Of the forms that share the options of `roost vm set`, the one that has all of these. */
export function selectVmForm(vm: Vm, options: Options): Form | undefined {
  const forms = [changeVm, changeMemory, changeCpus, changeFirmware].map((build) => build(vm));
  return forms.find(({ fields }) => Object.keys(toValues(options)).every((key) => key in fields));
}
