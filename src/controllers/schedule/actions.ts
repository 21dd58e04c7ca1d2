/** Carries out the runs of a scheduled action, with one command for each VM or service (docs/design/tasks.md). */
import type { Clock } from "../../base/clock.ts";
import { asRoostError, type RoostError } from "../../base/errors.ts";
import { MINUTE_MS } from "../../base/units.ts";
import type { Store } from "../../cluster/store.ts";
import {
  actsOnService,
  areOpposed,
  checkAuthor,
  findScheduledService,
  getMaxDelayMs,
  isScheduleTarget,
  listDueVms,
  type Schedule,
  scheduleActor,
  type RunPosition,
} from "../../model/schedule/schedule.ts";
import type { View } from "../../model/view.ts";
import type { Command } from "../../state/commands.ts";
import { findActionDueTime, findActionTick, listPastTicks, wasDueBetween } from "./cron.ts";

/** After this, a long run continues in the next pass, so that other schedules are not held up. */
const MAX_PASS_MS = 1_000;
/** The outcome is unknown, or the state has changed. The next pass looks again. */
const TRANSIENT: ReadonlySet<RoostError["fault"]["kind"]> = new Set(["unavailable", "timeout", "conflict"] as const);

export interface ActionEffects {
  clock: Clock;
  newId: () => string;
}

type Pass = ActionEffects & { store: Store; term: number };

export async function runScheduledAction(pass: Pass, schedule: Schedule): Promise<void> {
  const { id, revision, lastRun } = schedule;
  const nowMs = pass.clock.wallMs();
  const firstMs = lastRun?.cursor === undefined ? findActionDueTime(schedule, nowMs) : null;
  if (firstMs !== null && firstMs <= nowMs) {
    // However many ticks have passed, one that is recent enough runs.
    const recentMs = findActionTick(schedule, nowMs, nowMs - getMaxDelayMs(schedule)) ?? Infinity;
    const isMissed = recentMs > nowMs;
    const dueMs = isMissed ? firstMs : recentMs;
    await propose(pass, schedule, { type: "schedule.run", scheduleId: id, revision, lastRunMs: lastRun?.atMs ?? null, dueMs, isMissed });
  }
  const current = pass.store.view().schedules.get(id);
  if (current?.lastRun?.cursor !== undefined) await continueRun(pass, current, current.lastRun);
}

function propose({ store, term }: Pass, schedule: Schedule, command: Command): Promise<unknown> {
  return store.propose(command, { actor: scheduleActor(schedule), term });
}

async function continueRun(pass: Pass, schedule: Schedule, { atMs, dueMs, cursor = "" }: RunPosition): Promise<void> {
  const { store, clock } = pass;
  const position = { scheduleId: schedule.id, runAtMs: atMs, cursor };
  const end = async (error?: string): Promise<void> =>
    void (await propose(pass, schedule, { type: "schedule.end", ...position, ...(error !== undefined && { error }) }));
  if (schedule.paused) return await end();
  const refusal = checkAuthor(store.view(), schedule);
  if (refusal !== null) return await end(refusal);
  const service = findScheduledService(store.view(), schedule);
  if (schedule.service !== "" && service === undefined) return await end(`service ${schedule.service} does not exist`);
  const targets: { id: string; name: string }[] =
    service !== undefined && actsOnService(schedule)
      ? [service]
      : listDueVms(store.view(), schedule).map((vm) => ({ id: vm.id, name: vm.definition.name }));
  const superseding = listSuperseding(store.view(), schedule, dueMs, clock.wallMs());
  const startMs = clock.monotonicMs();
  for (const { id, name } of targets.filter((target) => target.id > cursor)) {
    if (clock.monotonicMs() - startMs > MAX_PASS_MS) return;
    if (clock.wallMs() - atMs > getMaxDelayMs(schedule)) return await end(`the run was interrupted for too long, and ended before ${name}`);
    const step = { type: "schedule.step", ...position, targetId: id } as const;
    const snapshot = schedule.action === "snapshot" && { snapshot: { id: pass.newId(), name: nameSnapshot(schedule, dueMs) } };
    const later = superseding.find((other) => isScheduleTarget(store.view(), other, id));
    const skipped = later !== undefined && { error: `skipped, because the run was late and schedule ${later.name} was due after it` };
    try {
      await propose(pass, schedule, { ...step, ...snapshot, ...skipped });
    } catch (thrown) {
      const error = asRoostError(thrown);
      if (TRANSIENT.has(error.fault.kind)) throw error;
      await propose(pass, schedule, { ...step, error: error.message });
    }
    position.cursor = id;
  }
  await end();
}

/** Late runs catch up in no particular order. So the schedule whose tick was the latest decides, and the others leave its targets alone. */
function listSuperseding(view: View, schedule: Schedule, dueMs: number, nowMs: number): Schedule[] {
  if (nowMs - dueMs < MINUTE_MS) return [];
  const lastMs = Math.max(dueMs, ...(schedule.cron === "" ? [] : listPastTicks(schedule.cron, schedule.timeZone, nowMs + 1_000, 1)));
  return [...view.schedules.values()].filter(
    (other) =>
      other.vdc === schedule.vdc && areOpposed(schedule, other) && checkAuthor(view, other) === null && wasDueBetween(other, lastMs, nowMs),
  );
}

/** `nightly-20270131-0200`, in UTC, where no minute happens twice. A run on request adds its seconds. */
function nameSnapshot({ name }: Schedule, dueMs: number): string {
  const time = new Date(dueMs)
    .toISOString()
    .slice(0, dueMs % MINUTE_MS === 0 ? 16 : 19)
    .replaceAll(/[-:]/g, "")
    .replace("T", "-");
  return `${name.slice(0, 48)}-${time}`;
}
