/** The promises about the VMs in vSphere. */
import type { Simulation } from "../platform/kernel.ts";
import { EXISTING_VMS, getVsphereVms } from "../platform/roost/vsphere.ts";
import type { Guest, Judge } from "../testbed.ts";

/** A VM that has moved home never runs in vSphere again, and one that was there before is deleted only on request. */
export function watchVsphere(simulation: Simulation, { view, watch, fail }: Judge): void {
  const originals = new Map<string, string>();
  const deleted = new Set<string>();
  watch(() => () => {
    const vms = getVsphereVms(simulation);
    for (const { id, instance, desired, homeNodeId, definition } of view.vms.values()) {
      if (instance?.id !== undefined) originals.set(id, instance.id);
      if (instance?.id !== undefined && desired.deleted) deleted.add(instance.id);
      const original = homeNodeId === null ? undefined : vms.get(originals.get(id) ?? "");
      if (original !== undefined && (original.isRunning || original.bar === undefined))
        fail(`twice: VM ${definition.name} is at home, but its original is running or not barred`);
    }
    for (const id of EXISTING_VMS) if (!vms.has(id) && !deleted.has(id)) fail(`data loss: VM ${id} was deleted in vSphere`);
  });
}

export function listVsphereGuests(simulation: Simulation, { view }: Judge): Guest[] {
  return [...view.vms.values()].flatMap(({ id, instance }) => {
    const vm = getVsphereVms(simulation).get(instance?.id ?? "");
    return vm?.isRunning === true ? { vmId: id, bootId: `vSphere-${vm.boots}`, isRunning: true } : [];
  });
}
