/**
 * Saves a disk whose file was deleted, renamed or replaced, so that only QEMU still holds it and the guest's own poweroff would lose it.
 *
 * The rescue is a live move to a new file in the same pool (state/volume/disk-transfer.ts). It needs two observations: the pool responds and no
 * longer has the file, and QEMU can still read it. A pool that is unmounted or slow proves nothing.
 */
import { backoffMs } from "../../../base/backoff.ts";
import type { Clock } from "../../../base/clock.ts";
import { asRoostError } from "../../../base/errors.ts";
import { logFailure } from "../../../base/failures.ts";
import type { Logger } from "../../../base/log.ts";
import type { Controller, Requeue } from "../../../cluster/controller.ts";
import type { Store } from "../../../cluster/store.ts";
import { type DiskDefinition, listClaimedVms, type Vm } from "../../../model/vm/vm.ts";
import { canRescue } from "../../../model/volume/disk-move.ts";
import { locateDisk } from "../../../model/volume/volume.ts";
import type { StoragePool } from "../../../storage/pool.ts";
import type { Hypervisor } from "../../hypervisor.ts";
import { requireSpaceForMirror } from "../../volume/new-file.ts";
import type { Pools } from "./disks.ts";
import { isSteady } from "../../../model/backup/steady.ts";

const POLL_MS = 5_000;
/** A file that is only moved aside and back again needs no copy. */
const CONFIRM_MS = 2_000;
const RETRY_MS = { first: 5_000, max: 600_000 };
/** A request that does not fit or is refused has copied nothing, so it is repeated sooner. */
const REFUSED_RETRY_MS = 15_000;

interface Deps {
  nodeId: string;
  store: Pick<Store, "view" | "propose">;
  pools: () => Pools;
  hypervisor: Pick<Hypervisor, "withSession" | "detachedDisks">;
  clock: Clock;
  log: Logger;
}

/** What is known about one file during one run of its VM. Times are monotonic. */
interface FileRecord {
  /** While the pool has this inode, QEMU has it open. That spares the search through QEMU's descriptors. */
  openInode?: string;
  /** Set while the file is lost. */
  rescueAtMs?: number;
  attempts: number;
  /** The last attempt has not been counted as failed yet. */
  isRequested: boolean;
}

interface WatchedDisk {
  disk: DiskDefinition;
  pool: StoragePool;
  file: string;
  record: FileRecord;
}

export class DiskRescuer implements Controller<{ vmId: string; generation: number }> {
  readonly name = "disk-rescuer";
  readonly duringReview = "runs";
  readonly resyncMs = POLL_MS;
  readonly #deps: Deps;
  /** By VM ID, and then by `POOL/FILE`. */
  readonly #runs = new Map<string, { generation: number; files: Map<string, FileRecord> }>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  isActive(): boolean {
    return (this.#deps.store.view().claimsByNode.get(this.#deps.nodeId)?.size ?? 0) > 0;
  }

  select(): [string, { vmId: string; generation: number }][] {
    const view = this.#deps.store.view();
    for (const [vmId, { generation }] of this.#runs) if (view.vms.get(vmId)?.claim?.generation !== generation) this.#runs.delete(vmId);
    const { nodeId } = this.#deps;
    return listClaimedVms(view, nodeId).flatMap(({ id, claim, definition }) =>
      claim?.nodeId === nodeId ? [[`VM ${definition.name}`, { vmId: id, generation: claim.generation }]] : [],
    );
  }

  async reconcile(_run: unknown, { vmId, generation }: { vmId: string; generation: number }): Promise<Requeue | void> {
    const { store, clock, log } = this.#deps;
    const vm = store.view().vms.get(vmId);
    if (vm?.claim?.generation !== generation || !isSteady(store.view(), vm) || vm.diskMove !== undefined) return;
    const lost = await this.#findLostDisks(vm, generation);
    const nowMs = clock.monotonicMs();
    for (const { record } of lost) {
      if (record.isRequested) record.rescueAtMs = nowMs + backoffMs(record.attempts++, RETRY_MS.first, RETRY_MS.max);
      record.isRequested = false;
      record.rescueAtMs ??= nowMs + CONFIRM_MS;
    }
    // One at a time, so that a disk that fails or does not fit holds up no other.
    for (const watched of lost.filter(({ record }) => record.rescueAtMs! <= nowMs)) {
      try {
        return await this.#rescue(vm, generation, watched);
      } catch (error) {
        const { fault, message } = asRoostError(error);
        // The pool's rescues take turns, so the next one must follow soon.
        const isQueued = fault.kind === "precondition" && fault.code === "disk-move-in-progress";
        watched.record.rescueAtMs = nowMs + (isQueued ? POLL_MS : REFUSED_RETRY_MS);
        log.warn("cannot save a disk that only QEMU holds; will retry", {
          vm: vmId,
          disk: watched.disk.target,
          error: message,
        });
      }
    }
    if (lost.length > 0) return { afterMs: Math.min(POLL_MS, ...lost.map(({ record }) => record.rescueAtMs! - nowMs)) };
  }

  async #findLostDisks(vm: Vm, generation: number): Promise<WatchedDisk[]> {
    const { hypervisor, log } = this.#deps;
    // Pools and hypervisors that fail have findings of their own.
    const skip = logFailure(log, "failed to check the disk files of a running VM", { level: "debug" });
    const suspects: (WatchedDisk & { inode: string | undefined })[] = [];
    for (const watched of this.#listDisks(vm, generation)) {
      const version = await watched.pool.files?.version(watched.file).catch(skip);
      if (version === undefined) continue;
      if (version !== null && version.inode === watched.record.openInode) delete watched.record.rescueAtMs;
      else suspects.push({ ...watched, inode: version?.inode });
    }
    const detached = suspects.length === 0 ? [] : await hypervisor.detachedDisks({ vmId: vm.id, generation }).catch(skip);
    if (detached === undefined) return [];
    return suspects.filter(({ disk, record, inode }) => {
      const found = detached.find(({ target }) => target === disk.target);
      if (found !== undefined) return !found.isUnreadable;
      delete record.rescueAtMs;
      if (inode !== undefined) record.openInode = inode;
      return false;
    });
  }

  #listDisks(vm: Vm, generation: number): WatchedDisk[] {
    const view = this.#deps.store.view();
    const before = this.#runs.get(vm.id);
    const files = new Map<string, FileRecord>();
    this.#runs.set(vm.id, { generation, files });
    return vm.definition.disks.flatMap((disk) => {
      if (!canRescue(view, disk)) return [];
      const { pool: poolName, file } = locateDisk(view, vm.id, disk);
      const key = `${poolName}/${file}`;
      const record = (before?.generation === generation ? before.files.get(key) : undefined) ?? { attempts: 0, isRequested: false };
      files.set(key, record);
      const pool = this.#deps.pools().get(poolName);
      return pool === undefined ? [] : { disk, pool, file, record };
    });
  }

  async #rescue({ id: vmId }: Vm, generation: number, { disk: { target }, pool, file, record }: WatchedDisk): Promise<void> {
    const { hypervisor, store, nodeId } = this.#deps;
    const status = await hypervisor.withSession((call) =>
      call("measuring a disk", (session) => session.diskStatus({ vmId, generation }, target)),
    );
    await requireSpaceForMirror(pool, status);
    const retry = record.attempts > 0 && { isRetry: true };
    await store.propose({ type: "vm.rescue-disk", vmId, generation, target, file, ...retry }, { actor: `node:${nodeId}` });
    record.isRequested = true;
  }
}
