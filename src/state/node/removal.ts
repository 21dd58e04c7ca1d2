/**
 * How a node is removed for good. First somebody asks for it. Then Raft removes it (src/cluster/membership.ts). Then its row says `removed`
 * and stays: its id and peer id are never given again, and every node refuses its certificate.
 */
import { RoostError } from "../../base/errors.ts";
import { formatList } from "../../base/text/format-list.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { endClaims } from "./transitions.ts";
import { forgetNode } from "../vm/policies.ts";
import { removeVm as deleteVm } from "../tasks/effects.ts";
import { isRecoverable, reassignCleanup } from "../vm/transitions.ts";
import type { Command } from "../commands.ts";
import { forgetNodeVolumes, listOnlyCopies } from "../storage/volumes.ts";

/** VMs that a refusal names. */
const MAX_LISTED = 10;

export function remove(tx: Transaction, command: Command<"node.remove">): CommandResult {
  const node = tx.requireNode(command.nodeId);
  if (node.state === "removed" || (node.removing !== undefined && !command.dead)) return { ids: [node.id] };
  // A node that a recover left out has no role either, but has joined long ago.
  if (node.role === "none" && node.state === "joining") {
    throw new RoostError(
      { kind: "precondition", reason: `node ${node.name} has not joined yet` },
      "a join that is not confirmed is undone by itself within a minute; `roost token revoke` ends its token",
    );
  }
  const rest = tx.rows("nodes", (other) => other.id !== node.id && other.role !== "none" && other.removing === undefined);
  if (!rest.some((other) => other.state !== "removed")) {
    throw new RoostError(
      { kind: "precondition", reason: `node ${node.name} is the last one of the cluster` },
      "a cluster ends when its data folders are deleted",
    );
  }
  if (!rest.some((other) => other.state !== "removed" && other.nonVoter !== true)) {
    throw new RoostError(
      { kind: "precondition", reason: `node ${node.name} is the last node that may vote` },
      "first allow another node to vote with `roost node set NODE --voter`",
    );
  }
  if (command.dead) checkFailedRemoval(tx, node, command);
  else checkLiveRemoval(tx, node);
  if (command.proof !== null) {
    const times = { lastHeartbeatMs: node.stateSinceMs, leaderChanged: false, suspectMs: node.stateSinceMs };
    endClaims(tx, node, command.proof, times, () => true);
  }
  const { actor } = tx.envelope;
  const row = tx.requireNode(node.id);
  const why = `being removed by ${actor}`;
  const state = isResponsive(row) ? "disabled" : row.state;
  tx.putNode({ ...row, state, stateWhy: why, disabled: true, removing: { atMs: tx.atMs, actor } });
  tx.emit("node.state", node.id, node.name, why);
  return { ids: [node.id] };
}

/** No data may be lost, and no VM may keep running there unseen. */
function checkLiveRemoval(tx: Transaction, node: Node): void {
  if (node.state === "unreachable" || node.state === "fenced") {
    throw new RoostError(
      { kind: "precondition", reason: `node ${node.name} does not answer` },
      "wait for it, or remove it as dead with --dead",
    );
  }
  const running = tx.listNodeVms(node.id);
  const bound = listNodeBoundVms(tx, node).filter((vm) => vm.claim === null);
  if (running.length + bound.length === 0) {
    return requireNoOnlyCopies(
      tx,
      node,
      "another node gets an image by itself if it has room (roost image list); delete what is not needed",
    );
  }
  const parts = [
    ...(running.length > 0 ? [`holds ${formatVmNames(running)}`] : []),
    ...(bound.length > 0 ? [`has the only disks of ${formatVmNames(bound)}`] : []),
  ];
  throw new RoostError(
    { kind: "precondition", reason: `node ${node.name} ${parts.join(" and ")}` },
    `\`roost node drain ${node.name} --wait\` moves away what can run elsewhere; shut down what cannot, and move its disks to a shared pool (roost vm move-disks) or delete it`,
  );
}

