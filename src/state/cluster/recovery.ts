/**
 * Recovers the cluster from one node's state after quorum loss, or from a backup. The surviving node applies this once, offline (src/offline);
 * the others receive the result in a checkpoint. The state's view of the other nodes may be stale, and they may still be running VMs. So each is
 * `leftOut` until it rejoins or an operator confirms that it is off, and nothing is placed until then (docs/design/state.md).
 */
import { alreadyExists, conflict, invalid, precondition } from "../../base/errors.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { cancelFenceAttempt } from "../ha/fencing.ts";
import { fence, newNode } from "../node/node.ts";
import { markVmUnknown } from "../vm/transitions.ts";
import type { Command } from "../commands.ts";
import { GENERATIONS_PER_CLUSTER_GENERATION } from "../../model/cluster/cluster.ts";
import { trackUpToDate } from "../../model/ceph/rollback.ts";
import { msg } from "../../model/messages/message.ts";
import { holdDeletion } from "../retention/hold.ts";
import { interruptCloudTasks } from "../cloud/recovery.ts";
import { interruptRollouts } from "../service/services.ts";
import { withdrawRequests } from "./unfinished-requests.ts";

/** Revisions begin at 2^36 times the generation. With this limit neither they nor the generations of VMs become too large for a safe integer. */
const MAX_GENERATION = 2 ** 17 - 1;
/**
 * OpenNebula's clients and virsh name a VM by its number, so a new VM must not get that of one that this state does not know. Each generation
 * has its own range, because one backup can be restored twice. The numbers still fit into the 31 bits of those protocols.
 */
const VM_NUMBERS_PER_GENERATION = 10_000;

export function recover(tx: Transaction, command: Command<"cluster.recover">): CommandResult {
  const cluster = tx.requireCluster();
  const { keepNodeId, node: joining, generation, off, why } = command;
  if (generation <= cluster.generation)
    throw conflict(
      "already-recovered",
      `cannot recover to generation ${generation}: the cluster is already at generation ${cluster.generation}`,
    );
  if (!Number.isSafeInteger(generation) || generation > MAX_GENERATION) throw invalid("generation", `expected at most ${MAX_GENERATION}`);
  if (tx.get("nodes", keepNodeId)?.state === "removed")
    throw precondition(
      "node-removed",
      `node ${tx.requireNode(keepNodeId).name} was removed`,
      "recover on another node, or restore as a new one",
    );
  const isNew = joining !== null && !tx.state.nodes.has(joining.id);
  if (isNew && tx.state.nodeIdByName.has(joining.name)) {
    throw alreadyExists(
      "node",
      joining.name,
      `if this is the same host, pass \`--node ${joining.name}\`; otherwise choose another \`--name\``,
    );
  }
  tx.put("cluster", "self", {
    ...cluster,
    generation,
    recoveredAtMs: findLatestTime(tx),
    firstTaskSinceRecovery: cluster.nextTaskNumber,
    lostRevisions: [...(cluster.lostRevisions ?? []), { after: command.lastRevision ?? tx.index, before: tx.index }],
    nextPeerId: cluster.nextPeerId + (isNew ? 1 : 0),
    nextVmNumber: cluster.nextVmNumber + (generation - cluster.generation) * VM_NUMBERS_PER_GENERATION,
  });
  for (const node of tx.rows("nodes")) {
    if (node.state === "removed") continue;
    if (node.id === keepNodeId) {
      // The surviving node becomes the only voter, even if its join token did not allow that.
      const { nonVoter: _, ...survivor } = node;
      tx.putNode({
        ...survivor,
        ...(joining === null ? {} : { apiAddress: joining.apiAddress, peerAddress: joining.peerAddress }),
        role: "voter",
        claimRevision: tx.index,
      });
      continue;
    }
    const reason = msg("left-out-of-recovery", { generation, why });
    if (node.state !== "unreachable") tx.emitTransition("node.state", node, "unreachable", reason, node.id);
    // Its keeper may know a claim set of the earlier generation. The first acknowledgement here replaces it (never-twice.md, rule 8).
    const ours = { claimRevision: tx.index, leftOut: generation, parkedMs: 0 };
    // It may be from an outage that ended long ago.
    const { silence: _, ...known } = node;
    tx.putNode({ ...known, ...ours, state: "unreachable", stateSinceMs: tx.atMs, stateWhy: reason, role: "none" });
    for (const vm of tx.listNodeVms(node.id))
      if (vm.claim?.nodeId === node.id) tx.putVm(markVmUnknown(tx, vm, msg("node-unreachable", { node: node.name })));
    if (off.includes(node.id)) {
      fence(tx, {
        type: "node.fence",
        nodeId: node.id,
        proof: { kind: "operator", nodeId: node.id, user: tx.envelope.actor.replace(/^user:/, "") },
      });
    }
  }
  // The attempt belongs to the old generation, and no node is working on it.
  for (const { nodeId } of tx.rows("fencing")) cancelFenceAttempt(tx, nodeId, msg("interrupted-by-recovery", { why }));
  interruptRollouts(tx, msg("interrupted-by-recovery", { why }));
  interruptCloudTasks(tx, msg("interrupted-by-recovery", { why }));
  withdrawRequests(tx, msg("interrupted-by-recovery", { why }));
  forgetReports(tx, why);
  forgetScans(tx);
  holdDeletion(tx, { kind: "recovery" });
  raiseVolumeGenerations(tx, generation * GENERATIONS_PER_CLUSTER_GENERATION);
  if (isNew) tx.putNode({ ...newNode(tx, joining, cluster.nextPeerId, null), role: "voter" });
  tx.emit(
    "cluster.recovered",
    cluster.id,
    cluster.name,
    msg("cluster-recovered", { why, from: cluster.generation, to: generation }),
    keepNodeId,
  );
  return { ids: [keepNodeId], peerId: tx.requireNode(keepNodeId).peerId };
}

