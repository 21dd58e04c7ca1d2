/** What the rows of 0.1.0 prove about the length of their files. */
import t from "tap";
import { buildMigratedState } from "../../../src/cluster/persistence/migrate.ts";
import { requireMigrations } from "../../../src/state/migrations/migrations.ts";
import { unpackSample } from "../../support/releases/formats.ts";
import { readStoredTables } from "../../support/releases/stored-rows.ts";

t.test("a snapshot has its length, and a disk waits for its node, because its size may be ahead of its file", async (t) => {
  using sample = unpackSample(4, "cluster");
  const { volumes } = buildMigratedState(readStoredTables(sample), requireMigrations(4, "the sample"), []);
  const { snapshot = [], disk = [] } = Object.groupBy(volumes.values(), ({ role }) => role.kind);
  const complete = snapshot.filter(({ state, sizeBytes }) => state === "ready" && sizeBytes !== null);
  t.ok(complete.length > 0 && disk.length > 0);
  for (const { measured, pool, file, format, sizeBytes } of complete)
    t.same(measured, { reference: `${pool}/${file}`, format, lengthBytes: sizeBytes });
  t.same(
    disk.filter(({ measured }) => measured !== undefined),
    [],
  );
});
