/**
 * Hot-plugging of disks, NICs, vCPUs and memory, through the `reconfigure` job. From dispatch on, the row records every device that the VM may have, so that none
 * is reassigned or deleted, wherever the job stops.
 */
import { invalid } from "../../base/errors.ts";
import { toYamlKey } from "../../base/text/input-shape.ts";
import { JOBS } from "../../model/task/definitions.ts";
import { applyLimits, applyLiveDiskFields, findHotAdd, HOT_ADD_FIELDS } from "../../model/vm/hardware.ts";
import { diskKey, nicKey, resolveDevices } from "../../model/vm/hotplug.ts";
import { isValidLayout } from "../../model/vm/machine-layout.ts";
import { diffDefinitions, isDeepEqual, applyLiveFields } from "../../model/vm/validate.ts";
import { type Devices, type Vm, type VmDefinition } from "../../model/vm/vm.ts";
import { msg } from "../../model/messages/message.ts";
import type { Command } from "../commands.ts";
import type { CommandResult } from "../outcome.ts";
import { listChangedDevices, listTaskDevices } from "../task/devices.ts";
import { enqueue, setDeviceJobs } from "../task/queue.ts";
import { setVolumesPrepared } from "../task/vm-volumes.ts";
import type { Transaction } from "../transaction.ts";
import { requireReportedVm } from "./guest-agent.ts";
import { redefineVm } from "./transitions.ts";
import { getGuest, updateGuest } from "../../model/vm/guest.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import { markWritten, unmarkWritten } from "../volume/content.ts";
import { listClaims } from "../../model/ha/claim.ts";
import { checkCapacity } from "../../model/placement/constraints.ts";
import { countCpus } from "../../model/vm/cpu-share.ts";

/** Queues a reconfigure if the running VM's devices differ from its definition. Returns the task ids. */
export function requestHotplug(tx: Transaction, vm: Vm): string[] {
  const { definition, nextDefinition = definition, plugging } = vm;
  if (vm.claim === null || vm.desired.power === "off" || vm.instance !== undefined) return [];
  const expected = { ...definition, ...plugging };
  // The node is also asked about devices that need a restart, so that the task gives the reason.
  const { disks, nics } = nextDefinition;
  const differs = diffDefinitions(expected, { ...expected, disks, nics, ...findHotAdd(expected, nextDefinition) }).length > 0;
  if (!differs && getGuest(vm).detachedDevices === undefined) return [];
  const waiting = tx.listOpenTasks(vm.id).find(({ action, state }) => action === "reconfigure" && state === "waiting");
  if (waiting === undefined) return [enqueue(tx, { action: "reconfigure", vm, cause: msg("asked") }).id];
  return [setDeviceJobs(tx, waiting, listTaskDevices(tx, "reconfigure", vm)).id];
}

/** Queues an update of the network devices on which a change has given a running VM other resources. Returns the task ids. */
export function requestDeviceUpdate(tx: Transaction, before: Vm, vm: Vm): string[] {
  const changed = vm.desired.power === "on" ? listChangedDevices(tx, before, vm) : [];
  if (changed.length === 0) return [];
  const waiting = tx.listOpenTasks(vm.id).find(({ action, state }) => action === "update-devices" && state === "waiting");
  if (waiting === undefined) return [enqueue(tx, { action: "update-devices", vm, cause: msg("asked"), devices: changed }).id];
  const devices = new Set([...waiting.jobs.flatMap(({ name }) => JOBS[name].device ?? []), ...changed]);
  return [setDeviceJobs(tx, waiting, [...devices]).id];
}

/** The guest uses added vCPUs, memory and CPU shares at once, so the node that it runs on must have them. Returns why it does not. */
export function checkHotAdd(tx: Transaction, vm: Vm, wanted: VmDefinition): string | null {
  const larger: Vm = { ...vm, definition: { ...applyLiveFields(vm.definition, wanted), ...findHotAdd(vm.definition, wanted) } };
  if (larger.definition.memoryMib === vm.definition.memoryMib && countCpus(larger.definition) <= countCpus(vm.definition)) return null;
  const refusals = listClaims(vm).flatMap(({ nodeId }) => {
    const node = tx.get("nodes", nodeId);
    return (node && checkCapacity(tx.state, larger, node, { usage: tx.state.usage })?.detail) ?? [];
  });
  return refusals[0] ?? null;
}

export function onHotplugDispatched(tx: Transaction, vm: Vm): void {
  const wanted = vm.nextDefinition ?? vm.definition;
  const { disks, nics } = wanted;
  // What an earlier job may have added cannot be removed again.
  const earlier = findHotAdd(vm.definition, vm.plugging ?? {});
  // Another VM may have taken the capacity since the request. The change then stays pending.
  const added = checkHotAdd(tx, vm, wanted) === null && findHotAdd({ ...vm.definition, ...earlier }, wanted);
  const plugging = { disks, nics, ...earlier, ...added };
  tx.putVm({ ...vm, definition: { ...vm.definition, ...possibleDevices(vm) }, plugging });
  // If the node fails, it may have created them without reporting it.
  setVolumesPrepared(tx, { ...vm, definition: { ...vm.definition, disks } }, true);
}

