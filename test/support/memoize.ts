/** Remembers the last `limit` results of a pure function. Its callers share them, so they must not change them. */
export function memoize<T>(compute: (key: string) => T, limit: number): (key: string) => T {
  const results = new Map<string, T>();
  return (key) => {
    if (!results.has(key)) {
      if (results.size === limit) results.delete(results.keys().next().value!);
      results.set(key, compute(key));
    }
    return results.get(key)!;
  };
}
