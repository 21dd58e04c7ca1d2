/** What a node reports about the devices of a VM that it runs. */
import { invalid } from "../../base/errors.ts";
import { isDeepEqual } from "../../model/definition.ts";
import { isValidLayout } from "../../model/machine.ts";
import { initWritten } from "../../model/storage/written.ts";
import type { Vm } from "../../model/vm.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { requireReportedVm } from "./guest.ts";
import { requestHotplug, listDevices, withDeviceList } from "./vm-devices.ts";

export function recordUnplugs(tx: Transaction, command: Command<"vm.unplugs">): CommandResult {
  const vm = requireReportedVm(tx, command);
  const pending = listDevices(vm.definition).filter((name) => command.devices.includes(name));
  tx.putVm(withDeviceList(vm, "pendingUnplugs", pending));
  return { ids: [vm.id] };
}

export function recordDevices(tx: Transaction, command: Command<"vm.devices">): CommandResult {
  const vm = requireReportedVm(tx, command);
  const { layout, generation } = command;
  if (layout !== undefined && !isValidLayout(layout)) throw invalid("layout", "expected a machine type and distinct PCI addresses");
  // A hot plug may have run since the node looked. The node checks again whenever the row changes.
  if (command.revision !== vm.revision) return { ids: [] };
  const missing = listDevices(vm.definition).filter((name) => command.missing.includes(name));
  const lost = missing.filter((name) => vm.detachedDevices?.includes(name) !== true);
  const pending = (vm.pendingUnplugs ?? []).filter((name) => !missing.includes(name));
  let row: Vm = withDeviceList(withDeviceList(vm, "detachedDevices", missing), "pendingUnplugs", pending);
  // A detached device keeps its stored address, so that it returns to the same slot.
  if (layout !== undefined && (missing.length === 0 || vm.layout === undefined)) {
    const addresses = layout.addresses.map(({ device, address }) => ({ device, address }));
    row = { ...row, layout: { machineType: layout.machineType, addresses, generation } };
  }
  if (isDeepEqual(row, vm)) return { ids: [vm.id] };
  if (lost.length === 0) {
    tx.putVm(row);
    return { ids: [vm.id] };
  }
  row = initWritten(row);
  tx.putVm(row);
  const wanted = listDevices(vm.nextDefinition ?? vm.definition);
  for (const name of lost) {
    const next = wanted.includes(name) ? "reattaching it, because the VM's definition has it" : "completing its removal";
    tx.emit("vm.device-released", vm.id, vm.definition.name, `the guest released ${name}; ${next}`, tx.envelope.origin);
  }
  return { ids: [vm.id], taskIds: requestHotplug(tx, row) };
}
