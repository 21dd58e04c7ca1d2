/**
 * The fields of a VM definition that hold one optional value. Each is declared once (docs/development/new-vm-field.md), and stored only
 * if it differs from its default. vm.ts takes its schema from here, validate.ts its check, and `roost help vm-file` its example.
 * Everything else asks `listVmFields` for the fields that name it in `usedBy`.
 *
 * Required, nested and list fields are written by hand, and so are checks that compare several fields.
 */
import { type Infer, oneOf, optional, type Optional, type Schema, type SchemaNode, text, wholeNumber } from "../../base/schema.ts";
import { toYamlKey, unquoteBoolean } from "../../base/text/input-shape.ts";
import { type OptionRow, parseChoice, parseIntOption } from "../../base/text/option-values.ts";
import { formatDurationExact, formatMib, parseDuration } from "../../base/units.ts";
import type { VmDefinition__Output } from "../../gen/roost/v1/vm.ts";

export const DEFAULT_HYPERVISOR = "qemu";
export const MAX_CPUS = 512;
/** More vCPUs need interrupt remapping, which roost's machines lack. */
export const MAX_HOTPLUG_CPUS = 255;
export const MIN_MEMORY_MIB = 16;
export const MAX_MEMORY_MIB = 16 * 1024 * 1024;
export const MAX_START_ORDER = 1_000;
export const MAX_START_DELAY_MS = 30 * 60_000;
/** Windows starts a service and runs its VSS writers, and only then begins to wait 60 s for the freeze (QEMU, qga/vss-win32/requester.cpp). */
export const QUIESCE_TIMEOUT_MS = { least: 1_000, usual: 180_000, most: 3_600_000 } as const;

/**
 * `vm create` and `vm set` get a flag, `vm show` a line, and the `form` of its topic an input. `hypervisor` copies it to `DomainSpec`.
 * `uploaded template` keeps it from an archive, which may come from anyone.
 */
type Consumer = "vm create" | "vm set" | "vm show" | "form" | "hypervisor" | "uploaded template";

/** The form that edits it. */
export type VmFieldTopic = "cpus" | "memory" | "machine" | "start" | "placement" | "guest" | "backups";

interface VmField<Received> {
  type: FieldType<Received>;
  topic: VmFieldTopic;
  label: string;
  help: string;
  /** What applies if it is not set, in words. */
  default?: string;
  example: string;
  /** A change applies to a running VM at once, so all code that reads the field must react to changes. */
  live?: true;
  usedBy: readonly Consumer[];
}

const EDITABLE = ["vm create", "vm set", "form"] as const;
const HARDWARE = ["hypervisor", "uploaded template"] as const;

