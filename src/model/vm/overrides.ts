/** Lays what a user asks for over the definition that a new VM inherits (inheritance.ts). Pure. */
import { isObject } from "../../base/text/input-shape.ts";
import type { ReceivedDefinition } from "./definition-format.ts";

type Disk = ReceivedDefinition["disks"][number];

/** Fields that are unset in `overrides` come from `base`. */
export function inheritDefinition(base: ReceivedDefinition, overrides: ReceivedDefinition): ReceivedDefinition {
  const isAdjustment = ({ network, bridge }: ReceivedDefinition["nics"][number]): boolean => network === "" && bridge === "";
  const hasOwnNics = overrides.noNics || overrides.nics.length > 0;
  const nics = overrides.nics.map((nic, i) => {
    const inherited = base.nics[i] ?? nic;
    return isAdjustment(nic) ? overlay(inherited, nic) : { ...nic, model: nic.model || inherited.model, slot: nic.slot || inherited.slot };
  });
  // Overrides that name no network, as `--ip` alone, only adjust NICs. Any other list replaces them.
  if (!overrides.noNics && overrides.nics.every(isAdjustment)) nics.push(...base.nics.slice(nics.length));
  return {
    ...overlay(base, overrides),
    name: overrides.name,
    ...(overrides.cpus > 0 && { cpuShare: overrides.cpuShare }),
    disks: inheritDisks(base.disks, overrides.disks),
    ...(hasOwnNics && { nics, noNics: overrides.noNics }),
  };
}

/** An override that brings no data of its own changes the disk with its target, or else the next one in order. The others are added. */
function inheritDisks(base: readonly Disk[], overrides: readonly Disk[]): Disk[] {
  const isChange = ({ source, image, volumeId, type }: Disk): boolean => source + image + volumeId + type === "";
  const isCopied = ({ clone }: Disk): boolean => clone === true;
  const untargeted = overrides.filter((disk) => isChange(disk) && disk.target === "");
  const pool = untargeted.length === 1 ? (untargeted[0]?.pool ?? "") : "";
  const added = new Set(overrides);
  const disks = base.map((disk) => {
    const change = overrides.find(({ target }) => target === disk.target) ?? (isCopied(disk) ? untargeted.shift() : undefined);
    const inherited = isCopied(disk) && pool !== "" ? { ...disk, pool } : disk;
    if (change === undefined) return inherited;
    added.delete(change);
    return isChange(change) ? overlay(inherited, change) : change;
  });
  return [...disks, ...added];
}

function overlay<T>(base: T, override: T): T {
  if (isObject(base) && isObject(override)) {
    const merged = new Map(Object.entries(base));
    // An optional flag is absent unless it is set, so `false` counts for those.
    for (const [key, value] of Object.entries(override))
      merged.set(key, OPTIONAL_FLAGS.has(key) ? (value ?? merged.get(key)) : overlay(merged.get(key), value));
    return Object.fromEntries(merged) as T;
  }
  const isSet = Array.isArray(override) ? override.length > 0 : Boolean(override);
  return isSet ? override : (base ?? override);
}

const OPTIONAL_FLAGS: ReadonlySet<string> = new Set(["clone", "backup", "enabled"]);
