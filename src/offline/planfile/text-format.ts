/**
 * The readable form of plan files, one thing a line:
 *
 *     # comment
 *     setting memoryRatio=1 cpuRatio=0 reserveMib=512
 *     node n1 cpus=8 memory=16384 zone=a label.rack=r1
 *     vm web1 cpus=2 memory=2048 node=n1
 *     policy apart vms=web1,web2 rule=must place=different-nodes
 *
 * and for a request: `mode batch`, `scoring balance`, `kind start`, `seed 7`, `vm web1` (a VM of the cluster) or
 * `vm new1 cpus=2 memory=2048` (a new one). A text that begins with `{` (or `[`) is JSON.
 */
import { RoostError, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { parseMib } from "../../base/units.ts";
import { FIELD_RULES } from "./schema.ts";

/** `label.disk=ssd`: one entry of an object a word. */
const MAP_KEYS: Readonly<Record<string, string>> = { label: "labels", value: "values", vmLabel: "vmLabels", nodeLabel: "nodeLabels" };
const KEY_ALIASES: Readonly<Record<string, string>> = { memory: "memoryMib", reserve: "reserveMib" };
/** Space-separated words; a double-quoted value may contain spaces. */
const WORD = /(?:[^\s"]+|"[^"]*")+/g;

export function parseClusterText(text: string): unknown {
  if (isJson(text)) return parseJson(text, "cluster");
  const cluster: Record<string, unknown[]> & { settings?: unknown[] } = {};
  const settings: Record<string, unknown> = {};
  const places: Readonly<Record<string, string>> = { node: "nodes", vm: "vms", policy: "policies", zone: "zones" };
  eachLine(text, [...Object.keys(places), "setting"], (word, rest, reportError) => {
    if (word === "setting") return void Object.assign(settings, parsePairs(rest, reportError));
    const list = places[word]!;
    (cluster[list] ??= []).push(parseNamedEntry(rest, reportError));
  });
  return { ...cluster, settings };
}

export function parseRequestText(text: string): unknown {
  if (isJson(text)) return parseJson(text, "request");
  const request: Record<string, unknown> = {};
  const vms: unknown[] = [];
  eachLine(text, ["vm", "mode", "scoring", "kind", "seed"], (word, rest, reportError) => {
    if (word !== "vm") request[word] = rest[0] ?? "";
    else vms.push(rest.length === 1 ? rest[0] : parseNamedEntry(rest, reportError));
  });
  return { ...request, vms };
}

export function isJson(text: string): boolean {
  return /^[{[]/.test(text.trimStart());
}

export function parseJson(text: string, what: string): unknown {
  try {
    // trimStart also removes a byte order mark, which some editors write and JSON does not allow.
    return JSON.parse(text.trimStart()) as unknown;
  } catch (problem) {
    const message = problem instanceof Error ? problem.message : String(problem);
    throw new RoostError({ kind: "invalid", violations: [{ field: what, message: `not valid JSON: ${message}` }] }, undefined, {
      cause: problem,
    });
  }
}

function eachLine(
  text: string,
  words: readonly string[],
  take: (word: string, rest: string[], reportError: (message: string) => void) => void,
): void {
  const violations: Violation[] = [];
  for (const [at, line] of text.split("\n").entries()) {
    const [word, ...rest] = line.replace(/(^|\s)#.*$/, "").match(WORD) ?? [];
    if (word === undefined) continue;
    const reportError = (message: string): void => void violations.push({ field: `line ${at + 1}`, message });
    if (words.includes(word)) take(word, rest, reportError);
    else reportError(`unknown keyword ${word}; expected one of ${words.join(", ")}`);
  }
  throwIfInvalid(violations);
}

function parseNamedEntry(words: string[], reportError: (message: string) => void): Record<string, unknown> {
  const [name, ...rest] = words;
  if (name === undefined || name.includes("=")) reportError("expected a name first");
  return { name, ...parsePairs(rest, reportError) };
}

function parsePairs(words: readonly string[], reportError: (message: string) => void): Record<string, unknown> {
  const found: Record<string, unknown> = {};
  for (const word of words) {
    const equals = word.indexOf("=");
    if (equals < 1) {
      reportError(`expected KEY=VALUE, not ${word}`);
      continue;
    }
    const key = word.slice(0, equals);
    const value = word.slice(equals + 1).replaceAll('"', "");
    const name = KEY_ALIASES[key] ?? key;
    const dot = key.indexOf(".");
    const map = dot === -1 ? undefined : MAP_KEYS[key.slice(0, dot)];
    if (map !== undefined) found[map] = { ...(found[map] as Record<string, string> | undefined), [key.slice(dot + 1)]: value };
    else if (name.endsWith("Mib")) {
      const parsed = parseMib(value);
      if (parsed.ok) found[name] = parsed.value;
      else reportError(`${key}: expected ${parsed.expected}, not ${JSON.stringify(value)}`);
    } else found[name] = parseValue(value, FIELD_RULES[name]?.is);
  }
  return found;
}

/** What does not fit its type stays text, for the validation to report. */
function parseValue(text: string, type: (typeof FIELD_RULES)[string]["is"] | undefined): unknown {
  const entries = text.split(",").filter((entry) => entry !== "");
  if (type === "number" || type === "whole") return text === "" ? Number.NaN : Number(text);
  if (type === "names") return entries;
  if (type === "cpus") return entries.map(Number);
  return type === "boolean" && (text === "true" || text === "false") ? text === "true" : text;
}
