/** The session part with which the disks of a running domain are read. Every implementation passes test/contract/backups.ts. */
import type { Bitmap, BitmapChange } from "../model/backup/bitmaps.ts";
import type { DiskAddress } from "../model/volume/disk.ts";

/** The same as the driver's `DomainRef`. */
interface Ref {
  vmId: string;
  generation: number;
}

type DiskSource = DiskAddress & { format: "raw" | "qcow2" };

/**
 * A domain has at most one backup at a time. It outlives the session, the driver and the hypervisor daemon. It never delays other work: a
 * migration, unplug or resize ends it first.
 */
export interface DiskBackups {
  /** Describes those of the disks that the domain has. */
  inspectDisks(ref: Ref, disks: readonly { target: string; source: DiskSource }[]): Promise<AttachedDisk[]>;
  /** New bitmaps record from now on, and are stored in the image. */
  changeBitmaps(ref: Ref, target: string, change: BitmapChange): Promise<void>;
  /** Pauses a running domain. Until the next `pause` or `resume` it has `stoppedBy: "capture"`, also for a later driver. */
  pauseForCapture(ref: Ref): Promise<void>;
  /** Preserves the content that the disks have at this instant, while the guest keeps writing. Throws `conflict` during another backup. */
  beginBackup(ref: Ref, disks: readonly BackupDisk[]): Promise<StartedBackup>;
  /** The id of the backup in progress, or null. A backup is intact for as long as this returns its id. */
  currentBackup(ref: Ref): Promise<string | null>;
  /** Does nothing unless this backup is in progress. */
  endBackup(ref: Ref, id: string): Promise<void>;
}

export interface AttachedDisk {
  target: string;
  /** `source` alone holds the disk's data. False if its file was replaced, or during a move or a live restore. */
  isInSource: boolean;
  /** QEMU writes to an overlay, such as another tool's snapshot. */
  hasBacking: boolean;
  /** What the guest sees. Null: the size of `source`. */
  sizeBytes: number | null;
  /** roost's bitmaps. Null if the disk cannot have any. */
  bitmaps: Bitmap[] | null;
}

export interface BackupDisk {
  target: string;
  source: DiskSource;
  /** A file to create, for the old content of blocks that the guest overwrites. If it cannot grow, the guest is paused with an I/O error. */
  scratchPath: string | null;
  /** An intact bitmap to export, as the NBD context `qemu:dirty-bitmap:NAME`. */
  bitmap: string | null;
}

export interface StartedBackup {
  id: string;
  /** Where to read each disk, in the order of the request. */
  locations: DiskSource[];
}
