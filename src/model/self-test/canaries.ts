/**
 * What a self-test creates is not the cluster's work. Each such row has `isCanary` (state/self-test/canaries.ts), and is left out where rows are
 * counted: by the tables for quotas, by the meters for usage, and by `withoutCanaries` for summaries and metrics. Pure.
 */
import type { View } from "../view.ts";

export interface CanaryMark {
  /** It belongs to a self-test, which deletes it for good. */
  isCanary?: true;
}

export const CANARY_TABLES = ["vms", "volumes", "snapshots", "vmBackups", "tasks", "leases"] as const satisfies readonly (keyof View)[];

/** For a row of any table. */
export function isCanary(row: unknown): boolean {
  return (row as CanaryMark | null | undefined)?.isCanary === true;
}

/** For counting only: the indexes still have the canaries' ids, and canaries do take capacity. */
export function withoutCanaries<V extends View>(view: V): V {
  const result = Object.create(view) as V;
  for (const table of CANARY_TABLES) {
    let rows: ReadonlyMap<string, unknown> | undefined;
    Object.defineProperty(result, table, { get: () => (rows ??= dropCanaries(view[table])) });
  }
  return result;
}

/** There are none most of the time, and a table can be too large to copy for nothing. */
function dropCanaries(rows: ReadonlyMap<string, unknown>): ReadonlyMap<string, unknown> {
  for (const row of rows.values()) if (isCanary(row)) return new Map([...rows].filter(([, one]) => !isCanary(one)));
  return rows;
}
