/** Appliers for storage pools. */
import { notFound, precondition } from "../../base/errors.ts";
import { hasPool } from "../../model/node/choose.ts";
import { isResponsive } from "../../model/node/node.ts";
import { getPoolDriver } from "../../model/pool/drivers.ts";
import {
  describeLocation,
  isLunId,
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
export function takeOver(tx: Transaction, { name, nodeId }: Command<"pool.take-over">): CommandResult {
  const pool = tx.get("pools", tx.state.poolIdByName.get(name) ?? "");
  if (pool === undefined) throw notFound("pool", name);
  const node = tx.requireNode(nodeId);
  if (node.witness === true) throw witnessError(node);
  if (!isPoolAllowedOn(pool, nodeId)) throw notAllowedError(pool, node);
  if (isSuperseded(pool)) {
    takeBack(tx, pool);
    return { ids: [pool.id] };
  }
  const status = node.info?.pools.find(({ poolId }) => poolId === pool.id);
  if (status?.available === true) throw precondition("pool-already-used", `node ${node.name} is already using pool ${name}`);
  if (status?.foreign?.use === "active")
    throw precondition("pool-storage-in-use", `node ${node.name} cannot take over pool ${name}: ${status.problem}`);
  const { evidence, originalPoolId = "", formerNodeId } = status?.foreign ?? {};
  dismissHeir(tx, pool.id, nodeId);
  if (formerNodeId !== undefined) appointHeir(tx, formerNodeId, pool.id, nodeId);
  const request = {
    nodeId,
    index: tx.index,
    ...(evidence !== undefined && { evidence }),
    ...(hasPool(node, originalPoolId) && { copiedInGeneration: tx.requireCluster().generation }),
  };
  tx.put("pools", pool.id, { ...pool, takeOver: request });
  tx.emit("pool.taken-over", pool.id, name, msg("pool-taken-over", { node: node.name, location: describeLocation(pool) }), nodeId);
  return { ids: [pool.id] };
}

/** No node can prove that the other hosts of a LUN are off. */
export function listTakeOverLosses(tx: Transaction): Loss[] {
  return tx.writtenRows("pools").flatMap(({ id, name, takeOver: request }): Loss | [] => {
    if (request?.index !== tx.index || request.evidence === undefined) return [];
    return {
      id: `${id}/${request.evidence}`,
      kind: "unknown",
      action: `cut another cluster's hosts off from the LUN of pool ${name}, so that any VM that is still running there loses its disks`,
      rescue: "make sure that all hosts of that cluster are off, or delete the pool there",
    };
  });
}
