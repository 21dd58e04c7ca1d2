/**
 * NVRAM: volumes in which parts of a VM's machine keep what must outlive a power-off. Its UEFI firmware keeps there what to boot and which keys it
 * trusts, and its TPM the keys with which the guest opens its disks. They are made, marked and deleted like disks of the VM, and lie in the pool of its
 * first own disk. So they are wherever the VM can run.
 */
import type { DiskDefinition, Firmware, VmDefinition } from "../vm/vm.ts";
import { isOwnDisk } from "./written-disks.ts";

type Machine = Pick<VmDefinition, "firmware" | "tpm" | "disks">;

/** Each firmware has a volume of its own, because one that was made without secure boot has no keys for it. */
const FIRMWARE_TARGETS: Readonly<Record<Firmware, string>> = { uefi: "nvram", "uefi-secure": "nvramsecure" };
const TPM_TARGET = "tpm";

/** The volumes as disks of the VM. Empty: its machine needs none, or the VM has no disk of its own. */
export function listNvramDisks({ firmware, tpm, disks }: Machine): DiskDefinition[] {
  return toDisks(disks, [...(firmware === undefined ? [] : [FIRMWARE_TARGETS[firmware]]), ...(tpm === true ? [TPM_TARGET] : [])]);
}

/** All that the VM may have, also those of a firmware that it had before. */
export function listPossibleNvramDisks(disks: readonly DiskDefinition[]): DiskDefinition[] {
  return toDisks(disks, [...Object.values(FIRMWARE_TARGETS), TPM_TARGET]);
}

export function isNvram({ target }: Pick<DiskDefinition, "target">): boolean {
  return isTpmState({ target }) || Object.values(FIRMWARE_TARGETS).includes(target);
}

export function isTpmState({ target }: Pick<DiskDefinition, "target">): boolean {
  return target === TPM_TARGET;
}

function toDisks(disks: readonly DiskDefinition[], targets: readonly string[]): DiskDefinition[] {
  const beside = disks.find((disk) => isOwnDisk(disk) && !disk.readonly);
  if (beside === undefined) return [];
  const rest = {
    source: null,
    sizeBytes: null,
    clone: true,
    format: "raw",
    bus: "virtio",
    device: "disk",
    readonly: false,
    cache: "default",
  } as const;
  return targets.map((target) => ({ ...rest, pool: beside.pool, target }));
}
