/** The order in which VMs start after a boot of the cluster or of their node. See docs/design/import.md. */
import { formatList } from "../../base/text/words.ts";
import { parseDuration } from "../../base/units.ts";
import type { StartGroup } from "../cluster/cluster.ts";
import type { View } from "../view.ts";
import type { Vm, VmDefinition } from "./vm.ts";

export function getStartDelayMs({ startDelay = "0s" }: VmDefinition): number {
  const parsed = parseDuration(startDelay);
  return parsed.ok ? parsed.value : 0;
}

/** Empty if the VM has no start order. */
export function formatStartOrder({ startOrder, startDelay }: { startOrder: number; startDelay: string }): string {
  if (startOrder === 0) return "";
  return startDelay === "" ? String(startOrder) : `${startOrder}; later VMs wait ${startDelay} after it is running`;
}

export function findStartGroup({ cluster }: Pick<View, "cluster">, vmId: string): StartGroup | undefined {
  return cluster?.startQueue?.find(({ vms }) => Object.hasOwn(vms, vmId));
}

/** The group that must start before this VM, or null. Once the VM has been placed it never waits again, so a failover is not delayed. */
export function findAwaitedGroup(view: Pick<View, "cluster">, vm: Vm): StartGroup | null {
  const own = vm.claim === null ? findStartGroup(view, vm.id) : undefined;
  if (own?.vms[vm.id] !== vm.generation) return null;
  const first = view.cluster?.startQueue?.find(({ vdc }) => vdc === own.vdc);
  return first === undefined || first === own ? null : first;
}

/** Why the VM may not start yet, or null. */
export function describeStartWait(view: Pick<View, "cluster" | "vms">, vm: Vm): string | null {
  const group = findAwaitedGroup(view, vm);
  if (group === null) return null;
  const ids = Object.keys(group.vms);
  const names = ids.slice(0, 3).map((id) => {
    const { name = id, startDelay } = view.vms.get(id)?.definition ?? {};
    return startDelay === undefined ? name : `${name} plus ${startDelay}`;
  });
  if (ids.length > names.length) names.push(`${ids.length - names.length} more`);
  return `the VM is waiting for start order ${group.order} (${formatList(names)})`;
}
