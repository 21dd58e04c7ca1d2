/** Changes of a node that several commands make: another state, and the end of its claims. */
import { RoostError } from "../../base/errors.ts";
import type { Node, NodeState, NotReadyReason } from "../../model/node/node.ts";
import type { Proof } from "../../model/ha/proof.ts";
import type { Transaction } from "../transaction.ts";
import { endIncoming } from "../vm/migration.ts";
import { releaseVm, markVmUnknown, reassignCleanup } from "../vm/transitions.ts";

export function transitionNode(tx: Transaction, node: Node, to: NodeState, why: string): Node {
  if (node.state === to) return { ...node, stateWhy: why };
  tx.emit("node.state", node.id, node.name, `${node.state} → ${to}: ${why}`);
  return { ...node, state: to, stateSinceMs: tx.atMs, stateWhy: why };
}

/** Ends the claims by a proof that covers the node. Their VMs may be placed again. */
export function endClaims(
  tx: Transaction,
  node: Node,
  proof: Proof,
  times: { lastHeartbeatMs: number; leaderChanged: boolean; suspectMs: number },
  covers: (claim: { deadline: boolean }) => boolean,
): void {
  if (proof.nodeId !== node.id) throw new RoostError({ kind: "conflict", reason: `the proof is of node ${proof.nodeId}` });
  const why = proof.kind === "expiry" ? `expired: ${proof.sinceAckMs} ms since the last acknowledgement` : `fenced by ${proof.kind}`;
  const { leftOut: _, ...known } = node;
  tx.putNode({ ...transitionNode(tx, known, "fenced", why), claimRevision: tx.index });
  for (const vm of tx.listNodeVms(node.id)) {
    if (vm.claim?.nodeId === node.id && covers(vm.claim)) tx.putVm(releaseVm(tx, vm, { to: "recover", proof, ...times }));
    if (vm.migration?.claim.nodeId === node.id && covers(vm.migration.claim)) tx.putVm(endIncoming(tx, vm, proof));
  }
  reassignCleanup(tx);
}

/** What a node is when it answers. */
export function reachableState(node: Node): NodeState {
  if (node.drain !== undefined) return node.drain.done ? "maintenance" : "draining";
  if (node.disabled === true || node.lapsed !== undefined) return "disabled";
  return getNotReadyReason(node) === null ? "ready" : "not-ready";
}

/** Why no VM can be started there. */
export function getNotReadyReason({ info }: Node): NotReadyReason | null {
  return info?.notReady ?? null;
}

/** The hypervisor's daemon on that node does not answer. It is not known what its VMs do, but their processes exist. */
export function markVmsUnknown(tx: Transaction, node: Node): void {
  const notReady = getNotReadyReason(node);
  if (notReady?.blind !== true) return;
  const why = `${notReady.why} on ${node.name}; its process is there`;
  for (const vm of tx.listNodeVms(node.id)) {
    if (vm.claim?.nodeId !== node.id || vm.state === "boot") continue;
    // The VM is unknown since its node was silent. Now there is another reason.
    tx.putVm(vm.state === "unknown" ? { ...vm, reason: why } : markVmUnknown(tx, vm, why));
  }
}

/** A node can only report about itself. */
export function requireOwnNode(tx: Transaction, nodeId: string): Node {
  const node = tx.requireNode(nodeId);
  if (tx.envelope.origin !== nodeId)
    throw new RoostError({ kind: "denied", reason: `node ${tx.envelope.origin} cannot speak for node ${nodeId}` });
  return node;
}
