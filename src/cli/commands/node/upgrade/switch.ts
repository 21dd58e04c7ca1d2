/**
 * Switches all nodes to the release that is staged on them. It sends each the plan and stops their agents. The nodes do the rest, also if this
 * command is interrupted (docs/design/upgrades.md).
 */
import { sleep } from "../../../../base/async/timeout.ts";
import { asRoostError, precondition, type RoostError, unavailable } from "../../../../base/errors.ts";
import { formatList } from "../../../../base/text/words.ts";
import { formatDuration } from "../../../../base/units.ts";
import type { Node__Output, Upgrade__Output } from "../../../../gen/roost/v1/node.ts";
import { GIVE_UP_MS, PLAN_VALID_MS, planSwitch, SWITCH_PARK_MS } from "../../../../model/upgrade/switch.ts";
import { printChanges } from "../../../io.ts";
import type { Session } from "../../../client/session.ts";
import { extendClaims } from "./extend-claims.ts";
import { waitUntilSpared } from "../restart-wait.ts";
import {
  type ClusterUpgrade,
  fetchNodes,
  fetchUpgrade,
  FREE_IN_A_SWITCH,
  isUnreachable,
  POLL_MS,
  requireCanStartVms,
  type Target,
  upload,
  type UpgradeResult,
} from "./targets.ts";

const TASK_WAIT_MS = 10_000;
const ANSWER_TIMEOUT_MS = 10_000;
const FAST_POLL_MS = 100;
/** Well within the second for which an agent stays after it has parked. */
const STOP_GAP_MS = 250;
/** A node that has returned to the old version as the others switched catches up within this time. */
const STRAGGLER_MS = GIVE_UP_MS;
const RESULT_TIMEOUT_MS = 2 * SWITCH_PARK_MS;

type Outcomes = Map<Target, Upgrade__Output | null>;

/** @param sha256 of the binary that must be staged */
export async function switchTogether(upgrade: ClusterUpgrade, sha256?: string): Promise<UpgradeResult[]> {
  const { session, targets, accepted } = upgrade;
  const { from, to } = await requireStaged(targets, sha256);
  for (const { client } of targets) await waitUntilSpared(session, accepted, client, FREE_IN_A_SWITCH);
  const repeated = await waitForTasks(session, { patienceMs: accepted.includes("backup") ? 0 : TASK_WAIT_MS, limitMs: session.waitMs });
  const nodes = await fetchParticipants(upgrade);
  await using _ = await extendClaims(upgrade);
  session.io.err(`Switching all nodes to ${to}. VMs keep running, but the cluster accepts no requests until it is done.\n`);
  const plannedMs = session.io.nowMs();
  await sendPlan(upgrade, nodes);
  // A task that has just begun may be about to pause its guest.
  await waitForTasks(session, { patienceMs: TASK_WAIT_MS / 2, limitMs: 0, repeated });
  const startedMs = session.io.nowMs();
  const refusal = await stopAgents(upgrade, nodes, plannedMs + PLAN_VALID_MS / 2);
  const outcomes = await waitForOutcomes(upgrade);
  const switched = targets.filter((target) => outcomes.get(target)?.phase === "done");
  if (switched.length === 0) throw switchFailedError(outcomes, from, refusal);
  if (switched.length === targets.length) session.io.err(`Switched in ${formatDuration(session.io.nowMs() - startedMs)}.\n`);
  else throw incompleteError(outcomes, to);
  await requireCanStartVms(
    upgrade,
    targets.filter(({ node }) => node.state !== "not-ready"),
  );
  return targets.map(({ node }) => ({ node: node.name, from, to, result: "done" }));
}

async function fetchOutcomes(targets: readonly Target[]): Promise<Outcomes> {
  return new Map(await Promise.all(targets.map(async (target) => [target, await fetchUpgrade(target, ANSWER_TIMEOUT_MS)] as const)));
}

function formatNames(targets: readonly Target[]): string {
  return formatList(targets.map(({ node }) => node.name));
}

