/**
 * Node removal has three steps: the request, removal from Raft (src/cluster/membership.ts), and marking the row `removed`. The row is kept, so that
 * its id and peer id are never reused and every node rejects its certificate.
 */
import { precondition } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { formatEdge, listNodeEdges } from "../../model/edge/edge.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { getStorageNodeName } from "../../model/pool/backing.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { msg } from "../../model/messages/message.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { endClaims, getSilenceTimes } from "./transitions.ts";
import { isJoinUnconfirmed } from "../cluster/join-tokens.ts";
import { forgetNode } from "../placement/policies.ts";
import { removeVm as deleteVm } from "../task/effects.ts";
import { hasOnlySharedStorage, reassignCleanup } from "../vm/transitions.ts";
import type { Command } from "../commands.ts";
import { removeNodeDisks } from "../ceph/ceph.ts";
import { forgetNodeVolumes, describeVolume, listOnlyCopies } from "../volume/volumes.ts";
import { markDropped } from "./inherited-pools.ts";
import { recordRemains, releaseAdoptedVms } from "./succession.ts";
import { findClaimHold } from "../../model/ha/holds.ts";

/** Maximum number of VMs to name in an error. */
const MAX_LISTED = 10;

export function remove(tx: Transaction, command: Command<"node.delete">): CommandResult {
  const node = tx.requireNode(command.nodeId);
  if (node.state === "removed" || (node.removing !== undefined && !command.dead)) return { ids: [node.id] };
  if (isJoinUnconfirmed(node)) {
    const hint = `an unconfirmed join is rolled back within five minutes; to do that now, run \`roost token delete ${node.tokenId ?? "ID"}\``;
    throw precondition("node-joining", `node ${node.name} has not joined yet`, hint);
  }
  const rest = tx.rows("nodes", (other) => other.id !== node.id && other.role !== "none" && other.removing === undefined);
  if (!rest.some((other) => other.state !== "removed")) {
    const hint = "to delete the cluster, stop the agent and delete its data directory";
    throw precondition("last-node", `node ${node.name} is the last node in the cluster`, hint);
  }
  if (!rest.some((other) => other.state !== "removed" && other.nonVoter !== true)) {
    const hint = "first allow another node to vote with `roost node set NODE --voter`";
    throw precondition("last-voter", `node ${node.name} is the last node that is eligible to vote`, hint);
  }
  if (command.dead) checkFailedRemoval(tx, node, command);
  else checkLiveRemoval(tx, node);
  const taskIds = removeNodeDisks(tx, node, command);
  if (command.proof !== null) endClaims(tx, node, command.proof, getSilenceTimes(node), () => true);
  const { actor } = tx.envelope;
  const row = tx.requireNode(node.id);
  const why = msg("removal-requested", { actor });
  const state = isResponsive(row) ? "disabled" : row.state;
  tx.putNode({ ...row, state, stateWhy: why, disabled: true, removing: { atMs: tx.atMs, actor } });
  tx.emit("node.state", node.id, node.name, why);
  return { ids: [node.id], ...(taskIds.length > 0 && { taskIds }) };
}

/** No data may be lost, and no VM may keep running there unseen. */
function checkLiveRemoval(tx: Transaction, node: Node): void {
  if (node.state === "unreachable" || node.state === "fenced") {
    const hint = "wait for it to come back, or pass `--dead` if it has failed permanently";
    throw precondition("node-unreachable", `node ${node.name} is not responding`, hint);
  }
  const [served] = tx.rows("pools", (pool) => getStorageNodeName(pool) === node.name);
  if (served !== undefined) {
    const hint = `move its volumes to another pool, then run \`roost pool delete ${served.name}\``;
    throw precondition("storage-node", `node ${node.name} is the storage node of pool ${served.name}`, hint);
  }
  // A replica or a further copy of an image is made again elsewhere.
  const [arriving] = tx.rows(
    "volumes",
    (one) => one.nodeId === node.id && one.state === "making" && one.role.kind !== "replica" && one.copy !== true,
  );
  if (arriving !== undefined) {
    const hint = "wait for the task that copies it, or cancel that task; `roost task list --open` shows it";
    throw precondition("node-receiving-data", `node ${node.name} is receiving ${describeVolume(arriving)}`, hint);
  }
  const running = tx.listNodeVms(node.id);
  const bound = listNodeBoundVms(tx, node).filter((vm) => vm.claim === null);
  if (running.length + bound.length === 0) {
    const only = listOnlyCopies(tx, node.id)
      .map(({ what }) => what)
      .toSorted();
    if (only.length === 0) return;
    throw precondition(
      "only-copy",
      `node ${node.name} has the only copy of ${formatList(only, MAX_LISTED)}`,
      "delete what you no longer need, or wait until images have been copied to a node with free space (check `roost image list` and `roost snapshot list`)",
    );
  }
  const parts = [
    ...(running.length > 0 ? [`is running ${formatVmNames(running)}`] : []),
    ...(bound.length > 0 ? [`holds the local disks of ${formatVmNames(bound)}`] : []),
  ];
  throw precondition(
    "node-has-vms",
    `node ${node.name} ${parts.join(" and ")}`,
    `migrate its VMs with \`roost node drain ${node.name} --wait\`; migrate stopped VMs that have local disks with \`roost vm migrate VM --node NODE\`, or delete them`,
  );
}

