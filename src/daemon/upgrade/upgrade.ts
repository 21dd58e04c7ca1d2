/** Gives this host's node another version of roost (HOST-9). VMs keep running. If the new version does not get ready, the earlier one is restored. */
import { chmod, copyFile, mkdir, readlink, rename } from "node:fs/promises";
import { dirname, join } from "node:path";
import type { UpgradeState } from "../../api/context.ts";
import { type NodeConfig, resolveConfig, socketPath } from "../../base/config.ts";
import { asRoostError, precondition, RoostError, unavailable } from "../../base/errors.ts";
import { allPages } from "../../base/pages.ts";
import { startDetached } from "../../base/process/detached.ts";
import { ownProgram } from "../../base/process/own-program.ts";
import { runProgram } from "../../base/process/run.ts";
import { createClient, type RpcClient } from "../../base/rpc/rpc-client.ts";
import { isAnswering, whyNeeded } from "../../model/node.ts";
import { whyUnfit } from "../../state/levels.ts";
import { logOf, startAgain } from "../detached.ts";
import { type RunningAgent, runningAgent } from "../running.ts";
import { INSTALLED_AT, PACKAGED_AT } from "../service/install.ts";
import { isService, stopUnit } from "../service/systemd.ts";
import { AGENT_UNIT } from "../service/units.ts";
import { isUnderWay, noteUpgrade, type UpgradeJob } from "./note.ts";
import { openProgramFile, type ProgramFile, sha256Of, versionOf } from "./program-file.ts";

export interface Upgrade {
  node: string;
  /** For people: `0.1.0 (abcdef0)`. */
  from: string;
  to: string;
  /** The node runs this very program already. */
  isSame: boolean;
}

const CALL_MS = 5_000;
const APT_MS = 10 * 60_000;
/** The agent gives itself 15 s to stop. */
const STOP_MS = 30_000;
/** Less than the time for which VMs under HA wait for the next agent. */
const READY_MS = 90_000;
const LOOK_MS = 200;

/** For what an upgrade needs on the disk. The program of before stays here, as `before`. */
export function upgradeFolder(data: string): string {
  return join(data, "upgrade");
}

/**
 * Finds out what an upgrade to this file would do, and changes nothing.
 * @throws RoostError if the file does not fit this host or the cluster, or if the agent is needed now
 */
export async function planUpgrade(file: string, data: string): Promise<Upgrade> {
  await using prepared = await prepare(file, data);
  return prepared.upgrade;
}

/**
 * Runs in a process of its own, because the agent ends meanwhile.
 * @throws RoostError `unavailable` with the reason, if the earlier program had to be restored
 */
export async function upgradeHere(file: string, data: string): Promise<Upgrade> {
  await using prepared = await prepare(file, data);
  const { upgrade } = prepared;
  if (upgrade.isSame) return upgrade;
  const { from, to } = upgrade;
  const running: UpgradeState = {
    phase: "running",
    from,
    to,
    reason: "",
    hint: "",
    sha256: await sha256Of(file),
    beganMs: Date.now(),
    endedMs: 0,
  };
  const job: UpgradeJob = {
    node: upgrade.node,
    program: prepared.program,
    config: optionsOf(prepared.agent),
    agentPid: prepared.agent.pid,
  };
  await noteUpgrade(data, running, { job });
  try {
    await copyFile(exeOf(prepared.agent), earlierProgram(data));
    startSuccessor(data);
    await carryOut(prepared, job);
  } catch (thrown) {
    const { message: reason, hint = "" } = asRoostError(thrown);
    await noteUpgrade(data, { ...running, phase: "failed", reason, hint, endedMs: Date.now() });
    throw thrown;
  }
  await noteUpgrade(data, { ...running, phase: "done", endedMs: Date.now() });
  return upgrade;
}

function earlierProgram(data: string): string {
  return join(upgradeFolder(data), "before");
}

