/** Parses `roost what-if` scenarios into statements with positions. Names are resolved when the statements run. Pure. */
import { invalid, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { parseMib } from "../../base/units.ts";

export type Statement = { text: string; column: number } & (
  | { verb: "fail"; zone: boolean; name: string }
  | { verb: "drain" | "disable" | "enable"; node: string }
  | { verb: "add"; count: number; vm: string }
  | { verb: "remove" | "stop" | "start"; vm: string }
  | { verb: "resize"; vm: string; cpus: number | null; memoryMib: number | null }
  | { verb: "set"; key: string; value: string }
  | { verb: "policy"; enabled: boolean; policy: string }
);

/** Limits the size of one query, so that a caller cannot exhaust the node. */
export const WHAT_IF_LIMITS = { statements: 100, text: 10_000, add: 10_000 } as const;

const USAGE: Readonly<Record<string, string>> = {
  fail: "fail NODE, or fail zone ZONE",
  drain: "drain NODE",
  disable: "disable NODE, or disable policy POLICY",
  enable: "enable NODE, or enable policy POLICY",
  add: "add COUNT VM (copies of an existing VM, or of a definition in the file)",
  remove: "remove VM",
  stop: "stop VM",
  start: "start VM",
  resize: "resize VM cpus=N memory=SIZE",
  set: "set KEY VALUE",
};

/** Statements are separated by `;` or newlines. @throws RoostError `invalid` with every error and its column. */
export function parseWhatIf(text: string): Statement[] {
  if (text.length > WHAT_IF_LIMITS.text) throw invalid("script", `expected at most ${WHAT_IF_LIMITS.text} characters`);
  const violations: Violation[] = [];
  const statements: Statement[] = [];
  let column = 1;
  for (const part of text.split(/[;\n]/)) {
    const begin = column + (part.length - part.trimStart().length);
    column += part.length + 1;
    const words = part.trim().split(/\s+/);
    if (part.trim() === "") continue;
    const parsed = parseStatement(words, part.trim(), begin);
    if (typeof parsed === "string") violations.push({ field: `column ${begin}`, message: parsed });
    else statements.push(parsed);
  }
  if (statements.length === 0 && violations.length === 0)
    violations.push({ field: "script", message: `expected statements such as ${USAGE["fail"]}` });
  if (statements.length > WHAT_IF_LIMITS.statements)
    violations.push({ field: "script", message: `expected at most ${WHAT_IF_LIMITS.statements} statements, not ${statements.length}` });
  throwIfInvalid(violations, "write a scenario such as 'fail n1; add 20 web; drain n2'");
  return statements;
}

/** The statement, or what was expected. */
function parseStatement(words: readonly string[], text: string, column: number): Statement | string {
  const [verb = "", ...rest] = words;
  const form = USAGE[verb];
  if (form === undefined)
    return `unknown statement ${JSON.stringify(verb)}${didYouMean(verb, Object.keys(USAGE))}; expected one of ${Object.keys(USAGE).join(", ")}`;
  const wrong = `${JSON.stringify(text)}: expected ${form}`;
  const at = { text, column };
  const [first = "", second = "", ...more] = rest;
  const one = rest.length === 1;
  const two = rest.length === 2;
  switch (verb) {
    case "fail":
      if (two && first === "zone") return { ...at, verb, zone: true, name: second };
      return one && first !== "zone" ? { ...at, verb, zone: false, name: first } : wrong;
    case "enable":
    case "disable":
      if (two && first === "policy") return { ...at, verb: "policy", enabled: verb === "enable", policy: second };
      return one ? { ...at, verb, node: first } : wrong;
    case "drain":
      return one ? { ...at, verb, node: first } : wrong;
    case "remove":
    case "stop":
    case "start":
      return one ? { ...at, verb, vm: first } : wrong;
    case "add": {
      const count = Number(first);
      if (!two || !Number.isSafeInteger(count) || count < 1 || count > WHAT_IF_LIMITS.add)
        return `${wrong}, with COUNT from 1 to ${WHAT_IF_LIMITS.add}`;
      return { ...at, verb, count, vm: second };
    }
    case "set":
      return two ? { ...at, verb, key: first, value: second } : wrong;
    default:
      return parseResize(at, first, second === "" ? more : [second, ...more], wrong);
  }
}

function parseResize(at: { text: string; column: number }, vm: string, pairs: readonly string[], wrong: string): Statement | string {
  let cpus: number | null = null;
  let memoryMib: number | null = null;
  for (const pair of pairs) {
    const [key, value = ""] = pair.split("=");
    if (key === "cpus") {
      cpus = Number(value);
      if (!Number.isSafeInteger(cpus) || cpus < 1) return `${wrong}; ${JSON.stringify(value)} is not a valid CPU count`;
    } else if (key === "memory") {
      const parsed = parseMib(value);
      if (!parsed.ok) return `${wrong}; memory: expected ${parsed.expected}`;
      memoryMib = parsed.value;
    } else return `${wrong}, not ${JSON.stringify(pair)}`;
  }
  return pairs.length === 0 || vm === "" ? wrong : { ...at, verb: "resize", vm, cpus: cpus ?? null, memoryMib: memoryMib ?? null };
}
