/**
 * Appliers for a pause of HA (docs/design/never-twice.md, rules 38 and 39). The operator's commands change only the cluster's row. A node's
 * row gains a park before its keeper does, and loses it only after the keeper has given it up or the leader has waited it out.
 */
import { conflict, invalid, precondition } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { formatDuration } from "../../base/units.ts";
import { toLeaderMs } from "../../model/ha/pause.ts";
import type { NodePause, PausePark } from "../../model/ha/pause-state.ts";
import { msg } from "../../model/messages/message.ts";
import { listExcludedNodes, MAX_PARK_MS, type Node } from "../../model/node/node.ts";
import type { Command } from "../commands.ts";
import { requireOwnNode } from "../node/transitions.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";

/** The leader merges a node's parks within a second, so only a faulty node gets this many. */
const MAX_PARKS = 8;

export function pause(tx: Transaction, { durationMs }: Command<"ha.pause">): CommandResult {
  const cluster = tx.requireCluster();
  requireDuration(durationMs);
  const excluded = listExcludedNodes(tx.state).map(({ name }) => name);
  // No time is granted until they are accounted for (rule 13).
  if (excluded.length > 0) {
    const reason = `HA cannot be paused, because the recovery of the cluster has not accounted for ${formatList(excluded)}`;
    throw precondition("node-excluded", reason, "let each of them rejoin, or confirm that it is off with `roost node fence`");
  }
  const haPause = { revision: tx.index, actor: tx.envelope.actor, untilMs: tx.atMs + durationMs, leftMs: durationMs };
  tx.put("cluster", "self", { ...cluster, haPause });
  tx.emit("cluster.ha-pause", cluster.id, cluster.name, msg("ha-paused", { durationMs }));
  return { ids: [cluster.id] };
}

function requireDuration(durationMs: number): void {
  if (!(durationMs > 0 && durationMs <= MAX_PARK_MS))
    throw invalid("duration_ms", `expected a positive duration of at most ${formatDuration(MAX_PARK_MS)}`);
}

export function resume(tx: Transaction): CommandResult {
  const { haPause, ...cluster } = tx.requireCluster();
  if (haPause !== undefined) {
    tx.put("cluster", "self", cluster);
    tx.emit("cluster.ha-pause", cluster.id, cluster.name, msg("ha-resumed"));
  }
  return { ids: [cluster.id] };
}

/** What the leader says was true when it proposed this, and only less is left now. So it holds in any term, however late it is applied. */
export function countDown(tx: Transaction, command: Command<"ha.count-down">): CommandResult {
  const { haPause, ...cluster } = tx.requireCluster();
  if (haPause !== undefined && command.pause?.revision === haPause.revision) {
    const leftMs = Math.min(haPause.leftMs, command.pause.leftMs);
    tx.put("cluster", "self", leftMs > 0 ? { ...cluster, haPause: { ...haPause, leftMs } } : cluster);
    if (leftMs <= 0) tx.emit("cluster.ha-pause", cluster.id, cluster.name, msg("ha-pause-ended"));
  }
  for (const { nodeId, revision, leftMs } of command.nodes) {
    const node = tx.get("nodes", nodeId);
    if (node?.haPause?.parks.some((park) => park.revision <= revision) !== true) continue;
    const later = node.haPause.parks.filter((park) => park.revision > revision);
    const longestMs = getLongestMs(node.haPause.parks);
    const parks = leftMs > 0 ? [{ revision, leftMs: Math.min(leftMs, longestMs) }, ...later] : later;
    tx.putNode(withParks(tx, leftMs > 0 ? node : { ...node, haPauseRanOutMs: tx.atMs }, parks));
    if (parks.length === 0) tx.emit("cluster.ha-pause", node.id, node.name, msg("node-pause-ran-out"), node.id);
  }
  return { ids: [] };
}

export function parkNode(tx: Transaction, { nodeId, pauseRevision, durationMs }: Command<"node.pause">): CommandResult {
  const node = requireOwnNode(tx, nodeId);
  requireDuration(durationMs);
  if (tx.requireCluster().haPause?.revision !== pauseRevision) throw conflict("pause-ended", "this pause of HA has ended or was replaced");
  // Its keeper may not know yet that its claims have ended.
  if (node.state === "fenced") throw precondition("node-not-ready", `node ${node.name} is fenced`);
  tx.putNode(addPausePark(tx, node, durationMs));
  return { ids: [node.id] };
}

/** The node's row with one more park, which counts from this command. The drift is added here, once, so that no later setting changes the wait. */
export function addPausePark(tx: Transaction, node: Node, durationMs: number): Node {
  const earlier = node.haPause?.parks ?? [];
  const park = { revision: tx.index, leftMs: toLeaderMs(durationMs, tx.requireCluster().settings) };
  if (earlier.length < MAX_PARKS) return withParks(tx, node, [...earlier, park]);
  return withParks(tx, node, [{ ...park, leftMs: getLongestMs([...earlier, park]) }]);
}

export function accept(tx: Transaction, { nodeId, pauseRevision }: Command<"node.pause-accepted">): CommandResult {
  const node = requireOwnNode(tx, nodeId);
  const { haPause } = node;
  if (haPause !== undefined && haPause.acceptedRevision < pauseRevision && tx.requireCluster().haPause?.revision === pauseRevision) {
    tx.putNode({ ...node, haPause: { ...haPause, acceptedRevision: pauseRevision } });
    tx.emit("cluster.ha-pause", node.id, node.name, msg("node-pause-accepted"), node.id);
  }
  return { ids: [node.id] };
}

export function unpause(tx: Transaction, { nodeId, parkRevision }: Command<"node.unpause">): CommandResult {
  const node = requireOwnNode(tx, nodeId);
  const parks = node.haPause?.parks ?? [];
  // This command may have been under way while the node accepted another pause.
  const later = parks.filter(({ revision }) => revision > parkRevision);
  if (later.length < parks.length) {
    tx.putNode(withParks(tx, node, later));
    if (later.length === 0) tx.emit("cluster.ha-pause", node.id, node.name, msg("node-pause-given-up"), node.id);
  }
  return { ids: [node.id] };
}

function withParks(tx: Transaction, { haPause: before, ...node }: Node, parks: PausePark[]): Node {
  if (parks.length === 0) return node;
  const untilMs = tx.atMs + getLongestMs(parks);
  const haPause: NodePause = { parks, acceptedRevision: before?.acceptedRevision ?? 0, untilMs };
  return { ...node, haPause };
}

function getLongestMs(parks: readonly PausePark[]): number {
  return Math.max(...parks.map(({ leftMs }) => leftMs));
}
