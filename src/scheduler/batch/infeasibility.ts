/** Finds the simplest reason why the VMs of a request cannot all be placed, with the numbers that show it. */
import type { Shortfall } from "../../model/placement/tolerance.ts";
import type { Item } from "../items.ts";

export type ShortfallReason = Pick<Shortfall, "kind" | "vmIds" | "resource" | "needed" | "available" | "size">;

/** What the bounds need to know of a VM. */
export type SizedItem = Pick<Item, "vm" | "memory" | "cpus" | "class">;

/** Free memory (MiB) and vCPUs of each node, by its index. */
export type FreeCapacity = Readonly<Record<"memory" | "cpus", Float64Array>>;

/**
 * Returns the simplest reason, or null if nothing shows that it is impossible.
 * @param free free capacity, excluding the items' own usage
 * @param proven true if a bound or a complete search has shown that no plan places all items
 */
export function explainShortfall(free: FreeCapacity, items: readonly SizedItem[], proven: boolean): ShortfallReason | null {
  return findOversized(free, items) ?? checkTotals(free, items) ?? checkSlots(free, items) ?? (proven ? searchShortfall(items) : null);
}

const RESOURCES = ["memory", "cpus"] as const;

function findOversized(free: FreeCapacity, items: readonly SizedItem[]): ShortfallReason | null {
  const most = new Map<SizedItem["class"], Record<(typeof RESOURCES)[number], number>>();
  for (const item of items) {
    const vmIds = [item.vm.id];
    const { eligible } = item.class;
    if (eligible.length === 0) return { kind: "node", vmIds, resource: null, needed: 1, available: 0, size: 0 };
    let capacity = most.get(item.class);
    if (capacity === undefined)
      most.set(item.class, (capacity = { memory: largest(free.memory, eligible), cpus: largest(free.cpus, eligible) }));
    for (const resource of RESOURCES)
      if (item[resource] > capacity[resource])
        return { kind: "vm", vmIds, resource, needed: item[resource], available: capacity[resource], size: 0 };
  }
  return null;
}

function largest(free: Float64Array, nodes: Int32Array): number {
  let largest = 0;
  for (const i of nodes) largest = Math.max(largest, free[i]!);
  return largest;
}

/** All VMs together, then the VMs of each class. */
function itemGroups(items: readonly SizedItem[]): (readonly SizedItem[])[] {
  const byClass = Map.groupBy(items, (item) => item.class);
  return byClass.size === 1 ? [items] : [items, ...byClass.values()];
}

function eligibleNodes(group: readonly SizedItem[]): number[] {
  return [...new Set([...new Set(group.map((item) => item.class))].flatMap(({ eligible }) => [...eligible]))];
}

function checkTotals(free: FreeCapacity, items: readonly SizedItem[]): ShortfallReason | null {
  for (const group of itemGroups(items)) {
    const nodes = eligibleNodes(group);
    for (const resource of RESOURCES) {
      const needed = group.reduce((sum, item) => sum + item[resource], 0);
      const smallest = group.reduce((min, item) => Math.min(min, item[resource]), Infinity);
      const available = nodes.reduce((sum, i) => sum + (free[resource][i]! >= smallest ? free[resource][i]! : 0), 0);
      if (needed > available) return { kind: "sum", vmIds: itemIds(group), resource, needed, available, size: smallest };
    }
  }
  return null;
}

function checkSlots(free: FreeCapacity, items: readonly SizedItem[]): ShortfallReason | null {
  for (const group of itemGroups(items)) {
    const nodes = eligibleNodes(group);
    for (const resource of RESOURCES) {
      for (const size of new Set(group.map((item) => item[resource]))) {
        if (size <= 0) continue;
        const large = group.filter((item) => item[resource] >= size);
        const available = nodes.reduce((sum, i) => sum + Math.max(0, Math.floor(free[resource][i]! / size)), 0);
        if (large.length > available) return { kind: "slots", vmIds: itemIds(large), resource, needed: large.length, available, size };
      }
    }
  }
  return null;
}

function searchShortfall(items: readonly SizedItem[]): ShortfallReason {
  return { kind: "search", vmIds: itemIds(items), resource: null, needed: items.length, available: items.length - 1, size: 0 };
}

function itemIds(items: readonly SizedItem[]): string[] {
  return items.map((item) => item.vm.id);
}