export const VM_FIELDS = {
  hypervisor: {
    type: checkedText("name", (value, key, errors) => {
      if (!/^[a-z][a-z0-9-]{0,30}$/.test(value))
        errors.add(key, `expected a name in lowercase, such as qemu or xen, not ${JSON.stringify(value)}`);
      return value === DEFAULT_HYPERVISOR ? undefined : value;
    }),
    topic: "machine",
    label: "Hypervisor",
    help: "Run only on nodes with this hypervisor, such as xen",
    default: DEFAULT_HYPERVISOR,
    example: "xen",
    usedBy: [...EDITABLE, "uploaded template", "vm show"],
  },
  // The hypervisor gets `countSockets`.
  sockets: {
    type: count(MAX_CPUS, "a number of sockets"),
    topic: "cpus",
    label: "Sockets",
    help: "Number of CPU sockets; must divide the CPU count",
    default: "1",
    example: "1",
    usedBy: [...EDITABLE, "uploaded template"],
  },
  threads: {
    type: count(8, "a number of threads per core", 1),
    topic: "cpus",
    label: "Threads per core",
    help: "Threads per CPU core",
    default: "1",
    example: "2",
    usedBy: [...EDITABLE, ...HARDWARE, "vm show"],
  },
  maxCpus: {
    type: count(MAX_HOTPLUG_CPUS, "a number of CPUs"),
    topic: "cpus",
    label: "Maximum CPUs",
    help: "Allow adding vCPUs to the running VM, up to this number",
    default: "no hot-add",
    example: "8",
    usedBy: [...EDITABLE, ...HARDWARE, "vm show"],
  },
  maxMemoryMib: {
    type: memorySize(),
    topic: "memory",
    label: "Maximum memory",
    help: "Allow adding memory to the running VM, up to this size",
    default: "no hot-add",
    example: "16GiB",
    usedBy: [...EDITABLE, ...HARDWARE, "vm show"],
  },
  guestNuma: {
    type: toggle(),
    topic: "cpus",
    label: "Guest NUMA",
    help: "Show the guest one NUMA node for each socket",
    default: "off",
    example: "true",
    usedBy: [...EDITABLE, ...HARDWARE, "vm show"],
  },
  hugePages: {
    type: toggle(),
    topic: "memory",
    label: "Huge pages",
    help: "Take the memory from the 2 MiB pages that a node has reserved",
    default: "off",
    example: "true",
    usedBy: [...EDITABLE, "hypervisor", "vm show"],
  },
  // The hypervisor and `vm show` get `getSystemUuid`.
  smbiosUuid: {
    type: checkedText("uuid", (value, key, errors) => errors.uuid(key, value)),
    topic: "machine",
    label: "SMBIOS UUID",
    help: "System UUID that the guest sees",
    default: "the VM's ID",
    example: "564d1a2b-3c4d-5e6f-7a8b-9c0d1e2f3a4b",
    usedBy: EDITABLE,
  },
  clock: {
    type: choice("utc", "local"),
    topic: "machine",
    label: "Clock",
    help: "Keep the hardware clock in local time, as Windows expects",
    default: "utc",
    example: "local",
    usedBy: HARDWARE,
  },
  os: {
    type: choice("other", "windows"),
    topic: "machine",
    label: "OS",
    help: "Enable the hypervisor features that Windows expects",
    default: "other",
    example: "windows",
    usedBy: [...HARDWARE, "vm show"],
  },
  watchdog: {
    type: toggle(),
    topic: "machine",
    label: "Watchdog",
    help: "Add an i6300esb watchdog; a guest that stops resetting it is treated as crashed",
    example: "true",
    usedBy: HARDWARE,
  },
  startOrder: {
    type: count(MAX_START_ORDER, "a start order"),
    topic: "start",
    label: "Start order",
    help: "After a cluster or node boots, lower numbers start first",
    default: "last",
    example: "1",
    live: true,
    usedBy: EDITABLE,
  },
  startDelay: {
    type: checkedText("duration", (value, key, errors) => errors.duration(key, value, MAX_START_DELAY_MS)),
    topic: "start",
    label: "Start delay",
    help: "How long later VMs wait after this one is running",
    default: "none",
    example: "30s",
    live: true,
    usedBy: EDITABLE,
  },
  target: {
    type: checkedText("cloud", (value, key, errors) => errors.name(key, value)),
    topic: "placement",
    label: "Target",
    help: "Run in this cloud or datacenter, even if a host fits",
    default: "the hosts",
    example: "aws",
    live: true,
    usedBy: ["vm create", "vm set", "vm show"],
  },
  targetImage: {
    type: checkedText("image", (value, key, errors) => errors.name(key, value)),
    topic: "placement",
    label: "Target image",
    help: "Instead of a disk, use an image that only the target has, by its name in `roost cloud show`",
    example: "windows-2022",
    usedBy: ["vm create", "vm show"],
  },
  rebalance: {
    type: optOut(),
    topic: "start",
    label: "Rebalancing",
    help: "Allow rebalancing to migrate the VM",
    default: "on",
    example: "off",
    live: true,
    usedBy: [...EDITABLE, "vm show"],
  },
  backup: {
    type: optOut(),
    topic: "backups",
    label: "Scheduled backups",
    help: "With off, leave the VM out of all backup schedules on purpose",
    default: "on",
    example: "off",
    live: true,
    usedBy: [...EDITABLE, "vm show"],
  },
  quiesceTimeout: {
    type: checkedText("duration|off", checkQuiesceTimeout),
    topic: "guest",
    label: "Quiesce timeout",
    help: "How long the guest may take to freeze its file systems for a snapshot or backup; off never freezes them",
    default: formatDurationExact(QUIESCE_TIMEOUT_MS.usual),
    example: "10m",
    live: true,
    usedBy: [...EDITABLE, "uploaded template", "vm show"],
  },
} as const satisfies { [Name in keyof VmDefinition__Output]?: VmField<VmDefinition__Output[Name]> };

type VmFields = typeof VM_FIELDS;
export type VmFieldName = keyof VmFields;
export type VmFieldUsedBy<C extends Consumer> = {
  [Name in VmFieldName]: C extends VmFields[Name]["usedBy"][number] ? Name : never;
}[VmFieldName];

/** The values of their flags, and of their inputs in a form. */
export type VmFieldOptions = { [Name in VmFieldName as Name extends `${infer Option}Mib` ? Option : Name]?: string };

interface NamedVmField<Name> extends VmField<unknown> {
  /** In the API: `maxMemoryMib`. */
  name: Name;
  /** In a manifest, and as a flag: `max-memory`. */
  key: string;
  /** In `VmFieldOptions`: `maxMemory`. */
  option: keyof VmFieldOptions;
}

export const ALL_VM_FIELDS = Object.entries(VM_FIELDS).map(
  ([name, field]) => ({ ...field, name, key: toYamlKey(name), option: name.replace(/Mib$/, "") }) as NamedVmField<VmFieldName>,
);

