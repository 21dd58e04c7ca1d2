/** Which network devices a cluster has, and which of them a VM uses. Pure. */
import { DEVICE_KINDS, type DeviceKind } from "../task/device-jobs.ts";
import type { View } from "../view.ts";
import { listDefinitions, type Vm } from "../vm/vm.ts";
import { isSelected } from "../edge/load-balancer.ts";
import { matchesSelector } from "../vm/selector.ts";

interface Device {
  /** Whether anything is configured on it. Takes constant time, because it is asked for every dispatch. */
  isPresent: (view: View) => boolean;
  /** The resources that apply to the VM, such as `firewall web`. */
  listResources: (view: View, vm: Vm) => Generator<string>;
}

const DEVICES: Record<DeviceKind, Device> = {
  firewall: {
    isPresent: ({ firewalls }) => firewalls.size > 0,
    *listResources({ firewalls }, vm) {
      if (listNetworkNames(vm).length === 0) return;
      for (const firewall of firewalls.values()) if (matchesSelector(firewall, vm.definition)) yield `firewall ${firewall.name}`;
    },
  },
  nat: {
    isPresent: ({ portForwards, floatingIps, natGateways }) => portForwards.size + floatingIps.size + natGateways.size > 0,
    *listResources({ portForwards, floatingIps, natGateways, networkIdByName }, vm) {
      const attached = new Set(listNetworkNames(vm).map((name) => networkIdByName.get(name)));
      for (const { name, vmId } of portForwards.values()) if (vmId === vm.id) yield `port forward ${name}`;
      for (const { name, networkId } of natGateways.values()) if (attached.has(networkId)) yield `NAT gateway ${name}`;
      for (const row of floatingIps.values())
        if (row.target?.vmId === vm.id || (attached.has(row.networkId) && matchesSelector(row, vm.definition)))
          yield `floating IP ${row.name}`;
    },
  },
  "load-balancer": {
    isPresent: ({ loadBalancers }) => loadBalancers.size > 0,
    *listResources({ loadBalancers }, vm) {
      for (const balancer of loadBalancers.values()) if (isSelected(balancer, vm)) yield `load balancer ${balancer.name}`;
    },
  },
};

/** Includes the networks of NICs that are about to be added. */
function listNetworkNames(vm: Vm): string[] {
  return listDefinitions(vm).flatMap(({ nics }) => nics.flatMap(({ network }) => network ?? []));
}

export function listPresentDevices(view: View): DeviceKind[] {
  return DEVICE_KINDS.filter((device) => DEVICES[device].isPresent(view));
}

export function hasDevice(view: View): boolean {
  return listPresentDevices(view).length > 0;
}

export function listDeviceResources(view: View, vm: Vm, device: DeviceKind): string[] {
  return [...DEVICES[device].listResources(view, vm)].toSorted();
}

export function usesDevice(view: View, vm: Vm, device: DeviceKind): boolean {
  return DEVICES[device].listResources(view, vm).next().done !== true;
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
