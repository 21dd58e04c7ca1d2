/** What a what-if reports about a state: where the VMs are, and how full the nodes. Pure. */
import { getNodeLimits, nodeUsage } from "../../model/placement/capacity.ts";
import { listNodes } from "../../model/node/choose.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { type PendingReason, type Vm } from "../../model/vm/vm.ts";
import type { State } from "../../state/state.ts";
import { formatPendingReasons } from "../../model/messages/format.ts";

export interface WhatIfMigration {
  vmId: string;
  vmName: string;
  /** Node ids; null: nowhere. */
  from: string | null;
  to: string | null;
  memoryMib: number;
}

/** A VM that should be running but ends up without a node. */
export interface StrandedVm {
  vmId: string;
  vmName: string;
  state: string;
  underHa: boolean;
  /** Where it was before the first statement; null for one that waited already or is new. */
  from: string | null;
  reasons: PendingReason[];
  memoryMib: number;
}

export interface NodeLoad {
  nodeId: string;
  nodeName: string;
  state: string;
  vms: number;
  memoryMib: number;
  memoryLimitMib: number;
  cpus: number;
}

/** Shares of the ready nodes' memory limits that claims hold. */
export interface Balance {
  mean: number;
  /** Standard deviation: 0 is even. */
  spread: number;
  max: number;
}

export function vmLocations(state: State): Map<string, string | null> {
  return new Map([...state.vms.values()].map((vm) => [vm.id, currentNodeId(vm)]));
}

/** A VM on an unreachable node counts as having no node. */
export function currentNodeId(vm: Vm): string | null {
  return vm.state === "unknown" ? null : (vm.claim?.nodeId ?? null);
}

export function sortedVms(state: State): Vm[] {
  return [...state.vms.values()].sort((a, b) => a.number - b.number);
}

export function diffLocations(before: ReadonlyMap<string, string | null>, state: State): WhatIfMigration[] {
  const moves: WhatIfMigration[] = [];
  for (const vm of sortedVms(state)) {
    const from = before.get(vm.id) ?? null;
    const to = currentNodeId(vm);
    if (from !== to) moves.push({ vmId: vm.id, vmName: vm.definition.name, from, to, memoryMib: vm.definition.memoryMib });
  }
  return moves;
}

export function listStranded(state: State, before: ReadonlyMap<string, string | null>): StrandedVm[] {
  return sortedVms(state)
    .filter((vm) => vm.desired.power === "on" && !vm.desired.deleted && currentNodeId(vm) === null)
    .map((vm) => ({
      vmId: vm.id,
      vmName: vm.definition.name,
      state: vm.state,
      underHa: vm.underHa,
      from: before.get(vm.id) ?? null,
      reasons: formatPendingReasons(vm.pendingReasons),
      memoryMib: vm.definition.memoryMib,
    }));
}

export function nodeLoads(state: State): NodeLoad[] {
  const settings = getSettings(state);
  return listNodes(state.nodes.values(), { state: "member" }).map((node) => {
    const { vms, memoryMib, cpus } = nodeUsage(state.usage, node.id);
    return {
      nodeId: node.id,
      nodeName: node.name,
      state: node.state,
      vms,
      memoryMib,
      memoryLimitMib: getNodeLimits(node, settings).memoryMib,
      cpus,
    };
  });
}

export function computeBalance(state: State): Balance {
  const shares = nodeLoads(state)
    .filter((load) => load.state === "ready" && load.memoryLimitMib > 0)
    .map((load) => load.memoryMib / load.memoryLimitMib);
  if (shares.length === 0) return { mean: 0, spread: 0, max: 0 };
  const mean = shares.reduce((sum, share) => sum + share, 0) / shares.length;
  const variance = shares.reduce((sum, share) => sum + (share - mean) ** 2, 0) / shares.length;
  return { mean, spread: Math.sqrt(variance), max: Math.max(...shares) };
}
