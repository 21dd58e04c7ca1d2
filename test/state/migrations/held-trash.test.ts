import t from "tap";
import { markHeldTrash } from "../../../src/state/migrations/from-4-held-trash.ts";
import { getRows, setRows, type StoredTables } from "../../../src/state/migrations/migration.ts";

t.test("what release 0.1.0 held in the trash by its date stays held", async (t) => {
  const rows: Record<string, Record<string, object>> = {
    cluster: { self: { recoveredAtMs: 5, firstTaskSinceRecovery: 3 } },
    trash: { old: { atMs: 5 }, new: { atMs: 6 } },
    backupTrash: { old: { atMs: 5 }, new: { atMs: 6 } },
    volumes: { old: { removed: { atMs: 5 } }, new: { removed: { atMs: 6 } }, used: {} },
    snapshots: { old: { inTrash: true, createdAtMs: 5 }, new: { inTrash: true, createdAtMs: 5, expiredAtMs: 6 }, used: { createdAtMs: 5 } },
    ceph: {},
  };
  let tables: StoredTables = new Map();
  for (const [name, table] of Object.entries(rows)) tables = setRows(tables, name, new Map(Object.entries(table)));
  const migrated = markHeldTrash(tables);
  t.same(getRows(migrated, "cluster").get("self"), { recoveredAtMs: 5 });
  for (const name of ["trash", "backupTrash", "volumes", "snapshots"])
    t.same(
      [...getRows(migrated, name)].flatMap(([key, row]) => (JSON.stringify(row).includes("isHeld") ? key : [])),
      ["old"],
      name,
    );
});
