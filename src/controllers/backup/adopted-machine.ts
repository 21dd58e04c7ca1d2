/** An adopted VM has its UEFI and TPM state in files of its host, which roost never overwrites. A restore gives it volumes for that state instead. */
import { FIRMWARE_SETTINGS_BYTES } from "../../hypervisor/firmware.ts";
import { findHostState } from "../../hypervisor/libvirt/xml/host-state.ts";
import type { VmDefinition } from "../../model/vm/vm.ts";
import { isTpmState, isUefiVariables } from "../../model/volume/nvram.ts";
import type { BackupDisk, BackupManifest } from "../../storage/backup/contract.ts";

/** What `roost vm adopt` gives a VM that depends on its host. */
const HOST_TIE = /^name = "[\w.-]+"$/;

export interface RestoredMachine {
  definition: VmDefinition;
  /** The backup's disks that the VM can use. */
  disks: BackupDisk[];
  warnings: string[];
}

/** @param keepsHardware false if the VM gets roost's standard virtual hardware, and so roost's firmware */
export function planMachine({ config, disks, vmId }: BackupManifest, original: VmDefinition, keepsHardware: boolean): RestoredMachine {
  if (config.hardware === undefined) return { definition: original, disks, warnings: [] };
  const { uefi, tpm } = findHostState(config.hardware, vmId);
  const stored = disks.find(isUefiVariables);
  // libvirt wants them in the format of the firmware, and a volume for them is raw.
  const variables = keepsHardware && uefi?.format === "qcow2" ? undefined : stored;
  const hasTpmState = disks.some(isTpmState);
  const { requirements, ...rest } = original;
  const definition: VmDefinition = {
    ...rest,
    ...(requirements !== undefined && (keepsHardware || !HOST_TIE.test(requirements ?? "")) && { requirements }),
    ...(uefi !== undefined && (variables !== undefined || !keepsHardware) && { firmware: uefi.firmware }),
    ...(tpm !== undefined && (hasTpmState || !keepsHardware) && { tpm: true }),
  };
  // A firmware does not start with the variables of a build that has another size.
  const fits = keepsHardware || variables?.sizeBytes === FIRMWARE_SETTINGS_BYTES;
  const instead = keepsHardware ? "keeps its present" : "gets new";
  const warnings = [
    ...(uefi !== undefined && variables === undefined
      ? [`the backup has no UEFI variables that can be used, so the VM ${instead} ones`]
      : []),
    ...(variables !== undefined && !fits ? ["the backup's UEFI variables are for another firmware, so the VM gets new ones"] : []),
    ...(tpm !== undefined && !hasTpmState ? [`the backup has no TPM state, so the VM ${instead} TPM keys`] : []),
  ];
  return { definition, disks: disks.filter((disk) => disk !== stored || (disk === variables && fits)), warnings };
}
