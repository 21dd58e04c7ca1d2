/** The pools' records have replaced the nodes' lists of newer files. */
import { mapRows, type StoredTables } from "./migration.ts";

export function dropSurveys(tables: StoredTables): StoredTables {
  return mapRows<{ survey?: unknown }>(tables, "nodes", ({ survey: _, ...node }) => node);
}
