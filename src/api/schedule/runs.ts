/** The runs of backup schedules and scheduled actions. */
import { isInRange } from "../../base/time-range.ts";
import type { ListScheduleRunsRequest__Output, ListScheduleRunsResponse, ScheduleRunFailure } from "../../gen/roost/v1/schedule.ts";
import { formatText } from "../../model/messages/format.ts";
import { listResources, resourceKey } from "../../model/resource.ts";
import { findKind } from "../../model/resources.ts";
import { getRunResult, type RunFailure, type ScheduleKind } from "../../model/schedule/run.ts";
import type { View } from "../../model/view.ts";
import { type ApiHandlers, proposeOnce, serveRead } from "../context.ts";
import { findResource } from "../lookup.ts";
import { resolveNodeNames } from "../messages/convert.ts";
import { listRunLosses } from "./preview.ts";

function findScheduleId(view: View, kindName: ScheduleKind, text: string): string {
  const kind = findKind(kindName)!;
  return resourceKey(kind, findResource(kind, listResources(kind, view), text, "use"));
}

function listRuns(view: View, kind: ScheduleKind, request: ListScheduleRunsRequest__Output): ListScheduleRunsResponse {
  const scheduleId = findScheduleId(view, kind, request.name);
  const runs = [...view.scheduleRuns.values()]
    .filter((run) => run.scheduleId === scheduleId && isInRange(run.atMs, request))
    .toSorted((a, b) => Number(b.id) - Number(a.id))
    .map((run) => {
      const { id, action, pending, succeeded, failed } = run;
      const result = getRunResult(run);
      const times = { startedAtMs: run.atMs, endedAtMs: result === "running" ? 0 : run.updatedAtMs };
      const notes = { failures: run.failures.map(toFailureMessage), warnings: (run.warnings ?? []).map(toFailureMessage) };
      return { id, action, result, ...times, startedBy: resolveNodeNames(view, run.startedBy ?? ""), pending, succeeded, failed, ...notes };
    });
  return { runs };
}

function toFailureMessage({ target, message, taskId = "" }: RunFailure): ScheduleRunFailure {
  return { target, message: formatText(message), taskId };
}

function triggerRun(kind: ScheduleKind): ApiHandlers<"ScheduleService">["RunSchedule"] {
  return async ({ name, requestId }, context) => {
    const { id } = await proposeOnce(context, requestId, (view) => ({
      type: `${kind}.trigger`,
      scheduleId: findScheduleId(view, kind, name),
    }));
    if (context.isDryRun) context.onLosses?.(listRunLosses(context.store.view(), id));
    const view = context.store.view();
    const schedules = kind === "schedule" ? view.schedules : view.backupSchedules;
    return { id, schedule: schedules.get(name)?.name ?? name };
  };
}

export const scheduleService: ApiHandlers<"ScheduleService"> = {
  ListScheduleRuns: serveRead((view, request) => listRuns(view, "schedule", request)),
  ListBackupScheduleRuns: serveRead((view, request) => listRuns(view, "backup-schedule", request)),
  RunSchedule: triggerRun("schedule"),
  RunBackupSchedule: triggerRun("backup-schedule"),
};
