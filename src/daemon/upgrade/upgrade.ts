/**
 * `roost upgrade FILE` on one host. A release of the same level replaces the agent while the VMs keep running, and is rolled back if it does not
 * become ready. A release of a new level is only staged (switch/stage.ts).
 */
import { mkdir, readlink, rename, rm, stat, statfs } from "node:fs/promises";
import { dirname } from "node:path";
import { socketPath } from "../../model/node/config.ts";
import { asRoostError, precondition, RoostError, unavailable } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { startDetached } from "../../base/process/detached.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { selfCommand } from "../../base/process/self.ts";
import { createClient } from "../../base/rpc/client.ts";
import { copyProgramDurably } from "../../base/files/atomic-write.ts";
import { formatBytes } from "../../base/units.ts";
import type { UpgradeState } from "../../api/subsystems.ts";
import { readIdentity } from "../../cluster/joining/identity.ts";
import { describeCost, isObstacle } from "../../model/disruption/cost.ts";
import type { LocalUpgrade, PlannedUpgrade } from "../../model/upgrade/release.ts";
import { logLocation, restartAgent } from "../startup/detached.ts";
import { type RunningAgent, findRunningAgent } from "../startup/pid-file.ts";
import { PACKAGE_PATH } from "../systemd/install.ts";
import {
  CALL_TIMEOUT_MS,
  getAgentConfig,
  installRelease,
  killAgent,
  replaceBinary,
  requestStop,
  waitForAgentExit,
  waitForUpgradedAgent,
} from "./host.ts";
import { executablePath, pinnedBinaryPath, previousBinaryPath, upgradeDir, upgradeLogPath } from "./paths.ts";
import { beginUpgrade, isUpgradeRunning, recordOutcome, recordUpgrade, type UpgradeJob } from "./progress.ts";
import { openProgramFile, type ProgramFile, sha256File, readProgramVersion } from "./program-file.ts";
import { readWatcher } from "./switch/records.ts";
import { stageRelease } from "./switch/stage.ts";
import { requireUndoable, undoSwitch } from "./switch/undo.ts";

/** The free space that an upgrade needs, in binaries: the saved one, the new one, the rollback, and one to spare for the Raft log. */
const BINARY_COPIES = 4;

interface PreparedUpgrade extends AsyncDisposable {
  upgrade: Omit<LocalUpgrade, "result">;
  action: PlannedUpgrade["action"];
  next: ProgramFile;
  agent: RunningAgent;
  job: UpgradeJob;
}

/** Plans an upgrade without changing anything. Throws if the file is incompatible or the agent cannot be stopped now. */
export async function planUpgrade(file: string, data: string): Promise<PlannedUpgrade> {
  await using prepared = await prepare(file, data);
  if (prepared.action === "restart") await requireQuorumWithout(prepared.job);
  return { ...prepared.upgrade, action: prepared.action };
}

/**
 * Runs in its own process, because the agent exits meanwhile. Throws `unavailable` if it had to roll back.
 * @param waitUntilSpared called before a restart of the agent
 */
export async function upgradeLocalNode(file: string, data: string, waitUntilSpared: () => Promise<void>): Promise<LocalUpgrade> {
  await using prepared = await prepare(file, data);
  const { upgrade, action, next, agent, job } = prepared;
  if (action === "none") {
    // It may replace a staged release.
    if ((await sha256File(job.program).catch(ignore("ENOENT"))) !== (await sha256File(next.program)))
      await installRelease(next, job.program);
    return { ...upgrade, result: "same" };
  }
  const running = beginUpgrade({ ...upgrade, sha256: await sha256File(file) });
  if (action === "stage") return { ...upgrade, result: await stageRelease(next, agent, job.program, running) };
  if (action === "undo") await recordOutcome(data, running, () => undoSwitch(next, job));
  else {
    await waitUntilSpared();
    await recordOutcome(data, running, () => replaceAgent(prepared, running));
  }
  return { ...upgrade, result: "done" };
}

async function replaceAgent({ upgrade, next, agent, job }: PreparedUpgrade, running: UpgradeState): Promise<void> {
  const { config, program } = job;
  await requireQuorumWithout(job);
  const previous = previousBinaryPath(config.data);
  const displaced = `${previous}.old`;
  const wasInstalled = next.program === program;
  await rename(previous, displaced).catch(ignore("ENOENT"));
  try {
    await copyProgramDurably(executablePath(agent), previous);
    await recordUpgrade(config.data, running, { job });
    startSupervisor(selfCommand(), config.data, process.pid);
    await installRelease(next, program);
    // Parks the node's VMs. If the cluster cannot record that, or would lose quorum, the agent keeps running.
    await requestStop(config.data, { keepQuorum: true });
  } catch (thrown) {
    if (!wasInstalled) await replaceBinary(executablePath(agent), program);
    // The binary that the last upgrade has saved stays available for a rollback.
    await rename(displaced, previous).catch(ignore("ENOENT"));
    throw thrown;
  }
  await startOrRollBack(upgrade, job, async () => {
    await rm(displaced, { force: true });
    await waitForAgentExit(config);
    await restartAgent(program, config);
    await waitForUpgradedAgent(job);
  });
}

