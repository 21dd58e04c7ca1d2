/**
 * Applies roost's options to Ceph's central configuration and full ratios, without reverting what an administrator has set. The values that
 * roost has set are recorded in Ceph itself, so they stay in step with it when the cluster state is restored. Pure.
 */
import type { CephCommand } from "./client.ts";
import type { CephMaps } from "./maps.ts";

export const OWN_OPTIONS_KEY = "roost/options";

/** These are in the OSD map, so they have a value before anyone has set one. */
const INITIAL: Readonly<Record<string, string[]>> = { nearfull_ratio: ["0.85"], backfillfull_ratio: ["0.9"], full_ratio: ["0.95"] };

/** Ceph prints numbers in its own way, and some with single precision. */
function isSame(a: string | undefined, b: string): boolean {
  return a === b || Math.abs(Number(a) - Number(b)) < 1e-6;
}

function isOverridden({ config, ownOptions }: CephMaps, name: string): boolean {
  return name in config && !(ownOptions[name] ?? INITIAL[name] ?? []).some((own) => isSame(config[name], own));
}

export function planOptions(maps: CephMaps, wanted: Readonly<Record<string, string>>): CephCommand[] {
  const { config, ownOptions } = maps;
  const own: CephMaps["ownOptions"] = {};
  const commands: CephCommand[] = [];
  for (const name of new Set([...Object.keys(wanted), ...Object.keys(ownOptions)])) {
    const current = config[name];
    const value = wanted[name];
    const isDone = isOverridden(maps, name) || (value === undefined ? current === undefined : isSame(current, value));
    // Until the change has been seen, the old value is roost's too.
    const values = [isDone ? undefined : current, value].filter((one) => one !== undefined);
    if (values.length > 0) own[name] = values;
    if (isDone) continue;
    if (name in INITIAL) commands.push({ prefix: `osd set-${name.replace("_", "-")}`, ratio: Number(value) });
    else commands.push({ prefix: value === undefined ? "config rm" : "config set", who: "global", name, value });
  }
  const val = JSON.stringify(own);
  return val === JSON.stringify(ownOptions) ? commands : [{ prefix: "config-key set", key: OWN_OPTIONS_KEY, val }, ...commands];
}

/** Such as `mon_lease is 5 instead of 0.8`. */
export function listOverrides(maps: CephMaps): string[] {
  const overridden = Object.entries(maps.ownOptions).filter(([name]) => isOverridden(maps, name));
  return overridden.map(([name, own]) => `${name} is ${maps.config[name]} instead of ${own.at(-1)}`);
}
