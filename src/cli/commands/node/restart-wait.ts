/** Makes a command that stops a node's agent wait until the cluster can spare it. */
import { sleep } from "../../../base/async/timeout.ts";
import { precondition, type RoostError } from "../../../base/errors.ts";
import { isExpected } from "../../../base/failures.ts";
import type { RpcClient } from "../../../base/rpc/client.ts";
import type { Node__Output } from "../../../gen/roost/v1/node.ts";
import {
  applyConsent,
  type Cause,
  type Consent,
  type Cost,
  describeCost,
  explainCosts,
  findObstacle,
} from "../../../model/disruption/cost.ts";
import type { Session } from "../../client/session.ts";
import { isDryRun, printChanges, printWarnings } from "../../io.ts";

const POLL_MS = 1_000;

/**
 * Waits for the node that `client` is connected to. Quorum, and a node that cannot be asked, are left to the command, which explains them better.
 * A dry run does not wait, and prints the costs instead.
 * @throws RoostError `precondition` if waiting does not help, or takes longer than `--timeout`
 */
export async function waitUntilSpared(
  session: Session,
  accepted: readonly Consent[],
  client: RpcClient = session.client,
  ignored: readonly Cause[] = ["quorum"],
): Promise<void> {
  const { io, limits, waitMs } = session;
  const fetchNode = async (): Promise<Node__Output | null> => {
    // A node must be able to stop without quorum.
    const consistency = "CONSISTENCY_STALE";
    const { read } = await client.call("NodeService", "ListNodes", { pageSize: 1, consistency }, limits);
    return (await client.call("NodeService", "GetNode", { node: read?.nodeId ?? "", consistency }, limits)).node;
  };
  const endMs = io.nowMs() + waitMs;
  const report = printChanges(io);
  const first = await fetchNode().catch((thrown: unknown) => {
    // Neither a timeout nor a busy agent: a node that is only slow would then stop unchecked.
    if (isExpected(thrown, "agent-busy") || !isExpected(thrown, ["unavailable", "denied", "not-found", "precondition"])) throw thrown;
    return null;
  });
  for (let node = first; node !== null; node = await fetchNode()) {
    const costs = listRestartCosts(node, accepted, ignored);
    const obstacle = findObstacle(costs);
    if (obstacle?.status === "refused") throw cannotStop(node, obstacle);
    if (obstacle === undefined || isDryRun(io)) return printWarnings(io, explainCosts(costs));
    if (io.nowMs() > endMs || io.signal.aborted) throw cannotStop(node, obstacle);
    report(`${node.name}: waiting, because ${describeCost(obstacle)}`);
    await sleep(POLL_MS);
  }
}

/** @throws RoostError `precondition` if restarting the node's agent has a cost that waiting does not remove */
export function requireNoRefusal(node: Node__Output, accepted: readonly Consent[], ignored: readonly Cause[]): void {
  const obstacle = findObstacle(listRestartCosts(node, accepted, ignored));
  if (obstacle?.status === "refused") throw cannotStop(node, obstacle);
}

function listRestartCosts(node: Node__Output, accepted: readonly Consent[], ignored: readonly Cause[]): Cost[] {
  return applyConsent(node.restartCosts, accepted).filter(({ cause }) => cause && !ignored.includes(cause));
}

function cannotStop(node: Node__Output, obstacle: Cost): RoostError {
  const hint =
    obstacle.cause === "quorum"
      ? "bring the other voters back first"
      : `try again later, wait longer with \`--timeout\`, or pass \`--accept ${obstacle.cause}\``;
  return precondition("disruption-refused", `${node.name} cannot stop now: ${describeCost(obstacle)}`, hint);
}
