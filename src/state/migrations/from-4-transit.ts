/** The hosts of release 0.1.0 routed between their own networks, and something may rely on that. The doctor suggests turning it off. */
import { mapRows, type StoredTables } from "./migration.ts";

export function keepTransit(tables: StoredTables): StoredTables {
  return mapRows<{ settings: object }>(tables, "cluster", (cluster) => ({
    ...cluster,
    settings: { ...cluster.settings, "network.transit": "allow" },
  }));
}
