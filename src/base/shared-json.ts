/** Compares values in which many places refer to the same large object. */

/**
 * Like JSON, but an object that occurs again is written as its number. So the text grows with the objects, not with the paths to them.
 * Equal texts mean equal values. Equal values have equal texts if they share the same objects.
 * @param omitted keys that are left out, at any depth
 */
export function stringifyShared(root: unknown, omitted: ReadonlySet<string> = new Set()): string {
  const numbers = new Map<object, number>();
  const write = (value: unknown): string => {
    if (typeof value !== "object" || value === null) return JSON.stringify(value ?? null);
    const number = numbers.get(value);
    if (number !== undefined) return `#${number}`;
    numbers.set(value, numbers.size);
    if (Array.isArray(value)) return value.every(isFlat) ? JSON.stringify(value) : `[${value.map(write).join()}]`;
    const fields = Object.entries(value).filter(([key, one]) => one !== undefined && !omitted.has(key));
    return `{${fields.map(([key, one]) => `${JSON.stringify(key)}:${write(one)}`).join()}}`;
  };
  // A long list of small rows is much faster in one piece.
  const isFlat = (value: unknown): boolean => {
    if (typeof value !== "object" || value === null) return true;
    for (const key in value) if (typeof (value as Record<string, unknown>)[key] === "object" || omitted.has(key)) return false;
    return !Array.isArray(value);
  };
  return write(root);
}
