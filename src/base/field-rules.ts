/**
 * Tables that give a rule to every string of a type, at any depth, so that a new field does not compile until somebody has decided on it.
 * `mapStrings` applies such a table, and also reports the strings that it lacks. Pure.
 */

/** A rule that also stands for everything inside an object, a list or a map. Bytes need one too. */
export interface WholeRule {
  readonly isWhole: true;
}

/**
 * Has an entry for each field of `T` that contains a string. The items of a list share its entry. `_NAME` is how a decoded message
 * marks an optional field that was sent.
 */
export type FieldRules<T, Rule> = {
  readonly [Key in Keys<T> as Key extends `_${string}` ? never : true extends HasString<ValueAt<T, Key>> ? Key : never]:
    | ValueRules<NonNullable<ValueAt<T, Key>>, Rule>
    | (Rule & WholeRule);
};

export interface MapRules<Rule, Value = Rule> {
  readonly eachKey: Rule;
  readonly eachValue: Value;
}

type ValueRules<Value, Rule> = [Value] extends [string | number | boolean]
  ? Rule
  : [Value] extends [Uint8Array]
    ? Rule & WholeRule
    : [Value] extends [readonly (infer Item)[]]
      ? ValueRules<NonNullable<Item>, Rule>
      : [Value] extends [object]
        ? string extends keyof Value
          ? MapRules<Rule, ValueRules<NonNullable<Value[keyof Value]>, Rule>>
          : FieldRules<Value, Rule>
        : never;

/** These two cover all members of a union. */
type Keys<T> = T extends unknown ? keyof T : never;
type ValueAt<T, Key> = T extends unknown ? (Key extends keyof T ? T[Key] : never) : never;

type HasString<Value> = unknown extends Value
  ? true
  : Value extends string | Uint8Array
    ? true
    : Value extends readonly (infer Item)[]
      ? HasString<Item>
      : Value extends object
        ? string extends keyof Value
          ? true
          : { [Key in keyof Value]-?: Key extends `_${string}` ? false : HasString<Value[Key]> }[keyof Value]
        : false;

/** The same rule for several fields. */
export function forFields<Rule, const Name extends string>(rule: Rule, ...names: Name[]): Record<Name, Rule> {
  return Object.fromEntries(names.map((name) => [name, rule])) as Record<Name, Rule>;
}

export interface Place {
  /** The object or map that has the field. */
  parent: object;
  /** The field's name, or the entry's key. */
  key: string;
}

/**
 * @param rule undefined if the table has none for this value
 * @param value a string, unless the rule is a `WholeRule` or undefined
 */
type Apply<Rule> = (rule: Rule | undefined, value: unknown, place: Place) => unknown;

/** Returns a copy of `value` in which `apply` has replaced each string, including the keys of maps. Rules must be functions. */
export function mapStrings<T, Rule>(value: T, rules: unknown, apply: Apply<Rule>, place: Place = { parent: {}, key: "" }): T {
  const rule = typeof rules === "function" ? (rules as unknown as Rule & Partial<WholeRule>) : undefined;
  if (typeof value === "string") return apply(rule, value, place) as T;
  if (typeof value !== "object" || value === null) return value;
  if (rule?.isWhole === true) return apply(rule, value, place) as T;
  if (Array.isArray(value)) return value.map((item: unknown) => mapStrings(item, rules, apply, place)) as T;
  // It may be a map, whose keys say as much as its values.
  if (typeof rules !== "object" || rules === null) return hasText(value) ? (apply(undefined, value, place) as T) : value;
  const table = rules as Record<string, unknown>;
  const entries = Object.entries(value).map(([key, item]: [string, unknown]) => {
    const at = { parent: value, key };
    if ("eachKey" in table) return [mapStrings(key, table["eachKey"], apply, at), mapStrings(item, table["eachValue"], apply, at)];
    if (typeof item === "string" && key === `_${item}`) return [key, item];
    return [key, mapStrings(item, Object.hasOwn(table, key) ? table[key] : undefined, apply, at)];
  });
  return Object.fromEntries(entries) as T;
}

function hasText(value: unknown): boolean {
  if (typeof value === "string" || value instanceof Uint8Array) return value.length > 0;
  if (typeof value !== "object" || value === null) return false;
  return Object.entries(value).some(([key, item]) => !(typeof item === "string" && key === `_${item}`) && hasText(item));
}
