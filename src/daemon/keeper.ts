/** `roost keeper`: the process that owns the deadlines. The agent starts it. It loads neither gRPC nor LevelDB. */
import { setFlagsFromString } from "node:v8";
import { parseGuardian } from "../agent/keeper/guardian.ts";
import { runKeeper } from "../agent/keeper/main.ts";
import { PRIVILEGES } from "../base/process/privileges.ts";
import { createProcessLogger, setProcessName } from "../base/process/self.ts";
import { raiseThreadPriority, setOomScore } from "../base/process/priority.ts";
import { runProgram } from "../base/process/run.ts";
import { collectGarbage } from "../base/process/gc.ts";
import { asRoostError, invalid } from "../base/errors.ts";
import { runInBackground } from "../base/failures.ts";
import type { Logger } from "../base/log.ts";
import { keepLastStatuses } from "../hypervisor/process/last-status.ts";

const KILL_LEAD_MS = 500;

export async function keeperMain(words: readonly string[]): Promise<number> {
  const value = (flag: string): string | null => {
    const at = words.indexOf(flag);
    return at === -1 ? null : (words[at + 1] ?? null);
  };
  const dataDir = value("--data");
  const guardian = parseGuardian(value("--guardian") ?? "none");
  if (dataDir === null || guardian === null) throw invalid("keeper", "expected --data DIR --guardian file|watchdog|softdog|none");
  const log = createProcessLogger("info", "keeper");
  const killLeadMs = Number(value("--kill-lead") ?? KILL_LEAD_MS);
  const claimMs = value("--claim");
  setProcessName("roost-keeper");
  setOomScore(-1_000);
  try {
    // Even on a busy host, the keeper has only half a second to freeze VMs, and as long again to kill them.
    raiseThreadPriority();
  } catch (error) {
    log.info("failed to raise the keeper's priority", { reason: asRoostError(error).message });
  }
  const options = { dataDir, guardian, killLeadMs, ...(claimMs === null ? {} : { claimMs: Number(claimMs) }) };
  const isSuccessor = words.includes("--successor");
  // A successor has time now, and none once the old keeper is killed. After a crash, it is the other way around.
  if (isSuccessor) await tuneProcess(log);
  const running = await runKeeper({ ...options, isSuccessor }, { log });
  process.on("SIGTERM", () => running.shutdown()).on("SIGINT", () => running.shutdown());
  if (!isSuccessor) runInBackground("tuning the keeper", tuneProcess(log));
  const stopKeepingStatuses = keepLastStatuses();
  await running.done;
  await stopKeepingStatuses();
  return 0;
}

async function tuneProcess(log: Logger): Promise<void> {
  limitMemory();
  // A nice value ranks a process only within its cgroup or session, and every guest has its own. Node cannot set a scheduling policy itself.
  const realTime = ["--all-tasks", "--rr", "--pid", "1", String(process.pid)];
  await runProgram("chrt", realTime, { privileges: PRIVILEGES.killPath, timeoutMs: 60_000 }).catch((error: unknown) =>
    log.info("running without real-time priority", { reason: asRoostError(error).message }),
  );
}

/** The keeper is mostly idle, so it saves memory with no JIT and a small young generation. See `npm run bench -- binary`. */
function limitMemory(): void {
  for (const flag of ["--no-opt", "--no-maglev", "--no-sparkplug", "--semi-space-growth-factor=1"]) setFlagsFromString(flag);
  collectGarbage();
}
