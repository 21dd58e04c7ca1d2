/** Runs the agent as a system service or an unsupervised process that outlives the command that started it. */
import { mkdir, readFile, stat } from "node:fs/promises";
import { join } from "node:path";
import { sleep } from "../../base/async/timeout.ts";
import { toFlags, type SavedOptions, type NodeConfig, socketPath } from "../../model/node/config.ts";
import { asRoostError, RoostError, unavailable } from "../../base/errors.ts";
import { ignore, isExpected } from "../../base/failures.ts";
import { startDetached } from "../../base/process/detached.ts";
import { daemonEnvironment } from "../../base/process/environment.ts";
import { identifyProcess, isAlive, isBusy } from "../../base/process/pid.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { createClient } from "../../base/rpc/client.ts";
import { saveOptions, loadSavedOptions } from "./options.ts";
import { findRunningAgent } from "./pid-file.ts";
import { prepareAgentCommand } from "./npm-package.ts";
import { agentLogPath } from "../systemd/logs.ts";
import { isService, mainPid, systemctl, unitOutput } from "../systemd/systemd.ts";
import { AGENT_UNIT } from "../systemd/units.ts";

/** How long an agent may be idle, and how long it may be busy: spinning, starved of CPU, or waiting for a disk. */
type Limit = { timeoutMs: number; busyMs?: number; totalMs?: number };

/** Until it responds. One that exits is noticed at once, so this only has to allow for the programs that it waits for. */
const START_LIMIT: Limit = { timeoutMs: 180_000 };
/** The same in an upgrade. The new version and then the previous one must both have their turn while the HA VMs are parked. */
const RESTART_LIMIT: Limit = { timeoutMs: 30_000, busyMs: 90_000 };
/** How long it may then be idle until its node is ready. */
const READY_TIMEOUT_MS = 60_000;
const MAX_BUSY_MS = 15 * 60_000;
const CALL_TIMEOUT_MS = 2_000;

/** Saves the options, starts the agent and waits until it is ready. Throws `timeout`, or `unavailable` with its last message. */
export async function startAgent(config: NodeConfig, kept: SavedOptions, configFile: string | null): Promise<void> {
  if (!isService(config)) {
    await detach(await prepareAgentCommand(config), config, configFile, START_LIMIT);
    return await saveOptions(config.data, kept);
  }
  // The service gets no flags. If it does not start with the new options, the earlier ones are restored.
  const before = await loadSavedOptions(config.data);
  await saveOptions(config.data, kept);
  try {
    await startService(config, START_LIMIT);
  } catch (thrown) {
    // After a timeout it is still starting, and may not have read them yet.
    if (asRoostError(thrown).fault.kind !== "timeout") await saveOptions(config.data, before);
    throw thrown;
  }
}

/** Starts `program` as the agent with the previous options, and waits until it is ready. A system service already has the path. */
export async function restartAgent(program: string, config: NodeConfig, totalMs?: number): Promise<void> {
  const limit = totalMs === undefined ? RESTART_LIMIT : { timeoutMs: totalMs, busyMs: totalMs, totalMs };
  await (isService(config) ? startService(config, limit) : detach([program], config, null, limit)).catch(async (thrown: unknown) => {
    // Something else may have started one at the same moment.
    const other = isExpected(thrown, "agent-exited") && !isService(config) ? await findRunningAgent(config.data) : null;
    if (other === null) throw thrown;
    await waitUntil("starting the agent", { ...limit, pid: other.pid }, logLocation(config), async () => {
      if (isAlive(other)) return await isServing(config);
      throw thrown;
    });
  });
}

async function startService(config: NodeConfig, limit: Limit): Promise<void> {
  const startedMs = Date.now();
  const failure = async (ended: string): Promise<RoostError> =>
    exitError(ended, await unitOutput(AGENT_UNIT, startedMs), logLocation(config));
  await systemctl("start", AGENT_UNIT).catch(async (thrown: unknown) => {
    throw await failure(`failed to start (${asRoostError(thrown).message})`);
  });
  // systemd restarts a failed agent immediately, so the pid reveals more than the unit's state.
  const agent = identifyProcess(await mainPid(AGENT_UNIT));
  await waitUntil("starting the agent", { ...limit, pid: agent.pid }, logLocation(config), async () => {
    if (await isServing(config)) return true;
    if (isAlive(agent)) return false;
    throw await failure("exited");
  });
}

