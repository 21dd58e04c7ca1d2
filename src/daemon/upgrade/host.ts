/** The steps that all upgrades take on a host: replacing the binary, and stopping and starting the agent. */
import { type NodeConfig, resolveConfig, socketPath } from "../../model/node/config.ts";
import { ignore, isExpected } from "../../base/failures.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import { sendSignal } from "../../base/process/pid.ts";
import { createClient } from "../../base/rpc/client.ts";
import { copyProgramDurably } from "../../base/files/atomic-write.ts";
import type { StopAgentRequest } from "../../gen/roost/v1/node.ts";
import { isResponsive } from "../../model/node/node.ts";
import { logLocation, waitUntil } from "../startup/detached.ts";
import { type RunningAgent, findRunningAgent } from "../startup/pid-file.ts";
import { INSTALL_PATHS, PACKAGE_PATH } from "../systemd/install.ts";
import { isService, stopUnit } from "../systemd/systemd.ts";
import { AGENT_UNIT } from "../systemd/units.ts";
import { type ProgramFile, sha256File } from "./program-file.ts";

export const CALL_TIMEOUT_MS = 5_000;
const APT_TIMEOUT_MS = 10 * 60_000;
/** The agent gives itself 15 s to stop. */
const STOP_TIMEOUT_MS = 30_000;
/** Shorter than the time that HA VMs wait for the next agent. */
const READY_TIMEOUT_MS = 90_000;

/** The agent keeps running meanwhile, so an `apt-get` that hangs delays only the upgrade. */
export async function installRelease(next: ProgramFile, program: string): Promise<void> {
  if (program !== PACKAGE_PATH || next.package === null) return await replaceBinary(next.program, program);
  const options = ["--yes", "--reinstall", "--allow-downgrades", "--no-remove", "-o", "DPkg::Lock::Timeout=120"];
  const words = ["install", ...options, "-o", "Dpkg::Options::=--force-confold", next.package];
  await runProgram("apt-get", words, {
    privileges: PRIVILEGES.release,
    what: "installing the package",
    env: { DEBIAN_FRONTEND: "noninteractive" },
    timeoutMs: APT_TIMEOUT_MS,
    maxBytes: 2 ** 24,
  });
}

/** Does nothing if the same binary is in place. So whatever has kept a release from being installed does not keep the previous one from starting. */
export async function replaceBinary(from: string, program: string): Promise<void> {
  if ((await sha256File(program).catch(ignore("ENOENT"))) === (await sha256File(from))) return;
  await copyProgramDurably(from, program);
  // The new version may have a different unit file.
  if (INSTALL_PATHS.includes(program))
    await runProgram(program, ["install"], { privileges: PRIVILEGES.release, timeoutMs: STOP_TIMEOUT_MS });
}

/** An agent of an older version does not know the newest options. */
export function getAgentConfig({ options }: RunningAgent): NodeConfig {
  return { ...resolveConfig({ env: {}, flags: {} }).values, ...options };
}

/** If it throws, the agent keeps running. */
export async function requestStop(data: string, request: StopAgentRequest): Promise<void> {
  using client = createClient({ endpoints: [socketPath(data)] });
  try {
    await client.call("NodeService", "StopAgent", request, { timeoutMs: 3 * CALL_TIMEOUT_MS });
  } catch (thrown) {
    // Without a response the agent may be stopping, and if the upgrade ended here, nothing would start it again.
    if (!isExpected(thrown, ["timeout", "unreachable"]) || !(await exitsInTime(data))) throw thrown;
  }
}

function exitsInTime(data: string): Promise<boolean> {
  return waitForAgentExit({ data }).then(() => true, ignore("timeout", false));
}

/** Stops an agent that may be unresponsive. */
export async function killAgent(config: NodeConfig): Promise<void> {
  if (isService(config)) await stopUnit(AGENT_UNIT, STOP_TIMEOUT_MS);
  const agent = await findRunningAgent(config.data);
  if (agent === null) return;
  sendSignal(agent.pid, "SIGTERM");
  if (await exitsInTime(config.data)) return;
  sendSignal(agent.pid, "SIGKILL");
  await waitForAgentExit(config);
}

export async function waitForAgentExit({ data }: Pick<NodeConfig, "data">): Promise<void> {
  await waitUntil(
    "stopping the agent",
    { timeoutMs: STOP_TIMEOUT_MS },
    logLocation({ data }),
    async () => (await findRunningAgent(data)) === null,
  );
}

/** Resolves when the cluster has heard from the new agent. */
export async function waitForUpgradedAgent({ node, config }: { node: string; config: NodeConfig }): Promise<void> {
  using client = createClient({ endpoints: [socketPath(config.data)] });
  await waitUntil(`waiting for ${node} to become ready`, { timeoutMs: READY_TIMEOUT_MS }, logLocation(config), async () => {
    // Its hello ends the park. An older state of this node may be from before the park.
    const answer = await client.call("NodeService", "GetNode", { node }, { timeoutMs: CALL_TIMEOUT_MS }).catch(ignore("RoostError", null));
    return answer?.node !== undefined && answer.node !== null && isResponsive(answer.node) && answer.node.parkedUntilMs === 0;
  });
}
