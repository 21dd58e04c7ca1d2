/** Describes a VM in OVF 1.1, with hardware that VMware and VirtualBox have. The `roost:` elements keep the original hardware for roost's importer. */
import { XMLBuilder } from "fast-xml-parser";
import { findBootDisk, sortByTarget } from "../vm/disk-order.ts";
import type { DiskDefinition, VmDefinition } from "../vm/vm.ts";
import { RESOURCE } from "./ovf.ts";
import { convertVmwareUuid } from "./vmware.ts";

export interface ExportedDisk extends Pick<DiskDefinition, "target" | "bus" | "serial"> {
  /** The name and size of its vmdk file. */
  file: string;
  fileBytes: number;
  sizeBytes: number;
}

/** vSphere 6.7, the first with a TPM. */
const HARDWARE_VERSION = 14;
const CIM = "http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2";
const OPTIONAL = { "@_ovf:required": "false" };
const NIC_TYPES = { virtio: "VmxNet3", vmxnet3: "VmxNet3", e1000: "E1000", e1000e: "E1000E" };

export function writeOvf(definition: VmDefinition, smbiosUuid: string, listed: readonly ExportedDisk[]): string {
  const { name, description, nics, os, bootOrder = [] } = definition;
  const networks = [...new Set(nics.map(({ network, bridge }) => network ?? bridge))];
  // Other importers read positions instead of targets.
  const disks = sortByTarget(listed);
  const bootTarget = findBootDisk({ disks: listed, bootOrder });
  const bootDisk = disks.findIndex(({ target }) => target === bootTarget);
  const envelope = {
    "@_xmlns": "http://schemas.dmtf.org/ovf/envelope/1",
    "@_xmlns:ovf": "http://schemas.dmtf.org/ovf/envelope/1",
    "@_xmlns:rasd": `${CIM}/CIM_ResourceAllocationSettingData`,
    "@_xmlns:vssd": `${CIM}/CIM_VirtualSystemSettingData`,
    "@_xmlns:vmw": "http://www.vmware.com/schema/ovf",
    "@_xmlns:roost": "urn:roost:ovf:1",
    References: { File: listed.map(({ file, fileBytes }, i) => ({ "@_ovf:href": file, "@_ovf:id": `file${i}`, "@_ovf:size": fileBytes })) },
    DiskSection: {
      Info: "Virtual disks",
      Disk: disks.map((disk, i) => ({
        "@_ovf:capacity": disk.sizeBytes,
        "@_ovf:diskId": `disk${i}`,
        "@_ovf:fileRef": `file${listed.indexOf(disk)}`,
        "@_ovf:format": "http://www.vmware.com/interfaces/specifications/vmdk.html#streamOptimized",
      })),
    },
    NetworkSection: { Info: "Networks", Network: networks.map((network) => ({ "@_ovf:name": network, Description: network })) },
    VirtualSystem: {
      "@_ovf:id": name,
      Info: "A virtual machine",
      Name: name,
      AnnotationSection: description && { Info: "Description", Annotation: description },
      OperatingSystemSection: {
        "@_ovf:id": os === "windows" ? 1 : 101,
        "@_vmw:osType": os === "windows" ? "windows9_64Guest" : "other3xLinux64Guest",
        Info: "Guest operating system",
      },
      VirtualHardwareSection: describeHardware(definition, smbiosUuid, disks),
      "vmw:BootOrderSection": { ...OPTIONAL, "@_vmw:instanceId": 100 + bootDisk, "@_vmw:type": "disk", Info: "Boot order" },
    },
  };
  const builder = new XMLBuilder({ ignoreAttributes: false, format: true, suppressEmptyNode: true, suppressBooleanAttributes: false });
  return `<?xml version="1.0" encoding="UTF-8"?>\n${builder.build({ Envelope: envelope })}`;
}

function describeHardware(definition: VmDefinition, smbiosUuid: string, disks: readonly ExportedDisk[]): object {
  const { name, cpus, sockets = 1, memoryMib, firmware, tpm, nics } = definition;
  const optional = (value: string | number): object => ({ ...OPTIONAL, "#text": value });
  const config = (key: string, value: unknown): object => ({ ...OPTIONAL, "@_vmw:key": key, "@_vmw:value": String(value) });
  const items = [
    toItem(
      1,
      RESOURCE.cpu,
      "CPUs",
      { AllocationUnits: "hertz * 10^6", VirtualQuantity: cpus },
      { "vmw:CoresPerSocket": optional(cpus % sockets === 0 ? cpus / sockets : cpus) },
    ),
    toItem(2, RESOURCE.memory, "Memory", { AllocationUnits: "byte * 2^20", VirtualQuantity: memoryMib }),
    // Every guest and firmware has a driver for SATA, and one controller has 30 ports.
    toItem(3, RESOURCE.otherController, "SATA controller", { Address: 0, ResourceSubType: "vmware.sata.ahci" }),
    ...disks.map(({ bus, target, serial }, i) =>
      toItem(
        100 + i,
        RESOURCE.disk,
        `Hard disk ${i + 1}`,
        { AddressOnParent: i, HostResource: `ovf:/disk/disk${i}`, Parent: 3 },
        {
          "roost:Model": optional(bus === "scsi" ? "virtio-scsi" : bus),
          "roost:DiskTarget": optional(target),
          "roost:DiskSerial": serial && optional(serial),
        },
      ),
    ),
    ...nics.map(({ network, bridge, mac, model, slot }, i) =>
      toItem(
        200 + i,
        RESOURCE.nic,
        `Network adapter ${i + 1}`,
        { Address: mac, AutomaticAllocation: true, Connection: network ?? bridge, ResourceSubType: NIC_TYPES[model] },
        { "roost:Model": optional(model), "vmw:Config": slot && config("slotInfo.pciSlotNumber", slot) },
      ),
    ),
    ...(tpm ? [toItem(4, RESOURCE.tpm, "TPM", { ResourceSubType: "vmware.vtpm" }, OPTIONAL)] : []),
  ];
  return {
    Info: "Virtual hardware",
    System: {
      "vssd:ElementName": "Virtual Hardware Family",
      "vssd:InstanceID": 0,
      "vssd:VirtualSystemIdentifier": name,
      "vssd:VirtualSystemType": `vmx-${HARDWARE_VERSION}`,
    },
    Item: items,
    "vmw:Config": [
      config("firmware", firmware === undefined ? "bios" : "efi"),
      config("bootOptions.efiSecureBootEnabled", firmware === "uefi-secure"),
      // Swapping the bytes is its own inverse.
      config("uuid", convertVmwareUuid(smbiosUuid, HARDWARE_VERSION) ?? ""),
    ],
  };
}

/** The schema requires the settings in alphabetical order, and extensions after them. */
function toItem(id: number, type: number, name: string, settings: object, extensions: object = {}): object {
  const all = Object.entries({ ...settings, ElementName: name, InstanceID: id, ResourceType: type }).toSorted(([a], [b]) =>
    a < b ? -1 : 1,
  );
  return { ...Object.fromEntries(all.map(([key, value]) => [`rasd:${key}`, value])), ...extensions };
}
