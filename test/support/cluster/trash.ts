/** Lets time pass for the trash of a `CommandLog`, as the leader's controller does. */
import { listTrash } from "../../../src/model/retention/trash.ts";
import type { CommandLog } from "../../state/log.ts";

/** Advances the wall clock and the trash clock alike. */
export function tickTrashClock(log: CommandLog, passedMs = 0): void {
  log.nowMs += passedMs;
  const lastRevision = log.state.trashClock.get("self")?.revision ?? null;
  log.ok({ type: "trash.tick", lastRevision, passedMs }, { term: log.term });
}

/** Starts the timers, lets this much time pass, and asks for all that expires to be deleted. The applier must spare what is not due. */
export function ageTrash(log: CommandLog, passedMs: number): void {
  tickTrashClock(log);
  tickTrashClock(log, passedMs);
  const items = listTrash(log.state).map(({ kind, id }) => ({ kind, id }));
  log.ok({ type: "trash.expire", items }, { term: log.term });
}
