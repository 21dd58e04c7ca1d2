/**
 * The staged release's process on a host. It waits until the switch is due, starts the new agent when the old one has exited, and brings the old one
 * back if the node does not switch.
 *
 * It needs nothing from the old agent that a release lacks. The plan arrives as an upload, and its answers are the node's last upgrade.
 */
import { readdir, readFile, rm, stat } from "node:fs/promises";
import { join } from "node:path";
import { sleep } from "../../../base/async/timeout.ts";
import { asRoostError, nullIfMissing, type RoostError, unavailable } from "../../../base/errors.ts";
import { ignore, ignoring } from "../../../base/failures.ts";
import { newId } from "../../../base/ids.ts";
import { identifyProcess, isAlive } from "../../../base/process/pid.ts";
import { selfCommand } from "../../../base/process/self.ts";
import { createClient } from "../../../base/rpc/client.ts";
import { parseJsonAs } from "../../../base/text/json.ts";
import type { UpgradeState } from "../../../api/subsystems.ts";
import { readIdentity } from "../../../cluster/joining/identity.ts";
import { type NodeConfig, socketPath } from "../../../model/node/config.ts";
import { SWITCH_HINT } from "../../../model/upgrade/release.ts";
import {
  PLAN_VALID_MS,
  planSwitch,
  SUPERVISE_MS,
  SWITCH_PARK_MS,
  type SwitchPlan,
  switchPlanSchema,
} from "../../../model/upgrade/switch.ts";
import { logLocation, restartAgent } from "../../startup/detached.ts";
import { findRunningAgent, type RunningAgent } from "../../startup/pid-file.ts";
import { PACKAGE_PATH } from "../../systemd/install.ts";
import { CALL_TIMEOUT_MS, getAgentConfig, killAgent, replaceBinary, requestStop, waitForUpgradedAgent } from "../host.ts";
import { executablePath, pinnedBinaryPath, UPLOAD_PATTERN, upgradeDir } from "../paths.ts";
import { readProgramVersion, sha256File } from "../program-file.ts";
import { beginUpgrade, isUpgradeRunning, lastUpgrade, recordFailure, recordOutcome, recordUpgrade } from "../progress.ts";
import { hasSwitchedData } from "./data.ts";
import { findSwitchedVoter } from "./peers.ts";
import { findOpenSwitch, giveOrder, readReasonForGivingUp, readWatcher, recordWatcher, type SwitchOrder, takeOrder } from "./records.ts";

const POLL_MS = 250;
const EXIT_POLL_MS = 50;
/** How often it asks whether the cluster has switched without this node. */
const PEERS_POLL_MS = 2_000;
const CATCH_UP_RETRY_MS = 20_000;
/** The next start of the agent starts another watcher. */
const NO_AGENT_MS = 30_000;
/** After a failed switch, it keeps looking this long whether the others have switched all the same. */
const AFTERMATH_MS = 180_000;
/** An agent that has just returned to the old level needs a moment to find its leader. */
const ELECTION_MS = 10_000;
const MAX_PLAN_BYTES = 2 ** 20;

export async function watchStagedRelease(data: string): Promise<void> {
  const [program] = selfCommand();
  await recordWatcher(data, { ...identifyProcess(process.pid), program });
  // The upgrade that has staged the release writes its own result.
  while (await isUpgradeRunning(data)) await sleep(POLL_MS);
  const from = await readProgramVersion(pinnedBinaryPath(data));
  const to = await readProgramVersion(program);
  const release = beginUpgrade({ from: from.text, to: to.text, sha256: await sha256File(program) });
  await new Watcher(data, program, release).run();
}

class Watcher {
  readonly #data: string;
  readonly #program: string;
  readonly #release: UpgradeState;
  /** The installed file of the release. Null once the previous binary is back in its place. */
  #inode: number | null = null;
  #hasAnnounced = false;
  #hasSeenNodes = false;
  #askedMs = -Infinity;
  #leaderSeenMs = performance.now();
  #endMs = Infinity;