type Schemas = { [Name in VmFieldName]: Optional<Infer<VmFields[Name]["type"]["schema"]>> };
export const VM_FIELD_SCHEMAS = Object.fromEntries<unknown>(
  ALL_VM_FIELDS.map(({ name, type }) => [name, optional(type.schema)]),
) as Schemas;

export function listVmFields<C extends Consumer>(consumer: C): NamedVmField<VmFieldUsedBy<C>>[] {
  return ALL_VM_FIELDS.filter(({ usedBy }) => usedBy.includes(consumer)) as NamedVmField<VmFieldUsedBy<C>>[];
}

export function listVmFieldNames<C extends Consumer>(consumer: C): VmFieldUsedBy<C>[] {
  return listVmFields(consumer).map(({ name }) => name);
}

export function toVmFieldOption({ key, type, help, default: initial }: NamedVmField<unknown>): OptionRow {
  return [
    `--${key} <${type.placeholder}${type.choices === undefined ? "|none" : ""}>`,
    initial === undefined ? help : `${help} (default: ${initial})`,
  ];
}

/** Returns the manifest keys that the options set. `none` and an empty text unset a field. */
export function readVmFieldOptions(options: VmFieldOptions, command: "vm create" | "vm set"): Record<string, unknown> {
  const entries = listVmFields(command).flatMap(({ key, option, type }) => {
    const given = options[option];
    return given === undefined ? [] : [[key, given === "none" || given === "" ? undefined : (type.parse?.(`--${key}`, given) ?? given)]];
  });
  return Object.fromEntries(entries) as Record<string, unknown>;
}

function checkQuiesceTimeout(value: string, key: string, errors: Checks): string | undefined {
  if (value === "off") return value;
  const { least, usual, most } = QUIESCE_TIMEOUT_MS;
  const parsed = parseDuration(value);
  if (parsed.ok && parsed.value >= least && parsed.value <= most)
    return parsed.value === usual ? undefined : formatDurationExact(parsed.value);
  errors.add(key, `expected off, or a duration from ${formatDurationExact(least)} to ${formatDurationExact(most)}, such as 10m`);
  return undefined;
}

// The types of fields.

interface FieldType<Received> {
  schema: SchemaNode;
  /** In the help of its flag. */
  placeholder: string;
  /** For a form. The first is the default. */
  choices?: readonly string[];
  /** Called for a value that is set. Returns what to store, or undefined for the default. */
  check(value: Received, key: string, errors: Checks): Received | undefined;
  /** Converts the text of a flag to the value in a manifest, if that is not a string. */
  parse?(flag: string, given: string): unknown;
  /** For `vm show`. */
  format(value: Received): string;
}

type Storing<Received, Stored> = FieldType<Received> & { schema: Schema<Stored> };

/** The part of `Validator` that the types use. That class depends on the whole definition. */
interface Checks {
  add(key: string, message: string): void;
  integer(key: string, value: number, min: number, max: number, what: string): number;
  choice(key: string, value: string, choices: readonly string[], initial: string): string;
  name(key: string, value: string): string;
  uuid(key: string, value: string): string;
  duration(key: string, value: string, maxMs: number): string | undefined;
}

function count(max: number, what: string, initial = 0): Storing<number, number> {
  return {
    schema: wholeNumber,
    placeholder: "n",
    check: (value, key, errors) => (value === initial ? undefined : errors.integer(key, value, 1, max, what)),
    parse: (flag, given) => parseIntOption(flag, given, 1, max),
    format: String,
  };
}

function memorySize(): Storing<number, number> {
  return {
    schema: wholeNumber,
    placeholder: "size",
    check: (value, key, errors) => errors.integer(key, value, MIN_MEMORY_MIB, MAX_MEMORY_MIB, "an amount of memory in MiB"),
    format: formatMib,
  };
}

function checkedText(placeholder: string, check: FieldType<string>["check"]): Storing<string, string> {
  return { schema: text, placeholder, check, format: String };
}

function choice<const Stored extends string>(initial: string, ...others: Stored[]): Storing<string, Stored> {
  const choices = [initial, ...others];
  return {
    schema: oneOf(...others),
    placeholder: choices.join("|"),
    choices,
    check: (value, key, errors) => (errors.choice(key, value, choices, initial) === initial ? undefined : value),
    format: String,
  };
}

/** On unless it is turned off. People also write `false`, as they do for a disk. */
function optOut(): Storing<string, "off"> {
  const type = choice("on", "off");
  const words = new Map<unknown, string>().set(true, "on").set(false, "off");
  const toWord = (value: string): string => words.get(unquoteBoolean(value)) ?? value;
  return { ...type, check: (value, key, errors) => type.check(toWord(value), key, errors) };
}

function toggle(): Storing<boolean, true> {
  return {
    schema: oneOf(true),
    placeholder: "on|off",
    choices: ["off", "on"],
    check: () => true,
    parse: (flag, given) => parseChoice(flag, given, ["off", "on"]) === "on",
    format: () => "on",
  };
}
