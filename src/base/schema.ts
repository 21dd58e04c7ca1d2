/**
 * Schemas are types that are also checked at run time, for values that come from another machine. The compiler either derives the type from the
 * schema (`Infer`) or checks the schema against an existing interface (`objectSchema`).
 *
 * Unknown fields are accepted, because a newer version may have added them.
 */

/** No field can forget to have a maximum. Requests and most fields have much lower ones. */
const MAX_TEXT_LENGTH = 2 ** 20;
const MAX_ENTRIES = 2 ** 17;

/** The run-time representation of a schema. */
export type SchemaNode =
  | { kind: "text" | "number" | "whole" | "flag" | "bytes" }
  | { kind: "value"; among: readonly unknown[] }
  | { kind: "nullable" | "optional" | "list" | "record"; of: SchemaNode }
  | { kind: "tuple" | "either"; of: readonly SchemaNode[] }
  | { kind: "object"; fields: readonly (readonly [name: string, form: SchemaNode])[]; isOpen?: true }
  /** A union, discriminated by the field `tag`. */
  | { kind: "tagged"; tag: string; members: ReadonlyMap<unknown, SchemaNode> };

/** A schema for values of type T. */
export type Schema<T> = SchemaNode & {
  /** Never present at run time. It keeps the compiler from accepting the schema of a wider or narrower type. */
  readonly exactly?: (value: T) => T;
};

/** The schema of a field that may be absent. */
export type Optional<T> = Schema<T> & { kind: "optional" };

export type Infer<S> = S extends { readonly exactly?: (value: infer T) => unknown } ? T : never;

export type Fields = Readonly<Record<string, SchemaNode>>;

type AbsentKeys<F> = { [K in keyof F]: F[K] extends { kind: "optional" } ? K : never }[keyof F];

/** The type of an object with these fields. `Pick` lets editors jump from a field to its line in the schema. */
export type InferObject<F> = Flat<
  { -readonly [K in keyof Pick<F, Exclude<keyof F, AbsentKeys<F>>>]: Infer<F[K]> } & {
    -readonly [K in keyof Pick<F, AbsentKeys<F>>]?: Infer<F[K]>;
  }
>;

type Flat<T> = { [K in keyof T]: T[K] };

/** Exactly one schema for each field of an interface. */
export type FieldSchemas<T> = { readonly [K in keyof T]-?: {} extends Pick<T, K> ? Optional<Required<T>[K]> : Schema<T[K]> };

export const text: Schema<string> = { kind: "text" };
export const number: Schema<number> = { kind: "number" };
export const wholeNumber: Schema<number> = { kind: "whole" };
export const flag: Schema<boolean> = { kind: "flag" };
export const bytes: Schema<Uint8Array> = { kind: "bytes" };

/** An object whose schema depends on other values, and is checked by whoever reads it. `dropUnknownFields` leaves it alone. */
export const openObject: Schema<{}> = { kind: "object", fields: [], isOpen: true };

export function oneOf<const T extends string | number | boolean>(...among: readonly T[]): Schema<T> {
  return { kind: "value", among };
}

export function nullable<T>(of: Schema<T>): Schema<T | null> {
  return { kind: "nullable", of };
}

export function optional<T>(of: Schema<T>): Optional<T> {
  return { kind: "optional", of };
}

export function list<T>(of: Schema<T>): Schema<T[]> {
  return { kind: "list", of };
}

export function readonlyList<T>(of: Schema<T>): Schema<readonly T[]> {
  return { kind: "list", of };
}

/** A fixed-length list with a schema for each position. */
export function tuple<const S extends readonly SchemaNode[]>(...of: S): Schema<{ readonly [K in keyof S]: Infer<S[K]> }> {
  return { kind: "tuple", of };
}

export function record<T>(of: Schema<T>): Schema<Record<string, T>> {
  return { kind: "record", of };
}

/** The schema of an object. Its type follows from the fields. */
export function object<const F extends Fields>(fields: F): Schema<InferObject<F>> {
  return { kind: "object", fields: Object.entries(fields) };
}

/** The schema of an existing interface. The compiler complains if a field is missing here or has another type. */
export function objectSchema<T extends object>(fields: FieldSchemas<T>): Schema<T> {
  return { kind: "object", fields: Object.entries(fields) };
}

/** The schema of a discriminated union. `members` holds the other fields of each variant. */
export function tagged<const Tag extends string, const M extends Readonly<Record<string, Fields>>>(
  tag: Tag,
  members: M,
): Schema<{ [K in keyof M]: Flat<Record<Tag, K> & InferObject<M[K]>> }[keyof M]> {
  return { kind: "tagged", tag, members: new Map(Object.entries(members).map(([name, fields]) => [name, object(fields)])) };
}

