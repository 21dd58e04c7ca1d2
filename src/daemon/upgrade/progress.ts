/** Progress of this node's last upgrade, stored in DATA/upgrade/last.json so that it survives agent restarts. */
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import type { NodeConfig } from "../../model/node/config.ts";
import { writeDurably } from "../../base/files/atomic-write.ts";
import { identifyProcess, isAlive, type ProcessId } from "../../base/process/pid.ts";
import { asRoostError, nullIfMissing } from "../../base/errors.ts";
import type { UpgradeState } from "../../api/subsystems.ts";
import { upgradeDir, upgradeLogPath } from "./paths.ts";

/** Names the process that performs the upgrade. */
interface UpgradeRecord extends ProcessId {
  state: UpgradeState;
  /** Only while the upgrade replaces the agent with one of the same level. */
  job?: UpgradeJob;
}

/** What another process needs to finish the upgrade. */
export interface UpgradeJob {
  node: string;
  /** Path of the node's binary. */
  program: string;
  /** Options of the agent that ran when the upgrade began, and its process. */
  config: NodeConfig;
  agentPid: number;
}

const recordPath = (data: string): string => join(upgradeDir(data), "last.json");

export async function recordUpgrade(
  data: string,
  state: UpgradeState,
  { pid = process.pid, job }: { pid?: number; job?: UpgradeJob } = {},
): Promise<UpgradeState> {
  const note: UpgradeRecord = { state, ...identifyProcess(pid), ...(job === undefined ? {} : { job }) };
  await writeDurably(recordPath(data), JSON.stringify(note));
  return state;
}

export function beginUpgrade({ from, to, sha256 }: Pick<UpgradeState, "from" | "to" | "sha256">): UpgradeState {
  return { phase: "running", from, to, reason: "", hint: "", sha256, beganMs: Date.now(), endedMs: 0 };
}

export async function recordFailure(data: string, running: UpgradeState, thrown: unknown): Promise<void> {
  const { message: reason, hint = "" } = asRoostError(thrown);
  await recordUpgrade(data, { ...running, phase: "failed", reason, hint, endedMs: Date.now() });
}

/** Records how `work` ends, and throws what it throws. */
export async function recordOutcome(data: string, running: UpgradeState, work: () => Promise<void>): Promise<void> {
  try {
    await work();
  } catch (thrown) {
    await recordFailure(data, running, thrown);
    throw thrown;
  }
  await recordUpgrade(data, { ...running, phase: "done", endedMs: Date.now() });
}

/** Returns an unfinished upgrade whose process has exited, or null. */
export async function findInterruptedUpgrade(data: string): Promise<{ state: UpgradeState; job: UpgradeJob } | null> {
  const note = await readRecord(data);
  if (note?.job === undefined || note.state.phase !== "running" || isAlive(note)) return null;
  return { state: note.state, job: note.job };
}

/** Null if the node was never upgraded. */
export async function lastUpgrade(data: string): Promise<UpgradeState | null> {
  const note = await readRecord(data);
  // Without its watcher, a staged release cannot switch.
  if (note === null || !["running", "staged"].includes(note.state.phase) || isAlive(note)) return note?.state ?? null;
  const hint = `see the log: ${upgradeLogPath(data)}`;
  return { ...note.state, phase: "failed", reason: "the upgrade was interrupted", hint };
}

/** Whether another process is upgrading this node. */
export async function isUpgradeRunning(data: string): Promise<boolean> {
  const note = await readRecord(data);
  return note !== null && note.state.phase === "running" && note.pid !== process.pid && isAlive(note);
}

/** Whether another process is replacing the agent, and rolls back if the new one does not start. */
export async function isAgentBeingReplaced(data: string): Promise<boolean> {
  return (await isUpgradeRunning(data)) && (await readRecord(data))?.job !== undefined;
}

async function readRecord(data: string): Promise<UpgradeRecord | null> {
  const text = (await nullIfMissing(readFile(recordPath(data), "utf8"))) ?? "null";
  return JSON.parse(text) as UpgradeRecord | null;
}
