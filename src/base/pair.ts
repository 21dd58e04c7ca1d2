/** Options such as `--label tier=front`. */
import { invalid } from "./errors.ts";

/** @throws RoostError `invalid` */
export function parseKeyValue(option: string, text: string): [key: string, value: string] {
  const at = text.indexOf("=");
  if (at < 1) throw invalid(option, `expected KEY=VALUE, not ${JSON.stringify(text)}`);
  return [text.slice(0, at), text.slice(at + 1)];
}

export function formatPairs(pairs: Readonly<Record<string, string | number>>, separator = ","): string {
  return Object.entries(pairs)
    .map(([key, value]) => `${key}=${value}`)
    .join(separator);
}
