/** The disks of a VM that hold its data. Pure. */
import type { DiskDefinition, VmDefinition } from "../vm/vm.ts";
import { isTpmState, listNvramDisks } from "./nvram.ts";
import { isOwnDisk } from "./own-disk.ts";

/** Everything of a VM that cannot be recreated: its own disks and its TPM state. Without UEFI variables, OVMF still boots from the default path. */
export function listDataDisks(definition: Pick<VmDefinition, "firmware" | "tpm" | "disks">): DiskDefinition[] {
  return [...definition.disks.filter(isOwnDisk), ...listNvramDisks(definition).filter(isTpmState)];
}

/** An OVA has only the VM's own hard disks. */
export function isExportedDisk(disk: DiskDefinition): boolean {
  return isOwnDisk(disk) && disk.device === "disk";
}

/** Own disks that a VM has before a change and not after it. */
export function listRemovedDisks(before: readonly DiskDefinition[], after: readonly DiskDefinition[]): DiskDefinition[] {
  return before.filter((disk) => isOwnDisk(disk) && !after.some(({ target }) => target === disk.target));
}
