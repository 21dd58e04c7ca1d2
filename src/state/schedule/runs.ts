/** Appliers for scheduled actions. An action and the progress of its run are one transaction, so nothing happens twice. */
import { assert, conflict, precondition } from "../../base/errors.ts";
import {
  actsOnService,
  checkAuthor,
  isScheduleTarget,
  type Schedule,
  scheduleActor,
  type RunPosition,
} from "../../model/schedule/schedule.ts";
import { msg, quote } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { scale, setPower } from "../service/services.ts";
import { retainSnapshot } from "../snapshot/retention.ts";
import { create as createSnapshot } from "../snapshot/snapshots.ts";
import type { Transaction } from "../transaction.ts";
import { beginRun, endQueuing, recordFailure, requireTriggerable, trackTask } from "./history.ts";
import { requestPower } from "../vm/power-requests.ts";
import { rejectOverlap } from "../vm/overlaps.ts";

type RunningSchedule = Schedule & { lastRun: RunPosition };

function requireSchedule(tx: Transaction, id: string, isCurrent: (schedule: Schedule) => boolean): Schedule {
  const schedule = tx.get("schedules", id);
  if (schedule === undefined || !isCurrent(schedule)) throw conflict("schedule-changed", "the schedule has changed");
  return schedule;
}

function requireRun(tx: Transaction, { scheduleId, runAtMs, cursor }: Command<"schedule.step" | "schedule.end">): RunningSchedule {
  return requireSchedule(tx, scheduleId, ({ lastRun }) => lastRun?.atMs === runAtMs && lastRun.cursor === cursor) as RunningSchedule;
}

export function run(tx: Transaction, { scheduleId, revision, lastRunMs, dueMs, isMissed }: Command<"schedule.run">): CommandResult {
  const schedule = requireSchedule(tx, scheduleId, (row) => row.revision === revision && (row.lastRun?.atMs ?? null) === lastRunMs);
  const id = beginRun(tx, { scheduleId, vdc: schedule.vdc, action: schedule.action, ...(isMissed && { isMissed }) });
  tx.put("schedules", scheduleId, { ...schedule, lastRun: { id, atMs: tx.atMs, dueMs, ...(!isMissed && { cursor: "" }) } });
  if (isMissed) recordFailure(tx, id, { target: "", message: msg("run-missed", { lateMs: tx.atMs - dueMs }) });
  return {};
}

export function trigger(tx: Transaction, { scheduleId }: Command<"schedule.trigger">): CommandResult {
  const schedule = requireSchedule(tx, scheduleId, () => true);
  const { name, vdc, action } = schedule;
  requireTriggerable(tx, schedule, schedule.lastRun?.id);
  const refusal = checkAuthor(tx.state, schedule);
  if (refusal !== null)
    throw precondition("schedule-without-author", `schedule ${name} cannot run: ${refusal}`, "change it to take it over");
  const id = beginRun(tx, { scheduleId, vdc, action, startedBy: tx.envelope.actor });
  tx.put("schedules", scheduleId, { ...schedule, lastRun: { id, atMs: tx.atMs, dueMs: tx.atMs, cursor: "" } });
  return { ids: [id] };
}

export function step(tx: Transaction, command: Command<"schedule.step">): CommandResult {
  const schedule = requireRun(tx, command);
  const { targetId, error } = command;
  const lastRun = { ...schedule.lastRun, cursor: targetId };
  if (error !== undefined) {
    tx.put("schedules", schedule.id, { ...schedule, lastRun });
    recordFailure(tx, lastRun.id, { target: tx.get("vms", targetId)?.definition.name ?? schedule.service, message: quote(error) });
    return {};
  }
  const hold = schedule.holdMs > 0 && { heldUntilMs: lastRun.dueMs + schedule.holdMs };
  tx.put("schedules", schedule.id, { ...schedule, ...hold, lastRun });
  if (schedule.paused || !isScheduleTarget(tx.state, schedule, targetId))
    throw conflict("schedule-target-changed", "the schedule no longer applies to it");
  const result = act(tx, schedule, command);
  trackTask(tx, lastRun.id, result.taskIds?.[0]);
  return result;
}

/** Calls the appliers of the commands that a user would send. */
function act(tx: Transaction, schedule: Schedule, { targetId, snapshot }: Command<"schedule.step">): CommandResult {
  const { action, role, count, holdMs, name } = schedule;
  switch (action) {
    case "start":
    case "stop":
      return actsOnService(schedule)
        ? setPower(tx, { type: "service.power", serviceId: targetId, power: action === "start" ? "on" : "off" })
        : requestPower(tx, tx.requireVm(targetId), action === "start" ? "on" : "off");
    case "snapshot": {
      assert(snapshot !== undefined, "expected the snapshot's id and name");
      const description = msg("scheduled-snapshot", { schedule: name });
      rejectOverlap(tx, tx.requireVm(targetId), "snapshot");
      const result = createSnapshot(tx, { ...snapshot, kind: "vm", sourceId: targetId, description });
      retainSnapshot(tx, snapshot.id);
      return result;
    }
    case "scale": {
      // A hold is a minimum, and the load may need more.
      const least = holdMs > 0 ? (tx.get("services", targetId)?.counts[role] ?? 0) : 0;
      return scale(tx, {
        type: "service.scale",
        serviceId: targetId,
        counts: { [role]: Math.max(count, least) },
        by: scheduleActor(schedule),
      });
    }
  }
}

export function end(tx: Transaction, command: Command<"schedule.end">): CommandResult {
  const schedule = requireRun(tx, command);
  const { cursor: _, ...lastRun } = schedule.lastRun;
  const { id, name, action, vdc } = schedule;
  tx.put("schedules", id, { ...schedule, lastRun });
  endQueuing(tx, lastRun.id);
  if (command.error !== undefined || schedule.paused) {
    recordFailure(tx, lastRun.id, { target: "", message: command.error === undefined ? msg("run-interrupted") : quote(command.error) });
    return {};
  }
  const { pending = 0, succeeded = 0, failed: failures = 0 } = tx.get("scheduleRuns", lastRun.id) ?? {};
  tx.emit(
    "schedule.ran",
    id,
    name,
    msg("run-ended", { action, isService: actsOnService(schedule), targets: pending + succeeded, failures }),
  );
  tx.assignLastEvent(vdc);
  return {};
}