/** Includes the devices of an earlier job whose outcome is unknown. */
function possibleDevices({ definition, plugging = definition }: Vm): Devices {
  const also = <T>(has: readonly T[], more: readonly T[], keyOf: (device: T) => string): T[] => [
    ...has,
    ...more.filter((device) => !has.some((one) => keyOf(one) === keyOf(device))),
  ];
  return { disks: also(definition.disks, plugging.disks, diskKey), nics: also(definition.nics, plugging.nics, nicKey) };
}

/** The node has created the new disks and is about to attach them. */
export function onHotplugStarted(tx: Transaction, vm: Vm): void {
  const disks = [...vm.definition.disks, ...(vm.plugging?.disks ?? [])];
  if (vm.claim !== null) markWritten(tx, vm, vm.claim.generation, disks);
}

/** @param left targets and MAC addresses of devices that stayed as they were, and `cpus` or `memory` if those did */
export function onHotplugDone(tx: Transaction, vmId: string, left: readonly string[]): void {
  const vm = tx.get("vms", vmId);
  if (vm?.plugging === undefined) return;
  const wanted = vm.nextDefinition ?? vm.definition;
  const { disks, nics } = resolveDevices(vm.definition, vm.plugging, new Set(left));
  // Limits may have changed since the job was dispatched.
  const definition = { ...vm.definition, disks: applyLiveDiskFields(disks, wanted.disks), nics: applyLimits(nics, wanted.nics) };
  for (const field of HOT_ADD_FIELDS) if (!left.includes(toYamlKey(field))) definition[field] = vm.plugging[field] ?? definition[field];
  const isWhole = diffDefinitions(definition, wanted).length === 0;
  // The guest never had a new disk that was left, and the disk may not even have been created.
  const unused = vm.plugging.disks.filter(
    ({ target }) => left.includes(target) && !disks.some((disk) => disk.target === target && isOwnDisk(disk)),
  );
  unmarkWritten(tx, vm, vm.claim?.generation ?? vm.generation, unused);
  // The job has reattached or removed every detached device that it did not leave.
  const row = withDeviceList(vm, "detachedDevices", getGuest(vm).detachedDevices?.filter((name) => left.includes(name)) ?? []);
  tx.putVm(redefineVm(tx, row, isWhole ? { definition } : { definition, nextDefinition: wanted }));
}

/** Disk targets and MAC addresses. */
export function listDevices({ disks, nics }: Devices): string[] {
  return [...disks.map(diskKey), ...nics.map(nicKey)];
}

/** An empty list is stored as an absent field. */
export function withDeviceList(vm: Vm, field: "pendingUnplugs" | "detachedDevices", devices: string[]): Vm {
  return updateGuest(vm, { [field]: devices.length === 0 ? undefined : devices });
}

// What a node reports about the devices of a VM that it runs.

/** All of libvirt's features together have less than half of this. */
const MAX_CPU_LENGTH = 16_384;

export function recordUnplugs(tx: Transaction, command: Command<"vm.unplugs">): CommandResult {
  const vm = requireReportedVm(tx, command);
  const pending = listDevices(vm.definition).filter((name) => command.devices.includes(name));
  tx.putVm(withDeviceList(vm, "pendingUnplugs", pending));
  return { ids: [vm.id] };
}

export function recordDevices(tx: Transaction, command: Command<"vm.devices">): CommandResult {
  const vm = requireReportedVm(tx, command);
  const { layout, cpu, generation } = command;
  if (cpu !== undefined && [cpu.model, ...cpu.features].join().length > MAX_CPU_LENGTH) throw invalid("cpu", "has too many features");
  if (layout !== undefined && !isValidLayout(layout)) throw invalid("layout", "expected a machine type and distinct PCI addresses");
  // A hot plug may have run since the node looked. The node checks again whenever the row changes.
  if (command.revision !== vm.revision) return { ids: [] };
  const missing = listDevices(vm.definition).filter((name) => command.missing.includes(name));
  const lost = missing.filter((name) => getGuest(vm).detachedDevices?.includes(name) !== true);
  const pending = (getGuest(vm).pendingUnplugs ?? []).filter((name) => !missing.includes(name));
  let row: Vm = withDeviceList(withDeviceList(vm, "detachedDevices", missing), "pendingUnplugs", pending);
  // A detached device keeps its stored address, so that it returns to the same slot.
  if (layout !== undefined && (missing.length === 0 || vm.layout === undefined)) row = { ...row, layout: { ...layout, generation } };
  if (cpu !== undefined && row.claim !== null) row = { ...row, claim: { ...row.claim, cpu } };
  if (isDeepEqual(row, vm)) return { ids: [vm.id] };
  if (lost.length === 0) {
    tx.putVm(row);
    return { ids: [vm.id] };
  }
  tx.putVm(row);
  const wanted = listDevices(vm.nextDefinition ?? vm.definition);
  for (const name of lost) {
    const message = msg(wanted.includes(name) ? "wanted-device-released" : "device-released", { device: name });
    tx.emit("vm.device-released", vm.id, vm.definition.name, message, tx.envelope.origin);
  }
  return { ids: [vm.id], taskIds: requestHotplug(tx, row) };
}
