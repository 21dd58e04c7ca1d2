/**
 * Syncs the disk replicas of this node's VMs, and has the replicas that this node holds merged (docs/design/volumes.md). A sync is not a
 * task: it costs one Raft entry, and no event.
 */
import { backoffMs } from "../../base/backoff.ts";
import { asRoostError, unavailable } from "../../base/errors.ts";
import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/log.ts";
import type { Store } from "../../cluster/store.ts";
import type { Controllers, Requeue, Run } from "../../cluster/controller.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { checkRestored } from "../../model/backup/dependencies.ts";
import {
  checkReplicaAvailable,
  type DiskReplica,
  findLostPool,
  needsSync,
  REPLICA_SERIES,
  listRemovedDisks,
} from "../../model/replica/replica.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Command } from "../../state/commands.ts";
import type { Capture, CaptureVm } from "../capture/contract.ts";
import { InterruptedError } from "../jobs/handler.ts";
import type { Tunnels } from "../transfer/transport.ts";
import type { Volume } from "../../model/volume/volume.ts";
import type { ReplicaReceiver, SyncRequest } from "./receiver.ts";
import { getMaxLossMs, getSyncIntervalMs } from "../../model/vm/max-loss.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import type { Hypervisor } from "../hypervisor.ts";
import type { Pools } from "../vm/disks/disks.ts";
import { DiskLostError } from "../vm/disks/errors.ts";
import { isSteady } from "../../model/backup/steady.ts";

/** They must fit in one API message. With more, the disks are compared. */
const MAX_RANGES = 50_000;

export interface ReplicatorDeps {
  nodeId: string;
  store: Store;
  captureVm: CaptureVm;
  pools: () => Promise<Pools>;
  hypervisor: Pick<Hypervisor, "detachedDisks">;
  /** Reports this node's pools to the cluster now, instead of at the next poll. */
  reportInfo: () => Promise<void>;
  transport: Pick<Tunnels, "offer">;
  /** Calls `receive` on the other node. */
  send: (node: Node, request: SyncRequest, signal: AbortSignal) => Promise<{ isLost: boolean }>;
  receiver: Pick<ReplicaReceiver, "settle" | "mergeReleased">;
  newId: () => string;
  clock: Clock;
  log: Logger;
}

type Report = Omit<Command<"replica.report">, "type" | "vmId" | "revision">;

const TICK_MS = 500;
const RETRY_MS = { min: 2_000, max: 60_000 } as const;
/** How often a replica's files are looked for. The next sync may be days away, and a stopped VM has none. */
const CHECK_INTERVAL_MS = 60_000;
const PROBE_INTERVAL_MS = 2_000;
const READ_TIMEOUT_MS = 10_000;
/** Full copies have a limit of their own, so that they never delay the syncs of other VMs. */
const MAX_SYNCS = { full: 2, incremental: 8 } as const;

/** What this run of the agent knows about one replica. */
interface Progress {
  failures: number;
  /** A request or report for this revision, or an earlier one, may still be on its way. */
  usedRevision: number | null;
  /** The checkpoint of the last sync that this node has merged, and when it last found the files, in monotonic ms. */
  merged: { checkpoint: string; atMs: number } | null;
}

export class Replicator {
  readonly #deps: ReplicatorDeps;
  /** By VM. */
  readonly #progress = new Map<string, Progress>();
  readonly #syncCounts = { full: 0, incremental: 0 };

  constructor(deps: ReplicatorDeps) {
    this.#deps = deps;
  }

