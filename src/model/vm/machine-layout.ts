/** The virtual machine model that a guest sees: its versioned machine type, its PCI addresses and its CPU topology. */
import type { View } from "../view.ts";
import type { Vm } from "./vm.ts";
import type { MachineLayout } from "./records.ts";

/** As a definition's machine type: the newest one that every node has, chosen again at every start. */
export const LATEST_MACHINE_TYPE = "latest";

/** As a definition's machine type: like none, but with the q35 chipset. */
export const Q35_MACHINE_TYPE = "q35";

const MAX_PCI_DEVICES = 256;

/** True for the versioned PC machine types, which are the ones that nodes report. */
export function isPcMachineType(name: string): boolean {
  return /^pc-(?:i440fx|q35)-[a-z0-9][a-z0-9.-]{0,39}$/.test(name);
}

export function isQ35(machineType: string): boolean {
  return machineType.includes("q35");
}

/** Secure Boot and PCIe slots exist only on the q35 machine. */
export function needsQ35({
  firmware,
  nics,
  machineType,
}: {
  firmware?: unknown;
  nics: readonly { slot?: number }[];
  machineType?: string;
}): boolean {
  return machineType === Q35_MACHINE_TYPE || firmware !== undefined || nics.some(({ slot }) => slot !== undefined);
}

/** One node reports a layout and other nodes start the VM with it, so it may contain only plain names and distinct addresses. */
export function isValidLayout({ machineType, addresses }: MachineLayout): boolean {
  return (
    /^[A-Za-z0-9][\w.-]{0,63}$/.test(machineType) &&
    addresses.length <= MAX_PCI_DEVICES &&
    addresses.every(({ device, address }) => /^[\w:. -]{1,64}$/.test(device) && /^[0-9a-f]{2}:[01][0-9a-f]\.[0-7]$/.test(address)) &&
    new Set(addresses.map(({ address }) => address)).size === addresses.length
  );
}

/** The machine type that a node must have to run the VM, or null if any will do. */
export function requiredMachineType({ definition, layout, hardware, claim, memoryImage }: Vm): string | null {
  const { machineType } = definition;
  if (machineType !== undefined && isPcMachineType(machineType)) return machineType;
  const isSameGuest = layout?.generation === (memoryImage ?? claim)?.generation;
  if (layout === undefined || (machineType === LATEST_MACHINE_TYPE && !isSameGuest)) return null;
  // Switching between BIOS and UEFI, or to NIC slots, replaces the chipset. An adopted VM has its own.
  return hardware !== undefined || isQ35(layout.machineType) === needsQ35(definition) ? layout.machineType : null;
}

/**
 * The machine type to start the VM with, or null for the node's newest. A VM that has none yet gets the newest that every node has, so that it can
 * still fail over while hosts are being upgraded.
 */
export function chooseMachineType(view: Pick<View, "nodes">, vm: Vm): string | null {
  const required = requiredMachineType(vm);
  if (required !== null || vm.hardware !== undefined) return required;
  const { arch } = vm.definition;
  const lists = [...view.nodes.values()].flatMap(({ state, info }) =>
    state !== "removed" && info?.arch === arch && info.machineTypes !== undefined ? [info.machineTypes] : [],
  );
  const common = (lists[0] ?? []).flatMap((name) => {
    const [, major, minor] = /^pc-(?:i440fx|q35)-(\d+)\.(\d+)$/.exec(name) ?? [];
    const fits = major !== undefined && isQ35(name) === needsQ35(vm.definition) && lists.every((types) => types.includes(name));
    return fits ? [{ name, version: Number(major) * 1_000 + Number(minor) }] : [];
  });
  return common.toSorted((a, b) => b.version - a.version)[0]?.name ?? null;
}

/** The number of CPU sockets, or null to leave it to an adopted VM's own definition. */
export function countSockets({ definition, hardware }: Pick<Vm, "definition" | "hardware">): number | null {
  return definition.sockets ?? (hardware === undefined || definition.threads !== undefined ? 1 : null);
}
