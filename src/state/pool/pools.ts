/** Appliers for storage pools. */
import { invalid, notFound, precondition } from "../../base/errors.ts";
import { hasPool } from "../../model/node/choose.ts";
import { isResponsive, type Node, type OtherPool } from "../../model/node/node.ts";
import { formatOtherPool, hasVolumes, listOtherPools } from "../../model/pool/other-pools.ts";
import { getPoolDriver } from "../../model/pool/drivers.ts";
import {
  describeLocation,
  hasFiles,
  isLunId,
  isOnWholeDisk,
  isPoolAllowedOn,
  notAllowedError,
  type Pool,
  witnessError,
  namesSameLun,
} from "../../model/pool/pool.ts";
import { msg } from "../../model/messages/message.ts";
import type { Loss } from "../../model/volume/data-loss.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { findTaskUsing } from "../task/volumes.ts";
import type { Command } from "../commands.ts";
import { appointHeir, dismissHeir } from "../node/inherited-pools.ts";
import { isSuperseded } from "../../model/recovery/supersession.ts";
import { takeBack } from "../recovery/take-back.ts";

/** Marks a pool as shared once two nodes have reported it. */
export function confirmShared(tx: Transaction, nodeId: string): void {
  const has = (id: string, poolId: string): boolean =>
    tx.get("nodes", id)?.info?.pools.some((status) => status.poolId === poolId && status.available) === true;
  for (const pool of tx.rows("pools", ({ shared, proven }) => shared && proven !== true)) {
    if (!has(nodeId, pool.id) || !tx.rows("nodes", ({ id }) => id !== nodeId && has(id, pool.id)).some(isResponsive)) continue;
    // Its revision stays, because nodes open a pool again when its revision changes.
    tx.put("pools", pool.id, { ...pool, proven: true });
  }
}

/** The first node that opens a SAN's LUN tells which volume it is. */
export function recordLunIds(tx: Transaction, nodeId: string): void {
  for (const { poolId, available, lunId } of tx.get("nodes", nodeId)?.info?.pools ?? []) {
    const pool = tx.get("pools", poolId);
    if (pool === undefined || !getPoolDriver(pool).hasLunId || pool.lunId !== undefined) continue;
    if (!available || lunId === undefined || !isLunId(lunId)) continue;
    // Without an identifier, the second pool of one LUN cannot be used.
    if (tx.rows("pools", (other) => namesSameLun(other.lunId, lunId)).length > 0) continue;
    tx.put("pools", poolId, { ...pool, lunId, revision: tx.index });
    tx.emit("pool.changed", poolId, pool.name, msg("lun-identified", { lunId }));
  }
}

/** Forgets the volumes of a deleted pool. Their files stay. */
export function forgetPoolVolumes(tx: Transaction, { id, name }: Pool): void {
  if (tx.get("ceph", "self")?.poolId === id)
    throw precondition("storage-pool-fixed", `pool ${name} belongs to the cluster storage and cannot be deleted`);
  for (const volume of tx.rows("volumes", ({ pool }) => pool === name)) {
    const trashed = tx.get("trash", volume.vmId ?? "")?.vm.definition.name;
    if (trashed !== undefined) {
      const hint = `delete them permanently with \`roost trash delete ${trashed}\``;
      throw precondition("pool-has-trash", `the pool holds the disks of VM ${trashed}, which is in the trash`, hint);
    }
    const task = tx.listOpenTasks(volume.id)[0] ?? findTaskUsing(tx, volume);
    if (task !== undefined) {
      const hint = `wait for it, or cancel it with \`roost task cancel ${task.id}\``;
      throw precondition("task-unfinished", `task ${task.id} (${task.action} ${task.object.name}) has not finished`, hint);
    }
    tx.put("volumes", volume.id, null);
  }
}