/** If this process is killed while no agent runs, nobody else would start one. So another process waits for that (successor.ts). */
function startSuccessor(data: string): void {
  const words = ["upgrade-successor", String(process.pid), "--data", data];
  startDetached([...ownProgram(), ...words], { logPath: join(upgradeFolder(data), "log"), env: process.env });
}

async function carryOut({ upgrade, next, program }: Prepared, job: UpgradeJob): Promise<void> {
  await askToStop(job.config);
  await orGoBack(upgrade, job, async () => {
    await ended(job.config);
    await place(next, program);
    await startAgain(program, job.config);
    await untilReady(job);
  });
}

/** Starts the node with its new program. If that fails, it gets the earlier one again, and the error says so. */
export async function orGoBack({ from, to }: Pick<Upgrade, "from" | "to">, job: UpgradeJob, start: () => Promise<void>): Promise<void> {
  const { node, program, config } = job;
  try {
    await start();
  } catch (thrown) {
    const { message, hint } = asRoostError(thrown);
    const failed = `${node} did not get ready with roost ${to}: ${message}`;
    await end(config);
    await replace(earlierProgram(config.data), program);
    await startAgain(program, config)
      .then(() => untilReady(job))
      .catch((again: unknown) => {
        throw unavailable(
          `${failed}; and the earlier program, which is back in its place, does not either`,
          `${asRoostError(again).message}; its log: ${logOf(config)}`,
        );
      });
    const listed =
      program === PACKAGED_AT ? [`dpkg on ${node} may list the new version until you install the earlier package or a later one`] : [];
    throw unavailable(`${failed}; the earlier program (${from}) runs again`, [hint ?? [], listed].flat().join("; ") || undefined);
  }
}

interface Prepared extends AsyncDisposable {
  upgrade: Upgrade;
  next: ProgramFile;
  agent: RunningAgent;
  /** Path of the program that the node runs. */
  program: string;
}

async function prepare(file: string, data: string): Promise<Prepared> {
  const agent = await runningAgent(data);
  if (agent === null) throw precondition(`no agent runs on ${data}`, "an upgrade needs the cluster: start the agent first");
  if (await isUnderWay(data)) throw precondition("this node is being upgraded already");
  const program = (await readlink(exeOf(agent))).replace(/ \(deleted\)$/, "");
  const present = await versionOf(exeOf(agent)).catch(() => {
    throw new RoostError({ kind: "unsupported", what: "an upgrade of an agent that runs from its sources" });
  });
  await mkdir(upgradeFolder(data), { recursive: true, mode: 0o700 });
  const next = await openProgramFile(file, upgradeFolder(data));
  const client = createClient({ endpoints: [socketPath(data)] });
  try {
    if (program === PACKAGED_AT && next.package === null)
      throw precondition(
        `this host has the Debian package of roost, and ${file} is the bare program`,
        "upgrade with the package: roost_VERSION_ARCHITECTURE.deb",
      );
    const isSame = (await sha256Of(next.program)) === (await sha256Of(exeOf(agent)));
    const node = await whyNot(client, next, isSame);
    return {
      upgrade: { node, from: present.text, to: next.text, isSame },
      next,
      agent,
      program,
      [Symbol.asyncDispose]: () => next[Symbol.asyncDispose](),
    };
  } catch (thrown) {
    await next[Symbol.asyncDispose]();
    throw thrown;
  } finally {
    client.close();
  }
}

/** Returns the node's name. @throws RoostError `precondition` if the cluster does not allow the upgrade now */
async function whyNot(client: RpcClient, next: ProgramFile, isSame: boolean): Promise<string> {
  const limits = { timeoutMs: CALL_MS };
  const { level } = await client.call("ClusterService", "GetCluster", {}, limits);
  let ownId = "";
  const nodes = await allPages(
    (pageToken) => client.call("NodeService", "ListNodes", { pageToken }, limits),
    (page) => {
      ownId = page.read?.nodeId ?? "";
      return page.nodes;
    },
  );
  const own = nodes.find(({ id }) => id === ownId);
  if (own === undefined) throw unavailable("the agent does not know its own node yet", "try again");
  if (isSame) return own.name;
  const unfit = whyUnfit(next.level, level);
  if (unfit !== null) throw precondition(`roost ${next.text} does not fit: ${unfit.reason}`, unfit.hint);
  const needed = whyNeeded(nodes, own.id);
  if (needed !== null) throw precondition(needed, "nothing was changed; bring the missing nodes back first");
  return own.name;
}

