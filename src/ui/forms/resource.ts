/** The create, edit and delete forms of every declared resource kind (src/model/resource.ts), and the few others that some kinds have. */
import { formatField, listFields, type NamedField, parseField, type Values, writeManifest } from "../../model/resource-fields.ts";
import {
  apiNames,
  isTenantKind,
  kindCommand,
  kindNoun,
  qualifiedName,
  type ResourceKind,
  type ResourceMessage,
} from "../../model/resource.ts";
import { findKind } from "../../model/resources.ts";
import { canViewCluster, hasRole, listOwnVdcs, type Vm } from "../client/store.ts";
import { toYaml } from "../format/definition.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { PICK_SOURCES } from "../view-models/pickers.ts";
import { createQuestionnaire, getDefault, type Questionnaire } from "../view-models/questions.ts";
import type { ScheduleKind } from "../../model/schedule/run.ts";
import { type Call, choices, confirmForm, deleteForm, finalForm, type Form, form, type FormField, matchField, post } from "./form.ts";
import { encodePairs, listPairs, parsePairs, splitPairs } from "./pairs.ts";
import { encodePrefill } from "./values.ts";
import { HOUR_MS } from "../../base/units.ts";
import type { Cloud__Output } from "../../gen/roost/v1/cloud.ts";
import { ABANDON_WARNING, TERMINATE_WARNING } from "../../model/cloud/format.ts";
import { formatNames } from "../format/text.ts";
import type { FloatingIp__Output } from "../../gen/roost/v1/nat.ts";
import { objectPath } from "../router.ts";

type Texts = Record<string, string>;

/** @param typed values to prefill */
export function createResource(kindName: string, typed: Texts = {}): Form {
  const kind = findKind(kindName)!;
  const fields = listFields(kind);
  const defaults = Object.fromEntries(fields.map((field) => [field.name, getDefault(field)]));
  const questionnaire = createQuestionnaire(kind.questions ?? {}, fields, typed, false);
  const filled = (texts: Texts): NamedField[] => fields.filter(({ name }) => !["", defaults[name]].includes(texts[name] ?? ""));
  const body = (texts: Texts): Values & { name: string } => ({ name: texts["name"] ?? "", ...parse(filled(texts), texts) });
  const inputs = toFormFields(fields, defaults, questionnaire);
  // The API would fill an emptied list with its default again.
  for (const { name, type } of fields) if (type === "list" && defaults[name] !== "") inputs[name]!.isNeeded = true;
  const ownVdcs = isTenantKind(kind) && !hasRole("operator", null) ? listOwnVdcs("operator") : [];
  if (ownVdcs.length > 1) inputs["vdc"]!.isNeeded = true;
  return {
    title: `Create ${kindNoun(kind)}`,
    about: kind.description,
    fields: { ...questionnaire.selects, name: { label: "Name", isNeeded: true }, ...inputs },
    resolve: questionnaire.resolve,
    advanced: kind.advancedFields ?? [],
    typed: {
      ...(ownVdcs.length === 1 && { vdc: ownVdcs[0]! }),
      timeZone: new Intl.DateTimeFormat().resolvedOptions().timeZone,
      ...encodePrefill(inputs, typed),
    },
    call: (texts) => post(`/${kind.plural}`, body(texts)),
    command: (texts) => resourceCommand([...kindCommand(kind).split(" "), "create", texts["name"] ?? ""], filled(texts), texts),
    // A secret would end up in the shell history.
    yaml: (texts) =>
      filled(texts).some(({ secret }) => secret)
        ? null
        : { command: "roost apply --file -", text: toYaml(writeManifest(kind, body(texts))) },
    oneTimeResult(response: Record<string, ResourceMessage>) {
      const resource = response[apiNames(kind).field]!;
      const secret = kind.shownOnce?.(resource);
      return secret ? { about: secret.warning, text: secret.value, ...(secret.isFile && { fileName: `${resource.name}.conf` }) } : null;
    },
    done: ({ name }) => `Created ${kindNoun(kind)} ${name}.`,
  };
}

export function editResource(kindName: string, resource: ResourceMessage, typed: Texts = {}): Form {
  const kind = findKind(kindName)!;
  const fields = listFields(kind).filter(({ immutable }) => immutable !== true);
  const current = Object.fromEntries(listFields(kind).map((field) => [field.name, toInputValue(field, resource)]));
  const questionnaire = createQuestionnaire(kind.questions ?? {}, listFields(kind), { ...current, ...typed }, true);
  const changed = (texts: Texts): NamedField[] => fields.filter(({ name }) => texts[name] !== current[name]);
  const inputs = toFormFields(fields, current, questionnaire);
  return {
    title: `Edit ${kindNoun(kind)} ${resource.name}`,
    about: kind.description,
    verb: "Save changes",
    edits: true,
    vdc: resource.vdc,
    typed: encodePrefill(inputs, typed),
    fields: { ...questionnaire.selects, ...inputs },
    resolve: questionnaire.resolve,
    call: (texts) => ({
      method: "PATCH",
      path: getPath(kind, resource),
      body: { ...parse(changed(texts), texts), ifRevision: resource.revision },
    }),
    command: (texts) => resourceCommand([...kindCommand(kind).split(" "), "set", resource.name], changed(texts), texts),
    done: () => `Updated ${kindNoun(kind)} ${resource.name}.`,
  };
}

