/** Values by their schema, at random; and the same with one thing wrong. */
import type { Random } from "../../../src/base/random.ts";
import type { SchemaNode } from "../../../src/base/schema.ts";

const NUMBERS = [0, 1, 1, 2, 2, 3, -1, 512, 60_000, 2 ** 31, Number.MAX_SAFE_INTEGER];
const ODD = [null, "", 0, -1, 0.5, 1e300, true, [], {}, [null], "\ud800", { kind: "operator" }, "__proto__", new Uint8Array(3)];

/** @param texts for a field of that name: mostly ids and names that mean something there. */
export function randomValue(
  form: SchemaNode,
  random: Random,
  texts: (field: string) => readonly string[],
  field = "",
  numbers: readonly number[] = NUMBERS,
): unknown {
  const pick = <T>(some: readonly T[]): T => some[random.below(some.length)] as T;
  const made = (of: SchemaNode, name = field): unknown => randomValue(of, random, texts, name, numbers);
  const some = <T>(make: () => T): T[] => Array.from({ length: random.below(4) }, make);
  switch (form.kind) {
    case "text":
      return pick(texts(field));
    case "number":
      return random.below(8) === 0 ? random.below(1_000) / 7 : pick(numbers);
    case "whole":
      return pick(numbers.filter(Number.isSafeInteger));
    case "flag":
      return random.below(2) === 0;
    case "bytes":
      return new Uint8Array(random.below(300));
    case "value":
      return pick(form.among);
    case "nullable":
      return random.below(3) === 0 ? null : made(form.of);
    case "optional":
      return random.below(2) === 0 ? undefined : made(form.of);
    case "list":
      return some(() => made(form.of));
    case "record":
      return Object.fromEntries(some(() => [pick(texts("")), made(form.of)]));
    case "tuple":
      return form.of.map((of) => made(of));
    case "either":
      return made(pick(form.of));
    case "object": {
      const fields = form.fields.map(([name, of]) => [name, made(of, name)] as const);
      return Object.fromEntries(fields.filter(([, value]) => value !== undefined));
    }
    case "tagged": {
      const [name, member] = pick([...form.members]);
      return { [form.tag]: name, ...(made(member) as object) };
    }
  }
}

/** The value with something in it taken away, or another thing in its place. */
export function mutateValue(value: unknown, random: Random): unknown {
  const odd = ODD[random.below(ODD.length)];
  if (typeof value !== "object" || value === null || value instanceof Uint8Array || random.below(6) === 0) return odd;
  const names = Object.keys(value);
  const name = names[random.below(names.length)];
  if (name === undefined) return odd;
  if (Array.isArray(value)) return value.map((item: unknown, i) => (String(i) === name ? mutateValue(item, random) : item));
  const { [name]: field, ...others } = value as Record<string, unknown>;
  return random.below(4) === 0 ? others : { ...others, [name]: mutateValue(field, random) };
}
