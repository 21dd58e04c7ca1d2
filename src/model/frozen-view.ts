/** Shares work among the readers of a view that can no longer change (state/freeze.ts). Pure. */
import type { View } from "./view.ts";

const frozenViews = new WeakSet<View>();

export function markFrozen(view: View): void {
  frozenViews.add(view);
}

/** A view that is derived from a frozen one, such as a tenant's, does not count. */
export function isFrozen(view: View): boolean {
  return frozenViews.has(view);
}

/**
 * Computes once for a frozen view, and each time for any other. Callers share the result.
 * @param compute must not read the bookkeeping tables, which keep changing
 */
export function cachePerView<T>(compute: (view: View) => T): (view: View) => T {
  const results = new WeakMap<View, T>();
  return (view) => (isFrozen(view) ? results.getOrInsertComputed(view, compute) : compute(view));
}