  start(controllers: Controllers): void {
    const { store } = this.#deps;
    const polling = { isActive: () => store.view().diskReplicas.size > 0, resyncMs: TICK_MS, deadlineMs: Infinity };
    controllers.start({
      ...polling,
      name: "replica-syncer",
      duringReview: "waits",
      select: () => this.#selectOwn(),
      reconcile: (run, id) => this.#update(run, id),
    });
    controllers.start<Volume>({
      name: "replica-trash-merger",
      // It merges only what the pool's marks confirm.
      duringReview: "runs",
      watches: ["volumes"],
      deadlineMs: Infinity,
      concurrency: 2,
      select: () => this.#selectUnmerged(),
      reconcile: (_run, volume) => this.#mergeReleased(volume),
    });
    // Beside a sync, which may hang on the same disks.
    controllers.start<string>({
      ...polling,
      name: "replica-disk-prober",
      duringReview: "runs",
      retryMs: { first: PROBE_INTERVAL_MS, max: PROBE_INTERVAL_MS },
      select: () => this.#selectOwn().filter(([, vmId]) => this.#isInDoubt(store.view(), vmId)),
      reconcile: (_run, vmId) => this.#probe(vmId).then(() => ({ afterMs: PROBE_INTERVAL_MS })),
    });
  }

  /** The VMs whose disks or whose replica this node has. The oldest replica goes first if not all can sync at once. */
  #selectOwn(): [key: string, vmId: string][] {
    const { nodeId, store } = this.#deps;
    const { vms, diskReplicas } = store.view();
    for (const vmId of this.#progress.keys()) if (!vms.has(vmId)) this.#progress.delete(vmId);
    const isMine = ({ vmId, point }: DiskReplica): boolean => point?.nodeId === nodeId || vms.get(vmId)?.homeNodeId === nodeId;
    const replicas = [...diskReplicas.values()].filter(isMine).sort((a, b) => (a.point?.atMs ?? 0) - (b.point?.atMs ?? 0));
    return replicas.map(({ vmId }) => [vmId, vmId]);
  }

