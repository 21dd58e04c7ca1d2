/** The form behind a link in a hint. */
import type { Suggestion } from "../../base/text/suggestions.ts";
import { listFields } from "../../model/resource-fields.ts";
import { apiNames, isTenantKind, kindCommand, type ResourceKind, type ResourceMessage } from "../../model/resource.ts";
import { RESOURCE_KINDS } from "../../model/resources.ts";
import { read } from "../client/api.ts";
import { fetchVm, getVdcName, hasRole, hasRoleAnywhere, vmsByName } from "../client/store.ts";
import type { Form } from "../forms/form.ts";
import { createPool } from "../forms/pool.ts";
import { createResource, editResource } from "../forms/resource.ts";
import { prefill, selectVmForm } from "./prefill.ts";

/** Null if the link's page has to do, or if the user lacks the role. @throws ApiError */
export async function findSuggestedForm({ command, arguments: [name = ""], options }: Suggestion): Promise<Form | null> {
  if (command === "vm set") return await findVmForm(name, options);
  const kind = RESOURCE_KINDS.find((one) => ["create", "set"].some((verb) => command === `${kindCommand(one)} ${verb}`));
  if (kind === undefined) return null;
  const { write } = kind.permissions;
  if (!(isTenantKind(kind) ? hasRoleAnywhere(write) : hasRole(write, null))) return null;
  const values = toFieldValues(kind, options);
  const filled = Object.fromEntries(Object.entries(values).filter(([, value]) => value !== ""));
  if (command.endsWith(" create"))
    return kind.name === "pool" ? await createPool() : prefill(createResource(kind.name, { ...filled, name }), values);
  if (name === "") return null;
  const response = await read<Record<string, ResourceMessage>>(`/${kind.plural}/${encodeURIComponent(name)}`);
  return prefill(editResource(kind.name, response[apiNames(kind).field]!, filled), values);
}

async function findVmForm(name: string, options: Suggestion["options"]): Promise<Form | null> {
  const row = vmsByName.value.get(name);
  if (row === undefined || !hasRole("operator", getVdcName(row))) return null;
  const form = selectVmForm(await fetchVm(row), options);
  return form === undefined ? null : prefill(form, options);
}

/** By field instead of by flag. A secret is never prefilled, because its flag takes a file. */
function toFieldValues(kind: ResourceKind, options: Suggestion["options"]): Record<string, string> {
  const pairs = listFields(kind).flatMap(({ name, flag, type, secret }) => {
    const value = options[flag.replace(/.*--/, "")];
    return value === undefined ? [] : [[name, type === "boolean" ? "true" : secret === true ? "" : value] as const];
  });
  return Object.fromEntries(pairs);
}
