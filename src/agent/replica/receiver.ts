/** The node that holds a disk replica. It receives syncs, merges those that were committed, and hands the files over in a failover. */
import { SerialQueue } from "../../base/async/concurrency.ts";
import { asRoostError, denied, notFound, type RoostError, unavailable } from "../../base/errors.ts";
import { ignore, settled } from "../../base/failures.ts";
import type { Store } from "../../cluster/store.ts";
import { type DiskReplica, getRefreshedPart, type ReplicaDisk } from "../../model/replica/replica.ts";
import { isNvram } from "../../model/volume/nvram.ts";
import type { Volume } from "../../model/volume/volume.ts";
import type { View } from "../../model/view.ts";
import { type ByteRange, type Increments, type StoragePool, unsupportedError } from "../../storage/pool.ts";
import type { Tunnels } from "../transfer/transport.ts";
import { type Pools, requirePool } from "../vm/disks/disks.ts";
import { copyIntoFile } from "../volume/new-file.ts";
import { expectVolume } from "../../model/volume/expected-file.ts";
import { verifyVolume } from "../../storage/open-volume.ts";
import { createRecorder, toMeasurements } from "../volume/measure.ts";
import { markLastSync } from "./sync-marks.ts";

export interface ReceiverDeps {
  nodeId: string;
  store: Store;
  pools: () => Promise<Pools>;
  transport: Pick<Tunnels, "connect">;
}

export interface SyncRequest {
  vmId: string;
  revision: number;
  disks: { target: string; ticket: string; exportName: string; changedContext: string; changes: { ranges: ByteRange[] } | null }[];
}

interface ReplicaFile {
  target: string;
  volume: Volume;
  pool: StoragePool;
  increments: Increments;
}

const READ_TIMEOUT_MS = 10_000;

export class ReplicaReceiver {
  readonly #deps: ReceiverDeps;
  /** By VM. Only one operation at a time works on a replica's files. */
  readonly #queues = new Map<string, SerialQueue>();

  constructor(deps: ReceiverDeps) {
    this.#deps = deps;
  }

  /**
   * Stores a sync durably, without changing what the replica holds. `isLost`: a file of the replica is missing.
   * @param peerId the node whose certificate was used for the call
   */
  receive(peerId: string, request: SyncRequest, signal: AbortSignal): Promise<{ isLost: boolean }> {
    const { store, nodeId } = this.#deps;
    const { vmId, revision } = request;
    const isExpected = (view: View): boolean => {
      const replica = view.diskReplicas.get(vmId);
      return replica?.revision === revision && replica.nodeId === nodeId && view.vms.get(vmId)?.homeNodeId === peerId;
    };
    const refusal = (): RoostError => denied("unexpected-sync", `this node is not expecting a sync of VM ${vmId} from the calling node`);
    return this.#withReplica(vmId, async (replica, view) => {
      if (replica === undefined || !isExpected(view)) throw refusal();
      const outdated = new AbortController();
      using cleanup = new DisposableStack();
      cleanup.defer(store.subscribe((change) => isExpected(change.view) || outdated.abort(refusal())));
      if ((await this.#mergePoint(replica)) === null) return { isLost: true };
      // The number of the next sync is not known yet. The sender tries again.
      if (replica.point?.nodeId === nodeId && replica.point.unconfirmed !== undefined) throw refusal();
      await this.#stage(peerId, replica, request, AbortSignal.any([signal, outdated.signal]));
      return { isLost: false };
    });
  }

