/**
 * The settings of concurrency limits: the general value, and with a prefix the one for a kind of driver, device or backup store:
 * `ec2.openSession`, `nat.device.openSession`, `nas.backup.openSession.byvdc`.
 */
import type { Cluster } from "../cluster/cluster.ts";
import { parseSetting } from "../parse-settings.ts";
import { defaultSettings, SETTING_RULES, type SettingKey } from "../settings.ts";
import type { SlotKind } from "./task.ts";

type ConfigurableKind = Exclude<SlotKind, "conversion">;
type LimitField = "size" | "byvdc" | "faststatechanges";

const BASE_KEYS: Record<ConfigurableKind, string> = { compute: "openSession", device: "device.openSession", backup: "backup.openSession" };

/** The value for this kind, otherwise the general one. */
export function limitSetting(cluster: Cluster | null, pool: ConfigurableKind, driver: string, part: LimitField): string | number {
  const base = part === "size" ? BASE_KEYS[pool] : `${BASE_KEYS[pool]}.${part}`;
  const own = cluster?.limits?.[`${driver}.${base}`];
  return own ?? (cluster?.settings ?? defaultSettings())[base as SettingKey];
}

const LIMIT_KEY = /^([a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?)\.((?:device\.|backup\.)?openSession(?:\.byvdc|\.faststatechanges)?)$/;

/** The general key that a key with a prefix replaces, and the prefix; null for any other key. */
export function parseLimitKey(key: string): { kind: string; base: SettingKey } | null {
  const found = LIMIT_KEY.exec(key);
  const [, kind, base] = found ?? [];
  if (kind === undefined || base === undefined || !Object.hasOwn(SETTING_RULES, base)) return null;
  // `device.openSession` is itself a general key.
  return Object.hasOwn(SETTING_RULES, key) ? null : { kind, base: base as SettingKey };
}

/** The same as `parseSetting`, for a key with a prefix; null for any other key. */
export function parseLimit(key: string, text: string): { ok: true; value: string | number } | { ok: false; expected: string } | null {
  const known = parseLimitKey(key);
  if (known === null) return null;
  const parsed = parseSetting(known.base, text);
  return parsed.ok ? { ok: true, value: parsed.value } : parsed;
}
