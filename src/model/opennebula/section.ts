/** Reads the attributes of a template, and applies rules.ts to those that nothing has read. Pure. */
import { RoostError } from "../../base/errors.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { describeJudgments, type Judgment, judge, type Rule } from "../import/verdicts.ts";
import { quote } from "../vm/validator.ts";
import { type Attribute, formatPosition, type Position } from "./syntax.ts";

/** A template can have thousands of attributes of its own. */
const MAX_SUGGESTIONS = 50;

/** Bounds the work for each value that is parsed further. */
export const MAX_VALUE_LENGTH = 4_096;
const LONG_KEYS: ReadonlySet<string> = new Set([
  "USER_DATA",
  "USERDATA",
  "START_SCRIPT",
  "START_SCRIPT_BASE64",
  "SSH_PUBLIC_KEY",
  "SSH_KEY",
]);

/** The top level of a template, or the attributes between a pair of brackets. Keys are OpenNebula's, and fields are those of a manifest. */
export class Section {
  readonly #attributes: readonly Attribute[];
  readonly #parent: { key: string; field: string } & Position;
  readonly #byKey: ReadonlyMap<string, readonly Attribute[]>;
  readonly #supported = new Set<string>();
  /** The keys that a variable refers to. */
  readonly #used = new Set<string>();
  readonly #peeked = new Map<string, ReadonlyMap<string, string>[]>();
  readonly #children: Section[] = [];
  readonly #errors: (Position & { message: string })[] = [];
  readonly #warnings = new Set<string>();
  readonly #positions = new Map<string, Position>();

  constructor(attributes: readonly Attribute[], parent = { key: "", field: "", line: 1, column: 1 }) {
    this.#attributes = attributes;
    this.#byKey = Map.groupBy(attributes, ({ key }) => key);
    this.#parent = parent;
  }

  has(key: string): boolean {
    return this.#byKey.has(key);
  }

  /** The value for a variable, which may be empty. The attribute is no longer called ignored, but a rule that refuses it still applies. */
  use(key: string): string | undefined {
    const value = this.#byKey.get(key)?.[0]?.value;
    if (typeof value !== "string") return undefined;
    this.#used.add(key);
    return value;
  }

  /** The values between each pair of brackets with this key. It does not count as reading them. */
  peekSections(key: string): readonly ReadonlyMap<string, string>[] {
    const attributes = this.#byKey.get(key);
    if (attributes === undefined) return [];
    const toMap = (parts: Attribute[]): Map<string, string> => new Map(parts.map((part) => [part.key, part.value as string]));
    const sections = this.#peeked.get(key) ?? attributes.flatMap(({ value }) => (typeof value === "string" ? [] : toMap(value)));
    this.#peeked.set(key, sections);
    return sections;
  }

  /** Undefined if the attribute is missing or empty. `keys` are synonyms, separated by `|`. */
  text(keys: string, field = keys.toLowerCase()): string | undefined {
    const [first, second] = this.#find(keys);
    if (first === undefined) return undefined;
    this.#positions.set(field, first);
    if (second !== undefined) this.#add(second, `${first.key} is already set on line ${first.line}`);
    if (typeof first.value !== "string") return this.#add(first, "expected a single value, not brackets");
    if (first.value.length > MAX_VALUE_LENGTH && !LONG_KEYS.has(first.key))
      return this.#add(first, `expected at most ${MAX_VALUE_LENGTH} characters`);
    return first.value || undefined;
  }

  /** @param parse returns undefined if the text is not what is `expected` */
  parse<T>(keys: string, expected: string, parse: (text: string) => T | undefined, field?: string): T | undefined {
    const text = this.text(keys, field);
    if (text === undefined) return undefined;
    return parse(text) ?? this.refuse(keys, `expected ${expected}, not ${quote(text)}`);
  }

  integer(keys: string, field?: string): number | undefined {
    return this.parse(keys, "a whole number", (text) => (/^\d{1,15}$/.test(text) ? Number(text) : undefined), field);
  }

