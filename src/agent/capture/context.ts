/** What the steps of a capture share. */
import type { Clock } from "../../base/clock.ts";
import type { RoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { Store } from "../../cluster/store.ts";
import type { DomainRef } from "../../hypervisor/driver.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { exportUnlocked } from "../../storage/copy/export.ts";
import { type Checkpoint, type ScratchFile, type StoragePool, unsupportedError } from "../../storage/pool.ts";
import type { GuestManager } from "../guest-agents/guests.ts";
import type { Hypervisor } from "../hypervisor.ts";
import { InterruptedError, BusyError } from "../jobs/handler.ts";
import type { Pools } from "../vm/disks/disks.ts";
import type { VmHold } from "../vm/executor.ts";
import type { Capture, CapturedDisk, CaptureRequest } from "./contract.ts";
import type { Source } from "./sources.ts";

export interface CaptureDeps {
  nodeId: string;
  store: Store;
  pools: () => Promise<Pools>;
  hypervisor: Pick<Hypervisor, "withSession">;
  /** Null while the agent is working on the VM. */
  holdVm: (ref: DomainRef) => VmHold | null;
  /** Null if the hypervisor has no guest agents. */
  guests: Pick<GuestManager, "get"> | null;
  exportVolume: typeof exportUnlocked;
  /** The node's option `--block-devices`. */
  blockDevices?: string;
  clock: Clock;
  log: Logger;
}

export interface CaptureContext extends CaptureDeps {
  request: CaptureRequest;
  /** As it was when the capture began. */
  vm: Vm;
  /** Includes the request's signal. */
  signal: AbortSignal;
  fail: (error: RoostError) => void;
  /** Runs when the capture ends, in reverse order. Its callbacks never reject. */
  cleanup: AsyncDisposableStack;
  /** Each of these must pass after the disks were read. */
  checks: (() => Promise<void>)[];
  /** Waits until no other capture of the VM is using its backup job or its volumes. */
  takeTurn: () => Promise<void>;
  /** Has backup jobs that nobody is reading ended in the background. */
  endLeftovers: () => void;
}

/** Disks as they were at one instant, in any form. */
export interface Instant extends Pick<Capture, "atMs" | "consistency" | "freezeError"> {
  disks: InstantDisk[];
}

export interface InstantDisk extends Omit<CapturedDisk, "changedContext"> {
  /** The bitmap with the changes since the requested checkpoint. */
  bitmap: string | null;
}

/** The file is deleted when the capture ends. */
export async function reserveScratch({ cleanup }: CaptureContext, pool: StoragePool): Promise<ScratchFile> {
  const { files } = pool.staging ?? pool;
  if (files === undefined) throw unsupportedError(pool.pool, "creating scratch files");
  return cleanup.adopt(await files.reserveScratch(), (file) => file.remove());
}

/** A copy of a disk that can be taken within a short pause. */
export interface InstantCopy {
  take(): Promise<void>;
  open(): Promise<InstantDisk>;
}

/** Null if the pool has no snapshots. The snapshot is deleted when the capture ends. */
export async function planSnapshot({ cleanup, request, vm }: CaptureContext, { disk, pool, name }: Source): Promise<InstantCopy | null> {
  const checkpoint = request.checkpoint && bindToTarget(request.checkpoint, disk.target);
  const snapshot = await pool?.prepareSnapshot?.(name, { isInUse: vm.claim !== null, checkpoint });
  if (snapshot === undefined) return null;
  cleanup.defer(() => snapshot.remove());
  return {
    take: () => snapshot.take(),
    async open() {
      const { changes, ...readable } = await snapshot.open();
      return { disk, ...readable, bitmap: null, ...(changes !== null && { changedRanges: changes }) };
    },
  };
}

/** Otherwise a file that has replaced another disk of its VM would list its own changes, which would be applied to that disk's earlier data. */
function bindToTarget({ series, name, since }: Checkpoint, target: string): Checkpoint {
  return { series, name: `${name}.${target}`, since: since === null ? null : `${since}.${target}` };
}

export function interruptedError({ definition }: Vm, reason: string): RoostError {
  return new InterruptedError(`reading the disks of VM ${definition.name} was interrupted: ${reason}`);
}

/** A backup holds a slot of its store, so it gives that back instead of waiting for long. */
const BACKUP_PATIENCE_MS = 10_000;

/** How long a capture waits for other work on its VM. */
export function getPatienceMs({ isBackup }: CaptureRequest): number {
  return isBackup === true ? BACKUP_PATIENCE_MS : Infinity;
}

export function busyError({ definition }: Vm, reason: string): RoostError {
  return new BusyError(`the disks of VM ${definition.name} cannot be read yet: ${reason}`);
}
