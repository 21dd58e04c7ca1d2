/** How much memory VMs and nodes have, MiB, and how that becomes the width of what is drawn. */
import type { CSSProperties } from "preact";
import { isGone } from "./node-state.ts";
import type { Node, VmRow } from "./store.ts";

/** Custom properties of base.css, in MiB: `--m` a VM's memory, `--of` its node's, `--max` the largest node's, `--free` what is left on the node. */
export function sizes(values: Record<`--${string}`, number | string>): CSSProperties {
  return values as CSSProperties;
}

/** What VMs can have of a node's memory, MiB. */
export function capacityOf(node: Node): number {
  return Math.max(0, node.memoryMib - node.reserveMib);
}

/** Nobody can have the memory of a node that is gone. */
export function freeOf(node: Node): number {
  return isGone(node) ? 0 : capacityOf(node) - node.memoryUsedMib;
}

export function memoryOf(vm: VmRow | undefined): number {
  return vm?.definition?.memoryMib ?? 0;
}

export function memoryOfAll(vms: readonly VmRow[]): number {
  return vms.reduce((sum, vm) => sum + memoryOf(vm), 0);
}