  *#selectUnmerged(): Iterable<[key: string, volume: Volume]> {
    const { nodeId, store } = this.#deps;
    for (const volume of store.view().volumes.values())
      if (volume.unmergedSync !== undefined && volume.nodeId === nodeId && volume.state === "ready") yield [`volume ${volume.id}`, volume];
  }

  /** A pool that is down, and a file that is missing or damaged, have findings of their own. */
  async #mergeReleased(volume: Volume): Promise<Requeue | void> {
    const { pools, receiver } = this.#deps;
    if ((await (await pools()).get(volume.pool)?.status())?.available !== true) return { afterMs: RETRY_MS.min };
    if (!(await receiver.mergeReleased(volume))) return { afterMs: CHECK_INTERVAL_MS };
  }

  /** A failure is recorded in the replica's row, which has its own finding. */
  async #update({ signal }: Run, vmId: string): Promise<Requeue | void> {
    const { store, log } = this.#deps;
    const vm = store.view().vms.get(vmId);
    const replica = store.view().diskReplicas.get(vmId);
    if (vm === undefined || replica === undefined) return;
    const progress = this.#progress.get(vmId) ?? { failures: 0, usedRevision: null, merged: null };
    this.#progress.set(vmId, progress);
    try {
      if (await this.#mergeOrSync(vm, replica, progress, signal)) progress.failures = 0;
    } catch (error) {
      const isFailure = !(error instanceof InterruptedError);
      if (isFailure)
        log.warn("failed to update a disk replica; will retry", { vm: vm.definition.name, reason: asRoostError(error).message });
      const longestMs = Math.min(RETRY_MS.max, getSyncIntervalMs(getMaxLossMs(vm.definition) ?? 0));
      return { afterMs: backoffMs(isFailure ? progress.failures++ : 0, RETRY_MS.min, longestMs) };
    }
  }

  /** Resolves to false if there was nothing to do. */
  async #mergeOrSync(vm: Vm, replica: DiskReplica, progress: Progress, signal: AbortSignal): Promise<boolean> {
    const { nodeId, store, receiver, clock } = this.#deps;
    const { point, failover, disks } = replica;
    if (point?.nodeId === nodeId) {
      const { merged } = progress;
      const isChecked = merged?.checkpoint === point.checkpoint && clock.monotonicMs() - merged.atMs < CHECK_INTERVAL_MS;
      if (isChecked && failover === undefined) return false;
      await receiver.settle(vm.id);
      progress.merged = { checkpoint: point.checkpoint, atMs: clock.monotonicMs() };
      return true;
    }
    const kind = hasNewFiles(disks, point) ? "full" : "incremental";
    if (!this.#isDue(store.view(), vm, replica) || this.#syncCounts[kind] >= MAX_SYNCS[kind]) return false;
    this.#syncCounts[kind]++;
    await this.#sync(vm.id, progress, signal).finally(() => this.#syncCounts[kind]--);
    return true;
  }

  /** True if the VM is running here on disks that may have failed, and has a replica to fail over to. */
  #isInDoubt(view: View, vmId: string): boolean {
    const vm = view.vms.get(vmId);
    const replica = view.diskReplicas.get(vmId);
    if (vm?.claim?.nodeId !== this.#deps.nodeId || replica === undefined) return false;
    if (!isSteady(view, vm) || checkReplicaAvailable(view, replica) !== null) return false;
    return replica.failure !== undefined || vm.diskTrouble?.cause === "io-error" || findLostPool(view, vm) !== null;
  }

  /**
   * Reports a disk whose pool is lost and that QEMU cannot read either. Neither is enough alone: QEMU keeps using a file that was only unmounted,
   * and one bad sector does not justify a failover. Storage that hangs proves nothing.
   */
  async #probe(vmId: string): Promise<void> {
    const { store, nodeId, hypervisor } = this.#deps;
    if (!this.#isInDoubt(store.view(), vmId)) return;
    const { generation, definition } = store.view().vms.get(vmId)!;
    const pools = await this.#deps.pools();
    const lost: string[] = [];
    for (const { target, pool } of definition.disks)
      if (isLocalPool(store.view(), pool) && (await pools.get(pool)?.status())?.available === false) lost.push(target);
    const disks = lost.length === 0 ? [] : await hypervisor.detachedDisks({ vmId, generation }, { probe: true });
    if (!disks.some(({ target, isUnreadable }) => isUnreadable && lost.includes(target))) return;
    // Otherwise the scheduler would restart the VM on the lost pool.
    await this.#deps.reportInfo();
    const { revision = 0 } = store.view().diskReplicas.get(vmId) ?? {};
    await store.propose({ type: "replica.report", vmId, revision, lostGeneration: generation }, { actor: `node:${nodeId}` });
  }

  #isDue(view: View, vm: Vm, replica: DiskReplica): boolean {
    const { point, disks } = replica;
    const maxLossMs = getMaxLossMs(vm.definition);
    if (maxLossMs === null || !this.#canSync(view, vm, replica)) return false;
    if (replica.failure !== undefined) return true;
    if (!needsSync(replica)) return false;
    // The host may be about to go off. A drain also waits for the last writes of a VM that it has stopped.
    if (vm.claim === null && (vm.desired.power === "off" || view.nodes.get(this.#deps.nodeId)?.drain !== undefined)) return true;
    if (hasNewFiles(disks, point) || listRemovedDisks(replica).length > 0) return true;
    // A point in the future means that the clock was set back.
    return Math.abs(this.#deps.clock.wallMs() - (point?.atMs ?? 0)) >= getSyncIntervalMs(maxLossMs);
  }

  /** A sync gives way to everything else that works on the VM's disks. */
  #canSync(view: View, vm: Vm, { nodeId, sourceLost }: DiskReplica): boolean {
    const node = view.nodes.get(nodeId ?? "");
    if (sourceLost !== undefined) return false;
    if (node === undefined || !isResponsive(node) || vm.homeNodeId !== this.#deps.nodeId || vm.desired.deleted) return false;
    if (vm.migration !== undefined || vm.diskMove !== undefined || checkRestored(view, vm) !== null) return false;
    return vm.claim === null || isSteady(view, vm);
  }

  async #sync(vmId: string, progress: Progress, stopped: AbortSignal): Promise<void> {
    const { store, nodeId } = this.#deps;
    const view = await store.read({ timeoutMs: READ_TIMEOUT_MS });
    const vm = view.vms.get(vmId);
    const replica = view.diskReplicas.get(vmId);
    if (vm === undefined || replica === undefined || !this.#isDue(view, vm, replica)) return;
    const { revision } = replica;
    const report = async (fields: Report): Promise<void> => {
      await store.propose({ type: "replica.report", vmId, revision, ...fields }, { actor: `node:${nodeId}` });
    };
    // A sync replaces the files of the previous attempt. So first make sure that a late request or report of that attempt, perhaps from an earlier
    // run of the agent, is rejected.
    const isUsed = revision <= (progress.usedRevision ?? revision);
    progress.usedRevision = revision;
    if (isUsed) return await report({});
    const result = await this.#copy(vm, replica, stopped).catch(async (error: unknown) => {
      // A running VM's missing file is still open in QEMU.
      const lost = error instanceof DiskLostError && vm.claim === null && { lostGeneration: vm.generation };
      if (!(error instanceof InterruptedError)) await report({ failure: asRoostError(error).message, ...lost });
      throw error;
    });
    await report(result);
  }

  async #copy(vm: Vm, replica: DiskReplica, stopped: AbortSignal): Promise<Report> {
    const { store, captureVm, newId } = this.#deps;
    const { vmId, revision, point, disks } = replica;
    const outdated = new AbortController();
    const check = (view: View): void => {
      const now = view.vms.get(vmId);
      if (now === undefined || view.diskReplicas.get(vmId)?.revision !== revision || !this.#canSync(view, now, replica))
        outdated.abort(new InterruptedError(`VM ${vm.definition.name} or its replica has changed`));
    };
    using cleanup = new DisposableStack();
    cleanup.defer(store.subscribe(({ view }) => check(view)));
    const signal = AbortSignal.any([outdated.signal, stopped]);
    const checkpoint = { series: REPLICA_SERIES, name: `${REPLICA_SERIES}-${newId()}`, since: point?.checkpoint ?? null };
    const request = { vmId, targets: disks.map(({ target }) => target), checkpoint, quiesce: false, signal, step: () => {} };
    return await captureVm(request, async (capture): Promise<Report> => {
      if ((await this.#send(replica, capture)).isLost) return { isLost: true };
      const targets = capture.disks.map(({ disk }) => disk.target);
      const stopped = vm.claim === null && { stoppedGeneration: vm.generation };
      return { synced: { checkpoint: checkpoint.name, atMs: Math.round(capture.atMs), targets, ...stopped } };
    }).catch((error: unknown) => {
      throw signal.aborted ? new InterruptedError(asRoostError(signal.reason).message) : error;
    });
  }

  /** The disks are offered only to the node that the state names, so no other node can ask for them. */
  async #send({ vmId, revision, nodeId }: DiskReplica, { disks, signal }: Capture): Promise<{ isLost: boolean }> {
    const { store, transport, send } = this.#deps;
    const node = store.view().nodes.get(nodeId ?? "");
    if (node === undefined) throw unavailable("node-removed", "the replica's node no longer exists");
    await using offers = new AsyncDisposableStack();
    const request: SyncRequest = { vmId, revision, disks: [] };
    for (const { disk, location, changedContext, changedRanges: ranges } of disks) {
      if (location.kind !== "nbd") throw new TypeError(`disk ${disk.target} was not captured as an NBD export`);
      const { ticket } = offers.adopt(await transport.offer(location.socketPath, { peerId: node.id, signal }), (offer) => offer.close());
      const changes = ranges !== undefined && ranges.length <= MAX_RANGES / disks.length ? { ranges } : null;
      request.disks.push({ target: disk.target, ticket, exportName: location.exportName, changedContext: changedContext ?? "", changes });
    }
    return await send(node, request, signal);
  }
}

function hasNewFiles(disks: DiskReplica["disks"], point: DiskReplica["point"]): boolean {
  return disks.some(({ volumeId }) => point?.disks.some((disk) => disk.volumeId === volumeId) !== true);
}
