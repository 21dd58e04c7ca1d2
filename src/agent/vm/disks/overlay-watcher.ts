/**
 * Records external snapshots in the rows of their volumes. Tools such as `virsh snapshot-create-as --disk-only` redirect a guest's writes to a file
 * of their own, anywhere on the host, and only the running domain says so. A record ends when the guest is seen writing to its volume again, which
 * proves that a merge was complete, or by `roost volume accept-file`.
 */
import { SerialQueue } from "../../../base/async/concurrency.ts";
import type { Clock } from "../../../base/clock.ts";
import { ANY_OPERATIONAL, ignore } from "../../../base/failures.ts";
import type { Controller } from "../../../cluster/controller.ts";
import type { Store } from "../../../cluster/store.ts";
import type { DiskChain, DomainRef, Driver } from "../../../hypervisor/driver.ts";
import { isDeepEqual } from "../../../model/vm/validate.ts";
import { listClaimedVms, type Vm } from "../../../model/vm/vm.ts";
import { findDiskVolume, findLastRun, findMeasured } from "../../../model/volume/expected-file.ts";
import { isHostDisk } from "../../../model/volume/host-disk.ts";
import { isGeneratedFileName } from "../../../model/volume/names.ts";
import { type Volume, volumeReference } from "../../../model/volume/volume.ts";
import { resolveFile } from "../../../storage/open-volume.ts";
import type { StoragePool } from "../../../storage/pool.ts";
import type { Pools } from "./disks.ts";

const POLL_MS = 2_000;
/** A tool that has merged its overlay may leave it in the pool. It changes the domain too, so this only catches what others do to such a file. */
const SEARCH_INTERVAL_MS = 600_000;
const MAX_OVERLAYS = 64;

interface Deps {
  nodeId: string;
  store: Pick<Store, "view" | "propose">;
  pools: () => Pools;
  driver: Pick<Driver, "diskChains">;
  clock: Clock;
}

interface WatchedVm {
  /** Keeps the reports in the order of the observations. */
  queue: SerialQueue;
  /** What the rows were last compared with. The time is monotonic. */
  checked?: { chains: DiskChain[]; atMs: number };
}

export class OverlayWatcher implements Controller<string> {
  readonly name = "overlay-watcher";
  readonly duringReview = "runs";
  readonly resyncMs = POLL_MS;
  readonly #deps: Deps;
  readonly #vms = new Map<string, WatchedVm>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  isActive(): boolean {
    const { driver, store, nodeId } = this.#deps;
    return driver.diskChains !== undefined && (store.view().claimsByNode.get(nodeId)?.size ?? 0) > 0;
  }

  select(): [string, string][] {
    const { store, nodeId } = this.#deps;
    const ids = new Set(listClaimedVms(store.view(), nodeId).map(({ id }) => id));
    for (const vmId of this.#vms.keys()) if (!ids.has(vmId)) this.#vms.delete(vmId);
    return [...ids].map((id) => [`VM ${id}`, id]);
  }

  reconcile(_run: unknown, vmId: string): Promise<void> {
    return this.record(vmId);
  }

  /** For the VMs whose claim has ended while this node's agent was down. */
  async recordEndedRuns(): Promise<void> {
    const stopped = [...this.#deps.store.view().vms.values()].filter(({ claim }) => claim === null);
    for (const { id } of stopped) await this.record(id);
  }

  /** Checks the VM's current or last run, if that is on this node. A poll may come too late, so call it before its disks change hands. */
  async record(vmId: string): Promise<void> {
    const { driver, store, nodeId } = this.#deps;
    const vm = store.view().vms.get(vmId);
    if (driver.diskChains === undefined || vm === undefined || findLastRun(vm)?.nodeId !== nodeId) return;
    const watched = this.#vms.get(vmId) ?? { queue: new SerialQueue() };
    this.#vms.set(vmId, watched);
    await watched.queue.run(() => this.#check(vmId, watched));
  }

  async #check(vmId: string, watched: WatchedVm): Promise<void> {
    const { driver, store, nodeId, clock } = this.#deps;
    const vm = store.view().vms.get(vmId);
    const run = vm && findLastRun(vm);
    if (vm === undefined || run?.nodeId !== nodeId) return;
    const ref = { vmId, generation: run.generation };
    const chains = (await driver.diskChains?.(ref)) ?? null;
    const atMs = clock.monotonicMs();
    if (chains === null || (watched.checked?.chains === chains && atMs - watched.checked.atMs < SEARCH_INTERVAL_MS)) return;
    for (const chain of chains) await this.#checkDisk(vm, ref, chain);
    // The domain and the rows may disagree about a disk until its change has ended.
    if (vm.diskMove === undefined && vm.plugging === undefined) watched.checked = { chains, atMs };
  }

  async #checkDisk(vm: Vm, ref: DomainRef, { target, layers }: DiskChain): Promise<void> {
    const { store, pools, nodeId } = this.#deps;
    const disk = vm.definition.disks.find((one) => one.target === target && !one.readonly && !isHostDisk(one));
    const volume = disk && findDiskVolume(store.view(), vm, disk);
    if (volume === undefined) return;
    const pool = pools().get(volume.pool);
    const paths = (await listOverlayPaths(pool, volume, layers))?.slice(0, MAX_OVERLAYS);
    // Once the claim has ended, the disk may have been given another file, and other tools may have used it.
    const isOutdated = vm.claim?.generation !== ref.generation && (paths?.length === 0 || !layers.at(-1)?.address.endsWith(volume.file));
    // While disks are being plugged, the domain may have another one at this target.
    if (paths === undefined || isOutdated || (vm.plugging !== undefined && layers.length === 1 && paths.length > 0)) return;
    const known = findMeasured(volume);
    const leftovers = paths.length > 0 ? undefined : await pool?.files?.listOverlays([volume.file]).catch(ignore(ANY_OPERATIONAL));
    const staleOverlays = leftovers?.slice(0, MAX_OVERLAYS).map(({ stamp }) => stamp);
    const isKnown = staleOverlays?.every((stamp) => known?.staleOverlays?.includes(stamp) === true) !== false;
    if (isKnown && isDeepEqual(paths, known?.overlay?.paths ?? [])) return;
    const found = { target, reference: volumeReference(volume), paths, ...(staleOverlays && { staleOverlays }) };
    await store.propose({ type: "volume.overlay", ...ref, ...found }, { actor: `node:${nodeId}` });
  }
}

/** Returns the layers above the volume, newest first. Undefined if the domain has another of roost's own files, or if that cannot be told. */
async function listOverlayPaths(pool: StoragePool | undefined, volume: Volume, layers: DiskChain["layers"]): Promise<string[] | undefined> {
  const [top] = layers;
  if (top === undefined) return undefined;
  // During a live restore, the backup is below the volume.
  const local = layers.length > 1 && layers.at(-1)!.isExport ? layers.slice(0, -1) : layers;
  if (local.length > 1) return local.slice(0, -1).map(({ address }) => address);
  // A block copy or pull leaves a single file.
  if (!top.isFile) return [];
  if (pool === undefined) return undefined;
  // A disk move has switched to its copy, or back.
  const isOwn = isGeneratedFileName(top.address.split("/").at(-1)!);
  if (pool.files === undefined) return isOwn ? undefined : [top.address];
  const ownPath = await resolveFile(pool, volume.file).catch(ignore(ANY_OPERATIONAL));
  if (ownPath === top.address) return [];
  return ownPath === undefined || isOwn ? undefined : [top.address];
}
