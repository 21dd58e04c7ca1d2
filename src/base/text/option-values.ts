/** Parses the values of options, such as `--label tier=front` or `--cpus 2`. */
import { invalid } from "../errors.ts";
import { parseDuration } from "../units.ts";

/** An option as its help lists it: `["--node <node>", "Start on this node"]`. */
export type OptionRow = readonly [flags: string, description: string, apiField?: string];

/** What a command line gives for a table of options: `--map-pool <old=new...>` is `mapPool?: string[]`. */
export type OptionValues<Rows extends readonly OptionRow[]> = {
  [Row in Rows[number] as OptionName<Row[0]>]?: OptionValue<Row[0]>;
};

type OptionName<Flags> = Flags extends `${string}--${infer Rest}` ? CamelCase<Rest extends `${infer Name} ${string}` ? Name : Rest> : never;
type CamelCase<Name> = Name extends `${infer Head}-${infer Tail}` ? `${Head}${Capitalize<CamelCase<Tail> & string>}` : Name;
type OptionValue<Flags> = Flags extends `${string},...>`
  ? string
  : Flags extends `${string}...>`
    ? string[]
    : Flags extends `${string}>`
      ? string
      : boolean;

/** @throws RoostError `invalid` */
export function parseKeyValue(option: string, text: string): [key: string, value: string] {
  const at = text.indexOf("=");
  if (at < 1) throw invalid(option, `expected KEY=VALUE, not ${JSON.stringify(text)}`);
  return [text.slice(0, at), text.slice(at + 1)];
}

export function parseKeyValues(option: string, texts: readonly string[] = []): Record<string, string> {
  return Object.fromEntries(texts.map((text) => parseKeyValue(option, text)));
}

/** `n1, n2`. Empty for an option that was not given. */
export function splitList(text = ""): string[] {
  return text.split(/[\s,]+/).filter((word) => word !== "");
}

export function formatPairs(pairs: Readonly<Record<string, string | number>>, separator = ","): string {
  return Object.entries(pairs)
    .map(([key, value]) => `${key}=${value}`)
    .join(separator);
}

/** @throws RoostError `invalid` for anything but a whole number within the bounds. */
export function parseIntOption(option: string, text: string, min: number, max = Infinity): number {
  const value = Number(text);
  if (text.trim() !== "" && Number.isSafeInteger(value) && value >= min && value <= max) return value;
  const range = max === Infinity ? `of at least ${min}` : `from ${min} to ${max}`;
  throw invalid(option, `expected a whole number ${range}, not ${JSON.stringify(text)}`);
}

/** An empty text stands for the first choice. @throws RoostError `invalid` */
export function parseChoice<const T extends string>(option: string, text: string, choices: readonly [T, ...T[]]): T {
  const choice = text === "" ? choices[0] : choices.find((one) => one === text);
  if (choice === undefined) throw invalid(option, `expected one of ${choices.join(", ")}, not ${JSON.stringify(text)}`);
  return choice;
}

/** Returns milliseconds, and 0 for an option that was not given. @throws RoostError `invalid` */
export function parseDurationOption(option: string, text: string | undefined, minMs = 0): number {
  if (text === undefined) return 0;
  const parsed = parseDuration(text);
  if (parsed.ok && parsed.value >= minMs) return parsed.value;
  throw invalid(option, `expected a duration such as 30s or 5m, not ${JSON.stringify(text)}`);
}
