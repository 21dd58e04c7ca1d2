/** Gives an ID to every object that had only a name, and binds the history of each vdc to that ID. */
import { getRows, mapRows, omitFields, setRows, type StoredTables } from "./migration.ts";

interface OldCluster {
  id: string;
  deletedVdcs?: { name: string; revision: number; atMs: number }[];
  vdcSettings?: Record<string, unknown>;
}

/** A vdc that exists, with the last deletion of an earlier one of its name. */
interface Tenant {
  id: string;
  sinceRevision: number;
  sinceMs: number;
}

type Tenants = ReadonlyMap<string, Tenant>;

const NAMED_TABLES = ["peerings", "firewalls", "portForwards", "receivers", "subscriptions", "hostDevices"];
const DEFAULT_VDC_ID = "00000000-0000-8000-8000-000000000000";

export function assignIds(original: StoredTables): StoredTables {
  const cluster = getRows<OldCluster>(original, "cluster").get("self");
  if (cluster === undefined) return original;
  const tenants = new Map<string, Tenant>();
  let tables = mapRows<{ createdAtMs: number }>(original, "vdcs", (vdc, name) => {
    if (name === "default") return { ...vdc, id: DEFAULT_VDC_ID, createdRevision: 0 };
    const deleted = cluster.deletedVdcs?.find((one) => one.name === name);
    const id = deriveId(`${cluster.id}/vdcs/${name}/${vdc.createdAtMs}`);
    const sinceRevision = deleted === undefined ? 0 : deleted.revision + 1;
    tenants.set(name, { id, sinceRevision, sinceMs: deleted?.atMs ?? 0 });
    return {
      ...vdc,
      id,
      createdRevision: sinceRevision,
      ownsUnmarkedBackupsAfterMs: deleted ? Math.max(deleted.atMs, vdc.createdAtMs) : -1,
    };
  });
  for (const table of NAMED_TABLES)
    tables = mapRows<object>(tables, table, (row, key) => ({ ...row, id: deriveId(`${cluster.id}/${table}/${key}`) }));
  return stampUsage(stampHistory(forgetDeletedVdcs(assignImageIds(tables), cluster, tenants), tenants), tenants);
}

