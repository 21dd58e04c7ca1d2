/** Keeps the pools that the state lists open on this node. */
import { backoffMs } from "../../base/backoff.ts";
import { SerialQueue } from "../../base/async/concurrency.ts";
import type { Clock } from "../../base/clock.ts";
import { asRoostError, notFound, unavailable } from "../../base/errors.ts";
import { ANY_OPERATIONAL, ignore, logFailure, runInBackground, settled } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import type { Store } from "../../cluster/store.ts";
import { findCeph } from "../../model/ceph/ceph.ts";
import { getClientKey } from "../../model/ceph/keys.ts";
import type { Node, PoolStatus } from "../../model/node/node.ts";
import { chooseNode } from "../../model/node/choose.ts";
import { listRequiredPools } from "../../model/placement/constraints.ts";
import {
  findPoolByName,
  formatsLun,
  getPoolSource,
  hasFiles,
  isOnWholeDisk,
  isPoolAllowedOn,
  notAllowedError,
  type Pool,
  poolLocation,
  witnessError,
  namesSameLun,
} from "../../model/pool/pool.ts";
import { listRawFileNames, findLastRun } from "../../model/volume/expected-file.ts";
import type { View } from "../../model/view.ts";
import { listClaimedVms, type Vm } from "../../model/vm/vm.ts";
import type { HostDirs } from "../../storage/dir/allowed-paths.ts";
import { openPool } from "../../storage/drivers.ts";
import type { StoragePool, VolumeInfo } from "../../storage/pool.ts";
import type { Pools } from "../vm/disks/disks.ts";
import { openStaging, withStaging } from "../../storage/staging.ts";
import type { IscsiHost } from "../../storage/iscsi/host.ts";
import { getPoolDriver } from "../../model/pool/drivers.ts";
import { isOffered } from "../vm/disks/host-disks.ts";
import type { KnownPools } from "./known-pools.ts";
import { describeMembers } from "./members.ts";
import { nodeName } from "../../model/node/name.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import { isWritten } from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import type { RemainingPool } from "../../model/node/remains.ts";

/** Retry delays for an unavailable pool. At first another node may still be marking it; later it needs an operator. */
const NEW_POOL_MS = 60_000;
const RETRY_MS = { young: 500, old: 5_000 };

/** The delay after a failed release doubles up to this, because its storage may be gone for good. */
const MAX_RELEASE_RETRY_MS = 600_000;

const PROVISIONED_TTL_MS = 60_000;
const STOP_TIMEOUT_MS = 10_000;

interface Effects {
  /** The pools that this node had before its agent started. */
  known: KnownPools;
  /** The host directories that the API may access. */
  hostDirs: HostDirs;
  /** See `OpenOptions`. */
  runDir?: string;
  iscsi?: IscsiHost;
  protectsMounts?: boolean;
  /** The option `--block-devices`. No pool formats one of those. */
  blockDevices?: string;
  readSecrets?: (pool: Pool, cephEntity?: string) => Promise<Record<string, string>>;
  clock: Clock;
  log: Logger;
}

/** Attached volumes may grow to their full size. Other files keep theirs. */
function provisionedBytes(view: View, pool: Pool, volumes: readonly VolumeInfo[]): number {
  const attached = new Set([...view.volumes.values()].flatMap((row) => (row.vmId !== null && row.pool === pool.name ? row.file : [])));
  const maxBytes = ({ name, sizeBytes, allocatedBytes }: VolumeInfo): number =>
    attached.has(name) ? Math.max(sizeBytes, allocatedBytes) : allocatedBytes;
  return volumes.reduce((sum, volume) => sum + maxBytes(volume), 0);
}

function snapshotBytes(view: View, pool: Pool, volumes: readonly VolumeInfo[]): number {
  const files = new Set(
    [...view.volumes.values()].flatMap((row) => (row.role.kind === "snapshot" && row.pool === pool.name ? row.file : [])),
  );
  return volumes.reduce((sum, { name, allocatedBytes }) => sum + (files.has(name) ? allocatedBytes : 0), 0);
}