  /** Merges the last sync. If the VM is failing over, it then gets the files. */
  settle(vmId: string): Promise<void> {
    const { store, nodeId } = this.#deps;
    return this.#withReplica(vmId, async (replica) => {
      if (replica?.point?.nodeId !== nodeId) return;
      const { revision, point, failover } = replica;
      const options = { actor: `node:${nodeId}` };
      try {
        const merged = await this.#mergePoint(replica);
        // This ends the failover too, which would otherwise keep the VM from starting.
        if (merged === null && failover !== undefined)
          return void (await store.propose({ type: "replica.report", vmId, revision, isLost: true }, options));
        if (merged === null) {
          const missing = unavailable("replica-file-missing", "a file of the replica is missing or damaged");
          // This makes a sync due. That gives up the other files only once it has opened the VM's own disks.
          if (replica.failure === undefined)
            await store.propose({ type: "replica.report", vmId, revision, failure: missing.message }, options);
          throw missing;
        }
        if (point.unconfirmed !== undefined)
          return void (await store.propose({ type: "replica.report", vmId, revision, foundNumber: merged }, options));
        if (failover === undefined) return;
        for (const { volume, increments } of await this.#findFiles(point.disks)) await increments.discard(volume.file, merged + 1);
        await store.propose({ type: "replica.promote", vmId, revision }, options);
      } catch (error) {
        // At other times, the next sync reports the error.
        const { message } = asRoostError(error);
        if (failover !== undefined && (failover.isStuck !== true || message !== replica.failure?.message))
          await store.propose({ type: "replica.report", vmId, revision, failure: message }, options);
        throw error;
      }
    });
  }

  /** Completes a file that has left its replica (`Volume.unmergedSync`). Resolves to false if it is missing or damaged. */
  mergeReleased({ id, lastVmId = "" }: Volume): Promise<boolean> {
    const { store, nodeId } = this.#deps;
    return this.#withReplica(lastVmId, async (_replica, { volumes }) => {
      const { unmergedSync } = volumes.get(id) ?? {};
      if (unmergedSync === undefined) return true;
      const pools = await this.#deps.pools();
      const isSibling = (other: Volume): boolean =>
        other.id !== id && other.nodeId === nodeId && other.lastVmId === lastVmId && other.unmergedSync === unmergedSync;
      const ids = [id];
      for (const other of [...volumes.values()].filter(isSibling))
        if (other.state === "ready" && (await pools.get(other.pool)?.status())?.available === true) ids.push(other.id);
      const files = await this.#findFiles(ids.map((volumeId) => ({ target: "a former disk", volumeId })));
      const file = files[0]!;
      const number = await markLastSync(files, unmergedSync).catch(ignore("replica-inconsistent", null));
      const last = number ?? (await markLastSync([file], unmergedSync));
      if (!(await this.#merge(file, last))) return false;
      // Release 0.1.0 left no marks. Its only increment may be half merged, and is complete in itself.
      if (last === 0) await this.#merge(file, 1);
      await file.increments.discard(file.volume.file, last + 1);
      await store.propose({ type: "replica.merged", volumeId: id }, { actor: `node:${nodeId}` });
      return true;
    });
  }

  /** With an old state, this node could merge a sync that was never committed, or overwrite one that was. */
  async #withReplica<T>(vmId: string, work: (replica: DiskReplica | undefined, view: View) => Promise<T>): Promise<T> {
    const { store } = this.#deps;
    const queue = this.#queues.get(vmId) ?? new SerialQueue();
    this.#queues.set(vmId, queue);
    return await queue.run(async () => {
      const view = await store.read({ timeoutMs: READ_TIMEOUT_MS });
      if (!view.vms.has(vmId)) this.#queues.delete(vmId);
      return await work(view.diskReplicas.get(vmId), view);
    });
  }

  /** Returns the number of the sync that the files now hold, or null if one is missing or damaged. */
  async #mergePoint({ point }: DiskReplica): Promise<number | null> {
    if (point?.nodeId !== this.#deps.nodeId) return 0;
    const files = (await this.#findFiles(point.disks)).filter(({ volume }) => volume.state === "ready");
    // An older copy of the pool may be from before one of the files was created.
    const marking = markLastSync(files, point.number);
    const number = await (point.unconfirmed === undefined ? marking : marking.catch(ignore("replica-inconsistent", null)));
    if (number === null) return null;
    let isComplete = true;
    for (const file of files) if (!(await this.#merge(file, number))) isComplete = false;
    return isComplete ? number : null;
  }

  /** Resolves to false if the file is missing or damaged. */
  async #merge({ volume, pool, increments }: ReplicaFile, number: number): Promise<boolean> {
    if ((await verifyVolume(pool, expectVolume(volume)).catch(ignore("volume-damaged", null))) === null) return false;
    await increments.merge(volume.file, number);
    await createRecorder(this.#deps.store, this.#deps.nodeId)(await toMeasurements(pool, volume, await pool.stat(volume.file)));
    return true;
  }

  async #stage(peerId: string, { disks, point }: DiskReplica, request: SyncRequest, signal: AbortSignal): Promise<void> {
    const files = await this.#findFiles(disks);
    const number = (point?.number ?? 0) + 1;
    const refresh = getRefreshedPart(point ?? {});
    const discardStaged = async (): Promise<void> => {
      for (const { volume, pool, increments } of files)
        await (volume.state === "making" ? pool.delete(volume.file) : increments.discard(volume.file, number));
    };
    await discardStaged();
    // The sender closes the tunnels when it has the response.
    try {
      for (const { target, volume, pool, increments } of files) {
        const offer = request.disks.find((disk) => disk.target === target);
        // The VM has not run since it got its firmware or TPM.
        if (offer === undefined && isNvram({ target })) continue;
        // The name becomes part of an address that qemu-img parses.
        if (offer === undefined || !/^\w+$/.test(offer.exportName))
          throw unavailable("invalid-export", `the sync has no valid export for ${target}`);
        const { socketPath } = await this.#deps.transport.connect(offer.ticket, { peerId });
        const address = { kind: "nbd", socketPath, exportName: offer.exportName } as const;
        if (volume.state === "making") {
          const made = await copyIntoFile({ signal, confirmAttempt: null }, pool, volume, { ...address, format: "raw" });
          await createRecorder(this.#deps.store, this.#deps.nodeId)(await toMeasurements(pool, volume, made));
        } else
          await increments.stage(
            volume.file,
            number,
            { address, changedContext: offer.changedContext || null, changedRanges: offer.changes?.ranges, refresh },
            { signal },
          );
      }
      signal.throwIfAborted();
    } catch (error) {
      // The next sync, or the deletion of the replica, removes what is left.
      await settled(discardStaged());
      throw error;
    }
  }

  async #findFiles(disks: readonly Pick<ReplicaDisk, "target" | "volumeId">[]): Promise<ReplicaFile[]> {
    const pools = await this.#deps.pools();
    return disks.map(({ target, volumeId }) => {
      const volume = this.#deps.store.view().volumes.get(volumeId);
      if (volume === undefined) throw notFound("volume", volumeId);
      const pool = requirePool(pools, volume.pool, `the replica of ${target}`);
      if (pool.increments === undefined) throw unsupportedError(pool.pool, "a disk replica");
      return { target, volume, pool, increments: pool.increments };
    });
  }
}
