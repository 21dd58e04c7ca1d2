/** The form of every declared action (src/model/action.ts). */
import { capitalize } from "../../base/text/words.ts";
import type { ActionKind, InputTexts } from "../../model/action.ts";
import { type ActionMethod, getAction, getRisk, type NamedInput } from "../../model/actions.ts";
import type { ApiObjects } from "../../model/api-objects.ts";
import type { Values } from "../../model/resource-fields.ts";
import { parseDiskBytes } from "../../model/vm/definition-options.ts";
import { getVdcName, vms } from "../client/store.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { withGib } from "../view-models/vm-hardware.ts";
import { choices, type Form, type FormField, matchField, toVolumeArgument } from "./form.ts";

type Texts = Record<string, string>;
/** @param given inputs that the button decides, such as `force` */
export function actionForm<Kind extends ActionKind>(
  kind: Kind,
  method: ActionMethod<Kind>,
  object: ApiObjects[Kind],
  given: Record<string, boolean> = {},
): Form {
  const action = getAction(kind, method);
  const { title = `${capitalize(action.verb)} ${object.name}`, fields, ...texts } = action.form?.(object, given) ?? {};
  const shown = action.inputs.filter(({ name }) => fields === undefined || name in fields);
  const listFilled = (typed: Texts): (NamedInput & { value: string | boolean })[] =>
    shown.map((input) => ({ ...input, value: readValue(input, typed[input.key] ?? "") })).filter(({ value }) => value !== "");
  const [verb = "", route = ""] = action.route.split(" ");
  const path = route.replace(`{${kind}}`, object.id);
  return {
    title,
    about: action.description,
    ...texts,
    ...(getRisk(action, given) !== "none" && { isFinal: true }),
    fields: Object.fromEntries(shown.map((input) => [input.key, toFormField(input, object, fields?.[input.name])])),
    call(typed) {
      const body: Values = { ...given };
      for (const { name, key, type, value } of listFilled(typed))
        body[name] = type === "bytes" ? parseDiskBytes(key, String(value)) : value;
      if (verb !== "DELETE") return { method: verb, path, body };
      const query = new URLSearchParams(body as Texts).toString();
      return { method: verb, path: query === "" ? path : `${path}?${query}` };
    },
    command(typed) {
      const { words = [], flags = [] } = Object.groupBy(listFilled(typed), ({ isArgument }) => (isArgument ? "words" : "flags"));
      const name = kind === "volume" ? toVolumeArgument(object as ApiObjects["volume"]) : object.name;
      const options = { ...given, ...Object.fromEntries(flags.map(({ key, value }) => [key, value])) };
      return formatCommand([kind, action.verb, name, ...words.map(({ value }) => String(value))], options);
    },
  };
}

function readValue({ type }: NamedInput, text: string): string | boolean {
  if (type === "boolean") return text === "true";
  return type === "bytes" ? withGib(text) : text;
}

function toFormField(input: NamedInput, object: object, texts: InputTexts = { label: input.help ?? capitalize(input.key) }): FormField {
  const { picks, ...field } = texts;
  return {
    faults: matchField(input.key),
    ...((input.isArgument || input.required === true) && { isNeeded: true }),
    ...(input.type === "boolean" && field.options === undefined && { isCheckbox: true, value: "false" }),
    ...(field.options !== undefined && { isWide: true }),
    ...(picks === "vms" && { options: listVmChoices(Reflect.get(object, "vdc")), isWide: true }),
    ...field,
  };
}

function listVmChoices(vdc: unknown): Record<string, string> {
  const names = [...vms.value.values()].filter((vm) => getVdcName(vm) === vdc).map(({ name }) => name);
  return names.length === 0 ? { "": "No VMs in this vdc" } : choices(names.toSorted());
}
