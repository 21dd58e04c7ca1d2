/** Takes a shared pool back from another generation of this cluster (model/recovery/supersession.ts). */
import { passGeneration } from "../../model/cluster/cluster.ts";
import { msg } from "../../model/messages/message.ts";
import { listRequiredPools } from "../../model/placement/constraints.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { isSuperseded, type PoolClaim } from "../../model/recovery/supersession.ts";
import { listDefinitions, type Vm } from "../../model/vm/vm.ts";
import type { Loss } from "../../model/volume/data-loss.ts";
import type { Transaction } from "../transaction.ts";

/** The pool's revision stays, because its nodes need not open it again. Null: the pool is this cluster's again. */
export function recordRival(tx: Transaction, { rival: before, ...pool }: Pool, rival: PoolClaim | null): void {
  if (rival === null) return before === undefined ? undefined : tx.put("pools", pool.id, pool);
  if (before?.generation === rival.generation && before.revision === rival.revision) return;
  tx.put("pools", pool.id, { ...pool, rival });
  tx.emit("pool.changed", pool.id, pool.name, msg("pool-superseded", { generation: rival.generation }));
}

/** The other generation's marks would lock this one's VMs and volumes out, so these pass them. */
export function takeBack(tx: Transaction, pool: Pool): void {
  const rival = pool.rival!;
  const floor = passGeneration(rival.generation);
  const isBehind = (vm: Vm): boolean => vm.generation < floor && listDefinitions(vm).flatMap(listRequiredPools).includes(pool.name);
  for (const vm of tx.rows("vms", isBehind)) tx.putVm({ ...vm, generation: floor });
  for (const row of tx.rows("trash", ({ vm }) => isBehind(vm)))
    tx.put("trash", row.vm.id, { ...row, vm: { ...row.vm, generation: floor } });
  for (const volume of tx.rows("volumes", (one) => one.pool === pool.name && one.state === "ready" && one.image === undefined))
    tx.put("volumes", volume.id, { ...volume, generation: Math.max(volume.generation ?? 1, floor) });
  notePassedGeneration(tx, rival.generation);
  tx.put("pools", pool.id, { ...pool, rival: { ...rival, isExpelled: true } });
  tx.emit("pool.taken-over", pool.id, pool.name, msg("pool-taken-back", { generation: rival.generation }));
}

export function notePassedGeneration(tx: Transaction, generation: number): void {
  const cluster = tx.requireCluster();
  if (generation > (cluster.passedGeneration ?? cluster.generation))
    tx.put("cluster", "self", { ...cluster, passedGeneration: generation });
}

/** No node can prove that the other generation is off. */
export function listTakeBackLosses(tx: Transaction): Loss[] {
  const taken = tx.writtenRows("pools").filter(({ id, rival }) => rival?.isExpelled === true && isSuperseded(tx.state.pools.get(id)));
  return taken.map(({ id, name, rival }) => ({
    id: `${id}/${rival!.generation}/${rival!.revision}`,
    kind: "unknown",
    action: `take pool ${name} from generation ${rival!.generation} of this cluster, so that a VM which is still running there may run twice`,
    rescue: "make sure that all hosts of that generation are off",
  }));
}