/** These reports describe the time before the failure, and would pass for current until they are replaced. */
function forgetReports(tx: Transaction, why: string): void {
  for (const { status, ...edge } of tx.rows("edges")) if (status !== undefined) tx.put("edges", edge.id, edge);
  const ceph = tx.get("ceph", "self");
  if (!ceph?.status) return;
  const status = { ...ceph.status, spareNodes: [], problem: msg("silent-since-recovery", { why }) };
  // The trash clock ticks every few minutes, so it says how old this state is. The storage may have gone on since.
  const stateAtMs = Math.max(ceph.createdAtMs, Math.min(tx.atMs, tx.get("trashClock", "self")?.wallMs ?? 0));
  const restored = ceph.restored ?? { zones: Object.fromEntries(tx.rows("nodes").map(({ id, zone }) => [id, zone])) };
  tx.put("ceph", "self", { ...ceph, status, upToDateAtMs: trackUpToDate(ceph, status, stateAtMs), restored, revision: tx.index });
}

/** The stores may hold newer backups than this state lists. Each is scanned at once, and until then no name stands for a backup. */
function forgetScans(tx: Transaction): void {
  for (const { scannedAtMs: _scanned, abortedAtMs: _aborted, ...store } of tx.rows("backupStores")) tx.put("backupStores", store.id, store);
}

/** This host's clock may be behind, and everything in the state must count as older than the recovery. */
function findLatestTime(tx: Transaction): number {
  const times = [
    ...tx.rows("trash").map(({ atMs }) => atMs),
    ...tx.rows("volumes").map(({ createdAtMs, removed }) => removed?.atMs ?? createdAtMs),
    ...tx.rows("snapshots").map(({ createdAtMs, expiredAtMs = 0 }) => Math.max(createdAtMs, expiredAtMs)),
    ...tx.rows("backupTrash").map(({ atMs }) => atMs),
    ...tx.rows("tasks", ({ endedAtMs }) => endedAtMs === null).map(({ createdAtMs }) => createdAtMs),
    ...tx.rows("vms").map(({ stateSinceMs }) => stateSinceMs),
  ];
  return times.reduce((latest, atMs) => Math.max(latest, atMs), tx.atMs);
}

/** A volume may have been attached to other VMs since. The marks that this left in its pool would lock out the state's generation forever. */
function raiseVolumeGenerations(tx: Transaction, generation: number): void {
  for (const volume of tx.rows(
    "volumes",
    ({ role, removed, state }) => state === "ready" && (role.kind === "standalone" || removed !== undefined),
  ))
    if (volume.image === undefined) tx.put("volumes", volume.id, { ...volume, generation });
}
