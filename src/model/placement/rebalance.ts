/** The migrations of rebalancing, from their plan to their measured gain. Pure. */
import { type Infer, number, object, oneOf, text } from "../../base/schema.ts";
import type { Text } from "../messages/message.ts";
import type { View } from "../view.ts";
import { getSettings } from "./constraints.ts";

export type RebalanceStep = Infer<typeof rebalanceStepSchema>;
export const rebalanceStepSchema = object({
  vmId: text,
  fromNodeId: text,
  toNodeId: text,
  /** The source is short of `cpu` or `memory`, is being emptied, or has more allocated than the average node (`even`). */
  reason: oneOf("cpu", "memory", "empty", "even"),
  /** The source's use of that resource before the step. */
  percent: number,
  /** Predicted, in percentage points. */
  gain: number,
  /** The memory and the local disks to copy. */
  copyMib: number,
});

export interface RebalanceMove extends RebalanceStep {
  /** Its key. Moves run one at a time, in this order. */
  number: number;
  vmName: string;
  /** `measuring`: the VM has arrived, and its real gain is not known yet. */
  state: "queued" | "migrating" | "measuring" | "done" | "failed" | "skipped";
  /** When it entered its state. Measuring does not change it. */
  atMs: number;
  actor: string;
  taskId?: string;
  /** Why it failed or was skipped. */
  detail?: Text;
  /** Absent if it could not be measured. */
  realGain?: number;
}

/** The actor of the moves in automatic mode. */
export const REBALANCER = "rebalancer";
export const MAX_STEPS = 100;

/** In windows (`rebalance.windowMs`): how long a VM stays after a move, and at most after failed ones. */
const COOLDOWN = 4;
const MAX_BACKOFF = 48;

/** Oldest first. */
export function listMoves(view: Pick<View, "rebalanceMoves">): RebalanceMove[] {
  return [...view.rebalanceMoves.values()].toSorted((a, b) => a.number - b.number);
}

export function isPending({ state }: RebalanceMove): boolean {
  return state === "queued" || state === "migrating";
}

/**
 * The ids of the VMs that have moved recently or have failed to, and of the nodes on which several migrations in a row have failed.
 * The wait doubles with each failure in a row.
 */
export function listResting(view: View, nowMs: number): Set<string> {
  const windowMs = getSettings(view)["rebalance.windowMs"];
  const attempts = listMoves(view).filter(({ state }) => state !== "skipped");
  const list = (key: "vmId" | "toNodeId", minFailures: number): string[] =>
    [...Map.groupBy(attempts, (move) => move[key])].flatMap(([id, moves]) => {
      const failures = moves.length - 1 - moves.findLastIndex(({ state }) => state !== "failed");
      const untilMs = moves.at(-1)!.atMs + windowMs * Math.min(COOLDOWN * 2 ** failures, MAX_BACKOFF);
      return failures >= minFailures && nowMs < untilMs ? id : [];
    });
  return new Set([...list("vmId", 0), ...list("toNodeId", 2)]);
}

export function describeReason({ reason, percent }: Pick<RebalanceStep, "reason" | "percent">, source: string): string {
  const share = `${Math.round(percent)}%`;
  return {
    cpu: `the CPUs of ${source} are ${share} busy`,
    memory: `${share} of the memory of ${source} is in use`,
    empty: `${source} can be emptied`,
    even: `${source} is ${share} allocated, which is above average`,
  }[reason];
}
