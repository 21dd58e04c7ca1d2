/** Node transitions shared by several commands. */
import { conflict, denied } from "../../base/errors.ts";
import type { Node, NodeState, NotReadyReason } from "../../model/node/node.ts";
import type { Proof } from "../../model/ha/proof.ts";
import { listNodeEdges } from "../../model/edge/edge.ts";
import { type Message, msg } from "../../model/messages/message.ts";
import { endEdgeClaim } from "../edge/claims.ts";
import type { Transaction } from "../transaction.ts";
import { endIncoming } from "../vm/migration.ts";
import { releaseVm, markVmUnknown, reassignCleanup } from "../vm/transitions.ts";
import type { Failover } from "../../model/vm/vm.ts";
import { withoutHolds } from "../../model/ha/holds.ts";
import { concludeHolds } from "../ha/holds.ts";
import { isHaPaused } from "../../model/ha/pause.ts";

export function transitionNode(tx: Transaction, node: Node, to: NodeState, why: Message): Node {
  if (node.state === to) return { ...node, stateWhy: why };
  tx.emitTransition("node.state", node, to, why);
  return { ...node, state: to, stateSinceMs: tx.atMs, stateWhy: why };
}

type SilenceTimes = Pick<Failover, "lastHeartbeatMs" | "leaderChanged" | "suspectMs">;

/** For a proof that does not come from the failure detector, which knows the times itself. */
export function getSilenceTimes({ silence, stateSinceMs }: Node): SilenceTimes {
  return { lastHeartbeatMs: silence?.sinceMs ?? stateSinceMs, leaderChanged: false, suspectMs: stateSinceMs };
}

/**
 * Ends the claims that the proof covers, so that their VMs may be placed again. Any proof makes the node `fenced`. But an expiry covers only
 * claims that have a deadline and are not held. The node keeps the others, and may still be running their VMs, or resume them.
 */
export function endClaims(
  tx: Transaction,
  node: Node,
  proof: Proof,
  times: SilenceTimes,
  covers: (claim: { deadline: boolean }, vmId: string) => boolean,
): void {
  if (proof.nodeId !== node.id) throw conflict("wrong-proof", `the proof is for node ${proof.nodeId}`);
  if (proof.kind === "expiry" && isHaPaused(node)) throw conflict("ha-paused", `HA is paused on node ${node.name}`);
  const { leftOut: _, ...known } = withoutHolds(node);
  tx.putNode({ ...transitionNode(tx, known, "fenced", describeProof(proof)), claimRevision: tx.index });
  for (const vm of tx.listNodeVms(node.id)) {
    if (vm.claim?.nodeId === node.id && covers(vm.claim, vm.id)) tx.putVm(releaseVm(tx, vm, { to: "recover", proof, ...times }));
    if (vm.migration?.claim.nodeId === node.id && covers(vm.migration.claim, vm.id)) tx.putVm(endIncoming(tx, vm, proof));
  }
  // Every edge has a deadline, so each of these proofs covers it.
  for (const edge of listNodeEdges(tx.state, node.id))
    endEdgeClaim(tx, edge, proof, msg("node-fenced", { node: node.name, proof: proof.kind }));
  concludeHolds(tx, node);
  reassignCleanup(tx);
}

function describeProof(proof: Proof): Message {
  switch (proof.kind) {
    case "expiry":
      return msg("fenced-by-expiry", { silentMs: proof.sinceAckMs });
    case "fence":
      return msg("fenced-by-device", { device: proof.device });
    case "operator":
      return msg("fenced-by-operator", { user: proof.user });
    case "release":
      return msg("fenced-by-release");
  }
}

/** The state of a node while it is responding. */
export function reachableState(node: Node): NodeState {
  if (node.drain !== undefined) return node.drain.done ? "maintenance" : "draining";
  if (node.disabled === true || node.lapsed !== undefined) return "disabled";
  return getNotReadyReason(node) === null ? "ready" : "not-ready";
}

/** Why the node cannot start VMs, or null if it can. */
export function getNotReadyReason({ info }: Node): NotReadyReason | null {
  return info?.notReady ?? null;
}

/** The node's hypervisor daemon is not responding, so its VMs' states are unknown, although their processes exist. */
export function markVmsUnknownIfBlind(tx: Transaction, node: Node): void {
  const notReady = getNotReadyReason(node);
  if (notReady?.blind !== true) return;
  const why = msg("hypervisor-blind", { why: notReady.why, node: node.name });
  for (const vm of tx.listNodeVms(node.id)) {
    if (vm.claim?.nodeId !== node.id || vm.state === "boot") continue;
    // The VM became unknown while its node was unreachable; only the reason changes.
    tx.putVm(vm.state === "unknown" ? { ...vm, reason: why } : markVmUnknown(tx, vm, why));
  }
}

/** A node can only report about itself. */
export function requireOwnNode(tx: Transaction, nodeId: string): Node {
  const node = tx.requireNode(nodeId);
  if (tx.envelope.origin !== nodeId) throw denied("wrong-node", `node ${tx.envelope.origin} cannot report on behalf of node ${nodeId}`);
  return node;
}

/** True if no job can be expected to end there. */
export function isNodeLost({ state }: Node): boolean {
  return state === "fenced" || state === "removed";
}

/** The node's row once its drains need not start these VMs any more. */
export function withoutRestarts({ restarting: earlier = [], drain, ...node }: Node, vmIds: readonly string[]): Node {
  const keep = (ids: readonly string[]): string[] => ids.filter((id) => !vmIds.includes(id));
  const restarting = keep(earlier);
  return {
    ...node,
    ...(restarting.length > 0 && { restarting }),
    ...(drain && { drain: { ...drain, restarting: keep(drain.restarting) } }),
  };
}

/** A VM that somebody stops stays stopped, even if a drain was about to start it again. */
export function cancelDrainRestart(tx: Transaction, vmId: string): void {
  for (const node of listRestartingNodes(tx, vmId)) tx.putNode(withoutRestarts(node, [vmId]));
}

/** The nodes whose drains have yet to start the VM again. */
export function listRestartingNodes(tx: Transaction, vmId: string): Node[] {
  return tx.rows("nodes", ({ restarting, drain }) => restarting?.includes(vmId) === true || drain?.restarting.includes(vmId) === true);
}