export function renameResource(kindName: string, resource: { name: string; id: string }): Form {
  const kind = findKind(kindName)!;
  return form({
    title: `Rename ${resource.name}`,
    about: "Everything in the cluster that refers to it follows, and its VMs keep running.",
    verb: `Rename ${kindNoun(kind)}`,
    edits: true,
    fields: { newName: { label: "Name", value: resource.name, isNeeded: true, faults: matchField("newName") } },
    call: ({ newName }) => post(`${getPath(kind, resource)}/rename`, { newName }),
    command: ({ newName }) => formatCommand([...kindCommand(kind).split(" "), "rename", resource.name, newName]),
    redirectTo: ({ newName }) => objectPath({ kind: kind.name, name: newName }),
  });
}

export function deleteResource(kindName: string, resource: { name: string; id: string; owner?: string }): Form {
  const kind = findKind(kindName)!;
  const words = [...kindCommand(kind).split(" "), "delete", qualifiedName(resource)];
  return deleteForm(`${kindNoun(kind)} ${resource.name}`, kind.deleteWarning, getPath(kind, resource), words);
}

/** By ID, because the name may pass to another resource while the form is open. */
function getPath({ plural }: ResourceKind, { id }: { id: string }): string {
  return `/${plural}/${id}`;
}

function toFormFields(fields: readonly NamedField[], values: Texts, { isShown, isNeeded }: Questionnaire): Record<string, FormField> {
  const toFormField = (field: NamedField): FormField => ({
    label: field.label,
    value: values[field.name] || (field.required === true ? (field.choices?.[0] ?? "") : ""),
    faults: matchField(field.name),
    flags: [field.flag.replace(/.*--/, "")],
    // The questions and pickers replace what these parts of the help say about the CLI.
    ...(!holdsRules(field) && { help: field.help.replace(/^for [^:]+: (?!.*; for )|, or \* for all/, "") }),
    placeholder: field.example ?? field.default,
    isNeeded: field.required ?? ((texts) => isNeeded(field.name, texts)),
    isShown: (texts) => isShown(field.name, texts) && (field.requires === undefined || texts[field.requires]?.trim() !== ""),
    ...chooseInput(field),
  });
  return Object.fromEntries(fields.map((field) => [field.name, toFormField(field)]));
}

function holdsPairs({ type, secret, isMultiline }: NamedField): boolean {
  return type === "labels" && secret !== true && isMultiline !== true;
}

function toInputValue(field: NamedField, resource: object): string {
  if (!holdsPairs(field)) return formatField(field, resource);
  return encodePairs(Object.entries((Reflect.get(resource, field.name) ?? {}) as Texts));
}

function holdsRules({ picks }: NamedField): boolean {
  return picks === "firewall-rules" || picks === "outbound-rules";
}

function chooseInput(field: NamedField): Partial<FormField> {
  const picks = field.offers ?? field.picks;
  const { type, choices: options = field.allowsAll === true ? ["*"] : [] } = field;
  if (field.isMultiline === true) return { lines: 5, isWide: true, ...(field.secret === true && { isSecret: true }) };
  if (field.secret === true) return { isSecret: true };
  if (field.isCron === true) return { isCron: true, isWide: true };
  if (type === "boolean") return { isCheckbox: true };
  const [source, noun] = picks === undefined ? [{}, "setting"] : [{ picks }, PICK_SOURCES[picks].noun];
  if (type === "mib" || type === "bytes") return { isSize: true };
  if (holdsPairs(field)) return { ...source, list: { of: "pairs", noun, options } };
  if (picks === undefined && options.length === 0) return {};
  if (type === "list") return { ...source, list: { of: holdsRules(field) ? "rules" : "names", noun, options } };
  const isOptional = field.default === undefined && field.required !== true;
  if (picks === undefined) return { options: { ...(isOptional && { "": "Not set" }), ...choices(options) } };
  // A tenant names the other side of a peering without being able to list it.
  if (picks === "vdcs" && field.name !== "vdc" && !canViewCluster()) return {};
  return { picks, placeholder: isOptional ? "Not set" : undefined, ...(field.isImplied && { isImplied: true }) };
}

/** In JSON, null clears a field. */
function parse(fields: readonly NamedField[], texts: Texts): Values {
  const parseOne = (field: NamedField, text = ""): unknown =>
    holdsPairs(field) && text !== "" ? parsePairs(field.name, text) : parseField(field, [text], field.name);
  return Object.fromEntries(fields.map((field) => [field.name, parseOne(field, texts[field.name]) ?? null]));
}

