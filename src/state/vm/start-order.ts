/** Maintains the cluster's start queue. controllers/vm/start-order.ts decides when a VM has had its turn. */
import { getVdcName } from "../../model/access/vdc.ts";
import type { StartGroup } from "../../model/cluster/cluster.ts";
import { findAwaitedGroup } from "../../model/vm/start-order.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { MAX_START_ORDER } from "../../model/vm/fields.ts";

/** Queues VMs that are about to start together. Each vdc has its own order, so a tenant cannot delay another. */
export function queueStarts(tx: Transaction, vms: readonly Vm[]): void {
  const ordered = new Set(vms.flatMap(({ definition }) => (definition.startOrder === undefined ? [] : getVdcName(definition))));
  const queued = vms.filter(({ definition }) => ordered.has(getVdcName(definition)));
  if (queued.length === 0) return;
  const groups = withoutVms(tx, new Set(queued.map(({ id }) => id)));
  for (const { id, definition, generation } of queued) {
    const vdc = getVdcName(definition);
    const order = definition.startOrder ?? MAX_START_ORDER + 1;
    const group = groups.find((one) => one.vdc === vdc && one.order === order);
    if (group === undefined) groups.push({ vdc, order, vms: { [id]: generation } });
    else group.vms[id] = generation;
  }
  putQueue(tx, groups);
}

/** The VMs that should run and last ran on one of these nodes. */
export function listVmsToRestart(tx: Transaction, nodeIds: readonly string[]): Vm[] {
  const nodes = new Set(nodeIds);
  return tx.rows("vms", ({ desired, claim, homeNodeId, history }) => {
    // A user started it while the node was down.
    const isRequested = claim === null && ["stopped", "suspended", "failed"].includes(history.at(-2)?.state ?? "stopped");
    return desired.power === "on" && !desired.deleted && !desired.hold && !isRequested && nodes.has(claim?.nodeId ?? homeNodeId ?? "");
  });
}

/** HA-protected VMs fail over without waiting, unless there is no other host. After an outage, all VMs are queued already. */
export function queueAfterNodeBoot(tx: Transaction, nodeId: string): void {
  if (tx.requireCluster().outage !== undefined) return;
  const isOnlyHost = tx.rows("nodes", ({ state, witness }) => state !== "removed" && witness !== true).length === 1;
  const vms = listVmsToRestart(tx, [nodeId]).filter(({ underHa }) => isOnlyHost || !underHa);
  queueStarts(tx, vms);
}

/** A user's own start does not wait. */
export function skipStartQueue(tx: Transaction, vm: Vm): void {
  if (!tx.envelope.actor.startsWith("leader:") && findAwaitedGroup(tx.state, vm) !== null) dequeue(tx, [vm.id]);
}

export function advanceStartQueue(tx: Transaction, { vms }: Command<"vm.dequeue-starts">): CommandResult {
  // A VM that was queued again in the meantime has another generation.
  const queued = new Map(tx.requireCluster().startQueue?.flatMap((group) => Object.entries(group.vms)));
  const ids = Object.keys(vms).filter((id) => queued.get(id) === vms[id]);
  dequeue(tx, ids);
  return { ids };
}

export function dequeue(tx: Transaction, vmIds: readonly string[]): void {
  if (tx.requireCluster().startQueue !== undefined && vmIds.length > 0) putQueue(tx, withoutVms(tx, new Set(vmIds)));
}

function withoutVms(tx: Transaction, ids: ReadonlySet<string>): StartGroup[] {
  return (tx.requireCluster().startQueue ?? []).flatMap((group) => {
    const left = Object.entries(group.vms).filter(([id]) => !ids.has(id));
    return left.length === 0 ? [] : { ...group, vms: Object.fromEntries(left) };
  });
}

function putQueue(tx: Transaction, groups: readonly StartGroup[]): void {
  const { startQueue: _, ...cluster } = tx.requireCluster();
  tx.put("cluster", "self", groups.length === 0 ? cluster : { ...cluster, startQueue: groups.toSorted((a, b) => a.order - b.order) });
}
