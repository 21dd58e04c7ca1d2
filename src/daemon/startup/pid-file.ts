/** Which agent runs on a data directory, and with which options: DATA/run/agent.json, valid as long as that process lives. */
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import type { NodeConfig } from "../../model/node/config.ts";
import { sleep } from "../../base/async/timeout.ts";
import { identifyProcess, isAlive, type ProcessId } from "../../base/process/pid.ts";
import { nullIfMissing, precondition } from "../../base/errors.ts";
import { ignore, tryParseJson } from "../../base/failures.ts";

export interface RunningAgent extends ProcessId {
  /** `ending`: it is stopping, but still responds for a moment. */
  phase: "running" | "ending";
  options: NodeConfig;
}

const EXIT_POLL_MS = 50;

export const agentFilePath = (data: string): string => join(data, "run", "agent.json");

/** Records that this process is the agent of the data directory. */
export async function recordAgent(options: NodeConfig, phase: RunningAgent["phase"]): Promise<void> {
  const path = agentFilePath(options.data);
  await mkdir(dirname(path), { recursive: true, mode: 0o700 });
  await writeFile(path, JSON.stringify({ ...identifyProcess(process.pid), phase, options } satisfies RunningAgent), { mode: 0o600 });
}

/** @throws RoostError `precondition` if another process is the agent of the data directory */
export async function requireNoOtherAgent(data: string): Promise<void> {
  const other = await findRunningAgent(data);
  if (other === null || other.pid === process.pid) return;
  throw precondition("agent-running", `another roost agent (process ${other.pid}) is already using ${data}`, "stop it with `roost down`");
}

/** Waits until an agent that is stopping has exited and released the data directory. False if the signal aborts first. */
export async function waitForAgentExit(data: string, signal: AbortSignal): Promise<boolean> {
  const agent = await findRunningAgent(data).catch(ignore("EACCES", null));
  // One that is not stopping is already its successor.
  if (agent?.phase !== "ending") return true;
  while (isAlive(agent) && !signal.aborted) await sleep(EXIT_POLL_MS, signal);
  return !isAlive(agent);
}

/** Returns null if no agent is running. */
export async function findRunningAgent(data: string): Promise<RunningAgent | null> {
  const text = (await nullIfMissing(readFile(agentFilePath(data), "utf8"))) ?? "null";
  // If a host crash has truncated the file, that agent is gone.
  const noted = (tryParseJson(text) ?? null) as RunningAgent | null;
  return noted !== null && isAlive(noted) ? noted : null;
}
