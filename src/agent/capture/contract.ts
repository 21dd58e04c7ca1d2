/** Reads all disks of a VM as they were at one instant. Backups, snapshots and clones all start here. */
import type { VmConfig } from "../../model/snapshot/snapshot.ts";
import type { DiskDefinition } from "../../model/vm/vm.ts";
import type { ReadableDisk } from "../../storage/copy/disk-reader.ts";
import type { ByteRange, Checkpoint } from "../../storage/pool.ts";
import type { CopyConsistency } from "../../model/volume/copy.ts";

export interface CaptureRequest {
  vmId: string;
  /** Disk and NVRAM targets. Default: all of the VM's own disks, and its UEFI and TPM state. */
  targets?: readonly string[];
  /**
   * Takes what a backup contains (model/backup/contents.ts), with the UEFI and TPM state of an adopted VM. Unlike a list of targets, this includes a
   * disk that is plugged in just before the capture.
   */
  isBackup?: boolean;
  /**
   * Requests change tracking. `name` marks this instant for a later capture, and `since` is the `name` of an earlier one. Checkpoints of
   * different series (one per backup store) are independent. Every disk is then an NBD export. Once a backup is stored under a `name`, never
   * capture under that name again.
   */
  checkpoint?: Checkpoint;
  /** False leaves the guest's file systems alone, which makes the capture crash-consistent. Default: true. */
  quiesce?: boolean;
  signal: AbortSignal;
  /** For the job's step log. */
  step: (name: string, detail: string) => void;
}

export interface CapturedDisk extends ReadableDisk {
  disk: DiskDefinition;
  /** The NBD metadata context that lists the blocks written since `checkpoint.since`. Null if that is unknown: read the whole disk. */
  changedContext: string | null;
  /** The same as a list, if the pool tracks the changes. It takes precedence. */
  changedRanges?: ByteRange[];
  /** If the pool knows it: everything outside these ranges is zeros. */
  dataRanges?: ByteRange[];
}

export interface Capture {
  /** Wall clock of this node, ms. */
  atMs: number;
  consistency: CopyConsistency;
  /** Why it is crash-consistent although the guest has an agent, or is not running. */
  freezeError?: string;
  config: VmConfig;
  /** NVRAM that was never created is left out. A disk that was never created has the content of its image, or zeros. A lost disk is an error. */
  disks: CapturedDisk[];
  /** Aborted if the capture breaks, for example because QEMU exits or the scratch space is full. It includes the request's signal. */
  signal: AbortSignal;
}

/**
 * Calls `use` with the VM's disks, while its guest keeps running. The VM must be on this node. Rejects unless the capture stayed intact until `use`
 * resolved, so publish results only afterwards. Whatever happens, the guest is left neither paused nor frozen, and the scratch files are deleted.
 * It gives way to all other work on the VM, and then rejects with `InterruptedError`.
 */
export type CaptureVm = <T>(request: CaptureRequest, use: (capture: Capture) => Promise<T>) => Promise<T>;