  constructor(data: string, program: string, release: UpgradeState) {
    this.#data = data;
    this.#program = program;
    this.#release = release;
  }

  async run(): Promise<void> {
    this.#inode = (await stat(this.#program)).ino;
    // A plan from before this process is outdated.
    await takePlan(this.#data);
    for (let agentSeenMs = performance.now(); await this.#isWanted(); await sleep(POLL_MS)) {
      const agent = await findRunningAgent(this.#data);
      if (agent === null && performance.now() - agentSeenMs > NO_AGENT_MS) return;
      if (agent === null || (await isUpgradeRunning(this.#data))) continue;
      const order = await this.#findOrder();
      if (order !== null) await this.#switch(agent, order);
      else if (!this.#hasAnnounced) await this.#announce("");
      agentSeenMs = performance.now();
    }
  }

  async #isWanted(): Promise<boolean> {
    const data = this.#data;
    if (performance.now() > this.#endMs || (await readWatcher(data))?.pid !== process.pid || (await hasSwitchedData(data))) return false;
    if (this.#inode === null || (await nullIfMissing(stat(this.#program)))?.ino === this.#inode) return true;
    if ((await lastUpgrade(data))?.phase === "staged")
      await recordFailure(data, this.#release, unavailable("upgrade-failed", "the staged release was replaced before the switch"));
    return false;
  }

  /** @param reason why the last switch has failed */
  async #announce(reason: string): Promise<void> {
    this.#hasAnnounced = true;
    await recordUpgrade(this.#data, { ...this.#release, phase: "staged", reason, hint: SWITCH_HINT });
  }

  async #findOrder(): Promise<SwitchOrder | null> {
    const plan = this.#inode === null ? null : await takePlan(this.#data);
    if (plan !== null) return { kind: "switch", plan };
    if (performance.now() - this.#askedMs < PEERS_POLL_MS) return null;
    this.#askedMs = performance.now();
    // The agent may be starting or stopping.
    return await this.#inspectCluster().catch(ignore("RoostError", null));
  }

  /** The only node needs no command to switch, and neither does one that the cluster has left behind. */
  async #inspectCluster(): Promise<SwitchOrder | null> {
    using client = createClient({ endpoints: [socketPath(this.#data)] });
    const limits = { timeoutMs: CALL_TIMEOUT_MS };
    const stale = { consistency: "CONSISTENCY_STALE" } as const;
    const { hasQuorum, generation } = await client.call("ClusterService", "GetCluster", stale, limits);
    if (hasQuorum) this.#leaderSeenMs = performance.now();
    if (hasQuorum && this.#hasSeenNodes) return null;
    const { nodes } = await client.call("NodeService", "ListNodes", stale, limits);
    const members = nodes.filter(({ state }) => state !== "removed");
    if (hasQuorum) {
      this.#hasSeenNodes = true;
      return members.length === 1 ? { kind: "switch", plan: planSwitch(newId(), members) } : null;
    }
    const { nodeId, tls } = (await readIdentity(this.#data))!.identity;
    const isLeaderless = performance.now() - this.#leaderSeenMs > ELECTION_MS;
    const log = isLeaderless ? await client.call("ClusterService", "InspectRaftLog", {}, limits).catch(ignore("RoostError")) : undefined;
    const switchId = log === undefined ? null : await findOpenSwitch(this.#data, nodeId, log);
    const others = members.filter(({ id }) => id !== nodeId);
    return (await findSwitchedVoter(others, tls, { generation, switchId })) === null ? null : { kind: "catch-up" };
  }

  async #switch(agent: RunningAgent, order: SwitchOrder): Promise<void> {
    const data = this.#data;
    const config = getAgentConfig(agent);
    const running = { ...this.#release, beganMs: Date.now() };
    await recordUpgrade(data, running);
    const refusal = await this.#waitForExit(agent, order).then(() => null, asRoostError);
    if (refusal !== null) return await this.#announce(refusal.message);
    const failure = await this.#startNewAgent(config, order).then(() => null, asRoostError);
    // Only once that agent is gone is it certain that it will not switch.
    if (!(await hasSwitchedData(data))) await killAgent(config);
    if (!(await hasSwitchedData(data))) return await this.#fallBack(config, order, failure);
    await recordOutcome(data, running, async () => {
      if ((await findRunningAgent(data)) === null) await restartAgent(this.#program, config);
      await waitForUpgradedAgent({ node: (await readIdentity(data))!.identity.name, config });
    });
  }

  /** With several nodes, the command that has sent the plan stops the agents itself, so that they park together. */
  async #waitForExit(agent: RunningAgent, order: SwitchOrder): Promise<void> {
    if (order.kind === "catch-up") await requestStop(this.#data, { withoutParking: true });
    else if (order.plan.nodes.length === 1) await requestStop(this.#data, { parkMs: SWITCH_PARK_MS });
    for (const endMs = performance.now() + PLAN_VALID_MS; isAlive(agent); await sleep(EXIT_POLL_MS))
      if (performance.now() > endMs && (await findRunningAgent(this.#data))?.phase !== "ending")
        throw unavailable("upgrade-failed", "the agent was not stopped for the switch");
  }

  async #startNewAgent(config: NodeConfig, order: SwitchOrder): Promise<void> {
    if (this.#inode === null) await replaceBinary(executablePath(process), this.#program);
    await giveOrder(this.#data, order, identifyProcess(process.pid));
    await restartAgent(this.#program, config, SUPERVISE_MS);
  }

  /**
   * A package stays staged, and so does a release that the cluster is running. But not if its agent has crashed, because then it may also be unable
   * to run the pinned binary.
   */
  async #fallBack(config: NodeConfig, order: SwitchOrder, failure: RoostError | null): Promise<void> {
    const data = this.#data;
    await takeOrder(data);
    const gaveUp = await readReasonForGivingUp(data);
    const reason = gaveUp ?? failure?.message ?? "the new agent exited";
    if (gaveUp !== null && (order.kind === "catch-up" || this.#program === PACKAGE_PATH)) {
      this.#inode = (await stat(this.#program)).ino;
      this.#endMs = Infinity;
    } else {
      await replaceBinary(pinnedBinaryPath(data), this.#program);
      this.#inode = null;
      this.#endMs = order.kind === "switch" ? performance.now() + AFTERMATH_MS : 0;
    }
    if (order.kind === "catch-up") this.#askedMs = performance.now() + CATCH_UP_RETRY_MS;
    const problem = await restartAgent(this.#program, config).then(() => null, asRoostError);
    this.#leaderSeenMs = performance.now();
    this.#hasAnnounced = true;
    if (problem === null && this.#inode !== null) return await this.#announce(reason);
    const hint = `see the log: ${logLocation(config)}`;
    await recordFailure(
      data,
      this.#release,
      problem === null
        ? unavailable("upgrade-rolled-back", reason, hint)
        : unavailable("upgrade-rollback-failed", `${reason}; the previous version did not start either: ${problem.message}`, hint),
    );
  }
}

/** Returns an uploaded plan, and deletes its file. */
async function takePlan(data: string): Promise<SwitchPlan | null> {
  for (const name of await readdir(upgradeDir(data))) {
    const path = join(upgradeDir(data), name);
    if (!UPLOAD_PATTERN.test(name) || ((await nullIfMissing(stat(path)))?.size ?? Infinity) > MAX_PLAN_BYTES) continue;
    const json = (await nullIfMissing(readFile(path, "utf8"))) ?? "";
    const plan = ignoring("damaged", () => parseJsonAs(switchPlanSchema, json, path));
    if (plan === undefined) continue;
    await rm(path, { force: true });
    return plan;
  }
  return null;
}
