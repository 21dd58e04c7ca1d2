/** Requests as random values by their descriptor, and their bytes with something changed. */
import type { Random } from "../../../src/base/random.ts";
import { descriptor } from "../../../src/gen/descriptor.ts";

interface Field {
  type: string;
  rule?: "repeated";
  /** Of a map: the type of its keys. */
  keyType?: string;
}

type Type = { fields: Record<string, Field> } | { values: Record<string, number> };

const TYPES = (descriptor as unknown as { nested: { roost: { nested: { v1: { nested: Record<string, Type> } } } } }).nested.roost.nested.v1
  .nested;
const NUMBERS = [0, 1, 1, 1, 2, 3, 64, 512, 60_000, -1, 2 ** 31 - 1, Number.MAX_SAFE_INTEGER];
const BYTES_MAX = 300;

/** @param texts what a field of that name may mean */
export function randomMessage(type: string, random: Random, texts: (field: string) => readonly string[]): Record<string, unknown> {
  const pick = <T>(some: readonly T[]): T => some[random.below(some.length)] as T;
  const one = (name: string, of: string): unknown => {
    const own = TYPES[of.replace(/^.*\./, "")];
    if (own !== undefined) return "values" in own ? pick(Object.keys(own.values)) : randomMessage(of, random, texts);
    if (of === "string") return pick(texts(name));
    if (of === "bool") return random.below(2) === 0;
    if (of === "bytes") return new Uint8Array(random.below(BYTES_MAX));
    return pick(NUMBERS);
  };
  const some = <T>(make: () => T): T[] => Array.from({ length: 1 + random.below(2) }, make);
  const made: Record<string, unknown> = {};
  const fields = (TYPES[type] as { fields?: Record<string, Field> } | undefined)?.fields ?? {};
  for (const [at, [name, field]] of Object.entries(fields).entries()) {
    // The first fields say what a request is about. With all others set nothing would be well-formed.
    if (at > 1 && random.below(4) > 0) continue;
    if (field.keyType !== undefined) made[name] = Object.fromEntries(some(() => [pick(texts("")), one(name, field.type)]));
    else made[name] = field.rule === "repeated" ? some(() => one(name, field.type)) : one(name, field.type);
  }
  return made;
}

/** The bytes with some of them changed, left out, doubled or added. */
export function mutateBytes(bytes: Uint8Array, random: Random): Uint8Array {
  const out = [...bytes];
  for (let i = random.below(4); i >= 0; i--) {
    const at = random.below(out.length + 1);
    const length = random.below(8);
    const change = random.below(4);
    if (change === 0 && at < out.length) out[at] = random.below(256);
    if (change === 1) out.splice(at, length);
    if (change === 2) out.splice(at, 0, ...out.slice(at, at + length));
    if (change === 3) out.splice(at, 0, ...Array.from({ length }, () => random.below(256)));
  }
  return Uint8Array.from(out);
}
