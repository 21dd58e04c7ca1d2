/** Where the CPUs of a VM may run on its node (SCH-4). */
import type { CpuPlacement } from "../../hypervisor/driver.ts";
import { findClaim } from "../../model/claims.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm.ts";

type ClaimsView = Pick<View, "vms" | "nodes" | "claimsByNode">;

/** A pinned VM gets its own CPUs. The others share the rest. Null if no VM on the node has CPUs of its own. */
export function computeCpuPlacement(view: ClaimsView, vm: Vm, nodeId: string): CpuPlacement | null {
  const own = findClaim(vm, nodeId)?.cpus;
  if (own === undefined) {
    const cpus = sharedCpus(view, nodeId);
    return cpus === null ? null : { kind: "shared", cpus };
  }
  const numa = view.nodes.get(nodeId)?.info?.cpuTopology?.numa ?? [];
  const home = numa.find((node) => own.every((cpu) => node.cpus.includes(cpu)));
  return { kind: "pinned", cpus: own, numaNode: vm.definition.cpuPinning?.numa === "one" ? (home?.id ?? null) : null };
}

/** The CPUs that belong to no single VM, ascending. Null if no VM has CPUs of its own, or if none are left. */
export function sharedCpus(view: ClaimsView, nodeId: string): number[] | null {
  const taken = new Set<number>();
  for (const id of view.claimsByNode.get(nodeId) ?? []) {
    for (const cpu of findClaim(view.vms.get(id) ?? { claim: null }, nodeId)?.cpus ?? []) taken.add(cpu);
  }
  if (taken.size === 0) return null;
  const numa = view.nodes.get(nodeId)?.info?.cpuTopology?.numa ?? [];
  const left = numa.flatMap((node) => node.cpus).filter((cpu) => !taken.has(cpu));
  return left.length === 0 ? null : left.toSorted((a, b) => a - b);
}
