/** What the processes of a switch leave for each other in DATA/upgrade. */
import { readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { nullIfMissing } from "../../../base/errors.ts";
import { writeDurably } from "../../../base/files/atomic-write.ts";
import { isAlive, type ProcessId } from "../../../base/process/pid.ts";
import type { StopReport, SwitchPlan } from "../../../model/upgrade/switch.ts";
import { upgradeDir } from "../paths.ts";

/** The process of the staged release that waits for the switch (watcher.ts). */
export interface Watcher extends ProcessId {
  /** Where that release is installed. */
  program: string;
}

/** What a new agent does with data of an earlier level. */
export type SwitchOrder = { kind: "switch"; plan: SwitchPlan } | { kind: "catch-up" };

/** This node's part in the last switch. */
export interface Attempt {
  plan: SwitchPlan;
  report: StopReport;
  /** The term in which the new level begins, once this node knows it. */
  baseTerm?: number;
}

const FILES = { watcher: "watcher.json", order: "order.json", attempt: "attempt.json", failure: "failure.json" } as const;

async function read<T>(data: string, name: string): Promise<T | null> {
  return JSON.parse((await nullIfMissing(readFile(join(upgradeDir(data), name), "utf8"))) ?? "null") as T | null;
}

function write(data: string, name: string, value: object): Promise<void> {
  return writeDurably(join(upgradeDir(data), name), JSON.stringify(value));
}

/** Its process may have exited. */
export function readWatcher(data: string): Promise<Watcher | null> {
  return read(data, FILES.watcher);
}

export function recordWatcher(data: string, watcher: Watcher): Promise<void> {
  return write(data, FILES.watcher, watcher);
}

/** An order is valid only while its watcher lives, because that process brings the old agent back. */
export async function giveOrder(data: string, order: SwitchOrder, by: ProcessId): Promise<void> {
  await recordGivingUp(data, null);
  await write(data, FILES.order, { order, by });
}

/** Only one start gets it. A second one could migrate the same state to other bytes. */
export async function takeOrder(data: string): Promise<SwitchOrder | null> {
  const found = await read<{ order: SwitchOrder; by: ProcessId }>(data, FILES.order);
  if (found === null) return null;
  await rm(join(upgradeDir(data), FILES.order));
  return isAlive(found.by) ? found.order : null;
}

export function readAttempt(data: string): Promise<Attempt | null> {
  return read(data, FILES.attempt);
}

export function recordAttempt(data: string, attempt: Attempt): Promise<void> {
  return write(data, FILES.attempt, attempt);
}

/** The ID of the last switch, if this node took part as a voter and its log still ends where it reported. */
export async function findOpenSwitch(data: string, nodeId: string, log: { lastIndex: number; lastTerm: number }): Promise<string | null> {
  const attempt = await readAttempt(data);
  if (attempt === null || !attempt.plan.nodes.some(({ id, isVoter }) => id === nodeId && isVoter)) return null;
  return attempt.report.lastIndex === log.lastIndex && attempt.report.lastTerm === log.lastTerm ? attempt.plan.switchId : null;
}

export function recordGivingUp(data: string, reason: string | null): Promise<void> {
  return write(data, FILES.failure, { reason });
}

/** Why the agent with the last order gave up. Null if it has not, or has crashed. */
export async function readReasonForGivingUp(data: string): Promise<string | null> {
  return (await read<{ reason: string | null }>(data, FILES.failure))?.reason ?? null;
}
