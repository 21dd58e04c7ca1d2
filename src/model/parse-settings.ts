/** Parses several settings that a user gave as text, and reports all errors at once. */
import { RoostError, type Violation } from "../base/errors.ts";
import { parseSetting, type Settings } from "./settings.ts";

/** @param prefix precedes the key in error messages */
export function parseSettings(wanted: Record<string, string>, prefix: string): Partial<Settings> {
  const violations: Violation[] = [];
  const settings: Record<string, string | number> = {};
  for (const [key, value] of Object.entries(wanted)) {
    const parsed = parseSetting(key, value);
    if (parsed.ok) settings[parsed.key] = parsed.value;
    else violations.push({ field: prefix + key, message: `expected ${parsed.expected}, not ${JSON.stringify(value)}` });
  }
  if (violations.length > 0) throw new RoostError({ kind: "invalid", violations });
  return settings;
}
