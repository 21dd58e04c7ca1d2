/** The IDs that the migration from 0.1.0 assigns, and whose it makes the history of a reused vdc name. */
import t from "tap";
import { assignIds } from "../../../src/state/migrations/from-4-identity.ts";
import { getRows, type StoredTables } from "../../../src/state/migrations/migration.ts";

const DELETED_AT_MS = Date.parse("2027-02-10");
const usage = (month: string, vm: string) => [`${month}/shop//${vm}`, { month, vdc: "shop", service: "", vm }] as const;
const copy = (id: string) => [id, { id, image: "debian", role: { kind: "imported" } }] as const;
const deletedVdcs = ["shop", "gone"].map((name) => ({ name, revision: 50, atMs: DELETED_AT_MS }));

const rows: Record<string, Record<string, object>> = {
  cluster: { self: { id: "c", deletedVdcs, vdcSettings: { gone: {}, lab: {} } } },
  vdcs: { shop: { name: "shop", createdAtMs: DELETED_AT_MS + 5 }, lab: { name: "lab", createdAtMs: 1 } },
  firewalls: { a: { name: "a" }, b: { name: "b" } },
  vms: { v: { definition: { name: "bakery", vdc: "shop" } } },
  volumes: Object.fromEntries([copy("2"), copy("1")]),
  tasks: { old: { vdc: "shop", endedRevision: 40 }, open: { vdc: "shop", endedRevision: null }, lab: { vdc: "lab", endedRevision: 2 } },
  events: { old: { revision: 50, events: [{ vdc: "shop" }] }, new: { revision: 51, events: [{ vdc: "shop" }] } },
  usageRecords: Object.fromEntries([
    usage("2027-01", "bakery"),
    usage("2027-02", "merger"),
    usage("2027-02", "bakery"),
    usage("2027-03", "x"),
  ]),
  vmBackups: { a: { vdc: "gone" }, b: { vdc: "gone", foreign: true }, c: { vdc: "lab" } },
};
const before: StoredTables = new Map(Object.entries(rows).map(([table, byKey]) => [table, new Map(Object.entries(byKey))]));
const after = assignIds(before);
const read = (table: string, field: string): unknown[] =>
  [...getRows<Record<string, unknown>>(after, table).values()].map((row) => row[field]);
const [shop, lab] = read("vdcs", "id");

t.test("each object gets an ID of its own, the same on every node", async (t) => {
  t.equal(new Set([shop, lab, ...read("firewalls", "id"), undefined]).size, 5);
  t.same(read("volumes", "imageId"), ["1", "1"]);
  t.strictSame(assignIds(before), after);
});

t.test("a vdc gets only what is newer than the last deletion of its name", async (t) => {
  t.strictSame(read("tasks", "vdcId"), [undefined, shop, lab]);
  t.strictSame(read("events", "events"), [[{ vdc: "shop" }], [{ vdc: "shop", vdcId: shop }]]);
  t.strictSame(read("usageRecords", "vdcId"), [undefined, undefined, shop, shop]);
  t.same(read("vdcs", "createdRevision"), [51, 0], "for certificates");
  t.same(read("vdcs", "ownsUnmarkedBackupsAfterMs"), [DELETED_AT_MS + 5, -1]);
});

t.test("nothing waits for the next vdc with a deleted one's name", async (t) => {
  t.strictSame(getRows(after, "cluster").get("self"), { id: "c", vdcSettings: { lab: {} } });
  t.same(read("vmBackups", "vdc"), ["gone (deleted)", "gone", "lab"]);
});
