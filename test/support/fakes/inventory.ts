/** What a vSphere server lists, for tests that do not need the protocol. */
import { notFound } from "../../../src/base/errors.ts";
import type { CloudDriver, CloudInventory, FoundVm } from "../../../src/cloud/driver.ts";
import type { InventoryVm__Output } from "../../../src/gen/roost/v1/cloud.ts";

type Listed = Pick<InventoryVm__Output, "id" | "name" | "state" | "cpus" | "memoryMib">;

/** Each VM has one disk, and a NIC on `VM Network`. Its ID is also its instance id. */
export function createInventory(list: () => Listed[], sizeBytes = 2 ** 20): CloudInventory {
  const describe = (text: string): FoundVm => {
    const found = list().find((vm) => vm.id === text || vm.name === text);
    if (found === undefined) throw notFound("VM", text);
    const { id, name, state, cpus, memoryMib } = found;
    const disks = [{ address: "scsi0:0", file: "[ds] a.vmdk", sizeBytes, controller: "pvscsi" as const }];
    const nics = [{ model: "vmxnet3", network: "VM Network", mac: null, slot: null }];
    const hardware = { cpus, sockets: null, memoryMib, firmware: "bios", tpm: false, os: "linux", smbiosUuid: null } as const;
    const vm = { origin: "vmware" as const, name, description: "", ...hardware, disks, bootDisk: null, nics, unsupported: [] };
    return { instanceId: id, vm, isRunning: state === "running", blockers: [], moveBlockers: [] };
  };
  const blank = { host: "esx1", os: "Debian", usedBytes: sizeBytes, managedAs: "" };
  const toVm = ({ id, name, state, cpus, memoryMib }: Listed) => ({ ...blank, id, instanceId: id, name, state, cpus, memoryMib });
  return {
    read: async () => ({ product: "VMware ESXi 8.0.2", hosts: [], datastores: [], vms: list().map(toVm) }),
    describeVms: async (texts) => texts.map(describe),
  };
}

/** A driver that only lists a running VM and a stopped one. */
export function createInventoryDriver(sizeBytes?: number): CloudDriver {
  const size = { cpus: 1, memoryMib: 64 };
  const inventory = createInventory(
    () => [
      { id: "1", name: "erp", state: "running", ...size },
      { id: "2", name: "wiki", state: "stopped", ...size },
    ],
    sizeBytes,
  );
  return { check: async () => {}, close: async () => {}, inventory } as CloudDriver;
}
