/**
 * What happens to a string that leaves the cluster in a support bundle or a plan file. rows.ts and responses.ts give each field one of these rules.
 * A string without a rule is dropped. Pure.
 */
import { type FieldRules, mapStrings, type Place, type WholeRule } from "../../base/field-rules.ts";
import { parseDynamicName } from "../expression/check.ts";
import { type Expression, parseExpression } from "../expression/parse.ts";

export const REDACTED = "[redacted]";

export type Rule = (text: string, labels: LabelValues, place: Place) => unknown;
export type Exported<T> = FieldRules<T, Rule>;

/** A name, an ID, an address or one of a few words. */
export const KEEP: Rule = (text) => cutUrls(text);

/** A sentence of roost's, which may quote anything. A label's value may contain spaces, so nothing after it is kept. */
export const SENTENCE: Rule = (text) => redactLine(dropQuotations(text)).replaceAll(/(?<=[a-z\d]=).+/g, REDACTED);

/** A quoted text may contain quotes or be cut off, so this drops from the first quote to the last that closes one, or else to the end. */
function dropQuotations(text: string): string {
  return text
    .replace(/(?<=\brequirement ).*/s, REDACTED)
    .replaceAll(/".*(?<![\s\\])"(?=[\s,;:.)]|$)|".*/gs, REDACTED)
    .replaceAll(/(?<![\w\]])'(?:.*\S'(?=[\s,;:.)]|$)|.*)/gs, REDACTED);
}

/** An object, list or map becomes an empty one, so that readers still see whether it was set. */
export const DROP: Rule & WholeRule = Object.assign(
  (value: unknown) => {
    if (typeof value === "string") return value && REDACTED;
    if (value instanceof Uint8Array) return new Uint8Array();
    return Array.isArray(value) ? [] : {};
  },
  { isWhole: true } as const,
);

/** Also for what a probe printed. */
export const LABELS = { eachKey: KEEP, eachValue: ((value, labels, { key }) => labels.replace(value, key)) satisfies Rule };

/** Requirements or a rank. The texts and numbers that it compares with labels are label values too. */
export const EXPRESSION: Rule = (text, labels) => {
  const parsed = parseExpression(text);
  if (!parsed.ok) return text && REDACTED;
  return listLabelLiterals(parsed.expression, labels)
    .toSorted((a, b) => b.literal.at - a.literal.at)
    .reduce((result, { literal: { kind, at, value }, key }) => {
      const replacement = labels.replace(String(value), key);
      if (kind === "text") return result.slice(0, at + 1) + replacement + result.slice(at + 1 + value.length);
      return replacement === String(value) ? result : result.slice(0, at) + result.slice(at).replace(/^[\d.]+/, `"${replacement}"`);
    }, text);
};

type Literal = Extract<Expression, { kind: "text" | "number" }>;

function listLabelLiterals(expression: Expression, labels: LabelValues): { literal: Literal; key: string }[] {
  const findKey = (one: Expression): string | undefined => (one.kind === "name" ? parseDynamicName(one.name)?.key : undefined);
  const read = findKey(expression);
  if (read !== undefined) labels.calculatedKeys.add(read);
  if ("of" in expression) return listLabelLiterals(expression.of, labels);
  if (!("left" in expression)) return [];
  const { kind, left, right } = expression;
  const key = findKey(left) ?? findKey(right);
  const literal = [left, right].find((side) => side.kind === "text" || side.kind === "number");
  if (key === undefined || literal === undefined) return [left, right].flatMap((side) => listLabelLiterals(side, labels));
  // A pseudonym can be compared, but is no number.
  if (kind !== "=" && kind !== "!=") labels.calculatedKeys.add(key);
  return [{ literal, key }];
}

/** Numbers the values of labels in their sort order, which keeps comparisons true. Unlike a hash, a number cannot be reversed by guessing. */
class LabelValues {
  readonly calculatedKeys = new Set<string>();
  readonly #seen = new Set<string>();
  #pseudonyms: ReadonlyMap<string, string> | null = null;