/** It must be certain that nothing runs there: its claims are over, or an operator vouches for it (never-twice.md). */
function checkFailedRemoval(tx: Transaction, node: Node, command: Command<"node.remove">): void {
  if (node.state !== "unreachable" && node.state !== "fenced") {
    throw new RoostError({ kind: "precondition", reason: `node ${node.name} is alive` }, "remove it without --dead");
  }
  if (command.proof !== null) return;
  requireAccountedFor(node);
  const claimed = tx.listNodeVms(node.id);
  if (claimed.length > 0) {
    throw new RoostError(
      { kind: "precondition", reason: `node ${node.name} may still run ${formatVmNames(claimed)}` },
      "wait until their claims have expired (`roost ha show`), or make sure that the machine is off and say so with --confirmed",
    );
  }
  const lost = listNodeBoundVms(tx, node);
  if (lost.length > 0) {
    throw new RoostError(
      { kind: "precondition", reason: `node ${node.name} has the only disks of ${formatVmNames(lost)}` },
      "--confirmed gives them up with the node; the VMs can only be deleted then",
    );
  }
  requireNoOnlyCopies(tx, node, "--confirmed gives that up with the node");
}

function requireNoOnlyCopies(tx: Transaction, node: Node, hint: string): void {
  const only = listOnlyCopies(tx, node.id);
  if (only.length > 0)
    throw new RoostError({ kind: "precondition", reason: `node ${node.name} has the only copy of ${formatList(only, MAX_LISTED)}` }, hint);
}

/** A node that a recover left out may run VMs that this state does not know. So it means nothing that it has no claims here (never-twice.md). */
function requireAccountedFor(node: Node): void {
  if (node.leftOut === undefined) return;
  throw new RoostError(
    {
      kind: "precondition",
      reason: `node ${node.name} was left out in generation ${node.leftOut}: it may run what this state does not know`,
    },
    "let it rejoin (roost cluster rejoin), or make sure that the machine is off and say so: --dead --confirmed",
  );
}

/** VMs with disks that only this node has. */
function listNodeBoundVms(tx: Transaction, node: Node): Vm[] {
  return tx.rows("vms", (vm) => vm.homeNodeId === node.id && vm.state !== "deleted" && !isRecoverable(tx, vm));
}

function formatVmNames(vms: readonly Vm[]): string {
  return formatList(
    vms.map((vm) => vm.definition.name),
    MAX_LISTED,
  );
}

/** The leader's last step, when the node is not in Raft any more. */
export function finishRemoval(tx: Transaction, command: Command<"node.removed">): CommandResult {
  const node = tx.requireNode(command.nodeId);
  if (node.state === "removed") return { ids: [node.id] };
  if (node.removing === undefined) throw new RoostError({ kind: "precondition", reason: `nobody has asked to remove node ${node.name}` });
  if (node.role === "voter" || node.role === "learner")
    throw new RoostError({ kind: "precondition", reason: `node ${node.name} is still a Raft peer` });
  if (tx.listNodeVms(node.id).length > 0) throw new RoostError({ kind: "precondition", reason: `node ${node.name} holds claims` });
  // A recover may have come after the removal was asked for.
  requireAccountedFor(node);
  const why = `removed by ${node.removing.actor}`;
  tx.putNode({ ...node, state: "removed", stateSinceMs: tx.atMs, stateWhy: why, role: "none", claimRevision: tx.index });
  tx.emitTransition("node.state", node, "removed", why);
  forgetNode(tx, node.id);
  if (tx.get("fencing", node.id) !== undefined) tx.put("fencing", node.id, null);
  reassignCleanup(tx);
  forgetNodeVolumes(tx, node.id);
  // Volumes that only this node could delete are gone with it.
  for (const vm of tx.rows("vms", (row) => row.state === "epilog" && row.claim === null && row.homeNodeId === node.id)) deleteVm(tx, vm);
  return { ids: [node.id] };
}
