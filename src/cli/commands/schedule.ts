/** `run` and `runs`, for backup schedules and scheduled actions. */
import { sleep } from "../../base/async/timeout.ts";
import { RoostError } from "../../base/errors.ts";
import { formatDuration } from "../../base/units.ts";
import type { ScheduleRun__Output } from "../../gen/roost/v1/schedule.ts";
import { kindCommand, type ResourceKind } from "../../model/resource.ts";
import { formatRunCounts, formatRunFailure } from "../../model/schedule/run.ts";
import { WAIT } from "../client/follow-task.ts";
import type { Session } from "../client/session.ts";
import type { RoostCommand } from "../command.ts";
import { EXIT, Exit } from "../exit.ts";
import { type Io, isDryRun, printWarnings, statePainter } from "../io.ts";
import { formatTime, parseTimeRange, TIME_RANGE, type TimeRangeOptions } from "../output/time.ts";
import { confirmCall } from "../client/consent.ts";
import { YES } from "../input/confirm.ts";
import { getResource } from "../resource.ts";

const POLL_MS = 500;

const colorResult = statePainter({ ok: "green", failed: "red", missed: "yellow" });

export function addScheduleVerbs(group: RoostCommand, io: Io, kind: ResourceKind): void {
  const type = kind.name === "schedule" ? "Schedule" : "BackupSchedule";
  const listRuns = async ({ call, consistency }: Session, name: string, range = {}): Promise<ScheduleRun__Output[]> =>
    (await call("ScheduleService", `List${type}Runs`, { name, consistency, ...range })).runs;

  group
    .command(`run <${kind.name}>`)
    .summary("Run a schedule now")
    .description("Run a schedule now. It asks first if the run stops or scales anything, or if retention would delete something.")
    .option(...YES)
    .option(...WAIT)
    .sessionAction(async (session, name: string, { wait = false, yes = false }: { wait?: boolean; yes?: boolean }) => {
      const schedule = await getResource(session, kind, name);
      const isDisruptive = "action" in schedule && (schedule.action === "stop" || schedule.action === "scale");
      await confirmCall(session, ["ScheduleService", `Run${type}`, { name }], {
        ...(!isDisruptive && { intro: [] }),
        question: "Run it?",
        yes,
      });
      const { id } = await session.call("ScheduleService", `Run${type}`, { name });
      const follow = `follow it with \`roost ${kindCommand(kind)} runs ${name}\``;
      if (!wait || isDryRun(io)) return await session.printResult(`Run${type}Response`, { id }, `${name}: started; ${follow}\n`);
      const run = await waitForRun(session, async () => (await listRuns(session, name)).find((one) => one.id === id), follow);
      await session.printResult("ScheduleRun", run, `${name}: ${formatRunCounts(run)}\n${formatFailures(run)}`);
      printWarnings(io, run.warnings.map(formatRunFailure));
      if (run.result !== "ok") throw new Exit(EXIT.goal);
    });

  group
    .command(`runs <${kind.name}>`)
    .description("List a schedule's runs and their failures, newest first")
    .addOptions(TIME_RANGE)
    .sessionAction(async (session, name: string, options: TimeRangeOptions) => {
      const runs = await listRuns(session, name, parseTimeRange(options, io.nowMs()));
      await session.printList("ScheduleRun", runs, [
        { header: "STARTED", cell: ({ startedAtMs }) => formatTime(startedAtMs) },
        { header: "ACTION", cell: ({ action }) => action },
        { header: "RESULT", cell: ({ result }) => colorResult(io, result) },
        { header: "TOOK", cell: ({ startedAtMs, endedAtMs }) => (endedAtMs === 0 ? "" : formatDuration(endedAtMs - startedAtMs)) },
        { header: "DETAILS", cell: formatRunCounts },
        { header: "STARTED BY", cell: ({ startedBy }) => startedBy, wide: true },
      ]);
      if (session.isStructured) return;
      for (const run of runs) if (run.failed > 0) io.out(`\nFailures at ${formatTime(run.startedAtMs)}:\n${formatFailures(run)}`);
      for (const { startedAtMs, warnings } of runs.filter((run) => run.warnings.length > 0))
        io.out(`\nWarnings at ${formatTime(startedAtMs)}:\n${warnings.map((one) => `  ${formatRunFailure(one)}\n`).join("")}`);
    });
}

async function waitForRun(
  { io, waitMs }: Session,
  find: () => Promise<ScheduleRun__Output | undefined>,
  hint: string,
): Promise<ScheduleRun__Output> {
  for (const endMs = io.nowMs() + waitMs; io.nowMs() < endMs; await sleep(POLL_MS, io.signal)) {
    const run = await find();
    if (run !== undefined && run.result !== "running") return run;
  }
  throw new RoostError({ kind: "timeout", what: "waiting for the run", afterMs: waitMs }, hint);
}

function formatFailures({ failures, failed }: ScheduleRun__Output): string {
  const more = failed > failures.length ? [`and ${failed - failures.length} more`] : [];
  return [...failures.map(formatRunFailure), ...more].map((line) => `  ${line}\n`).join("");
}