  /** Drops the value until `number` has been called. */
  replace(value: string, key: string): string {
    if (value === "") return value;
    this.#seen.add(value);
    if (this.#pseudonyms === null) return REDACTED;
    // The scheduler calculates with it.
    if (this.calculatedKeys.has(key) && Number.isFinite(Number(value))) return value;
    return this.#pseudonyms.get(value) ?? REDACTED;
  }

  number(): void {
    const digits = String(this.#seen.size).length;
    this.#pseudonyms = new Map([...this.#seen].toSorted().map((value, i) => [value, `value-${String(i + 1).padStart(digits, "0")}`]));
  }
}

export type Redact = <T>(value: T, rules: unknown) => T;

function createRedactor(labels: LabelValues): Redact {
  return <T>(value: T, rules: unknown) =>
    mapStrings<T, Rule>(value, rules, (rule = DROP, text, place) => rule(text as string, labels, place));
}

/** Returns a copy without what the rules do not let out, and without the values of labels. */
export const redact: Redact = (value, rules) => createRedactor(new LabelValues())(value, rules);

/** Like `redact`, but equal label values get the same pseudonym. `work` runs twice, first to find them all. */
export function redactWithPseudonyms<T>(work: (redactPart: Redact) => T): T {
  const labels = new LabelValues();
  work(createRedactor(labels));
  labels.number();
  return work(createRedactor(labels));
}

/** For a log, whose lines can quote anything. */
export function redactLog(text: string): string {
  return redactLine(text)
    .split("\n")
    .map((line) => dropQuotations(line).replaceAll(/(?<=[a-z\d]=)\S+/g, REDACTED))
    .join("\n");
}

/** The first group stays. */
const SECRET_SHAPES: readonly RegExp[] = [
  /()-----BEGIN [A-Z ]*PRIVATE KEY-----[^"]*?(?:-----END [A-Z ]*PRIVATE KEY-----|$|(?="))/g,
  // Join tokens, API tokens, sessions, login links, backup keys and recovery keys.
  /()\b(?:roost(?:1\.|_[0-9a-f]{32}_|-session\.|-signed\.|-backup-key-)[\w.=@~-]+|[0-9a-f]{8}(?:-[0-9a-f]{8}){7})/g,
  // Password hashes, and keys of Ceph and WireGuard.
  /()(?:\$(?:[156y]|2[aby])\$[\w./$=]+|\bAQ[\w+/]{36}==|\bAg[\w+/]{57}=|(?<![\w+/])[\w+/]{43}=(?![\w=]))/g,
  /(\b(?:Bearer|Basic) )[\w.~+/=-]{8,}/g,
  // Logs often have a field `key` that is no secret.
  /((?:(?:password|passwd|secret|token)\w{0,20}"?(?:=|: ?)|key=))(?:"[^"\n]*"|[^\s",)]+)/gi,
];

function redactLine(text: string): string {
  return SECRET_SHAPES.reduce((result, shape) => result.replaceAll(shape, `$1${REDACTED}`), cutUrls(text));
}

/** A share link has its secret in the path. */
export function cutUrls(text: string): string {
  if (!text.includes("://")) return text;
  return text.replaceAll(/:\/\/(\S+)/g, (_url, rest: string) => {
    const [punctuation = ""] = /[)"'`,.:;]{1,4}$/.exec(rest) ?? [];
    const address = rest.slice(0, rest.length - punctuation.length);
    // If an `@` follows a slash, what looks like the host may be a part of a password.
    const [, host = "", path] = /^(?:[^/?#]*@)?([\w.-]+(?::\d+)?|\[[\da-f:]+\](?::\d+)?)?([/?#][^@]*)?$/i.exec(address) ?? ["", "", "/"];
    return `://${host}${path === undefined ? "" : `/${REDACTED}`}${punctuation}`;
  });
}