export async function requireStaged(targets: readonly Target[], sha256?: string): Promise<Upgrade__Output> {
  const states = await fetchOutcomes(targets);
  const staged = [...states.values()].findLast((state) => state?.phase === "staged" && state.sha256 === (sha256 ?? state.sha256)) ?? null;
  const missing = targets.filter((target) => states.get(target)?.phase !== "staged" || states.get(target)?.sha256 !== staged?.sha256);
  if (staged !== null && missing.length === 0) return staged;
  throw precondition(
    "upgrade-blocked",
    staged === null ? "no node has staged the release" : `roost ${staged.to} is not staged on ${formatNames(missing)}`,
    `nothing was changed; pass the release, as in \`roost upgrade --all FILE\`${staged === null ? "" : ", or install it on those hosts first"}`,
  );
}

/**
 * A live migration runs through the agents, so it must end. Other tasks get `patienceMs`, and the next agent repeats what is left of them.
 * Returns the IDs of those.
 */
async function waitForTasks(
  { io, call }: Session,
  { patienceMs, limitMs, repeated = [] }: { patienceMs: number; limitMs: number; repeated?: readonly string[] },
): Promise<string[]> {
  const report = printChanges(io);
  for (const startedMs = io.nowMs(); ; await sleep(POLL_MS)) {
    const { tasks } = await call("TaskService", "ListTasks", { states: ["running", "rolling-back"] });
    const waitedMs = io.nowMs() - startedMs;
    const task = tasks.find(({ id, action }) => action === "migrate" || (waitedMs < patienceMs && !repeated.includes(id)));
    if (task === undefined) return tasks.map(({ id }) => id);
    const what = `task ${task.id} (${task.action} ${task.objectName})`;
    if (waitedMs > Math.max(limitMs, patienceMs) || io.signal.aborted)
      throw precondition(
        "upgrade-blocked",
        `${what} is still running`,
        "the release stays staged; run `roost upgrade --all` when the task has ended",
      );
    report(`Waiting for ${what}`);
  }
}

/** The nodes with their present roles. */
async function fetchParticipants({ session, targets }: ClusterUpgrade): Promise<Node__Output[]> {
  const nodes = await fetchNodes(session.client, session);
  const changed = nodes.filter((one) => isUnreachable(one) === targets.some(({ node }) => node.id === one.id));
  if (changed.length === 0) return nodes.filter((one) => !isUnreachable(one));
  throw precondition(
    "upgrade-blocked",
    `${formatList(changed.map(({ name }) => name))} left or returned meanwhile`,
    "run the same command again",
  );
}

async function sendPlan({ session, targets }: ClusterUpgrade, nodes: readonly Node__Output[]): Promise<void> {
  const { io } = session;
  const bytes = Buffer.from(JSON.stringify(planSwitch(io.newId(), nodes)));
  const sha256 = (await import("node:crypto")).createHash("sha256").update(bytes).digest("hex");
  await Promise.all(targets.map((target) => upload(session, target, { sha256, size: bytes.length, read: () => Promise.resolve(bytes) })));
  for (const endMs = io.nowMs() + ANSWER_TIMEOUT_MS; ; await sleep(FAST_POLL_MS)) {
    const states = await fetchOutcomes(targets);
    const silent = targets.filter((target) => states.get(target)?.phase !== "running");
    if (silent.length === 0) return;
    const hint =
      "no agent was stopped; stage the release again with `roost upgrade FILE` on those hosts, and repeat this command in a minute";
    if (io.nowMs() > endMs) throw unavailable("upgrade-failed", `the staged release is not responding on ${formatNames(silent)}`, hint);
  }
}

/**
 * A node can park only while the voters have a quorum, so they stop last. Returns the first refusal, after which the nodes give up.
 * @param untilMs later, the watchers may have stopped waiting, and nothing would start the next agent
 */
