/** VMware's conventions, shared by OVF, VMX and the vSphere API. */
import { parseUuid } from "./values.ts";

/**
 * Converts `uuid.bios` to the UUID that the guest reads. From hardware version 13 the firmware has SMBIOS 2.7, in which the first three
 * fields are little-endian, but VMware still stores the bytes in the order in which it displays them (VMware KB 53609).
 */
export function convertVmwareUuid(text: string | undefined, hardwareVersion: number): string | null {
  const uuid = parseUuid(text);
  if (uuid === null || hardwareVersion < 13) return uuid;
  return uuid
    .split("-")
    .map((field, i) => (i < 3 ? field.match(/../g)?.toReversed().join("") : field))
    .join("-");
}

/** What the guest may read, if the hardware version is unknown. */
export function listGuestUuids(text: string | undefined): string[] {
  return [0, Infinity].flatMap((hardwareVersion) => convertVmwareUuid(text, hardwareVersion) ?? []);
}

/** After a snapshot, the VM writes to a file such as `web-000001.vmdk`. */
export function isDeltaFile(file: string): boolean {
  return /-\d{6}\.vmdk$/i.test(file);
}

/** Slots from 1024 are further functions of a bridge, and Linux adds the function to the slot: 1184 is `ens161`. */
export function getLinuxNicName(pciSlotNumber: number): string {
  return `ens${(pciSlotNumber % 1_024) + Math.floor(pciSlotNumber / 1_024)}`;
}

export function normalizeNicModel(name: string): string {
  // An OVF descriptor may list alternatives.
  const [model = ""] = name.toLowerCase().split(/[\s,]/, 1);
  if (/^(?:pcnet|vlance|flexible|am79c)/.test(model)) return "pcnet";
  return model.startsWith("virtio") ? "virtio" : model;
}