/** If the upgrade's process were killed while no agent is running, nothing would start one. So a second process supervises it (resume.ts). */
export function startSupervisor(command: readonly [string, ...string[]], data: string, pid: number): void {
  const words = ["upgrade-successor", String(pid), "--data", data];
  startDetached([...command, ...words], { logPath: upgradeLogPath(data), privileges: PRIVILEGES.roost });
}

/** Starts the node with the new binary. On failure it restores the previous one, and the error says so. */
export async function startOrRollBack(
  { from, to }: { from: string; to: string },
  job: UpgradeJob,
  start: () => Promise<void>,
): Promise<void> {
  const { node, program, config } = job;
  try {
    await start();
  } catch (thrown) {
    const { message, hint } = asRoostError(thrown);
    const failed = `${node} did not become ready after the upgrade to roost ${to}: ${message}`;
    await killAgent(config);
    await replaceBinary(previousBinaryPath(config.data), program)
      .then(() => restartAgent(program, config))
      .then(() => waitForUpgradedAgent(job))
      .catch((again: unknown) => {
        throw unavailable(
          "upgrade-rollback-failed",
          `${failed}; the previous version did not start either`,
          `${asRoostError(again).message}; see the log: ${logLocation(config)}`,
        );
      });
    const listed =
      program === PACKAGE_PATH
        ? [`dpkg on ${node} may still show the new version as installed until you install the previous package or a newer one`]
        : [];
    throw unavailable(
      "upgrade-rolled-back",
      `${failed}; rolled back to the previous version (${from})`,
      [hint ?? [], listed].flat().join("; ") || undefined,
    );
  }
}

async function prepare(file: string, data: string): Promise<PreparedUpgrade> {
  const agent = await findRunningAgent(data);
  const known = await readIdentity(data);
  if (agent === null || known === null)
    throw precondition("agent-not-running", `no agent is running for ${data}`, "start the agent first with `roost up`");
  if (await isUpgradeRunning(data)) throw precondition("upgrade-in-progress", "this node is already being upgraded");
  const program = await findInstalledProgram(data, agent);
  const present = await readProgramVersion(executablePath(agent)).catch(() => {
    throw new RoostError({ kind: "unsupported", what: "upgrading an agent that runs from source" });
  });
  await mkdir(upgradeDir(data), { recursive: true, mode: 0o700 });
  const next = await openProgramFile(file, upgradeDir(data));
  try {
    const isSame = (await sha256File(next.program)) === (await sha256File(executablePath(agent)));
    const action = next.level > present.level ? "stage" : next.level < present.level ? "undo" : isSame ? "none" : "restart";
    if (program === PACKAGE_PATH && next.package === null && file !== program && action !== "undo")
      throw precondition(
        "installed-as-package",
        `roost is installed from a Debian package on this host, but ${file} is a standalone binary`,
        "upgrade with the package instead: roost_VERSION_ARCHITECTURE.deb",
      );
    if (action === "undo") await requireUndoable(next, getAgentConfig(agent));
    if (!isSame) for (const directory of [upgradeDir(data), dirname(program)]) await requireFreeSpace(directory, next);
    const node = known.identity.name;
    return {
      upgrade: { node, from: present.text, to: next.text },
      action,
      next,
      agent,
      job: { node, program, config: getAgentConfig(agent), agentPid: agent.pid },
      [Symbol.asyncDispose]: () => next[Symbol.asyncDispose](),
    };
  } catch (thrown) {
    await next[Symbol.asyncDispose]();
    throw thrown;
  }
}

/** The path from which the host starts its agent. */
async function findInstalledProgram(data: string, agent: RunningAgent): Promise<string> {
  const running = (await readlink(executablePath(agent))).replace(/ \(deleted\)$/, "");
  return running === pinnedBinaryPath(data) ? ((await readWatcher(data))?.program ?? running) : running;
}

async function requireFreeSpace(directory: string, next: ProgramFile): Promise<void> {
  const neededBytes = BINARY_COPIES * (await stat(next.program)).size;
  const { bavail, bsize } = await statfs(directory);
  if (bavail * bsize >= neededBytes) return;
  const reason = `${directory} has ${formatBytes(bavail * bsize)} free, but an upgrade and its rollback need ${formatBytes(neededBytes)}`;
  throw precondition("upgrade-blocked", reason, "free up space there, and try again");
}

/** The command has waited for all other costs to pass, unless they were accepted. */
async function requireQuorumWithout({ node, config }: UpgradeJob): Promise<void> {
  using client = createClient({ endpoints: [socketPath(config.data)] });
  const { node: own } = await client
    .call("NodeService", "GetNode", { node }, { timeoutMs: CALL_TIMEOUT_MS })
    .catch(ignore("not-found", { node: null }));
  if (own === null) throw unavailable("state-not-loaded", "the agent has not loaded its node's state yet", "try again in a moment");
  const cost = own.restartCosts.filter(isObstacle).find(({ cause }) => cause === "quorum");
  if (cost !== undefined)
    throw precondition("upgrade-blocked", describeCost(cost), "nothing was changed; bring the unreachable nodes back online first");
}
