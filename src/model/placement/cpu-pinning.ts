/**
 * Dedicated CPUs: which are free on a node, which a VM gets, and whether they are still free when the plan is applied. The
 * vCPU ratio applies only to the remaining CPUs. One CPU is always left for the host and for unpinned VMs.
 */
import { formatCount } from "../../base/text/words.ts";
import type { PinnedCpus, Reservation } from "./capacity.ts";
import type { Node, NumaNode } from "../node/node.ts";
import type { Vm } from "../vm/vm.ts";
import { findHold, type HoldsView, listHoldingVms } from "./holds.ts";

export function isPinned(vm: Vm): boolean {
  return (vm.definition.cpuPinning ?? null) !== null;
}

/** Memory that a VM takes from the NUMA node of its CPUs, MiB. */
export function numaMemoryMib(vm: Vm): number {
  return vm.definition.cpuPinning?.numa === "one" ? vm.definition.memoryMib : 0;
}

/** CPUs dedicated to other VMs on the node, including in-flight plans. O(VMs on the node). */
export function listPinnedCpus(
  view: HoldsView,
  vm: Vm,
  nodeId: string,
  inFlight: ReadonlyMap<string, Reservation> | undefined,
): PinnedCpus[] {
  const held: PinnedCpus[] = [...(inFlight?.get(nodeId)?.pinned ?? [])];
  for (const other of listHoldingVms(view, nodeId)) {
    const cpus = other.id === vm.id ? [] : (findHold(other, nodeId)?.pinnedCpus ?? []);
    if (cpus.length > 0) held.push({ cpus, memoryMib: numaMemoryMib(other) });
  }
  return held;
}

/**
 * Chooses the VM's CPUs, or returns null if there are not enough. It prefers the tightest-fitting NUMA node, to keep the others whole. Failing
 * that, and if the VM allows it, it spans NUMA nodes, emptiest first.
 */
export function chooseCpus(node: Node, vm: Vm, held: readonly PinnedCpus[]): number[] | null {
  const numa = node.info?.cpuTopology?.numa ?? [];
  const requested = vm.definition.cpus;
  const taken = new Set(held.flatMap(({ cpus }) => cpus));
  const free = numa.map((one) => ({ one, cpus: one.cpus.filter((cpu) => !taken.has(cpu)) }));
  const left = free.reduce((sum, { cpus }) => sum + cpus.length, 0);
  if (left - requested < 1) return null;
  const whole = free
    .filter(({ one, cpus }) => cpus.length >= requested && numaFreeMib(one, held) >= numaMemoryMib(vm))
    .toSorted((a, b) => a.cpus.length - b.cpus.length || a.one.id - b.one.id);
  if (whole[0] !== undefined) return whole[0].cpus.slice(0, requested);
  if (vm.definition.cpuPinning?.numa === "one") return null;
  return free
    .toSorted((a, b) => b.cpus.length - a.cpus.length || a.one.id - b.one.id)
    .flatMap(({ cpus }) => cpus)
    .slice(0, requested);
}

/** Why these CPUs cannot be dedicated to the VM, or null if they can. */
export function checkPinnedCpus(node: Node, vm: Vm, cpus: readonly number[], held: readonly PinnedCpus[]): string | null {
  const numa = node.info?.cpuTopology?.numa ?? [];
  const of = new Map(numa.flatMap((one) => one.cpus.map((cpu) => [cpu, one] as const)));
  if (cpus.length !== vm.definition.cpus || new Set(cpus).size !== cpus.length)
    return `expected one CPU for each of ${formatCount(vm.definition.cpus, "vCPU")}, not ${cpus.length}`;
  const foreign = cpus.find((cpu) => !of.has(cpu));
  if (foreign !== undefined) return `CPU ${foreign} does not exist`;
  const taken = new Set(held.flatMap((other) => other.cpus));
  const twice = cpus.find((cpu) => taken.has(cpu));
  if (twice !== undefined) return `CPU ${twice} is dedicated to another VM`;
  if (of.size - taken.size - cpus.length < 1) return "no CPU would be left for the host";
  if (vm.definition.cpuPinning?.numa !== "one") return null;
  const homes = new Set(cpus.map((cpu) => of.get(cpu)!));
  if (homes.size > 1) return "the CPUs span more than one NUMA node";
  const [home] = homes;
  return home === undefined || numaFreeMib(home, held) >= numaMemoryMib(vm) ? null : `NUMA node ${home.id} does not have enough memory`;
}

/** How many CPUs are free for a VM, for messages. */
export function countFreeCpus(node: Node, held: readonly PinnedCpus[]): { free: number; most: number; all: number } {
  const taken = new Set(held.flatMap(({ cpus }) => cpus));
  const counts = (node.info?.cpuTopology?.numa ?? []).map((one) => one.cpus.filter((cpu) => !taken.has(cpu)).length);
  const all = node.info?.cpuTopology?.numa.reduce((sum, one) => sum + one.cpus.length, 0) ?? 0;
  return { free: counts.reduce((sum, count) => sum + count, 0), most: Math.max(0, ...counts), all };
}

function numaFreeMib(one: NumaNode, held: readonly PinnedCpus[]): number {
  const mine = new Set(one.cpus);
  return one.memoryMib - held.reduce((sum, { cpus, memoryMib }) => sum + (cpus.some((cpu) => mine.has(cpu)) ? memoryMib : 0), 0);
}