/** Nothing may be running there: its claims must have ended, or an operator must confirm that it is off (never-twice.md). */
function checkFailedRemoval(tx: Transaction, node: Node, command: Command<"node.delete">): void {
  if (node.state !== "unreachable" && node.state !== "fenced") {
    throw precondition("node-responding", `node ${node.name} is still responding`, "remove it without `--dead`");
  }
  if (command.proof !== null) return;
  requireAccountedFor(node);
  // The removal ends every hold, and then waits for the claims to expire.
  const vms = tx.listNodeVms(node.id).filter((vm) => findClaimHold(node, vm) === undefined);
  const claimed = [...vms.map((vm) => vm.definition.name), ...listNodeEdges(tx.state, node.id).map(formatEdge)];
  if (claimed.length > 0) {
    throw precondition(
      "vm-may-be-running",
      `node ${node.name} may still be running ${formatList(claimed, MAX_LISTED)}`,
      "wait for their claims to expire (check `roost ha show`), or make sure that the host is powered off and pass `--confirmed`",
    );
  }
}

/** A node left out of a recovery may be running VMs that this state does not know about, even with no claims here (never-twice.md). */
function requireAccountedFor(node: Node): void {
  if (node.leftOut === undefined) return;
  throw precondition(
    "node-excluded",
    `node ${node.name} was left out of a cluster recovery (generation ${node.leftOut}) and may be running VMs that the cluster does not know about`,
    "bring it back with `roost cluster rejoin`, or make sure that the host is powered off and pass `--dead --confirmed`",
  );
}

/** VMs with disks that only this node has. */
export function listNodeBoundVms(tx: Transaction, node: Node): Vm[] {
  return tx.rows("vms", (vm) => vm.homeNodeId === node.id && vm.state !== "deleted" && !hasOnlySharedStorage(tx, vm));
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
  if (node.removing === undefined) throw precondition("node-not-leaving", `node ${node.name} is not being removed`);
  if (node.role === "voter" || node.role === "learner") throw precondition("still-a-peer", `node ${node.name} is still a Raft peer`);
  if (tx.listNodeVms(node.id).length > 0) throw precondition("node-has-claims", `node ${node.name} still holds claims on VMs`);
  const [edge] = listNodeEdges(tx.state, node.id);
  if (edge !== undefined) throw precondition("node-has-edges", `node ${node.name} still holds ${formatEdge(edge)}`);
  // A recovery may have happened since the removal was requested.
  requireAccountedFor(node);
  const why = msg("node-removed", { actor: node.removing.actor });
  tx.putNode({ ...node, state: "removed", stateSinceMs: tx.atMs, stateWhy: why, role: "none", claimRevision: tx.index });
  tx.emitTransition("node.state", node, "removed", why);
  releaseAdoptedVms(tx, node.id);
  recordRemains(tx, node.id);
  forgetNode(tx, node.id);
  if (tx.get("fencing", node.id) !== undefined) tx.put("fencing", node.id, null);
  reassignCleanup(tx);
  forgetNodeVolumes(tx, node.id);
  markDropped(tx, node.id);
  // Volumes that only this node could delete are gone with it.
  for (const vm of tx.rows("vms", (row) => row.state === "epilog" && row.claim === null && row.homeNodeId === node.id)) deleteVm(tx, vm);
  return { ids: [node.id] };
}