async function stopAgents(
  { session, targets }: ClusterUpgrade,
  nodes: readonly Node__Output[],
  untilMs: number,
): Promise<RoostError | null> {
  const { io } = session;
  const request = { parkMs: SWITCH_PARK_MS, withNodes: nodes.map(({ id }) => id) };
  let refusal: RoostError | null = null;
  const mayGoOn = (): boolean => {
    if (io.nowMs() > untilMs) refusal ??= unavailable("upgrade-failed", "the agents were not stopped in time");
    return refusal === null;
  };
  const stop = async (ids: readonly string[]): Promise<void> => {
    if (!mayGoOn()) return;
    const calls = targets
      .filter(({ node }) => ids.includes(node.id))
      .map(({ node, client }) =>
        client.call("NodeService", "StopAgent", request, { timeoutMs: 2 * ANSWER_TIMEOUT_MS }).catch((thrown: unknown) => {
          refusal ??= unavailable("upgrade-failed", `${node.name} did not stop: ${asRoostError(thrown).message}`);
        }),
      );
    await Promise.all(calls);
  };
  const { voters } = await session.call("ClusterService", "GetCluster", {});
  const voterIds = planSwitch("", nodes).nodes.flatMap(({ id, isVoter }) => (isVoter ? id : []));
  const otherIds = request.withNodes.filter((id) => !voterIds.includes(id));
  const stopping = stop(otherIds);
  for (let unparked = otherIds; unparked.length > 0 && mayGoOn(); await sleep(FAST_POLL_MS)) {
    const now = await fetchNodes(session.client, session);
    unparked = otherIds.filter((id) => now.some((node) => node.id === id && node.parkedUntilMs === 0));
  }
  // What the leader appends after the others have stopped can be dropped only if enough of them show that they lack it.
  const leaderIds = nodes.flatMap(({ id, leader }) => (leader ? id : []));
  const followerIds = voterIds.filter((id) => !leaderIds.includes(id));
  const [first, last] = followerIds.length >= voters / 2 ? [followerIds, leaderIds] : [leaderIds, followerIds];
  await Promise.all([stopping, stop(first), sleep(STOP_GAP_MS).then(() => stop(last))]);
  return refusal;
}

async function waitForOutcomes({ session: { io }, targets }: ClusterUpgrade): Promise<Outcomes> {
  const outcomes: Outcomes = new Map();
  const isDone = (target: Target): boolean => outcomes.get(target)?.phase === "done";
  const hasEnded = (target: Target): boolean => (outcomes.get(target)?.phase ?? "running") !== "running";
  for (let endMs = io.nowMs() + RESULT_TIMEOUT_MS; io.nowMs() < endMs; await sleep(POLL_MS)) {
    if (io.signal.aborted) throw unavailable("cancelled", "interrupted; the nodes finish the switch by themselves");
    for (const [target, state] of await fetchOutcomes(targets.filter((one) => !isDone(one)))) outcomes.set(target, state);
    if (targets.every(isDone) || (targets.every(hasEnded) && !targets.some(isDone))) break;
    if (targets.some(hasEnded)) endMs = Math.min(endMs, io.nowMs() + STRAGGLER_MS + ANSWER_TIMEOUT_MS);
  }
  return outcomes;
}

function switchFailedError(outcomes: Outcomes, from: string, refusal: RoostError | null): RoostError {
  const reasons = Map.groupBy([...outcomes.keys()], (target) => outcomes.get(target)?.reason ?? "");
  const silent = reasons.get("") ?? [];
  const causes = [...reasons].flatMap(([reason, where]) => (reason === "" ? [] : `${reason} (reported by ${formatNames(where)})`));
  const returned = [...outcomes.keys()].filter((target) => !silent.includes(target));
  return unavailable(
    "upgrade-rolled-back",
    `the switch failed: ${[refusal?.message ?? [], causes].flat().join("; ") || "no node is responding"}`,
    [
      returned.length === 0 ? [] : `roost ${from} is running again on ${formatNames(returned)}, with its state unchanged`,
      silent.length === 0
        ? []
        : `see \`roost status\` on ${formatNames(silent)}, and start the agent there with \`roost up\` if it is down`,
      "then upgrade again",
    ]
      .flat()
      .join("; "),
  );
}

function incompleteError(outcomes: Outcomes, to: string): RoostError {
  const left = [...outcomes].filter(([, state]) => state?.phase !== "done");
  const causes = left.map(([{ node }, state]) => `${node.name}: ${state?.reason || "not responding"}`);
  return unavailable(
    "upgrade-failed",
    `the cluster has switched to roost ${to}, but not every node has (${causes.join("; ")})`,
    `a node that was off catches up when it starts; otherwise install the package on it, or run the new binary: \`./roost upgrade FILE\`. Its HA-protected VMs fail over ${formatDuration(SWITCH_PARK_MS)} after the switch`,
  );
}
