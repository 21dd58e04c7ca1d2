import t from "tap";
import type { VmBackup } from "../../../src/model/backup/backup.ts";
import { listExpired } from "../../../src/model/backup/retention.ts";
import type { Retention } from "../../../src/model/backup/schedule.ts";
import { createCalendar } from "../../../src/controllers/schedule/cron.ts";

const MARKS: Record<string, object> = {
  "!": { damaged: ["vda"] },
  "-": { missing: true },
  "?": { test: { passed: false } },
  "+": { isFound: true },
};

/** Backups are written as their UTC time in 2027, in the order of their creation, and may end with one of the `MARKS`. */
type Case = [name: string, keep: Partial<Retention>, backups: string[], expired: string[], timeZone?: string];

const CASES: Case[] = [
  ["no rule keeps everything", {}, ["01-01T02", "01-02T02"], []],
  ["last", { last: 2 }, ["01-01T02", "01-01T03", "01-01T04"], ["01-01T02"]],
  ["daily keeps the newest of each day", { daily: 2 }, ["01-01T02", "01-02T02", "01-02T14", "01-03T02"], ["01-02T02", "01-01T02"]],
  ["days without a backup do not count", { daily: 2 }, ["01-01T02", "06-01T02"], []],
  // January 3 is a Sunday. Its week began in 2026.
  ["weeks start on Monday", { weekly: 2 }, ["01-02T02", "01-03T23", "01-04T00", "01-10T02"], ["01-04T00", "01-02T02"]],
  ["monthly", { monthly: 2 }, ["01-31T02", "02-01T02", "02-28T02", "03-01T02"], ["02-01T02", "01-31T02"]],
  // The newest backup counts for both rules.
  ["rules overlap", { daily: 2, monthly: 2 }, ["01-15T02", "02-15T02", "03-01T02", "03-02T02", "03-03T02"], ["03-01T02", "01-15T02"]],
  // 23:00 UTC is already the next day in Berlin.
  ["days follow the time zone", { daily: 2 }, ["01-01T12", "01-01T23", "01-02T12"], ["01-01T23"], "Europe/Berlin"],
  ["the same backups in UTC", { daily: 2 }, ["01-01T12", "01-01T23", "01-02T12"], ["01-01T12"]],
  ["the newest intact backup stays", { last: 1 }, ["01-01T02", "01-02T02", "01-03T02!", "01-04T02!"], ["01-03T02!", "01-01T02"]],
  ["a damaged backup does not take its day's place", { daily: 1 }, ["01-01T02", "01-01T14!"], []],
  ["nor does a missing one", { last: 1 }, ["01-01T02", "01-02T02-"], []],
  ["nor one that does not boot", { last: 1 }, ["01-01T02", "01-02T02?", "01-03T02?"], ["01-02T02?"]],
  ["nor one that a scan has found", { last: 1, daily: 1 }, ["01-01T02", "01-02T02+", "01-03T02+"], ["01-02T02+"]],
  ["but that still outranks one that does not boot", { last: 1, daily: 1 }, ["01-01T02+", "01-02T02?"], []],
  ["the order of creation counts, and not the date", { last: 1 }, ["12-01T02", "01-02T02"], ["12-01T02"]],
  ["a clock that was ahead takes no month's place", { monthly: 2 }, ["01-31T02", "02-01T02", "12-01T02", "02-02T02"], []],
  ["nor does one that was behind", { monthly: 2 }, ["01-31T02", "02-01T02", "01-05T02", "02-02T02"], ["02-01T02"]],
];

for (const [name, keep, ids, expected, timeZone = "UTC"] of CASES) {
  const backups = ids.map((id, position) => {
    const marks = MARKS[id.slice(8)];
    return { id, atMs: Date.parse(`2027-${id.slice(0, 8)}:00Z`), orderMs: Date.parse("2028-01-01") + position, ...marks } as VmBackup;
  });
  const expired = listExpired(backups, { last: 0, daily: 0, weekly: 0, monthly: 0, ...keep }, createCalendar(timeZone));
  t.same(
    expired.map(({ id }) => id),
    expected,
    name,
  );
}
