/** Huge pages are part of a node's reserve, so they are counted apart from the memory for other VMs. They cannot be overcommitted. */
import { formatMibPair } from "../../base/units.ts";
import type { Node } from "../node/node.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import type { LocationOverrides } from "./policy.ts";
import { findBooking, listHoldingVms } from "./holds.ts";

/** Why the node has too few huge pages for the VM, or null. */
export function checkHugePages({ view, where }: { view: View; where?: LocationOverrides | undefined }, vm: Vm, node: Node): string | null {
  if (vm.definition.hugePages !== true) return null;
  const arriving = [...(where ?? [])].flatMap(([id, nodeId]) => (nodeId === node.id ? (view.vms.get(id) ?? []) : []));
  const others = [...new Set([...arriving, ...listHoldingVms(view, node.id)])].filter(({ id }) => id !== vm.id);
  const getRunningMib = ({ definition, plugging }: Vm): number =>
    definition.hugePages === true ? (plugging?.memoryMib ?? definition.memoryMib) : 0;
  const getMib = (other: Vm): number => Math.max(getRunningMib(other), findBooking(other, node.id)?.hugePagesMib ?? 0);
  const freeMib = Math.max(0, (node.info?.hugePagesMib ?? 0) - others.reduce((sum, other) => sum + getMib(other), 0));
  if (vm.definition.memoryMib <= freeMib) return null;
  const [asked, free] = formatMibPair(vm.definition.memoryMib, freeMib);
  return `not enough huge pages (needs ${asked}, ${free} free); reserve more with \`sysctl vm.nr_hugepages\``;
}

/** True if the VM needs something that is counted apart from memory and vCPUs, so that its place depends on other VMs. */
export function needsScarceHardware({ definition }: Vm): boolean {
  return definition.hostDevices !== undefined || definition.hugePages === true;
}