/** Leaves out what cannot be read now. */
async function describeFiles({ files }: StoragePool): Promise<Pick<PoolStatus, "reflink" | "scratchBytes">> {
  const reflink = await files?.hasReflink().catch(ignore(ANY_OPERATIONAL));
  const scratch = (await files?.listScratch().catch(ignore(ANY_OPERATIONAL))) ?? [];
  const scratchBytes = scratch.reduce((sum, { allocatedBytes }) => sum + allocatedBytes, 0);
  return { ...(reflink !== undefined && { reflink }), ...(scratchBytes > 0 && { scratchBytes }) };
}

function hasSameStorage(a: Pool, b: Pool): boolean {
  return a.path === undefined ? poolLocation(a) === poolLocation(b) : a.path === b.path;
}

/** What the node may do with a pool's directory that has no marker. */
type MarkerPolicy = "never" | "if-unmarked" | "take-over";

/** Undoes what a pool has done to this host. */
interface Release {
  /** Undefined if the node's record of it is damaged. */
  pool: Pool | undefined;
  storage: StoragePool | undefined;
  state: "due" | "running" | "ended";
  /** Monotonic. */
  dueAtMs: number;
  failures: number;
}

export class PoolManager {
  readonly #nodeId: string;
  readonly #known: KnownPools;
  readonly #allowedDirs: HostDirs;
  readonly #readSecrets: Effects["readSecrets"];
  readonly #host: Pick<Effects, "runDir" | "iscsi" | "protectsMounts">;
  readonly #blockDevices: string;
  readonly #store: Store;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #opened = new Map<string, { revision: number; pool: StoragePool }>();
  readonly byName = new Map<string, StoragePool>();
  /** The IDs of the pools whose LUN had become another volume when they were last checked. */
  readonly replacedLuns = new Set<string>();
  /** By pool, as last counted. */
  readonly #provisioned = new Map<string, { totals: Pick<PoolStatus, "promisedBytes" | "snapshotBytes">; atMs: number }>();
  /** The pools that this node has let go of, or is letting go of. */
  readonly #releases = new Map<string, Release>();
  /** By pool: why it cannot be opened yet. */
  readonly #waiting = new Map<string, string>();
  #staging: StoragePool | undefined;
  readonly #refreshes = new SerialQueue();

  constructor(nodeId: string, store: Store, effects: Effects) {
    this.#nodeId = nodeId;
    this.#known = effects.known;
    this.#allowedDirs = effects.hostDirs;
    this.#readSecrets = effects.readSecrets;
    const { runDir, iscsi, protectsMounts = false } = effects;
    this.#host = { protectsMounts, ...(runDir !== undefined && { runDir }), ...(iscsi !== undefined && { iscsi }) };
    this.#blockDevices = effects.blockDevices ?? "";
    this.#store = store;
    this.#clock = effects.clock;
    this.#log = effects.log.child("pools");
  }

