/** When a VM's disks can be read as of one instant. The leader and the agents must agree on this. */
import type { View } from "../view.ts";
import { mayHaveImage } from "../vm/memory-image.ts";
import type { Vm } from "../vm/vm.ts";

/** True if the guest is running or paused, and it is not being migrated, reconfigured or suspended. */
export function isSteady(view: View, vm: Vm): boolean {
  // A suspend waits for the VM's earlier backups and copies. If they waited for it too, none would ever finish.
  const isChanging = vm.migration !== undefined || vm.plugging !== undefined || mayHaveImage(view, vm.id);
  return (vm.state === "running" || vm.state === "paused") && !isChanging;
}

export function canCapture(view: View, vm: Vm): boolean {
  return vm.claim === null ? vm.migration === undefined : isSteady(view, vm);
}
