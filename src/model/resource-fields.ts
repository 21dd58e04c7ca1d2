/** The fields of a resource as users write them: in a manifest, as a command-line flag, or in a form. */
import { invalid, throwIfInvalid, type Violation } from "../base/errors.ts";
import { parseKeyValue, formatPairs } from "../base/text/option-values.ts";
import * as shape from "../base/text/input-shape.ts";
import { formatDurationExact, parseDuration } from "../base/units.ts";
import { parseAmount } from "./pricing/money.ts";

type NetworkSubset = "lans" | "virtual-networks";

export type PickSource =
  | "vms"
  | "nodes"
  | "zones"
  | "networks"
  | NetworkSubset
  | "vdcs"
  | "vpns"
  | "certificates"
  | "pools"
  | "backup-stores"
  | "clouds"
  | "services"
  | "roles"
  | "time-zones"
  | "vm-labels"
  | "node-labels"
  | "firewall-rules"
  | "outbound-rules";

export interface Field {
  type: keyof typeof CODECS;
  /** A noun, for forms. */
  label: string;
  help: string;
  /** The command-line flag, if it differs from the name: `-l, --selector`. */
  flag?: string;
  /** As a user would type it. For help texts and forms only: `toSpec` applies it. */
  default?: string;
  example?: string;
  choices?: readonly string[];
  /** What it names, if that depends on the cluster. Forms offer these, and relations, renames and the order of `roost apply` follow from it. */
  picks?: Exclude<PickSource, NetworkSubset>;
  /** A form offers only these. */
  offers?: NetworkSubset;
  /** If it is not set, the API picks one, so one must exist. */
  isImplied?: true;
  /** `*` stands for everything that can be picked. */
  allowsAll?: true;
  /** A cron expression in the time zone of the field `timeZone`. */
  isCron?: true;
  required?: true;
  /** The field without which this one has no effect. A form shows it only once that is filled in. */
  requires?: string;
  /** The API cannot tell false from unset, so a flag or manifest that says false sets this other field. */
  opposite?: string;
  /** It can be set only when the resource is created. */
  immutable?: true;
  /** It asks a create to set up other objects too, and is not stored. Updates ignore it, and Terraform declares those objects by themselves. */
  isSetup?: true;
  /** Write only: the API never returns it, and the CLI reads it from a file. */
  secret?: true;
  isMultiline?: true;
  /** It names VMs that must exist, so `roost apply` creates those first. */
  refersToVms?: true;
  /** The plural of the kind that it names, for the order of `roost apply`. Defaults to `picks`. */
  refersTo?: string;
  /** A manifest that omits it leaves it unchanged, so that one written before the field existed revokes nothing. */
  isGrant?: true;
  /** A manifest or Terraform configuration that omits it leaves it unchanged, because its default would disconnect VMs. */
  isKeptIfOmitted?: true;
}

/** A form shows a field that any answer to a question mentions only if the chosen answer needs or allows it. */
export interface Answer<Name extends string = string> {
  needs?: readonly Name[];
  allows?: readonly Name[];
  /** Values that the answer implies, as a user would type them. */
  sets?: { readonly [Key in Name]?: string };
}

/** By the label of each question, and then of each answer. The first answer is the default. */
export type Questions<Name extends string = string> = Readonly<Record<string, Readonly<Record<string, Answer<Name>>>>>;

/** The field `vdc` of a kind that tenants own. The API fills it in before `toSpec`. */
export const VDC_FIELD = {
  type: "text",
  picks: "vdcs",
  label: "Virtual datacenter",
  help: "vdc that owns it; if you are an operator in only one vdc, that one",
  default: "default",
  immutable: true,
} as const satisfies Field;

export interface NamedField extends Field {
  /** In the API: `maxMemoryMib`. */
  name: string;
  /** Its name in kebab case, without a unit: `max-memory`. Terraform uses it, and a manifest may. */
  key: string;
  /** The name of its flag, or of its content if the flag names a file. */
  manifestKey: string;
  flag: string;
}

/** Field values by API name. */
export type Values = Record<string, unknown>;

export const duration: shape.FieldCodec = {
  read(value, field, violations) {
    const parsed = parseDuration(value === 0 ? "0s" : typeof value === "string" ? value : "");
    if (parsed.ok) return parsed.value;
    violations.push({ field, message: `expected ${parsed.expected}, not ${JSON.stringify(value)}` });
    return undefined;
  },
  write: (ms) => formatDurationExact(Number(ms)),
};

const money: shape.FieldCodec = {
  read(value, field, violations) {
    const parsed = parseAmount(typeof value === "number" || typeof value === "string" ? String(value) : "");
    if (parsed.ok) return parsed.value;
    violations.push({ field, message: `expected ${parsed.expected}, not ${JSON.stringify(value)}` });
    return undefined;
  },
  write: (amount) => amount,
};

/** A limit of zero differs from no limit, so unlike the size of a disk it must be written out. */
const withZero = (form: shape.FieldCodec): shape.FieldCodec => ({ ...form, write: (value) => form.write(value) ?? 0 });

const CODECS = {
  text: shape.text,
  integer: shape.integer,
  boolean: shape.boolean,
  list: shape.stringList,
  labels: shape.stringMap,
  mib: withZero(shape.mib),
  bytes: withZero(shape.bytes),
  duration,
  money,
};

interface HasFields {
  fields: Readonly<Record<string, Field | undefined>>;
}