/** Its revision stays, because other nodes need not open it again. */
export function takeOver(tx: Transaction, { name, nodeId, from }: Command<"pool.take-over">): CommandResult {
  const pool = tx.get("pools", tx.state.poolIdByName.get(name) ?? "");
  if (pool === undefined) throw notFound("pool", name);
  const node = tx.requireNode(nodeId);
  if (node.witness === true) throw witnessError(node);
  if (!isPoolAllowedOn(pool, nodeId)) throw notAllowedError(pool, node);
  const other = chooseOtherPool(tx, pool, node, from);
  if (other !== undefined) return adopt(tx, pool, node, other);
  if (isSuperseded(pool)) {
    takeBack(tx, pool);
    return { ids: [pool.id] };
  }
  const status = node.info?.pools.find(({ poolId }) => poolId === pool.id);
  if (status?.available === true) throw precondition("pool-already-used", `node ${node.name} is already using pool ${name}`);
  if (status?.foreign?.use === "active")
    throw precondition("pool-storage-in-use", `node ${node.name} cannot take over pool ${name}: ${status.problem}`);
  const { evidence, originalPoolId = "", formerNodeId, hasRecords } = status?.foreign ?? {};
  dismissHeir(tx, pool.id, nodeId);
  if (formerNodeId !== undefined) appointHeir(tx, formerNodeId, pool.id, nodeId);
  const request = {
    nodeId,
    index: tx.index,
    ...(evidence !== undefined && { evidence }),
    ...(hasRecords && { awaitsSearch: hasRecords }),
    ...(hasPool(node, originalPoolId) && { copiedInGeneration: tx.requireCluster().generation }),
  };
  tx.put("pools", pool.id, { ...pool, takeOver: request });
  tx.emit("pool.taken-over", pool.id, name, msg("pool-taken-over", { node: node.name, location: describeLocation(pool) }), nodeId);
  return { ids: [pool.id] };
}

function chooseOtherPool(tx: Transaction, pool: Pool, node: Node, from: string | undefined): OtherPool | undefined {
  const others = listOtherPools(tx.state, pool, node);
  const found = others.map(formatOtherPool).join(", ");
  if (from === undefined) {
    if (isSuperseded(pool)) return undefined;
    if (others.length <= 1) return others[0];
    throw invalid("from_pool", `is required, because several pools have left volumes there: ${found}`, "choose one with `--from-pool ID`");
  }
  const chosen = others.find(({ id }) => id === from);
  if (chosen !== undefined) return chosen;
  const hint = others.length === 0 ? "it applies only to an `rbd` pool that has no volumes yet" : `choose one of ${found}`;
  throw invalid("from_pool", `node ${node.name} has found no volumes of a pool with the ID ${JSON.stringify(from)}`, hint);
}

/** The pool gets the other one's prefix, so all nodes open it again. They can use it once this one has cut the previous owner off. */
function adopt(tx: Transaction, pool: Pool, node: Node, other: OtherPool): CommandResult {
  if (hasVolumes(tx.state, pool)) {
    const hint = "move them to another pool, or delete them, also from the trash";
    throw precondition("pool-already-used", `pool ${pool.name} cannot take over other volumes, because it has its own`, hint);
  }
  const request = { nodeId: node.id, index: tx.index, evidence: other.ownerId, awaitsSearch: true } as const;
  tx.put("pools", pool.id, { ...pool, adoptedId: other.id, takeOver: request, revision: tx.index });
  tx.emit("pool.taken-over", pool.id, pool.name, msg("pool-taken-over", { node: node.name, location: describeLocation(pool) }), node.id);
  return { ids: [pool.id] };
}

/** No node can prove that another cluster's hosts are off. */
export function listTakeOverLosses(tx: Transaction): Loss[] {
  return tx.writtenRows("pools").flatMap((pool): Loss | [] => {
    const { id, takeOver: request } = pool;
    if (request?.index !== tx.index || request.evidence === undefined) return [];
    return {
      id: `${id}/${request.evidence}`,
      kind: "unknown",
      action: describeTakeOver(pool),
      rescue: "make sure that all hosts of that cluster are off, or delete the pool there",
    };
  });
}

function describeTakeOver(pool: Pool): string {
  if (hasFiles(pool))
    return `take the directory of pool ${pool.name} from another cluster, so that a VM which is still running there may run twice`;
  const storage = isOnWholeDisk(pool) ? "LUN" : "volumes";
  return `cut another cluster's hosts off from the ${storage} of pool ${pool.name}, so that any VM that is still running there loses its disks`;
}
