/** Chooses the node of a restore. Disks in a local pool tie the VM to it, so it must be able to run the VM. */
import { precondition } from "../../base/errors.ts";
import type { VmBackup } from "../../model/backup/backup.ts";
import { checkStoreOnNode, listStoreNodes } from "../../model/backup/store.ts";
import type { Node } from "../../model/node/node.ts";
import { chooseNode } from "../../model/node/choose.ts";
import { getNodeLimits } from "../../model/placement/capacity.ts";
import { checkPlacement, getSettings, PLACEMENT_CHECKS } from "../../model/placement/constraints.ts";
import { formatPoolSpace, getSpaceLevel } from "../../model/pool/pool.ts";
import { getVmSize, type Vm } from "../../model/vm/vm.ts";
import type { Transaction } from "../transaction.ts";
import { findCopyTask } from "../task/volumes.ts";
import { formatCauses } from "../../base/text/words.ts";

const MAX_REASONS = 3;

/** The nodes that can read the backup: the requested one, or all. Never empty. */
export function listRestoreNodes(tx: Transaction, { storeId }: VmBackup, nodeId: string | undefined): Node[] {
  const store = tx.get("backupStores", storeId);
  if (store === undefined) throw precondition("store-deleted", "the backup's store no longer exists");
  const nodes = listStoreNodes(tx.state, store).filter(({ id }) => (nodeId ?? id) === id);
  if (nodes.length > 0) return nodes;
  const node = nodeId === undefined ? undefined : tx.requireNode(nodeId);
  const who = node === undefined ? "no node can" : `node ${node.name} cannot`;
  const why = node === undefined ? "" : `: ${checkStoreOnNode(store, node) ?? `it is ${node.witness === true ? "a witness" : node.state}`}`;
  throw precondition("store-unreachable", `${who} read backup store ${store.name}${why}`, `see \`roost backup store show ${store.name}\``);
}

/** Prefers a node with capacity now, then the VM's own node, then the one with the least of its memory spoken for. */
export function chooseRestoreNode(tx: Transaction, preview: Vm, nodes: readonly Node[]): string {
  const view = tx.state;
  const settings = getSettings(view);
  const vm = { ...preview, desired: { ...preview.desired, nodeId: null } };
  const findObstacle = (node: Node): string | null => {
    for (const link of PLACEMENT_CHECKS) {
      const rejection = link.kind === "fixed" ? link.check({ view, settings }, vm, node) : null;
      if (rejection !== null) return rejection.why;
    }
    const poolIds = vm.definition.disks.map(({ pool }) => view.poolIdByName.get(pool));
    const full = node.info?.pools.find((status) => poolIds.includes(status.poolId) && getSpaceLevel(status) === "full");
    return full === undefined ? null : `pool ${view.pools.get(full.poolId)?.name ?? ""} is ${formatPoolSpace(full)}`;
  };
  const usedMib = sumExpectedMemory(tx);
  const homeNodeId = tx.get("vms", vm.id)?.homeNodeId;
  const best = chooseNode(nodes, {
    state: "responsive",
    where: (node) => findObstacle(node) === null,
    rank: (node) => [
      checkPlacement(view, vm, node, { usage: view.usage }) !== null,
      node.id !== homeNodeId,
      ((usedMib.get(node.id) ?? 0) + getVmSize(vm).memoryMib) / Math.max(1, getNodeLimits(node, settings).memoryMib),
      // Among equals, keep the store's order.
      nodes.indexOf(node),
    ],
  });
  if (best !== undefined) return best.id;
  const causes = nodes.map((node) => ({ node: node.name, cause: findObstacle(node) ?? node.state }));
  throw precondition(
    "no-suitable-node",
    `no node can run VM ${vm.definition.name}: ${formatCauses(causes, MAX_REASONS)}`,
    "pass `--map-pool` or `--map-network`, or restore it stopped on a node of your choice with `--node`, and change it afterwards",
  );
}

/** Includes stopped VMs and those being restored, so that a whole cluster's restores are spread over the nodes. */
function sumExpectedMemory(tx: Transaction): Map<string, number> {
  const sums = new Map<string, number>();
  for (const vm of tx.state.vms.values()) {
    const nodeId = vm.claim?.nodeId ?? vm.homeNodeId ?? findCopyTask(tx, vm.id)?.targetNodeId ?? "";
    sums.set(nodeId, (sums.get(nodeId) ?? 0) + getVmSize(vm).memoryMib);
  }
  return sums;
}