function resourceCommand(words: readonly string[], fields: readonly NamedField[], texts: Texts): string {
  const getPairs = ({ name }: NamedField): string[] => listPairs(parsePairs(name, texts[name] ?? ""));
  if (
    fields
      .filter(holdsPairs)
      .flatMap(getPairs)
      .some((pair) => splitPairs(pair).length > 1)
  )
    return "# The CLI would split a value at its comma. Use the API call instead.";
  // Standard input can hold only one of them.
  const piped = fields.find(({ secret, isMultiline }) => secret === true && isMultiline !== true);
  const flags = fields.map((field): [string, string | true] => {
    const { name, key, flag, type, secret, help } = field;
    const option = flag.slice(flag.indexOf("--") + 2);
    const text = holdsPairs(field) ? getPairs(field).join(", ") : (texts[name] ?? "");
    if (type === "boolean") return [text === "true" ? option : `no-${key}`, true];
    if (secret === true) return [option, field === piped ? "-" : `${key}.${help.includes("PEM") ? "pem" : "txt"}`];
    return [option, type === "list" ? text.replaceAll(/[\s,]+/g, ",") : text];
  });
  return formatCommand(words, Object.fromEntries(flags));
}

const PAUSE_FIELDS = { hours: { label: "Duration", options: { 1: "1 hour", 4: "4 hours", 24: "1 day", 168: "1 week" } } };

export function silenceAlert({ id, title }: { id: string; title: string }): Form {
  return form({
    title: "Silence alert",
    about: `${title}. No notifications about it are sent for this long, unless it gets worse.`,
    fields: PAUSE_FIELDS,
    call: ({ hours }) => post(`/alerts/${id}/silence`, { durationMs: Number(hours) * HOUR_MS }),
    command: ({ hours }) => formatCommand(["alert", "silence", id], { for: `${hours}h` }),
  });
}

export function disableReceiver(name: string): Form {
  return form({
    title: `Disable ${name}`,
    about: "No notifications are sent for this long. Afterwards, the receiver is notified of any alerts that are still active.",
    fields: PAUSE_FIELDS,
    call: ({ hours }) => post(`/receivers/${name}/disable`, { durationMs: Number(hours) * HOUR_MS }),
    command: ({ hours }) => formatCommand(["receiver", "disable", name], { for: `${hours}h` }),
  });
}

export function runSchedule(kind: ScheduleKind, { id, name }: { id: string; name: string }): Form {
  const words = [...kindCommand(findKind(kind)!).split(" "), "run", name];
  return finalForm(`Run ${name} now`, "Its later runs keep their times.", post(`/${kind}s/${id}/run`), words);
}

export function setPolicyEnabled({ id, name }: { id: string; name: string }, enabled: boolean): Form {
  const title = `${enabled ? "Enable" : "Disable"} ${name}`;
  const about = enabled ? "It applies whenever one of its VMs starts or migrates." : "It has no effect until you enable it again.";
  const call = { method: "PATCH", path: `/policies/${id}`, body: { enabled } };
  const words = ["policy", enabled ? "enable" : "disable", name];
  return confirmForm(title, about, call, words);
}

export function terminateStrays({ name, strays: instances }: Pick<Cloud__Output, "name" | "strays">): Form {
  const about = `These instances belong to no VM. ${TERMINATE_WARNING}`;
  const call = post(`/clouds/${name}/terminate-strays`, { instances });
  const words = ["cloud", "terminate-strays", name, ...instances];
  return { ...finalForm(`Terminate ${formatNames(instances, 5)}`, about, call, words), verb: "Terminate strays" };
}

export function abandonInstances(name: string, vms: string[]): Form {
  const call = post(`/clouds/${name}/abandon`, { vms });
  const words = ["cloud", "abandon", name, ...vms];
  return { ...finalForm(`Abandon the instances of ${formatNames(vms, 5)}`, ABANDON_WARNING, call, words), verb: "Abandon instances" };
}

function setVm({ id, revision }: FloatingIp__Output, vm: string | null): Call {
  return { method: "PATCH", path: `/floating-ips/${id}`, body: { vm, ifRevision: revision } };
}

export function attachFloatingIp(vm: Vm, free: readonly FloatingIp__Output[]): Form {
  const findFree = (wanted: string): FloatingIp__Output => free.find(({ name }) => name === wanted)!;
  const options = Object.fromEntries(free.map(({ name, ip }) => [name, `${name} (${ip})`]));
  return form({
    title: `Attach a floating IP to ${vm.name}`,
    about: "The VM becomes reachable at this address, unless a firewall prevents it. Its open outbound connections break.",
    verb: "Attach floating IP",
    fields: { floatingIp: { label: "Floating IP", options, isWide: true } },
    call: ({ floatingIp }) => setVm(findFree(floatingIp), vm.name),
    command: ({ floatingIp }) => formatCommand(["ip", "attach", floatingIp, vm.name]),
  });
}

export function detachFloatingIp(floatingIp: FloatingIp__Output): Form {
  const { name, ip, vm } = floatingIp;
  const about = `Connections that use ${ip} break. The address stays reserved, so you can attach it again.`;
  return confirmForm(`Detach floating IP ${name} from ${vm}`, about, setVm(floatingIp, null), ["ip", "detach", name]);
}
