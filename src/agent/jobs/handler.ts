/** The contract between the worker and the handler of a job. */
import type { BackupDiskExport, BackupStores } from "../backup/stores.ts";
import type { CaptureVm } from "../capture/contract.ts";
import type { CloudDriver } from "../../cloud/driver.ts";
import type { Cloud, CloudSpec } from "../../model/cloud/cloud.ts";
import type { DiskReader, OpenDisk } from "../../storage/copy/disk-reader.ts";
import { notFound, RoostError } from "../../base/errors.ts";
import { type Clock, delay } from "../../base/clock.ts";
import type { Logger } from "../../base/log.ts";
import type { Volume } from "../../model/volume/volume.ts";
import type { Job, JobProgress, Task } from "../../model/task/task.ts";
import type { JobParams, JobResult, WORKER_JOBS, WorkerJob } from "../../model/task/worker-jobs.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { ForeignFile, ImageTransfer, RemoteFile, VolumeLocation } from "../../storage/pool.ts";
import type { HostAccess } from "../import/reader.ts";
import type { Hypervisor } from "../hypervisor.ts";
import type { Pools } from "../vm/disks/disks.ts";
import type { Command } from "../../state/commands.ts";
import type { DomainRef } from "../../hypervisor/driver.ts";
import type { BackupExports } from "../backup/exports.ts";

/** What the node offers to every job. */
export interface NodeServices {
  hypervisor: Pick<Hypervisor, "withSession" | "detachedDisks">;
  /** Brings the node's packet filter up to date with the state. False if the node has none. Rejects if the rules cannot be loaded. */
  applyRules: (signal: AbortSignal) => Promise<boolean>;
  /** Locates an image file that is stored on this node, outside its pools. */
  openHostImage: (path: string) => Promise<VolumeLocation | ForeignFile>;
  hostAccess?: HostAccess;
  /** Writes the image at a URL into a file, through the plugin for its scheme. */
  transferImage?: ImageTransfer;
  /** Opens the volume's image on another node. */
  openImage: (volume: Volume, signal: AbortSignal) => Promise<RemoteFile>;
  captureVm: CaptureVm;
  /** Opens a volume that nothing is writing to. One that is local to another node is read over the network. */
  openVolume: (volume: Volume, signal: AbortSignal) => Promise<OpenDisk>;
  /** The same, for a job that needs the bytes itself. */
  readVolume: (volume: Volume, signal: AbortSignal) => Promise<DiskReader>;
  /** Only a voter can. The caller closes the driver. */
  openCloud: (cloud: Cloud) => Promise<CloudDriver>;
  /** Fetches the password of a source that this node is importing from. */
  decryptCloud: (cloud: Cloud) => Promise<CloudSpec>;
  /** Opens one disk of a backup. `lastError` explains a failed read. */
  openBackupDisk: (backupId: string, target: string) => Promise<BackupDiskExport>;
  backupStores: Pick<BackupStores, "use" | "readManifest" | "openDiskToCopy">;
  restores: {
    exports: Pick<BackupExports, "open" | "openAttached">;
    /** The end of the VM's serial console log. */
    readConsole: (vm: Vm) => Promise<string>;
    isGuestAgentRunning: (ref: DomainRef) => Promise<boolean>;
  };
  clock: Clock;
  log: Logger;
}

export interface JobContext extends NodeServices {
  task: Task;
  job: Job;
  pools: Pools;
  /** Returns the current cluster state. */
  view: () => View;
  /** Aborted when the job times out, is cancelled, or moves to another node. The handler must then settle soon. */
  signal: AbortSignal;
  step: (name: string, detail: string) => void;
  progress: (progress: JobProgress) => void;
  /** Rejects unless this is still the job's current attempt. A node that is cut off may be acting on an old state. */
  confirmAttempt: () => Promise<void>;
  /** Proposes an idempotent command as this node, and retries it while the cluster is unavailable. */
  report: (command: Command) => Promise<void>;
}

/** Both functions must be idempotent. `undo` must also cope with a `run` that stopped at any point, possibly on another node. */
export interface JobHandler<Name extends WorkerJob> {
  run: (context: JobContext, params: JobParams<Name>) => Promise<JobResult<Name>>;
  undo: (typeof WORKER_JOBS)[Name]["undo"] extends null ? null : (context: JobContext, params: JobParams<Name>) => Promise<unknown>;
}

/** A background job had to stop through no fault of its own, for example to let its VM migrate. It is sent again as a new attempt, unless it is a snapshot or clone of the VM. */
export class InterruptedError extends RoostError {
  constructor(reason: string) {
    super({ kind: "unavailable", code: "job-interrupted", reason });
  }
}

/** The job has not begun, because other work is using its VM. It waits without a slot, and this attempt does not count. */
export class BusyError extends InterruptedError {}

/** Returns the VM that the job's task is about. */
export function requireVm({ task, view }: JobContext): Vm {
  const vm = view().vms.get(task.object.id);
  if (vm === undefined) throw notFound("vm", task.object.name);
  return vm;
}

/** Waits between two polls. Rejects if the job has been aborted. */
export async function pause({ clock, signal }: JobContext, delayMs: number): Promise<void> {
  await delay(clock, delayMs);
  signal.throwIfAborted();
}