/** The program of a running process can be read here even if its file was replaced. */
export function exeOf({ pid }: Pick<RunningAgent, "pid">): string {
  return `/proc/${pid}/exe`;
}

/** An agent of an older version does not know the newest options. */
function optionsOf({ options }: RunningAgent): NodeConfig {
  return { ...resolveConfig({ env: {}, flags: {} }).values, ...options };
}

/** Parks the node's VMs. If the cluster cannot record this, the agent goes on. */
async function askToStop({ data }: NodeConfig): Promise<void> {
  const client = createClient({ endpoints: [socketPath(data)] });
  await client.call("NodeService", "StopAgent", {}, { timeoutMs: 3 * CALL_MS }).finally(() => client.close());
}

/** Ends an agent that may not answer. */
async function end(config: NodeConfig): Promise<void> {
  if (isService(config)) await stopUnit(AGENT_UNIT, STOP_MS);
  const agent = await runningAgent(config.data);
  if (agent === null) return;
  process.kill(agent.pid, "SIGTERM");
  await ended(config).catch(() => process.kill(agent.pid, "SIGKILL"));
}

export async function ended({ data }: Pick<NodeConfig, "data">): Promise<void> {
  await until("stopping the agent", STOP_MS, async () => (await runningAgent(data)) === null);
}

async function place(next: ProgramFile, program: string): Promise<void> {
  if (program !== PACKAGED_AT || next.package === null) return await replace(next.program, program);
  const options = ["--yes", "--reinstall", "--allow-downgrades", "--no-remove", "-o", "DPkg::Lock::Timeout=120"];
  const words = ["install", ...options, "-o", "Dpkg::Options::=--force-confold", next.package];
  const env = { PATH: process.env["PATH"], DEBIAN_FRONTEND: "noninteractive", LC_ALL: "C.UTF-8" };
  await runProgram("apt-get", words, { what: "installing the package", env, timeoutMs: APT_MS, maxBytes: 2 ** 24 });
}

/** Other processes can go on with the earlier program, whose file has no name any more. */
async function replace(from: string, program: string): Promise<void> {
  await mkdir(dirname(program), { recursive: true });
  await copyFile(from, `${program}.new`);
  await chmod(`${program}.new`, 0o755);
  await rename(`${program}.new`, program);
  // The unit may be another one with this version.
  if (program === INSTALLED_AT) await runProgram(program, ["install"], { timeoutMs: STOP_MS });
}

/** Resolves when the cluster has heard of the new agent. */
export async function untilReady({ node, config }: UpgradeJob): Promise<void> {
  const client = createClient({ endpoints: [socketPath(config.data)] });
  try {
    await until(`${node} becoming ready`, READY_MS, async () => {
      // Its hello ends the park. An older state of this node may be from before the park.
      const answer = await client.call("NodeService", "GetNode", { node }, { timeoutMs: CALL_MS }).catch(() => null);
      return answer?.node !== undefined && answer.node !== null && isAnswering(answer.node) && answer.node.parkedUntilMs === 0;
    });
  } finally {
    client.close();
  }
}

async function until(what: string, limitMs: number, holds: () => Promise<boolean>): Promise<void> {
  const endMs = Date.now() + limitMs;
  while (!(await holds())) {
    if (Date.now() > endMs) throw new RoostError({ kind: "timeout", what, afterMs: limitMs });
    await new Promise((resolve) => setTimeout(resolve, LOOK_MS));
  }
}
