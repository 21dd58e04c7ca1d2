/**
 * Disks and network cards that a VM gets and loses while it runs (VM-19). Its node does this by the job `reconfigure`. The row says from the sending
 * on what the VM may have by then, so that nothing of it is given to others or deleted, wherever the job stops.
 */
import { diffDefinitions } from "../../model/definition.ts";
import { markWritten } from "../../model/storage/written.ts";
import type { Devices, DiskDefinition, NicDefinition, Vm } from "../../model/vm.ts";
import { enqueue } from "../tasks/queue.ts";
import { setVolumesPrepared } from "../tasks/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { redefineVm } from "./vm-moves.ts";

/** Asks the VM's node for the devices that the VM shall have, if it has others. Returns the ids of the tasks that do this. */
export function requestHotplug(tx: Transaction, vm: Vm): string[] {
  const { definition, nextDefinition = definition, plugging } = vm;
  if (vm.claim === null || vm.desired.power === "off") return [];
  const differs = diffDefinitions({ ...definition, ...plugging }, nextDefinition).some((field) => field === "disks" || field === "nics");
  if (!differs && vm.detachedDevices === undefined) return [];
  const waiting = tx.listOpenTasks(vm.id).find(({ action, state }) => action === "reconfigure" && state === "waiting");
  return [(waiting ?? enqueue(tx, { action: "reconfigure", vm, cause: "asked" })).id];
}

/** The job goes to the node. */
export function onHotplugDispatched(tx: Transaction, vm: Vm): void {
  const { disks, nics } = vm.nextDefinition ?? vm.definition;
  tx.putVm({ ...vm, definition: { ...vm.definition, ...possibleDevices(vm) }, plugging: { disks, nics } });
  // If the node goes away, it may have made them without telling.
  setVolumesPrepared(tx, { ...vm, definition: { ...vm.definition, disks } }, true);
}

/** Also what an earlier job was to give to the VM, if nobody knows how far it came. */
function possibleDevices({ definition, plugging = definition }: Vm): Devices {
  const also = <T>(has: readonly T[], more: readonly T[], keyOf: (device: T) => string): T[] => [
    ...has,
    ...more.filter((device) => !has.some((one) => keyOf(one) === keyOf(device))),
  ];
  return { disks: also(definition.disks, plugging.disks, diskKey), nics: also(definition.nics, plugging.nics, nicKey) };
}

/** The node has made the new disks, and is about to give them to the guest. */
export function onHotplugStarted(tx: Transaction, vm: Vm): void {
  const disks = [...vm.definition.disks, ...(vm.plugging?.disks ?? [])];
  if (vm.claim !== null) tx.putVm(markWritten(vm, vm.claim.generation, disks));
}

/** @param left targets and MAC addresses of devices that stayed as they were */
export function onHotplugDone(tx: Transaction, vmId: string, left: readonly string[]): void {
  const vm = tx.get("vms", vmId);
  if (vm?.plugging === undefined) return;
  const wanted = vm.nextDefinition ?? vm.definition;
  const definition = { ...vm.definition, ...resolveDevices(vm.definition, vm.plugging, new Set(left)) };
  const isWhole = diffDefinitions(definition, wanted).length === 0;
  // The job has reattached or removed every detached device that it did not leave.
  const row = withDeviceList(vm, "detachedDevices", vm.detachedDevices?.filter((name) => left.includes(name)) ?? []);
  tx.putVm(redefineVm(tx, row, isWhole ? { definition } : { definition, nextDefinition: wanted }));
}

/** Disk targets and MAC addresses. */
export function listDevices({ disks, nics }: Devices): string[] {
  return [...disks.map(diskKey), ...nics.map(nicKey)];
}

/** An empty list is stored as an absent field. */
export function withDeviceList(vm: Vm, field: "pendingUnplugs" | "detachedDevices", devices: string[]): Vm {
  const { [field]: _, ...rest } = vm;
  return devices.length === 0 ? rest : { ...vm, [field]: devices };
}

const diskKey = ({ target }: DiskDefinition): string => target;
const nicKey = ({ mac }: NicDefinition): string => mac;

function resolveDevices(before: Devices, asked: Devices, left: ReadonlySet<string>): Devices {
  const mix = <T>(had: readonly T[], wants: readonly T[], keyOf: (device: T) => string): T[] => [
    ...wants.filter((device) => !left.has(keyOf(device))),
    ...had.filter((device) => left.has(keyOf(device))),
  ];
  return { disks: mix(before.disks, asked.disks, diskKey), nics: mix(before.nics, asked.nics, nicKey) };
}
