/** The create, edit and delete forms of every declared resource kind (src/model/resource.ts). */
import { formatField, listFields, type NamedField, parseField, type Values, writeManifest } from "../../model/resource-fields.ts";
import { kindNoun, qualifiedName, resourceKey, type ResourceKind, type ResourceMessage } from "../../model/resource.ts";
import { findKind } from "../../model/resources.ts";
import { toYaml } from "../format/definition.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { choices, deleteForm, type Form, type FormField } from "./form.ts";

type Texts = Record<string, string>;

export function createResource(kindName: string): Form {
  const kind = findKind(kindName)!;
  const fields = listFields(kind);
  const filled = (texts: Texts): NamedField[] => fields.filter((field) => !["", getDefault(field)].includes(texts[field.name] ?? ""));
  const body = (texts: Texts): Values & { name: string } => ({ name: texts["name"] ?? "", ...parse(filled(texts), texts) });
  return {
    title: `Create ${kindNoun(kind)}`,
    about: kind.description,
    verb: `Create ${kindNoun(kind)}`,
    fields: { name: { label: "Name", isNeeded: true }, ...toFormFields(fields, getDefault) },
    call: (texts) => ({ method: "POST", path: `/${kind.plural}`, body: body(texts) }),
    command: (texts) => resourceCommand([kind.name, "create", texts["name"] ?? ""], filled(texts), texts),
    // A secret would end up in the shell history.
    yaml: (texts) =>
      filled(texts).some(({ secret }) => secret)
        ? null
        : { command: "roost apply --file -", text: toYaml(writeManifest(kind, body(texts))) },
    warnings: ({ warnings }: { warnings: string[] }) => warnings,
  };
}

export function editResource(kindName: string, resource: ResourceMessage): Form {
  const kind = findKind(kindName)!;
  const fields = listFields(kind).filter(({ immutable }) => immutable !== true);
  const changed = (texts: Texts): NamedField[] => fields.filter((field) => texts[field.name] !== formatField(field, resource));
  return {
    title: `Edit ${kindNoun(kind)} ${resource.name}`,
    about: kind.description,
    verb: "Save changes",
    edits: true,
    fields: toFormFields(fields, (field) => formatField(field, resource)),
    call: (texts) => ({
      method: "PATCH",
      path: getPath(kind, resource),
      body: { ...parse(changed(texts), texts), ifRevision: resource.revision },
    }),
    command: (texts) => resourceCommand([kind.name, "set", resource.name], changed(texts), texts),
    warnings: ({ warnings }: { warnings: string[] }) => warnings,
  };
}

export function deleteResource(kindName: string, resource: { name: string; id?: string; owner?: string }): Form {
  const kind = findKind(kindName)!;
  return deleteForm(`${kindNoun(kind)} ${resource.name}`, kind.deleteWarning, getPath(kind, resource), [
    kind.name,
    "delete",
    qualifiedName(resource),
  ]);
}

function getPath({ plural }: ResourceKind, resource: { name: string }): string {
  return `/${plural}/${encodeURIComponent(resourceKey(resource))}`;
}

function getDefault(field: NamedField): string {
  return field.default ?? (field.type === "boolean" ? "false" : "");
}

function toFormFields(fields: readonly NamedField[], getValue: (field: NamedField) => string): Record<string, FormField> {
  const toFormField = (field: NamedField): FormField => ({
    label: field.label,
    value: getValue(field) || (field.required === true ? (field.choices?.[0] ?? "") : ""),
    // The API reports either spelling of a field.
    faults: new RegExp(`^${field.name.replaceAll(/(?=[A-Z])/g, "_?")}\\b`, "i"),
    ...(field.example !== undefined && { placeholder: field.example }),
    ...(field.type === "boolean" && { options: { true: "yes", false: "no" } }),
    ...(field.choices && {
      options: { ...(field.required !== true && field.default === undefined && { "": "none" }), ...choices(field.choices) },
    }),
    ...(field.required === true && { isNeeded: true }),
    ...(field.secret === true && { isSecret: true }),
  });
  return Object.fromEntries(fields.map((field) => [field.name, toFormField(field)]));
}

/** In JSON, null clears a field. */
function parse(fields: readonly NamedField[], texts: Texts): Values {
  return Object.fromEntries(fields.map((field) => [field.name, parseField(field, [texts[field.name] ?? ""], field.name) ?? null]));
}

function resourceCommand(words: readonly string[], fields: readonly NamedField[], texts: Texts): string {
  const options = fields.flatMap(({ name, key, flag, type, secret }) => {
    const [option, text] = [flag.slice(flag.indexOf("--")), texts[name] ?? ""];
    if (type === "boolean") return [text === "true" ? option : `--no-${key}`];
    return [option, secret === true ? "-" : type === "list" ? text.replaceAll(/[\s,]+/g, ",") : text];
  });
  return formatCommand([...words, ...options]);
}