/** Accepts a value that fits any of these schemas. */
export function either<const S extends readonly SchemaNode[]>(...of: S): Schema<Infer<S[number]>> {
  return { kind: "either", of };
}

/** Null if the value matches. Otherwise the path and what was expected there: `.disks[0].pool: expected a string`. */
export function validateSchema(form: SchemaNode, value: unknown): string | null {
  switch (form.kind) {
    case "text":
      // A lone surrogate would not survive a round trip through a database key.
      if (typeof value !== "string" || !value.isWellFormed()) return ": expected a string";
      return value.length <= MAX_TEXT_LENGTH ? null : `: expected at most ${MAX_TEXT_LENGTH} characters`;
    case "number":
      return Number.isFinite(value) ? null : ": expected a number";
    case "whole":
      return Number.isSafeInteger(value) ? null : ": expected a whole number";
    case "flag":
      return typeof value === "boolean" ? null : ": expected true or false";
    case "bytes":
      return value instanceof Uint8Array ? null : ": expected bytes";
    case "value":
      return form.among.includes(value) ? null : `: expected one of ${form.among.join(", ")}`;
    case "nullable":
      return value === null ? null : validateSchema(form.of, value);
    case "optional":
      return value === undefined ? null : validateSchema(form.of, value);
    case "list":
      return validateList(value, Array.isArray(value) ? value.length : 0, () => form.of);
    case "tuple":
      return validateList(value, form.of.length, (i) => form.of[i] as SchemaNode);
    case "record":
      return isObject(value)
        ? validateFields(
            value,
            Object.keys(value).map((name) => [name, form.of]),
          )
        : NOT_AN_OBJECT;
    case "object":
      return isObject(value) ? validateFields(value, form.fields) : NOT_AN_OBJECT;
    case "tagged": {
      const member = isObject(value) ? form.members.get(value[form.tag]) : undefined;
      return member === undefined ? `.${form.tag}: expected one of ${[...form.members.keys()].join(", ")}` : validateSchema(member, value);
    }
    case "either": {
      const violations = form.of.map((one) => validateSchema(one, value));
      return violations.includes(null) ? null : (violations[0] ?? null);
    }
  }
}

/** Returns a copy of a valid value without the fields that its schema does not declare, so that it can be spread into a row. */
export function dropUnknownFields(form: SchemaNode, value: unknown): unknown {
  if (value === null || value === undefined) return value;
  const fields = value as Record<string, unknown>;
  switch (form.kind) {
    case "text":
    case "number":
    case "whole":
    case "flag":
    case "bytes":
    case "value":
      return value;
    case "nullable":
    case "optional":
      return dropUnknownFields(form.of, value);
    case "list":
      return (value as unknown[]).map((entry) => dropUnknownFields(form.of, entry));
    case "tuple":
      return form.of.map((one, i) => dropUnknownFields(one, (value as unknown[])[i]));
    case "record":
      return Object.fromEntries(Object.entries(fields).map(([name, entry]) => [name, dropUnknownFields(form.of, entry)]));
    case "object": {
      if (form.isOpen === true) return value;
      const present = form.fields.filter(([name]) => Object.hasOwn(fields, name));
      return Object.fromEntries(present.map(([name, one]) => [name, dropUnknownFields(one, fields[name])]));
    }
    case "tagged":
      return { [form.tag]: fields[form.tag], ...(dropUnknownFields(form.members.get(fields[form.tag])!, value) as object) };
    case "either":
      return dropUnknownFields(
        form.of.find((one) => validateSchema(one, value) === null)!,
        value,
      );
  }
}

const NOT_AN_OBJECT = ": expected an object";
const TOO_MANY_ENTRIES = `: expected at most ${MAX_ENTRIES} entries`;

function validateList(value: unknown, length: number, formAt: (i: number) => SchemaNode): string | null {
  if (!Array.isArray(value)) return ": expected a list";
  if (value.length > MAX_ENTRIES) return TOO_MANY_ENTRIES;
  for (let i = 0; i < length; i++) {
    const violation = validateSchema(formAt(i), value[i]);
    if (violation !== null) return `[${i}]${violation}`;
  }
  return null;
}

function validateFields(value: Record<string, unknown>, fields: readonly (readonly [string, SchemaNode])[]): string | null {
  if (fields.length > MAX_ENTRIES) return TOO_MANY_ENTRIES;
  // Use an index: this runs for each command, and an iterator for each object would cost more than the check.
  for (let i = 0; i < fields.length; i++) {
    const [name, form] = fields[i] as (typeof fields)[number];
    // Read only the object's own fields, not inherited ones.
    const violation = name.isWellFormed()
      ? validateSchema(form, Object.hasOwn(value, name) ? value[name] : undefined)
      : ": expected a valid Unicode key";
    if (violation !== null) return `.${name}${violation}`;
  }
  return null;
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value) && !(value instanceof Uint8Array);
}
