/** Memory sizes of VMs and nodes in MiB, and the CSS properties that turn them into widths. */
import type { CSSProperties } from "preact";
import { countMemory } from "../../model/vm/memory.ts";
import { isNodeDown } from "./node-state.ts";
import type { Node, VmRow } from "../client/store.ts";

/** Custom properties of styles/capacity-map.css, in MiB: `--m` a VM's memory, `--of` its node's, `--max` the largest node's, `--free` what is left on the node. */
export function sizeStyle(values: Record<`--${string}`, number | string>): CSSProperties {
  return values as CSSProperties;
}

/** The part of a node's memory that is available to VMs. */
export function capacityMib(node: Node): number {
  return Math.max(0, node.memoryMib - node.reserveMib);
}

/** Unallocated memory. A node that is down has none to offer. */
export function freeMemoryMib(node: Node): number {
  return isNodeDown(node) ? 0 : capacityMib(node) - node.memoryUsedMib;
}

/** What the VM takes of a node's capacity. */
export function vmMemoryMib(vm: VmRow | undefined): number {
  return vm?.definition ? countMemory(vm.definition) + (vm.overheadMib ?? 0) : 0;
}

export function totalMemoryMib(vms: readonly VmRow[]): number {
  return vms.reduce((sum, vm) => sum + vmMemoryMib(vm), 0);
}