  /** Call it after all work on the pools has been aborted. It gives up on a pool that does not respond. */
  async stop(): Promise<void> {
    const stopping = [...this.#opened.values()].map(async ({ pool }) => await pool.stop?.());
    await settled(withTimeout(Promise.allSettled(stopping), STOP_TIMEOUT_MS, "stopping the pools"));
  }

  /** Opens new pools, and forgets those that are gone. */
  refresh(): Promise<void> {
    return this.#refreshes.run(() => this.#refresh());
  }

  /** By name, as they are now. */
  async current(): Promise<Pools> {
    await this.refresh();
    return this.byName;
  }

  async require(name: string): Promise<StoragePool> {
    const pool = (await this.current()).get(name);
    if (pool !== undefined) return pool;
    const node = this.#store.view().nodes.get(this.#nodeId);
    if (node?.witness === true) throw witnessError(node);
    const row = findPoolByName(this.#store.view(), name);
    const problem = this.#waiting.get(row?.id ?? "");
    if (problem !== undefined) throw unavailable("pool-unavailable", `pool ${name} is unavailable: ${problem}`);
    throw row && node && !isPoolAllowedOn(row, node.id) ? notAllowedError(row, node) : notFound("pool", name);
  }

  async listOpen(): Promise<StoragePool[]> {
    await this.refresh();
    return [...this.#opened.values()].map(({ pool }) => pool);
  }

  /** The available pools that this node does the housekeeping for: its local ones, and on one node the shared ones. */
  async listMaintained(): Promise<StoragePool[]> {
    const own = (await this.listOpen()).filter(({ pool }) => !pool.shared || this.#isFirstNode(pool));
    const statuses = await Promise.all(own.map((pool) => pool.status()));
    return own.filter((_, i) => statuses[i]!.available);
  }

  /** The state of each pool, for the node's report. */
  async statuses(): Promise<PoolStatus[]> {
    const open = await this.listOpen();
    const waiting = [...this.#waiting].map(([poolId, problem]) => ({ poolId, available: false, problem, totalBytes: 0, freeBytes: 0 }));
    return [...(await Promise.all(open.map((pool) => this.#status(pool)))), ...waiting];
  }

  /** Lists the pool's volumes with the space that each takes. The node's next report reuses that listing. */
  async measure(pool: StoragePool): Promise<VolumeInfo[]> {
    const volumes = await pool.list({ isExact: true });
    this.#countProvisioned(pool.pool, volumes);
    return volumes;
  }

  async #check(pool: StoragePool): Promise<PoolStatus> {
    const status = await pool.status();
    if (status.isLunReplaced === true) this.replacedLuns.add(pool.pool.id);
    else this.replacedLuns.delete(pool.pool.id);
    return status;
  }

  /** Summing provisioned space reads every volume, so only one node does it for a shared pool, and rarely. */
  async #status(pool: StoragePool): Promise<PoolStatus> {
    const health = await this.#check(pool);
    if (!health.available) return this.#explain(pool, health);
    const status = { ...health, ...(await describeFiles(pool)) };
    if (pool.pool.shared && !this.#isFirstNode(pool.pool)) return status;
    const known = this.#provisioned.get(pool.pool.id);
    const nowMs = this.#clock.monotonicMs();
    if (known !== undefined && nowMs - known.atMs < PROVISIONED_TTL_MS) return { ...status, ...known.totals };
    try {
      return { ...status, ...this.#countProvisioned(pool.pool, await pool.list()) };
    } catch (error) {
      this.#log.debug("failed to count a pool's volumes", { pool: pool.pool.name, reason: asRoostError(error).message });
      return status;
    }
  }

  #countProvisioned(pool: Pool, volumes: readonly VolumeInfo[]): Pick<PoolStatus, "promisedBytes" | "snapshotBytes"> {
    const view = this.#store.view();
    const totals = { promisedBytes: provisionedBytes(view, pool, volumes), snapshotBytes: snapshotBytes(view, pool, volumes) };
    this.#provisioned.set(pool.id, { totals, atMs: this.#clock.monotonicMs() });
    return totals;
  }

  #explain({ pool, ownerProblem }: StoragePool, status: PoolStatus): PoolStatus {
    if (!ownerProblem) return this.#needsConsent(pool) ? this.#askForConsent(status) : status;
    const { text: _, ...foreign } = ownerProblem;
    return { ...status, foreign };
  }

  #askForConsent(status: PoolStatus): PoolStatus {
    const view = this.#store.view();
    const pool = view.pools.get(status.poolId);
    if (pool === undefined || pool.takeOver?.nodeId === this.#nodeId) return status;
    const hint = `to format its ${getPoolSource(pool)}, run \`roost pool take-over ${pool.name} --node ${nodeName(view, this.#nodeId)}\``;
    return { ...status, problem: `this node joined after the pool was created (${status.problem}); ${hint}` };
  }

  /** When to check the pools again, because one may become available or needs polling; null for never. */
  async retryDelayMs(): Promise<number | null> {
    await this.refresh();
    const dueTimes = [...this.#releases.values()].flatMap(({ state, dueAtMs }) => (state === "ended" ? [] : dueAtMs));
    let soonMs = dueTimes.length === 0 ? null : Math.max(RETRY_MS.old, Math.min(...dueTimes) - this.#clock.monotonicMs());
    for (const id of this.#waiting.keys()) {
      if (this.#clock.wallMs() - (this.#store.view().pools.get(id)?.createdAtMs ?? 0) < NEW_POOL_MS) return RETRY_MS.young;
      soonMs = RETRY_MS.old;
    }
    for (const { pool } of this.#opened.values()) {
      const row = this.#store.view().pools.get(pool.pool.id);
      if (pool.needsPolling === true) soonMs = RETRY_MS.old;
      if (row === undefined || (await this.#check(pool)).available) continue;
      if (this.#clock.wallMs() - row.createdAtMs < NEW_POOL_MS) return RETRY_MS.young;
      soonMs = RETRY_MS.old;
    }
    return soonMs;
  }

  async #refresh(): Promise<void> {
    const view = this.#store.view();
    // Without its row, a node that has just joined may still turn out to be a witness, which has no pools.
    const node = view.nodes.get(this.#nodeId);
    if (node === undefined || node.witness === true) return;
    const wanted = [...view.pools.values()].filter((pool) => isPoolAllowedOn(pool, this.#nodeId));
    // First, so that a new pool on the same storage finds the release that it must wait for.
    for (const id of new Set([...this.#opened.keys(), ...this.#known.listIds(), ...this.#releases.keys()]))
      if (!wanted.some((pool) => pool.id === id)) await this.#letGo(id, wanted);
    for (const id of this.#waiting.keys()) if (!wanted.some((pool) => pool.id === id)) this.#waiting.delete(id);
    for (const pool of wanted) {
      const opened = this.#opened.get(pool.id);
      const obstacle = opened === undefined ? this.#checkReleases(pool) : null;
      if (obstacle !== null) {
        this.#waiting.set(pool.id, obstacle);
        continue;
      }
      this.#waiting.delete(pool.id);
      this.#releases.delete(pool.id);
      const isOpen = opened?.revision === pool.revision;
      const marking = this.#markerPolicy(pool);
      if (isOpen && marking === "never") continue;
      // An empty pool has no work in progress, so it is safe to reopen it until its directory exists and can be marked.
      if (!isOpen || !(await opened.pool.status()).available) await this.#open(pool, marking);
      if (!isOpen) this.#log.info("pool opened", { pool: pool.name, place: poolLocation(pool) });
      if ((await this.#opened.get(pool.id)?.pool.status())?.available !== true) continue;
      const done = pool.takeOver?.nodeId === this.#nodeId ? pool.takeOver.index : 0;
      await this.#known.add(pool, Math.max(done, this.#known.takenOverAt(pool.id) ?? 0));
    }
  }

  /** A release would take the mount, or the key on a LUN, from a pool that has been opened on the same storage meanwhile. */
  #checkReleases(pool: Pool): string | null {
    for (const [id, { state, pool: earlier }] of this.#releases)
      if (state === "running" && (id === pool.id || (earlier !== undefined && hasSameStorage(pool, earlier))))
        return `this node is still cleaning up after pool ${earlier?.name ?? pool.name}, which had the same storage; if this lasts, restart its agent`;
    return null;
  }

  /** Starts the pool's release, or repeats one that has failed. */
  async #letGo(id: string, wanted: readonly Pool[]): Promise<void> {
    const opened = this.#opened.get(id);
    this.#opened.delete(id);
    const pool = opened?.pool.pool ?? this.#releases.get(id)?.pool ?? this.#known.find(id);
    for (const [name, storage] of this.byName) if (storage.pool.id === id) this.byName.delete(name);
    const release = this.#releases.get(id) ?? { pool, storage: opened?.pool, state: "due", dueAtMs: -Infinity, failures: 0 };
    this.#releases.set(id, release);
    if (release.state !== "due" || this.#clock.monotonicMs() < release.dueAtMs) return;
    // A newer pool on the same storage waits only for the first attempt, and then inherits what is left.
    const isInherited = opened === undefined && pool !== undefined && wanted.some((other) => hasSameStorage(other, pool));
    const attempt = async (): Promise<void> => {
      if (pool !== undefined && !isInherited) await (release.storage ??= await this.#openStorage(pool, "never")).forget();
      // A node that is allowed to use the pool again must still not mistake an empty mount point for it.
      if (!this.#store.view().pools.has(id)) await this.#known.remove(id);
      release.storage = undefined;
      release.state = "ended";
    };
    const retryLater = (error: unknown): void => {
      release.state = "due";
      release.dueAtMs = this.#clock.monotonicMs() + backoffMs(release.failures++, RETRY_MS.old, MAX_RELEASE_RETRY_MS);
      logFailure(this.#log, "failed to clean up after a pool", { pool: pool?.name ?? id })(error);
    };
    release.state = "running";
    // Not awaited, because the storage may be unreachable.
    runInBackground("releasing a pool", attempt().catch(retryLater));
  }

  async #open(pool: Pool, marking: MarkerPolicy): Promise<void> {
    const opened = await this.#openStorage(pool, marking);
    const storage = hasFiles(pool) ? opened : withStaging(opened, await this.#openStaging());
    storage.openPrivate = () => this.#openStaging();
    this.#opened.set(pool.id, { revision: pool.revision, pool: storage });
    // It may have been renamed.
    for (const [name, other] of this.byName) if (other.pool.id === pool.id) this.byName.delete(name);
    this.byName.set(pool.name, storage);
  }

  async #openStorage(pool: Pool, marking: MarkerPolicy): Promise<StoragePool> {
    const named = (row: { name: string; state?: string } | undefined): string | null =>
      row === undefined || row.state === "removed" ? null : row.name;
    const cephEntity = () => (pool.managed === true ? getClientKey(findCeph(this.#store.view())!, this.#nodeId) : undefined);
    const isGuestDisk = isOnWholeDisk(pool) && (await isOffered(this.#blockDevices, getPoolSource(pool)!));
    return await openPool(pool, {
      nodeId: this.#nodeId,
      clusterId: this.#store.view().cluster?.id,
      mayInitialise: marking !== "never" && !isGuestDisk,
      takeOver: marking === "take-over",
      acceptedEvidence: pool.takeOver?.evidence,
      maySucceed: (formerId) => {
        const left = this.#store
          .view()
          .nodeRemains.get(formerId)
          ?.pools.find(({ poolId }) => poolId === pool.id);
        return left === undefined || left.isReturned === true || left.heirId === this.#nodeId;
      },
      hostDirs: this.#allowedDirs,
      ...this.#host,
      secrets: async () => (await this.#readSecrets?.(pool, cephEntity())) ?? {},
      cephEntity,
      members: describeMembers(this.#store, this.#nodeId, pool.id),
      rawFiles: () => listRawFileNames(this.#store.view(), pool, this.#nodeId),
      nodeName: (id) => named(this.#store.view().nodes.get(id)),
      hasVms: () => listClaimedVms(this.#store.view(), this.#nodeId).some((vm) => listRequiredPools(vm.definition).includes(pool.name)),
      findLunOwner: (lunId) =>
        [...this.#store.view().pools.values()].find(
          (other) => formatsLun(other, lunId) || (other.id !== pool.id && namesSameLun(other.lunId, lunId)),
        )?.name,
      poolName: (id) => named(this.#store.view().pools.get(id)),
    });
  }

  async #openStaging(): Promise<StoragePool> {
    return (this.#staging ??= await openStaging(this.#allowedDirs.data, this.#nodeId));
  }

  #markerPolicy(pool: Pool): MarkerPolicy {
    const knownSince = this.#known.takenOverAt(pool.id);
    if (pool.takeOver?.nodeId === this.#nodeId && pool.takeOver.index > (knownSince ?? 0)) return "take-over";
    if (this.#needsConsent(pool)) return "never";
    return (pool.shared ? this.#shouldMark(pool) : knownSince === null && !this.#hasDisksIn(pool) && !this.#awaitsOldDisk(pool))
      ? "if-unmarked"
      : "never";
  }

  /** Whoever created the pool has not seen the disks of nodes that joined later. Naming such a node is consent too, but inheriting a name is not. */
  #needsConsent(pool: Pool): boolean {
    const isSuccessor = [...this.#store.view().nodeRemains.values()].some(({ successorId }) => successorId === this.#nodeId);
    if (pool.nodeIds !== undefined && !isSuccessor) return false;
    const { joinedAtMs = Infinity } = this.#store.view().nodes.get(this.#nodeId) ?? {};
    return isOnWholeDisk(pool) && !pool.shared && joinedAtMs > pool.createdAtMs && this.#known.takenOverAt(pool.id) === null;
  }

  #hasDisksIn({ name }: Pool): boolean {
    const view = this.#store.view();
    const hasData = (vm: Vm): boolean =>
      vm.definition.disks.some((disk) => (isOwnDisk(disk) ? isWritten(view, vm, disk) : findLastRun(vm) !== undefined));
    const written = (vm: Vm): boolean => vm.homeNodeId === this.#nodeId && hasData(vm);
    return [...view.vms.values()].some((vm) => written(vm) && listRequiredPools(vm.definition).includes(name));
  }

  /** A reinstalled host may not have mounted its data disk yet. A pool in the data directory has gone with the system disk. */
  #awaitsOldDisk({ id, path, kind }: Pool): boolean {
    if (path === undefined && hasFiles({ kind })) return false;
    const { nodeRemains, nodes } = this.#store.view();
    const isNamesake = (nodeId: string): boolean => nodes.get(nodeId)?.name === nodes.get(this.#nodeId)?.name;
    const isLeft = ({ poolId, isReturned }: RemainingPool): boolean => poolId === id && isReturned !== true;
    return [...nodeRemains.values()].some(({ nodeId, pools }) => isNamesake(nodeId) && pools.some(isLeft));
  }

  /** Picks one of the reachable nodes that may use the pool, for work that only one node should do. */
  #isFirstNode({ id }: Pool, isFit = (_node: Node): boolean => true): boolean {
    // An open pool may have an older row.
    const where = (node: Node): boolean => isPoolAllowedOn(this.#store.view().pools.get(id) ?? {}, node.id) && isFit(node);
    return chooseNode(this.#store.view().nodes.values(), { state: "responsive", role: "host", where })?.id === this.#nodeId;
  }

  /**
   * The first reachable node that runs VMs marks a shared pool. Once two nodes had it, a VM was placed on it, or it has a volume,
   * a missing marker means a missing mount. Until then it may be marked again, as the share can be mounted over the marked directory.
   */
  #shouldMark(pool: Pool): boolean {
    if (pool.proven === true) return false;
    // An export or a LUN need not wait for a node that cannot reach it. Still only one marks it, because its name may mean another server to each.
    const cannotMount = ({ info }: Node): boolean =>
      (pool.settings?.["nfs"] !== undefined || getPoolDriver(pool).isRemote) &&
      info?.pools.some(({ poolId, available, foreign }) => poolId === pool.id && !available && foreign?.isUnmarked !== true) === true;
    if (!this.#isFirstNode(pool, (node) => node.id === this.#nodeId || !cannotMount(node))) return false;
    const { vms, volumes } = this.#store.view();
    if ([...volumes.values()].some((one) => one.pool === pool.name && one.state === "ready" && one.role.kind !== "in-place")) return false;
    return ![...vms.values()].some((vm) => vm.homeNodeId !== null && listRequiredPools(vm.definition).includes(pool.name));
  }
}
