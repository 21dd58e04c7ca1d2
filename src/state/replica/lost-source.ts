/** Whether a VM has lost the disks that its replica was copied from. */
import { isResponsive } from "../../model/node/node.ts";
import { type DiskReplica, findLostPool } from "../../model/replica/replica.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { msg } from "../../model/messages/message.ts";
import type { Transaction } from "../transaction.ts";

/** From now on the VM's replica, if it has one, is the only copy of its disks. */
export function markSourceLost(tx: Transaction, { id, generation, definition, homeNodeId }: Vm): void {
  const replica = tx.get("diskReplicas", id);
  if (replica === undefined || replica.point === null || replica.sourceLost?.generation === generation) return;
  tx.put("diskReplicas", id, { ...replica, sourceLost: { generation, atMs: tx.atMs }, revision: tx.index });
  const [home = "", holder = ""] = [homeNodeId ?? "", replica.point.nodeId].map((nodeId) => tx.requireNode(nodeId).name);
  tx.emit("vm.replica", id, definition.name, msg("replica-source-lost", { home, holder }), homeNodeId ?? "");
}

/** True if the VM cannot use its own disks: their node is down, their pool is unavailable, or they were found to be lost. */
export function isCutOffFromDisks(tx: Transaction, vm: Vm, replica: DiskReplica | null): boolean {
  return !isNodeUp(tx, vm.homeNodeId) || findLostPool(tx.state, vm) !== null || replica?.sourceLost !== undefined;
}

export function isNodeUp(tx: Transaction, nodeId: string | null | undefined): boolean {
  const node = tx.get("nodes", nodeId ?? "");
  return node !== undefined && isResponsive(node);
}
