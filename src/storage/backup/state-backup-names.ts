/** The names of state backups, and which of them are kept. */

/**
 * Keep the newest backups, then the last one of each recent hour, day and month. Periods without a backup do not count, so nothing is deleted
 * while no new backups arrive. `period` is the length of the `2026-12-23T…` prefix that names it.
 */
const RETENTION = [
  { count: 24, period: Infinity },
  { count: 24, period: "2026-12-23T10".length },
  { count: 30, period: "2026-12-23".length },
  { count: 12, period: "2026-12".length },
] as const;

/** Those that no rule keeps. @param times texts that begin with an ISO time */
export function listExpiredBackups(times: readonly string[]): string[] {
  const newestFirst = times.toSorted().toReversed();
  const kept = new Set<string>();
  for (const { count, period } of RETENTION) {
    const seen = new Set<string>();
    for (const time of newestFirst) {
      const part = time.slice(0, period);
      if (seen.size < count && !seen.has(part)) kept.add(time);
      seen.add(part);
    }
  }
  return newestFirst.filter((time) => !kept.has(time));
}

/** `2026-12-23T101500Z` */
export function formatBackupTime(atMs: number): string {
  return `${new Date(atMs).toISOString().slice(0, 19).replaceAll(":", "")}Z`;
}

/** What the name of a state backup in a backup store reveals without a key. */
export interface StoredStateBackup {
  clusterId: string;
  generation: number;
  createdAtMs: number;
  index: number;
  /** Of the recovery key that opens it. */
  keyId: string;
}

const NAME = /^([\w-]{1,64})\/(\d{4}-\d\d-\d\dT\d\d)(\d\d)(\d\d)Z-(\d{1,15})-(\d{1,15})-([0-9a-f]{16})\.backup$/;

export function formatStoredName({ clusterId, createdAtMs, generation, index, keyId }: StoredStateBackup): string {
  return `${clusterId}/${formatBackupTime(createdAtMs)}-${generation}-${index}-${keyId}.backup`;
}

/** Null for any other file. */
export function parseStoredName(name: string): StoredStateBackup | null {
  const [, clusterId = "", hour, minute, second, generation, index, keyId = ""] = NAME.exec(name) ?? [];
  const createdAtMs = Date.parse(`${hour}:${minute}:${second}Z`);
  if (clusterId === "" || Number.isNaN(createdAtMs)) return null;
  return { clusterId, generation: Number(generation), createdAtMs, index: Number(index), keyId };
}

/**
 * The names that a new backup displaces. Only its own generation is pruned, because a restored copy, as in a drill, shares the store with
 * the original. A backup with a later date comes from a wrong clock, and is left alone.
 */
export function listDisplacedBackups(all: readonly StoredStateBackup[], newest: StoredStateBackup): string[] {
  const own = all.filter(
    ({ clusterId, generation, createdAtMs }) =>
      clusterId === newest.clusterId && generation === newest.generation && createdAtMs <= newest.createdAtMs,
  );
  const directory = `${newest.clusterId}/`;
  return listExpiredBackups(own.map((one) => formatStoredName(one).slice(directory.length))).map((file) => directory + file);
}

/** Within a generation the index decides, because a clock may have been wrong. The generation that wrote last comes first. */
export function sortNewestFirst(backups: readonly StoredStateBackup[]): StoredStateBackup[] {
  return Map.groupBy(backups, ({ generation }) => generation)
    .values()
    .map((group) => group.toSorted((a, b) => b.index - a.index || b.createdAtMs - a.createdAtMs))
    .toArray()
    .toSorted(([a], [b]) => b!.createdAtMs - a!.createdAtMs || b!.generation - a!.generation)
    .flat();
}
