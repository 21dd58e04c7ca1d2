/** Decides what a node does next with one edge. Pure: the simulator runs the same code (docs/design/never-twice.md, rules 31 and 32). */
import { type Edge, toClaimId } from "../../model/edge/edge.ts";
import { listExcludedNodes } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import type { KeeperStatus } from "../keeper/protocol.ts";

/**
 * `start`: register it with the keeper, set it up or adopt it, and bring its ports up once the keeper confirms. `serve`: keep its service
 * configured. `stop`: delete its ports and everything else of it. `release`: tell the cluster that nothing of the claim is left here.
 */
export type EdgeStep = "start" | "serve" | "stop" | "release";

/** What exists of an edge on this node. */
export interface LocalEdge {
  generation: number;
  /** This run of the agent has completed `start`. */
  isStarted: boolean;
}

export interface EdgePlanInput {
  nodeId: string;
  /** This run of the agent. */
  run: string;
  view: View;
  keeper: Pick<KeeperStatus, "vms" | "deadlineMs" | "nowMs">;
  locals: ReadonlyMap<string, LocalEdge>;
  /** By edge id: the generation that this run has given up. It may have proposed the release, so it must never start it again. */
  ended: ReadonlyMap<string, { generation: number }>;
  /** The host is shutting down, or the keeper is about to be stopped. */
  isLeaving: boolean;
}

export function planEdge(id: string, input: EdgePlanInput): EdgeStep | null {
  const { nodeId, view, keeper } = input;
  const node = view.nodes.get(nodeId);
  const claim = findOwnClaim(id, input);
  const local = input.locals.get(id);
  const kept = keeper.vms.find(({ vmId }) => vmId === toClaimId(id));
  const isWanted =
    claim !== undefined && claim.ending === undefined && input.ended.get(id)?.generation !== claim.generation && !input.isLeaving;
  const hasTime = keeper.deadlineMs > keeper.nowMs;
  if (local !== undefined) {
    const isLive = kept?.generation === local.generation && kept.phase === "live";
    // Right after a restart, the view may be older than the claim.
    if (isLive && !input.isLeaving && local.generation > view.index) return null;
    if (!isWanted || claim.generation !== local.generation) return "stop";
    if (isLive) return local.isStarted ? "serve" : "start";
    return kept === undefined && hasTime ? "start" : "stop";
  }
  if (kept !== undefined) return "stop";
  // Once the view names this run, it has every release by earlier runs that will ever be accepted.
  if (claim === undefined || node?.run !== input.run) return null;
  if (!isWanted) return "release";
  return hasTime && listExcludedNodes(view).length === 0 ? "start" : null;
}

/** True if the keeper knows every edge that exists here, and the node has the claims of all of them. */
export function areEdgesGuarded(input: Pick<EdgePlanInput, "nodeId" | "view" | "keeper" | "locals">): boolean {
  const kept = new Map(input.keeper.vms.map(({ vmId, generation }) => [vmId, generation]));
  return [...input.locals].every(
    ([id, { generation }]) => kept.get(toClaimId(id)) === generation && findOwnClaim(id, input)?.generation === generation,
  );
}

function findOwnClaim(id: string, { view, nodeId }: Pick<EdgePlanInput, "view" | "nodeId">): Edge | undefined {
  const edge = view.edges.get(id);
  return edge?.nodeId === nodeId ? edge : undefined;
}
