/** Stages a release of a new level: it is installed, but the agent keeps running the pinned binary until the switch. */
import { sleep } from "../../../base/async/timeout.ts";
import { unavailable } from "../../../base/errors.ts";
import { startDetached } from "../../../base/process/detached.ts";
import { isAlive } from "../../../base/process/pid.ts";
import { PRIVILEGES } from "../../../base/process/privileges.ts";
import type { UpgradeState } from "../../../api/subsystems.ts";
import type { RunningAgent } from "../../startup/pid-file.ts";
import { installRelease, replaceBinary } from "../host.ts";
import { executablePath, pinnedBinaryPath, upgradeLogPath } from "../paths.ts";
import type { ProgramFile } from "../program-file.ts";
import { lastUpgrade, recordFailure, recordUpgrade } from "../progress.ts";

const POLL_MS = 100;

/** Returns `done` if the node has switched at once, because it is the only one, or the others have switched already. */
export async function stageRelease(
  next: ProgramFile,
  agent: RunningAgent,
  program: string,
  running: UpgradeState,
): Promise<"staged" | "done"> {
  const { data } = agent.options;
  await recordUpgrade(data, running);
  try {
    await replaceBinary(executablePath(agent), pinnedBinaryPath(data));
    await installRelease(next, program);
  } catch (thrown) {
    await recordFailure(data, running, thrown);
    throw thrown;
  }
  await recordUpgrade(data, running, { pid: startWatcher(program, data) });
  for (; ; await sleep(POLL_MS)) {
    const { phase, reason, hint } = (await lastUpgrade(data)) ?? running;
    if (phase === "running") continue;
    if (phase === "done" || (phase === "staged" && reason === "")) return phase;
    // The release may be unable to run at all, and the next boot would depend on it.
    if (phase === "failed" && isAlive(agent)) await replaceBinary(pinnedBinaryPath(data), program);
    throw unavailable("upgrade-failed", reason, hint);
  }
}

/** Returns its PID. It replaces any earlier watcher. */
export function startWatcher(program: string, data: string): number {
  const words = [program, "upgrade-watcher", "--data", data] as const;
  return startDetached(words, { logPath: upgradeLogPath(data), privileges: PRIVILEGES.roost }).pid ?? 0;
}