export function listFields({ fields }: HasFields): NamedField[] {
  return Object.entries(fields).flatMap(([name, field]) => {
    const key = shape.toYamlKey(name.replace(/Ms$/, ""));
    if (field === undefined) return [];
    const manifestKey = field.flag?.replace(/^.*--/, "") ?? key;
    return [{ flag: `--${field.secret === true ? `${key}-file` : key}`, ...field, name, key, manifestKey }];
  });
}

/** Returns the field that a validation error is about, and the rest of its path: `members[2]` is `members` and `[2]`. */
export function findViolatedField(kind: HasFields, path: string): { field: NamedField; rest: string } | undefined {
  const [head = ""] = /^\w*/.exec(path) ?? [];
  const field = listFields(kind).find(({ name }) => name.toLowerCase() === head.replaceAll("_", "").toLowerCase());
  return field && { field, rest: path.slice(head.length) };
}

/** Reads one document of a manifest. Only the shape is checked here; the API validates the values. */
export function readManifest(kind: HasFields, document: unknown): { input: Values; violations: Violation[] } {
  const written = shape.isObject(document) ? document : {};
  const violations: Violation[] = listFields(kind)
    .filter(({ key, manifestKey }) => key !== manifestKey && key in written && manifestKey in written)
    .map(({ key, manifestKey }) => ({ field: key, message: `is the same as ${manifestKey}; give only one of them` }));
  const fields = listFields(kind).map((field) => ({ ...field, key: findWrittenKey(field, written) }));
  const forms = { name: shape.text, ...Object.fromEntries(fields.map(({ key, type }) => [key, CODECS[type]])) };
  const read = shape.readObject(document, forms, "", violations) ?? {};
  // A template whose variable is not set must not turn encryption or a password off.
  for (const { key } of fields.filter(({ key, secret }) => secret === true && read[key] === ""))
    violations.push({ field: key, message: "is empty; give it a value, or leave it out" });
  const values = fields.flatMap(({ name, key }) => (key in read ? [[name, read[key]] as const] : []));
  return { input: { name: read["name"] ?? "", ...withOpposites(fields, Object.fromEntries(values)) }, violations };
}

/** The key under which the document has the field, or would have it. The API's own spellings count as `key`. */
export function findWrittenKey({ key, manifestKey }: NamedField, document: object): string {
  return Object.keys(document).some((written) => shape.toYamlKey(written).replaceAll("_", "-") === key) ? key : manifestKey;
}

export function withOpposites(fields: readonly NamedField[], values: Values): Values {
  const implied = fields.flatMap(({ name, opposite }) =>
    opposite !== undefined && values[name] === false ? [[opposite, true] as const] : [],
  );
  return { ...Object.fromEntries(implied), ...values };
}

/** The inverse of `readManifest`. Empty fields and secrets are left out. */
export function writeManifest(
  kind: HasFields & { name: string },
  message: { name: string },
  keys: "key" | "manifestKey" = "manifestKey",
): Values {
  const values = listFields(kind)
    .filter((field) => field.isSetup !== true || !isUnset((message as Values)[field.name]))
    .map((field) => [field[keys], writeField(field, message)] as const);
  return { kind: kind.name, name: message.name, ...Object.fromEntries(values.filter(([, value]) => value !== undefined)) };
}

function writeField({ name, type }: NamedField, message: object): unknown {
  const value = (message as Values)[name];
  return value === undefined || value === null ? undefined : CODECS[type].write(value);
}

/** Returns a field as a user would type it into a form. */
export function formatField(field: NamedField, message: object): string {
  const value = writeField(field, message) ?? "";
  if (Array.isArray(value)) return value.join(", ");
  return typeof value === "object" ? formatPairs(value as Record<string, string>, ", ") : `${value as string}`;
}

/**
 * Parses the words of a flag or a form input. Returns undefined for "" and, except in text fields, for `none`: both clear the field.
 * @param source names the flag or input in errors
 * @throws RoostError `invalid`
 */
export function parseField({ type, secret }: Pick<Field, "type" | "secret">, words: readonly string[], source: string): unknown {
  const text = words.join(",").trim();
  if (text === "" || (text === "none" && type !== "text")) return undefined;
  if (type === "list") return text.split(/[\s,]+/).filter((word) => word !== "");
  // The error for other pairs would quote the text.
  if (type === "labels" && secret && text.indexOf("=") < 1) throw invalid(source, "expected KEY=VALUE on each line");
  // A comma that no key follows belongs to the value.
  if (type === "labels") return Object.fromEntries(text.split(/\s*[,\n]\s*(?=[^\s,=]+=)/).map((pair) => parseKeyValue(source, pair)));
  if (type === "boolean") return text === "true";
  if (type === "integer" && !/^-?\d{1,9}$/.test(text)) throw invalid(source, `expected a whole number, not ${JSON.stringify(text)}`);
  const violations: Violation[] = [];
  const value = CODECS[type].read(type === "integer" ? Number(text) : text, source, violations);
  throwIfInvalid(violations);
  return value;
}

/** True for the values that protocol buffers cannot tell from an unset field. */
export function isUnset(value: unknown): boolean {
  return typeof value === "object" && value !== null ? Object.keys(value).length === 0 : !value;
}

/** `web1,web2 or app=web` */
export function formatSelector(names: readonly string[], labels: Readonly<Record<string, string>>): string {
  const shown = names.length > 4 ? [...names.slice(0, 4), "…"] : names;
  return [shown.join(","), formatPairs(labels)].filter((part) => part !== "").join(" or ");
}
