/** Numbers that options take. */
import { invalid } from "./errors.ts";

/** @throws RoostError `invalid` for anything but a whole number within the bounds. */
export function parseIntOption(option: string, text: string, min: number, max: number): number {
  const value = Number(text);
  if (text.trim() === "" || !Number.isSafeInteger(value) || value < min || value > max)
    throw invalid(option, `expected a whole number from ${min} to ${max}, not ${JSON.stringify(text)}`);
  return value;
}
