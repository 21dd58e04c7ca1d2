/** Describes the differences between VM definitions, with the keys and units of a manifest. */
import { capitalize } from "../../base/text/words.ts";
import { type DefinitionInput, writeDefinition } from "./definition-format.ts";
import type { Vm__Output } from "../../gen/roost/v1/vm.ts";
import type { ValueChange } from "../messages/changes.ts";
import { DEFAULT_VDC } from "./vm.ts";

/** Longer values, such as guest files, are truncated. */
const MAX_VALUE_LENGTH = 60;

/** The definition that applies after the next restart. */
export function desiredDefinition({ definition, nextDefinition }: Vm__Output): DefinitionInput {
  return nextDefinition ?? definition ?? {};
}

/** One line per changed value: `memory: 1GiB → 2GiB, after a restart`. */
export function describeChanges(before: Vm__Output, after: Vm__Output): string[] {
  const is = flattenDefinition(desiredDefinition(after));
  const now = flattenDefinition(after.definition ?? {});
  const waits = (path: string): boolean =>
    now.get(path) !== is.get(path) &&
    after.restartPendingFields.some((field) => path.startsWith(field)) &&
    !after.hotplugDevices.some((key) => path.startsWith(`disks[${key}]`) || path.startsWith(`nics[${key}]`));
  return listDefinitionChanges(desiredDefinition(before), desiredDefinition(after)).map(({ path, from, to }) => {
    const text = DEVICE_PATTERN.exec(path)?.[0] !== path ? `${from} → ${to}` : is.has(path) ? `added (${to})` : "removed";
    return `${path}: ${text}${waits(path) ? ", after a restart" : ""}`;
  });
}

/** The same for any two documents of a manifest. */
export function describeDocumentChanges(before: object, after: object): string[] {
  return listDocumentChanges(before, after).map(({ path, from, to }) => `${path}: ${from} → ${to}`);
}

/** An applier stores the result in an event, so a change in it needs a new feature level. */
export function listDefinitionChanges(before: DefinitionInput, after: DefinitionInput): Required<ValueChange>[] {
  const was = flattenDefinition(before);
  const is = flattenDefinition(after);
  const changed = listChangedPaths(was, is);
  return changed.flatMap((path) => {
    const device = DEVICE_PATTERN.exec(path)?.[0];
    if (device === path) return { path, from: summarizeDevice(device, was), to: summarizeDevice(device, is) };
    // A new disk is one change, not one for each of its values.
    return device !== undefined && changed.includes(device) ? [] : { path, ...shortenValues(was.get(path), is.get(path)) };
  });
}

export function listDocumentChanges(before: object, after: object): Required<ValueChange>[] {
  const was = flattenValues(before);
  const is = flattenValues(after);
  return listChangedPaths(was, is).map((path) => ({ path, ...shortenValues(was.get(path), is.get(path)) }));
}

/** For forms, whose users never see a manifest: `disks[vda].limits.iops: …` becomes `Disk vda limits IOPS: …`. */
export function labelChange(change: string): string {
  return change.replace(/^labels\.|^\S+(?=: )/, (path) => {
    const words = path
      .replace(/^(disk|nic|label)s/, "$1")
      .replaceAll(/\[(\d+)\]/g, (_, i) => ` ${Number(i) + 1}`)
      .replaceAll("]", "")
      .replaceAll(/[[.-]/g, " ");
    return capitalize(words.replaceAll(/\b(cpu|nic|ha|ip|iops|mac|numa|ssh|tpm|vlan)(?=s?\b)/g, (word) => word.toUpperCase()));
  });
}

type Values = Map<string, string>;

const DEVICE_PATTERN = /^(?:disks|nics)\[[^\]]*\]/;
/** The fields that best identify a device. */
const SUMMARY_FIELDS = ["source", "pool", "size", "network", "bridge", "vlan", "ip"];

function listChangedPaths(was: Values, is: Values): string[] {
  return [...new Set([...was.keys(), ...is.keys()])].filter((path) => was.get(path) !== is.get(path));
}

function flattenDefinition(definition: DefinitionInput): Values {
  return withDevices(flattenValues({ backup: "on", rebalance: "on", ...writeDefinition(definition), vdc: definition.vdc || DEFAULT_VDC }));
}

function summarizeDevice(device: string, values: Values): string {
  return values.has(device) ? SUMMARY_FIELDS.flatMap((key) => values.get(`${device}.${key}`) ?? []).join(", ") : "none";
}

/** With an entry for each disk and NIC as a whole, which does not change with its values. */
function withDevices(values: Values): Values {
  const devices = new Set([...values.keys()].flatMap((path) => DEVICE_PATTERN.exec(path)?.[0] ?? []));
  return new Map([...[...devices].map((device) => [device, "there"] as const), ...values]);
}

/** Long values are shown from the first item that differs. */
function shortenValues(before = "none", after = "none"): { from: string; to: string } {
  const was = before.split(", ");
  const is = after.split(", ");
  const isLong = Math.max(before.length, after.length) > MAX_VALUE_LENGTH;
  const same = isLong ? [...was, null].findIndex((item, i) => item !== is[i]) : 0;
  const shorten = (items: string[]): string => {
    const text = (same > 0 ? items.toSpliced(0, same, "…") : items).join(", ");
    return text.length > MAX_VALUE_LENGTH ? `${text.slice(0, MAX_VALUE_LENGTH).toWellFormed()}…` : text;
  };
  return { from: shorten(was), to: shorten(is) };
}

/** All values by path: `ha.priority`, `disks[vda].size`. A list of words or numbers is one value. */
function flattenValues(plain: unknown, place = "", values = new Map<string, string>()): Map<string, string> {
  if (Array.isArray(plain) && ["string", "number"].includes(typeof plain[0])) values.set(place, plain.join(", "));
  else if (Array.isArray(plain)) plain.forEach((item: unknown, i) => flattenValues(item, `${place}[${itemKey(item) ?? i}]`, values));
  else if (typeof plain === "object" && plain !== null)
    for (const [key, value] of Object.entries(plain)) flattenValues(value, place === "" ? key : `${place}.${key}`, values);
  else if (plain !== null && plain !== undefined)
    values.set(place, typeof plain === "string" ? plain.replaceAll(/\s+/g, " ") : JSON.stringify(plain));
  return values;
}

/** Disks are keyed by target and NICs by address, so that inserting one does not make the later ones look changed. */
function itemKey(item: unknown): string | null {
  if (typeof item !== "object" || item === null) return null;
  const { target, mac } = item as { target?: string; mac?: string };
  return mac ?? target ?? null;
}
