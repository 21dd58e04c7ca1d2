/** What a node reports about the devices of a VM that it runs. */
import { invalid } from "../../base/errors.ts";
import { isSame } from "../../model/definition.ts";
import { isValidLayout } from "../../model/machine.ts";
import { withKnownWritten } from "../../model/storage/written.ts";
import type { Vm } from "../../model/vm.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import type { Transaction } from "../transaction.ts";
import { ofReporter } from "./guest.ts";
import { askForDevices, listDevices, withDeviceList } from "./vm-devices.ts";

export function recordUnplugs(tx: Transaction, command: Command<"vm.unplugs">): CommandResult {
  const vm = ofReporter(tx, command);
  const pending = listDevices(vm.definition).filter((name) => command.devices.includes(name));
  tx.putVm(withDeviceList(vm, "pendingUnplugs", pending));
  return { ids: [vm.id] };
}

export function recordDevices(tx: Transaction, command: Command<"vm.devices">): CommandResult {
  const vm = ofReporter(tx, command);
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
  if (isSame(row, vm)) return { ids: [vm.id] };
  if (lost.length === 0) {
    tx.putVm(row);
    return { ids: [vm.id] };
  }
  row = withKnownWritten(row);
  tx.putVm(row);
  const wanted = listDevices(vm.nextDefinition ?? vm.definition);
  for (const name of lost) {
    const next = wanted.includes(name) ? "reattaching it, because the VM's definition has it" : "completing its removal";
    tx.emit("vm.device-released", vm.id, vm.definition.name, `the guest released ${name}; ${next}`, tx.envelope.origin);
  }
  return { ids: [vm.id], taskIds: askForDevices(tx, row) };
}
