/** Reads and counts what happened in a time range: the notable events, and the tasks that ended. */
import { formatCount } from "../../base/text/words.ts";
import { isInRange, type TimeRange } from "../../base/time-range.ts";
import type { ActivityCount__Output } from "../../gen/roost/v1/activity.ts";
import type { Task } from "../../model/task/task.ts";
import type { Event } from "../../state/outcome.ts";
import type { State } from "../../state/state.ts";
import { withoutCanaries } from "../../model/self-test/canaries.ts";
import { isRecordVisible, type VdcStamp } from "../../model/access/vdc-identity.ts";
import { getBackupParams } from "../../model/task/worker-jobs.ts";

const MAX_AFFECTED = 100;

export function isChange({ actor }: Event): boolean {
  return actor.startsWith("user:");
}

export function hasFailed({ state }: Task): boolean {
  return state === "failed" || state === "unknown";
}

export interface Activity {
  events: Event[];
  /** Those that ended in the range. */
  tasks: Task[];
  /** The VMs for which a backup schedule could not even start a task. */
  skipped: { count: number; names: string[] }[];
  /** Sentences that say what is no longer stored. */
  gaps: string[];
}

/** @param vdcs those whose activity the reader may see; null for everything */
export function readActivity(state: State, range: TimeRange, vdcs: ReadonlySet<string> | null): Activity {
  const isShown = (atMs: number | null, record: Partial<VdcStamp>): boolean =>
    atMs !== null && isInRange(atMs, range) && isRecordVisible(state, vdcs, record);
  const events = state.activity.since(0, Infinity);
  const tasks = [...state.tasks.values()];
  const [oldestTaskId = ""] = state.taskIndex.oldest(1);
  const describeGap = (what: string, oldestMs: number): string[] => {
    const time = new Date(oldestMs).toISOString().slice(0, 16).replace("T", " ");
    return range.sinceMs <= oldestMs ? [`${what} from before ${time} UTC are no longer stored.`] : [];
  };
  // Tasks are numbered from 1.
  const hasPrunedTasks = tasks.some(({ number }) => number > tasks.length);
  return {
    events: events.filter((event) => isShown(event.atMs, event)),
    tasks: [...withoutCanaries(state).tasks.values()].filter((task) => isShown(task.endedAtMs, task)),
    skipped: [...state.scheduleRuns.values()].flatMap(({ atMs, skipped = [] }) => skipped.filter((one) => isShown(atMs, one))),
    gaps: [
      ...(state.activity.from > 1 ? describeGap("Events, alerts and changes", events[0]?.atMs ?? 0) : []),
      ...(hasPrunedTasks ? describeGap("Tasks", state.tasks.get(oldestTaskId)?.endedAtMs ?? 0) : []),
    ],
  };
}

export function countActivity({ events, tasks, skipped }: Activity): ActivityCount__Output[] {
  const backups = tasks.filter((task) => task.action === "backup" && getBackupParams(task)?.isRepair !== true);
  const unfinished = backups.filter(({ state }) => state !== "done").map(({ object }) => object.name);
  const missed = [...unfinished, ...skipped.flatMap(({ names }) => names)];
  const due = skipped.reduce((sum, { count }) => sum + count, backups.length);
  const failed = tasks.filter((task) => task.action !== "backup" && hasFailed(task)).map(({ object }) => object.name);
  // A failover that a node refuses returns to `recovering`, from the states of a start.
  const failovers = events
    .filter(({ transition }) => transition?.to === "recovering" && !["prolog", "boot"].includes(transition.from))
    .map(({ subjectName }) => subjectName);
  const alerts = events.filter(({ kind }) => kind === "alert.began").map(({ subjectName }) => subjectName);
  const changes = new Set(events.filter(isChange).map(({ revision }) => revision)).size;
  const counts = [
    ["backups", due, `${backups.length - unfinished.length} of ${formatCount(due, "backup")} succeeded`, missed],
    ["failovers", failovers.length, formatCount(failovers.length, "VM failover"), failovers],
    ["failed-tasks", failed.length, formatCount(failed.length, "failed task"), failed],
    ["alerts", alerts.length, formatCount(alerts.length, "new alert"), alerts],
    ["changes", changes, formatCount(changes, "change"), []],
  ] as const;
  return counts.flatMap(([code, count, text, names]) =>
    count === 0 ? [] : { code, count, text, affected: [...new Set(names)].toSorted().slice(0, MAX_AFFECTED) },
  );
}
