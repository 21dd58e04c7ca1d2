/** Why a VM's disk cannot be used, and what its owner can do. No node tries such a start again by itself. */
import { RoostError } from "../../../base/errors.ts";
import { formatVolumeLocation } from "../../../model/pool/pool.ts";
import type { DiskDefinition, Vm } from "../../../model/vm/vm.ts";
import { describeDisk } from "../../../model/volume/data-loss.ts";
import { RESCUE_FIRST } from "../../../model/volume/detached-disks.ts";
import { isTpmState, isUefiVariables } from "../../../model/volume/nvram.ts";
import { isOwnDisk } from "../../../model/volume/own-disk.ts";
import { VolumeDamagedError } from "../../../storage/open-volume.ts";
import type { StoragePool } from "../../../storage/pool.ts";

/** The volume is missing or damaged. It is never recreated or padded, and older data is never used instead. */
export class DiskLostError extends RoostError {}

/** The volume is intact, but another file has newer data, or may have. Only an operator can choose between them. */
export class DiskOutdatedError extends RoostError {}

interface DiskFile {
  disk: DiskDefinition;
  pool: StoragePool;
  name: string;
}

export function diskLostError(vm: Vm, file: DiskFile): DiskLostError {
  const reason = `${describeDisk(vm, file.disk.target)} is missing: ${describeFile(file)} no longer exists`;
  const isOpen = vm.state === "running" || vm.state === "paused";
  return new DiskLostError(
    { kind: "precondition", code: "disk-lost", reason },
    isOpen ? RESCUE_FIRST : describeRecovery(vm, file.disk, ""),
  );
}

/** Words an error of `openVolume` for a VM's disk. Other errors stay as they are. */
export function toDiskError(vm: Vm, file: DiskFile, error: unknown): unknown {
  if (!(error instanceof RoostError) || error.fault.kind !== "precondition") return error;
  if (error.fault.code === "external-snapshot") return new DiskOutdatedError(error.fault, error.hint, { cause: error });
  if (!(error instanceof VolumeDamagedError) || !isOwnDisk(file.disk)) return new DiskLostError(error.fault, error.hint, { cause: error });
  const reason = `${describeDisk(vm, file.disk.target)} is damaged: ${describeFile(file)} ${error.problem}`;
  const hint = isUefiVariables(file.disk)
    ? "restore the file, or delete it to start with the firmware's default settings"
    : describeRecovery(vm, file.disk, "move the file out of the pool and ") + error.acceptance;
  return new DiskLostError({ kind: "precondition", code: "disk-lost", reason }, hint, { cause: error });
}

function describeFile({ pool, name }: DiskFile): string {
  return `volume ${formatVolumeLocation(pool.pool, name)}`;
}

function describeRecovery({ definition: { name, ha } }: Vm, disk: DiskDefinition, firstStep: string): string {
  const replica = ha.maxLoss === undefined ? "" : `start the VM from its replica with \`roost vm failover ${name}\`, or `;
  const cost = isTpmState(disk) ? " (the guest will ask for its recovery keys)" : "";
  return `${replica}restore the file, then run \`roost vm start ${name}\`; if the data is permanently lost, ${firstStep}run \`roost vm replace-disk ${name} ${disk.target}\`${cost}`;
}