/** A failed command prints its error last; a crashed one prints none. @param lastMessage the agent's output */
function exitError(ended: string, lastMessage: string, log: string): RoostError {
  const [, why = ""] = /^error: (.*)$/m.exec(lastMessage) ?? [];
  const [, hint = ""] = /^hint: (.*)$/m.exec(lastMessage) ?? [];
  const reason = `the agent ${ended}${why === "" ? "" : `: ${why}`}`;
  return unavailable("agent-exited", reason, `${hint === "" ? "" : `${hint}; `}see the log: ${log}`);
}

async function detach(program: readonly [string, ...string[]], config: NodeConfig, configFile: string | null, limit: Limit): Promise<void> {
  await mkdir(join(config.data, "log"), { recursive: true, mode: 0o700 });
  const logPath = logLocation(config);
  const logged = (await stat(logPath).catch(ignore("ENOENT")))?.size ?? 0;
  const words = ["daemon", ...toFlags(config), ...(configFile === null ? [] : ["--config", configFile])];
  const agent = startDetached([...program, ...words], { privileges: PRIVILEGES.roost, logPath, env: daemonEnvironment(process.env) });
  await waitUntil("starting the agent", { ...limit, pid: agent.pid }, logPath, async () => {
    const ended = agent.exitReason();
    if (ended === null) return await isServing(config);
    throw exitError(ended, (await readFile(logPath)).subarray(logged).toString("utf8"), logPath);
  });
}

/** Whether an agent answers on the data directory's socket. */
export async function isServing(config: Pick<NodeConfig, "data">): Promise<boolean> {
  using client = createClient({ endpoints: [socketPath(config.data)] });
  // This call needs no cluster. A node that is joining has no state yet.
  const query = client.call("NodeService", "ListNodes", { consistency: "CONSISTENCY_STALE" }, { timeoutMs: CALL_TIMEOUT_MS });
  // A node that has just switched to a new level needs the others, and can only say so.
  return await query.then(() => true, ignore("upgrade-awaiting-quorum", true)).catch(ignore("RoostError", false));
}

/** Resolves once the cluster has registered the node: to null if it may run VMs, otherwise to its state and the reason. */
export async function waitForNodeReady(config: NodeConfig, nodeId: string): Promise<string | null> {
  let notReady: string | null = null;
  using client = createClient({ endpoints: [socketPath(config.data)] });
  const limit = { timeoutMs: READY_TIMEOUT_MS, pid: (await findRunningAgent(config.data))?.pid };
  await waitUntil("waiting for the node to become ready", limit, logLocation(config), async () => {
    const answer = await client
      .call("NodeService", "GetNode", { node: nodeId, consistency: "CONSISTENCY_STALE" }, { timeoutMs: CALL_TIMEOUT_MS })
      .catch(ignore("RoostError"));
    const { state = "", stateReason } = answer?.node ?? {};
    if (state === "not-ready") notReady = `not ready yet: ${stateReason}`;
    return state === "ready" || state === "not-ready";
  });
  return notReady;
}

/** Where to find its log: a file, or the command that shows it. */
export function logLocation(config: Pick<NodeConfig, "data">): string {
  return isService(config) ? `journalctl -u ${AGENT_UNIT}` : agentLogPath(config);
}

/** @param limit with the agent's `pid`, the time in which it is busy does not count, so that a slow host is not mistaken for a failed one */
export async function waitUntil(
  what: string,
  { timeoutMs, busyMs = MAX_BUSY_MS, totalMs = Infinity, pid }: Limit & { pid?: number | undefined },
  logPath: string,
  holds: () => Promise<boolean>,
): Promise<void> {
  const spentMs = { idle: 0, busy: 0 };
  for (let lastMs = performance.now(); !(await holds());) {
    // Each query takes CPU time from the agent, so they become rarer.
    await sleep(Math.min(1_000, 100 + (spentMs.idle + spentMs.busy) / 20));
    const nowMs = performance.now();
    spentMs[pid !== undefined && isBusy(pid) ? "busy" : "idle"] += nowMs - lastMs;
    lastMs = nowMs;
    if (spentMs.idle <= timeoutMs && spentMs.busy <= busyMs && spentMs.idle + spentMs.busy <= totalMs) continue;
    if (await holds()) return;
    const [afterMs, state] = spentMs.idle > timeoutMs ? [timeoutMs, "idle"] : [busyMs, "busy"];
    const cause = pid === undefined ? "" : `the agent was ${state} for that long; `;
    throw new RoostError({ kind: "timeout", what, afterMs }, `${cause}see the log: ${logPath}`);
  }
}
