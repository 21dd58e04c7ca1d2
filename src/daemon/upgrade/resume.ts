/** Finishes an interrupted upgrade. Otherwise nothing would start the next agent, and this node's HA VMs would fail over. */
import { readdir } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { asRoostError } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { identifyProcess, isAlive } from "../../base/process/pid.ts";
import { restartAgent } from "../startup/detached.ts";
import { findRunningAgent } from "../startup/pid-file.ts";
import { findInterruptedUpgrade, recordUpgrade, type UpgradeJob } from "./progress.ts";
import { UNPACK_PREFIX, readProgramVersion } from "./program-file.ts";
import { waitForAgentExit, waitForUpgradedAgent } from "./host.ts";
import { executablePath, previousBinaryPath, upgradeDir } from "./paths.ts";
import { startOrRollBack, startSupervisor } from "./upgrade.ts";
import { removeTree } from "../../base/files/runtime-dirs.ts";

const POLL_MS = 200;

/** After a power failure in an upgrade, the previous binary supervises this start, and rolls back if it fails. */
export async function resumeInterruptedUpgrade(data: string): Promise<void> {
  if ((await findInterruptedUpgrade(data)) !== null) startSupervisor([previousBinaryPath(data)], data, 0);
}

/** Resolves once the process has exited and an agent is running. @param pid the upgrade process */
export async function superviseUpgrade(data: string, pid: number): Promise<void> {
  const upgrade = identifyProcess(pid);
  while (isAlive(upgrade)) await sleep(POLL_MS);
  const left = await findInterruptedUpgrade(data);
  if (left === null) return;
  const { state, job } = left;
  await recordUpgrade(data, state, { job });
  const problem = await finish(state, job).then(
    () => null,
    (thrown: unknown) => asRoostError(thrown),
  );
  for (const name of await readdir(upgradeDir(data))) if (name.startsWith(UNPACK_PREFIX)) await removeTree(join(upgradeDir(data), name));
  const agent = await findRunningAgent(data);
  const runs = agent === null ? "no agent" : (await readProgramVersion(executablePath(agent))).text;
  const isDone = problem === null && runs === state.to;
  const reason = isDone
    ? ""
    : `the upgrade was interrupted${problem === null ? "" : `: ${problem.message}`}; ${runs} is running on this node now`;
  await recordUpgrade(data, {
    ...state,
    phase: isDone ? "done" : "failed",
    reason,
    hint: isDone ? "" : (problem?.hint ?? "upgrade the node again"),
    endedMs: Date.now(),
  });
}

async function finish(state: { from: string; to: string }, job: UpgradeJob): Promise<void> {
  const { config, program, agentPid } = job;
  // The old agent may not have been stopped yet.
  if ((await findRunningAgent(config.data))?.pid === agentPid) await waitForAgentExit(config).catch(ignore("timeout"));
  if ((await findRunningAgent(config.data))?.pid === agentPid) return;
  await startOrRollBack(state, job, async () => {
    if ((await findRunningAgent(config.data)) === null) await restartAgent(program, config);
    await waitForUpgradedAgent(job);
  });
}
