/**
 * Passes what referred to a removed node to a reinstalled host. scripts/tidy/node-references.ts lists every such reference.
 *
 * - Settings follow the name: they pass to the first node that joins under it.
 * - Data follows the storage, never the name or the path: it passes to the node that has found the removed node's marker in a pool, once an admin
 *   has let it take that pool over (inherited-pools.ts).
 */
import { msg } from "../../model/messages/message.ts";
import type { Node } from "../../model/node/node.ts";
import type { NodeRemains } from "../../model/node/remains.ts";
import type { Transaction } from "../transaction.ts";
import { describeLocalData, rehomeVms } from "./inherited-pools.ts";
import type { Vm } from "../../model/vm/vm.ts";

/** Call it before anything of the node is dropped. */
export function recordRemains(tx: Transaction, nodeId: string): void {
  const policies = tx
    .rows("policies")
    .flatMap(({ id, target }) => (target.kind === "nodes" && target.nodeIds.includes(nodeId) ? { id, nodeIds: target.nodeIds } : []));
  const fenceDevices = (tx.get("fencing", nodeId)?.devices ?? []).map(({ name }) => name);
  tx.put("nodeRemains", nodeId, { nodeId, policies, fenceDevices, ...describeLocalData(tx, nodeId) });
}

/** An adopted VM no longer has to run on the removed node first. */
export function releaseAdoptedVms(tx: Transaction, nodeId: string): void {
  const release = ({ definedOn: _, ...vm }: Vm): Vm => ({ ...vm, desired: { ...vm.desired, nodeId: null } });
  for (const vm of tx.rows("vms", ({ definedOn }) => definedOn === nodeId)) tx.putVm(release(vm));
  for (const row of tx.rows("trash", ({ vm }) => vm.definedOn === nodeId)) tx.put("trash", row.vm.id, { ...row, vm: release(row.vm) });
}

/** For a node whose join has just been confirmed. */
export function succeedNamesake(tx: Transaction, node: Node): void {
  const isNamesake = ({ nodeId }: NodeRemains): boolean => tx.requireNode(nodeId).name === node.name;
  const [remains] = tx.rows("nodeRemains", (row) => row.successorId === undefined && isNamesake(row));
  if (remains === undefined) return;
  const former = tx.requireNode(remains.nodeId);
  const { partition = "" } = former;
  tx.putNode({
    ...node,
    labels: { ...former.labels, ...node.labels },
    zone: node.zone || former.zone,
    ...(partition !== "" && { partition }),
  });
  // An earlier namesake may have failed before it got everything back.
  for (const earlier of tx.rows("nodeRemains", ({ nodeId, successorId }) => nodeId === former.id || successorId === former.id))
    tx.put("nodeRemains", earlier.nodeId, { ...earlier, successorId: node.id });
  if (node.witness === true) return;
  passPools(tx, former.id, node.id);
  const skippedPolicies = passPolicies(tx, remains.policies, node.id);
  for (const vm of tx.rows("vms", ({ desired }) => desired.nodeId === former.id))
    tx.putVm({ ...vm, desired: { ...vm.desired, nodeId: node.id } });
  rehomeVms(tx, former.id);
  const { fenceDevices } = remains;
  tx.emit("node.edited", node.id, node.name, msg("node-succeeds", { fenceDevices, skippedPolicies }), node.id);
}

/** The revision stays, because other nodes need not open the pool again. */
function passPools(tx: Transaction, formerId: string, nodeId: string): void {
  for (const pool of tx.rows("pools", ({ nodeIds }) => nodeIds?.includes(formerId) === true))
    tx.put("pools", pool.id, { ...pool, nodeIds: pool.nodeIds!.map((id) => (id === formerId ? nodeId : id)) });
}

/** Returns the names of those that it leaves out, because an admin has put other nodes in the removed one's place. */
function passPolicies(tx: Transaction, policies: NodeRemains["policies"], nodeId: string): string[] {
  const skipped: string[] = [];
  for (const { id, nodeIds } of policies) {
    const policy = tx.get("policies", id);
    if (policy?.target.kind !== "nodes") continue;
    const others = tx.rows("nodeRemains", (remains) => remains.policies.some((one) => one.id === id));
    const known = [...nodeIds, ...others.map(({ successorId }) => successorId)];
    const target = { ...policy.target, nodeIds: [...policy.target.nodeIds, nodeId] };
    if (policy.target.nodeIds.every((one) => known.includes(one))) tx.put("policies", id, { ...policy, target, revision: tx.index });
    else skipped.push(policy.name);
  }
  return skipped;
}
