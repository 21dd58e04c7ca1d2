/** Which network devices a cluster has, and which of them a VM uses. Pure. */
import { clusterLevel, LEVEL_5 } from "../cluster/feature-level.ts";
import { DEVICE_KINDS, type DeviceKind } from "../task/device-jobs.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { firewallAppliesTo } from "./firewall.ts";

interface Device {
  /** Whether anything is configured on it. Takes constant time, because it is asked for every dispatch. */
  isPresent: (view: View) => boolean;
  /** The resources that apply to the VM, such as `firewall web`. */
  listResources: (view: View, vm: Vm) => string[];
}

const DEVICES: Record<DeviceKind, Device> = {
  firewall: {
    isPresent: ({ firewalls }) => firewalls.size > 0,
    listResources: ({ firewalls }, { definition, nextDefinition = definition }) =>
      definition.nics.length + nextDefinition.nics.length === 0
        ? []
        : [...firewalls.values()].flatMap((firewall) => (firewallAppliesTo(firewall, definition) ? `firewall ${firewall.name}` : [])),
  },
  nat: {
    isPresent: ({ portForwards }) => portForwards.size > 0,
    listResources: ({ portForwards }, { id }) =>
      [...portForwards.values()].flatMap(({ name, vmId }) => (vmId === id ? `port forward ${name}` : [])),
  },
  "load-balancer": { isPresent: () => false, listResources: () => [] },
};

export function listPresentDevices(view: View): DeviceKind[] {
  return clusterLevel(view) < LEVEL_5 ? [] : DEVICE_KINDS.filter((device) => DEVICES[device].isPresent(view));
}

export function hasDevice(view: View): boolean {
  return listPresentDevices(view).length > 0;
}

export function listDeviceResources(view: View, vm: Vm, device: DeviceKind): string[] {
  return DEVICES[device].listResources(view, vm).toSorted();
}

/** True while the VM's current task has unregistered it, or rolled its registration back. The device then passes no new connections to it. */
export function isUnregistered(view: View, vmId: string, device: DeviceKind): boolean {
  const [taskId = ""] = view.tasksByObject.get(vmId) ?? [];
  return (view.tasks.get(taskId)?.jobs ?? []).some(({ name, state }) =>
    name === `unregister-${device}`
      ? state === "sent" || state === "done"
      : name === `register-${device}` && (state === "undo-sent" || state === "undone"),
  );
}