  choice<const T extends string>(keys: string, choices: readonly T[], field?: string): T | undefined {
    return this.parse(keys, choices.join(" or "), (text) => choices.find((one) => one === text.toLowerCase()), field);
  }

  flag(keys: string): boolean | undefined {
    const choice = this.choice(keys, ["yes", "no"]);
    return choice === undefined ? undefined : choice === "yes";
  }

  /** Reads an attribute in brackets that may be repeated. */
  list(key: string, field: string): Section[] {
    return this.#find(key).flatMap((attribute, i) => this.#open(attribute, `${field}[${i}]`) ?? []);
  }

  section(key: string, field: string): Section | undefined {
    const [first, second] = this.#find(key);
    if (second !== undefined) this.#add(second, "expected at most one");
    return first && this.#open(first, field);
  }

  refuse(keys: string, message: string): undefined {
    return this.#add(this.#find(keys)[0] ?? { ...this.#parent, key: keys }, message);
  }

  /** For a value that is mapped only in part. */
  warn(keys: string, message: string): void {
    const key = keys.split("|").find((one) => this.has(one)) ?? keys;
    this.#warnings.add(`${this.#toPath(key)}: ${message}`);
  }

  /** Returns the warnings, or throws all errors together, in file order. */
  finish(name: string, rules: readonly Rule[]): string[] {
    const sections = [this, ...this.#children];
    const judgments = sections.flatMap((section) => section.#judgeUnread(rules));
    const errors = sections.flatMap((section) => section.#errors).toSorted((a, b) => a.line - b.line || a.column - b.column);
    if (errors.length === 0) return [...sections.flatMap((section) => [...section.#warnings]), ...describeJudgments(judgments)];
    const violations = errors.map((error) => ({ field: formatPosition(name, error), message: error.message }));
    throw new RoostError({ kind: "invalid", violations }, "see `roost docs opennebula` for the supported attributes");
  }

  /** The position of the attribute that a field came from, or else of the brackets around it. */
  locate(field: string): Position {
    const child = this.#children.find((one) => `${field}.`.startsWith(`${one.#parent.field}.`));
    if (child !== undefined) return child.locate(field.slice(child.#parent.field.length + 1));
    const { line, column } = this.#positions.get(field.replace(/\[\d+]$/, "")) ?? this.#parent;
    return { line, column };
  }

  #find(keys: string): Attribute[] {
    const synonyms = keys.split("|");
    for (const key of synonyms) this.#supported.add(key);
    return this.#attributes.filter(({ key }) => synonyms.includes(key));
  }

  #open(attribute: Attribute, field: string): Section | undefined {
    if (typeof attribute.value === "string") return this.#add(attribute, "expected attributes in brackets: [ KEY = VALUE, … ]");
    const child = new Section(attribute.value, { ...attribute, field });
    this.#children.push(child);
    return child;
  }

  #add({ key, line, column }: Position & { key: string }, message: string): undefined {
    this.#errors.push({ line, column, message: `${this.#toPath(key)}: ${message}` });
  }

  #toPath(key: string): string {
    return this.#parent.key === "" ? key : `${this.#parent.key}/${key}`;
  }

  #judgeUnread(rules: readonly Rule[]): Judgment[] {
    const unread = this.#attributes.filter(({ key }) => !this.#supported.has(key));
    return unread.flatMap(({ key, value, ...position }, i) => {
      const parts =
        typeof value === "string" ? [{ key, value }] : value.map((part) => ({ key: `${key}/${part.key}`, value: part.value as string }));
      const judgments = parts.map((part) => judge(rules, this.#toPath(part.key), part.value));
      const suggestion = i < MAX_SUGGESTIONS ? didYouMean(key, [...this.#supported]) : "";
      const refusal = judgments.find(({ verdict }) => verdict === "refused");
      if (refusal !== undefined) this.#add({ key, ...position }, refusal.why + suggestion);
      if (this.#used.has(key)) return [];
      return judgments.map((one) => (one.subject === key ? { ...one, why: one.why + suggestion } : one));
    });
  }
}