/** FNV-1a with 128 bits, so every node derives the same. The seed is hashed twice, because its last characters change only a few bits. */
function deriveId(seed: string): string {
  let hash = 0x6c62272e07bb014262b821756295c58dn;
  for (const letter of seed + seed) hash = BigInt.asUintN(128, (hash ^ BigInt(letter.codePointAt(0)!)) * (2n ** 88n + 0x13bn));
  const hex = hash.toString(16).padStart(32, "0");
  return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-8${hex.slice(13, 16)}-8${hex.slice(17, 20)}-${hex.slice(20, 32)}`;
}

/** An image takes the ID of one of its copies. */
function assignImageIds(tables: StoredTables): StoredTables {
  type Copy = { id: string; image?: string; role: { kind: string } };
  const copies = [...getRows<Copy>(tables, "volumes").values()].filter(
    ({ image, role }) => image !== undefined && role.kind !== "snapshot",
  );
  const ids = new Map(copies.toSorted((a, b) => (a.id < b.id ? 1 : -1)).map(({ image, id }) => [image, id]));
  return mapRows<Copy>(tables, "volumes", (row) => (ids.has(row.image) ? { ...row, imageId: ids.get(row.image) } : row));
}

/** What a later vdc of the same name would inherit. */
function forgetDeletedVdcs(tables: StoredTables, cluster: OldCluster, tenants: Tenants): StoredTables {
  const gone = (cluster.deletedVdcs ?? []).map(({ name }) => name).filter((name) => !tenants.has(name));
  const settings = cluster.vdcSettings && { vdcSettings: omitFields(cluster.vdcSettings, gone) };
  type Backup = { vdc: string; foreign?: true };
  const disown = (backup: Backup): Backup => {
    const isOwned = backup.foreign === true || backup.vdc === "default" || tenants.has(backup.vdc);
    return isOwned || backup.vdc.endsWith(" (deleted)") ? backup : { ...backup, vdc: `${backup.vdc} (deleted)` };
  };
  let cleaned = setRows(tables, "cluster", [["self", { ...omitFields(cluster, ["deletedVdcs"]), ...settings }]]);
  cleaned = mapRows(cleaned, "vmBackups", disown);
  cleaned = mapRows<{ backup: Backup }>(cleaned, "backupTrash", (row) => ({ ...row, backup: disown(row.backup) }));
  return mapRows<{ createdIn?: string }>(cleaned, "users", (user) =>
    gone.includes(user.createdIn ?? "") ? omitFields(user, ["createdIn"]) : user,
  );
}

/** What is older than a vdc's name stays without an ID, so no tenant sees it. */
function stampHistory(original: StoredTables, tenants: Tenants): StoredTables {
  const stamp = <Row extends { vdc?: string }>(row: Row, isOwn: (tenant: Tenant) => boolean): Row => {
    const tenant = tenants.get(row.vdc ?? "");
    return tenant !== undefined && isOwn(tenant) ? { ...row, vdcId: tenant.id } : row;
  };
  let tables = mapRows<{ vdc: string; endedRevision: number | null }>(original, "tasks", (task) =>
    stamp(task, ({ sinceRevision }) => (task.endedRevision ?? Infinity) >= sinceRevision),
  );
  for (const table of ["events", "activity"])
    tables = mapRows<{ revision: number; events: { vdc?: string }[] }>(tables, table, (row) => ({
      ...row,
      events: row.events.map((event) => stamp(event, ({ sinceRevision }) => row.revision >= sinceRevision)),
    }));
  return mapRows<{ atMs: number; skipped?: { vdc: string }[] }>(tables, "scheduleRuns", (run) => ({
    ...run,
    ...(run.skipped && { skipped: run.skipped.map((one) => stamp(one, ({ sinceMs }) => run.atMs >= sinceMs)) }),
  }));
}

/** A record covers a month. In the month in which a name changed hands, only the records of VMs that still exist are the new vdc's. */
function stampUsage(original: StoredTables, tenants: Tenants): StoredTables {
  type Definition = { name: string; vdc?: string };
  const definitions = [
    ...[...getRows<{ definition: Definition }>(original, "vms").values()].map(({ definition }) => definition),
    ...[...getRows<{ vm: { definition: Definition } }>(original, "trash").values()].map(({ vm }) => vm.definition),
  ];
  const present = new Set(definitions.map(({ vdc, name }) => `${vdc}/${name}`));
  const records = [...getRows<{ month: string; vdc: string; vm: string }>(original, "usageRecords")].map(([key, record]) => {
    const tenant = tenants.get(record.vdc);
    if (tenant === undefined) return [key, record] as const;
    const since = toMonth(tenant.sinceMs);
    const isOwn = record.month > since || (record.month === since && present.has(`${record.vdc}/${record.vm}`));
    return isOwn ? ([`${key}/${tenant.id}`, { ...record, vdcId: tenant.id }] as const) : ([key, record] as const);
  });
  return mapRows<{ owner: { vdc: string } }>(setRows(original, "usageRecords", records), "meters", (meter) => {
    const tenant = tenants.get(meter.owner.vdc);
    return tenant === undefined ? meter : { ...meter, owner: { ...meter.owner, vdcId: tenant.id } };
  });
}

/** In UTC, for a time until 2099: `2027-01`. */
function toMonth(atMs: number): string {
  let days = Math.floor(atMs / 86_400_000);
  for (let year = 1970; year < 2100; year++)
    for (const [i, length] of [31, year % 4 === 0 ? 29 : 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31].entries()) {
      if (days < length) return `${year}-${String(i + 1).padStart(2, "0")}`;
      days -= length;
    }
  return "2100-01";
}
