/** The `rbd` pool driver: raw volumes as RBD images in a Ceph pool, which QEMU opens with librbd. See docs/design/network-storage.md. */
import { forEachConcurrently } from "../../base/async/concurrency.ts";
import { alreadyExists, conflict, exhausted, notFound, type RoostError } from "../../base/errors.ts";
import { runInBackground } from "../../base/failures.ts";
import { formatCount } from "../../base/text/words.ts";
import type { PoolStatus } from "../../model/node/node.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { getDataPool } from "../../model/pool/storage-policy.ts";
import type { VolumeTags } from "../../model/volume/tags.ts";
import { compareVolumes, copyVolume, measureVolume } from "../copy/copy-volume.ts";
import { createRecordedMarks, markRecordSchema, type GenerationMarks } from "../generation-marks.ts";
import type { OwnerProblem } from "../ownership.ts";
import type { PoolRecords } from "../records.ts";
import { checkFileName, checkVolumeName } from "../names.ts";
import {
  type AttachRequest,
  type CallOptions,
  type Checkpoint,
  checkSize,
  chooseCopySize,
  rejectShrinking,
  requireFreeSpace,
  type CreateVolumeOptions,
  type DeleteOptions,
  MAX_LISTED_VOLUMES,
  type ProgressOptions,
  type ResolvedOpenOptions,
  type StoragePool,
  unsupportedError,
  type VolumeFormat,
  type VolumeHolder,
  type VolumeInfo,
  type VolumeLocation,
  type VolumeSnapshot,
  whileSpaceLasts,
} from "../pool.ts";
import { tagIndexSchema, updateTagIndex } from "../tag-index.ts";
import { RbdClients } from "./clients.ts";
import { hasCode, RbdConnection } from "./connection.ts";
import { RbdImages } from "./images.ts";
import { RbdOwnership } from "./ownership.ts";
import { RbdStatus } from "./status.ts";

/** Reads pass through every ancestor, so beyond these depths a volume is copied. Snapshots of VMs get more, so that it is a rollback that copies. */
const MAX_DEPTH = { volume: 8, capture: 12 };
const ALLOCATION_BYTES = 256 * 2 ** 20;
const LIST_CONCURRENCY = 8;
/** Keys of an image's metadata, which a clone inherits. The depth is the number of its ancestors. */
const THICK = "roost.thick";
const DEPTH = "roost.depth";

/** An image's own options override those of the host and of the Ceph cluster. */
const IMAGE_OPTIONS = {
  // This cache would keep flushed writes on one host only.
  conf_rbd_persistent_cache_mode: "disabled",
  // Reading must not change the stamp.
  conf_rbd_atime_update_interval: "0",
  conf_rbd_blocklist_on_break_lock: "true",
  // The monitors' default. With any other value, librbd 16 to 19 sends a malformed command, and can never break the lock of a crashed client.
  conf_rbd_blocklist_expire_seconds: "0",
};

/** A pool is opened again whenever its row changes, and over and over while it is unavailable. By node and pool. */
const opened = new Map<string, { settings: string; pool: RbdPool }>();

export async function openRbdPool(pool: Pool, options: ResolvedOpenOptions): Promise<StoragePool> {
  const key = `${options.nodeId} ${pool.id}`;
  const settings = JSON.stringify([pool.name, pool.settings, pool.secrets, pool.adoptedId]);
  if (opened.get(key)?.settings !== settings) opened.set(key, { settings, pool: new RbdPool(new RbdConnection(pool, options)) });
  const storage = opened.get(key)!.pool;
  if (options.takeOver === true) storage.acceptTakeOver(options.acceptedEvidence);
  return storage;
}

interface Layout {
  dataPool: string;
  isThick: boolean;
}

class RbdPool implements StoragePool {
  readonly pool: Pool;
  readonly marks: GenerationMarks;
  readonly records: PoolRecords;
  readonly #ceph: RbdConnection;
  readonly #clients: RbdClients;
  readonly #images: RbdImages;
  readonly #ownership: RbdOwnership;
  readonly #status: RbdStatus;

  constructor(ceph: RbdConnection) {
    this.pool = ceph.pool;
    this.#ceph = ceph;
    this.#clients = new RbdClients(ceph);
    this.#images = new RbdImages(ceph, this.#clients);
    this.#ownership = new RbdOwnership(ceph, this.#clients, this.#images);
    this.#status = new RbdStatus(ceph, () => this.#ownership.admit().then(() => this.#clients.register()));
    const callRecords = async <T>(operation: string, args: object): Promise<T> => {
      await this.#ownership.require();
      return await ceph.call<T>(operation, { name: `${ceph.prefix}records`, ...args });
    };
    this.records = {
      list: () => callRecords<string[]>("list_keys", {}),
      read: async (keys) => new Map(await callRecords<[string, string][]>("read_keys", { keys })),
      write: (texts) => callRecords("write_keys", { texts: [...texts] }),
    };
    this.marks = createRecordedMarks(ceph.pool.name, ceph.options.nodeId, {
      read: (owner) => ceph.read(`marks.${owner}`, markRecordSchema),
      update: async (owner, change) => {
        const record = await ceph.update(`marks.${owner}`, markRecordSchema, change);
        if (record === null) await this.#clients.forgetOwner(owner);
        return record;
      },
    });
  }

  get ownerProblem(): OwnerProblem | null {
    return this.#ownership.problem;
  }

  /** The next check of its status carries it out. */
  acceptTakeOver(ownerId: string | undefined): void {
    this.#ownership.acceptedOwnerId = ownerId;
  }

  async status(): Promise<PoolStatus> {
    const status = await this.#status.read();
    if (!status.available) return status;
    runInBackground("sweeping a pool", this.#images.sweep());
    const warnings = this.#images.listWarnings();
    const { otherPools } = this.#ownership;
    return { ...status, ...(warnings.length > 0 && { warnings }), ...(otherPools.length > 0 && { otherPools }) };
  }

  async list(): Promise<VolumeInfo[]> {
    const names = (await this.#images.list()).filter((name) => !name.startsWith("."));
    if (names.length > MAX_LISTED_VOLUMES)
      throw exhausted("too-many-volumes", `pool ${this.pool.name} has more than ${formatCount(MAX_LISTED_VOLUMES, "volume")}`);
    const found = new Map<string, VolumeInfo | null>();
    await forEachConcurrently(names, LIST_CONCURRENCY, async (name) => found.set(name, await this.#measure(name)));
    return names.flatMap((name) => found.get(name) ?? []);
  }

  async stat(name: string): Promise<VolumeInfo | null> {
    checkFileName(name);
    return await this.#measure(name);
  }

  async create(name: string, { sizeBytes }: { sizeBytes: number }, options: CreateVolumeOptions): Promise<VolumeInfo> {
    checkSize(sizeBytes);
    return await this.#createAtomically(name, options, (temporary, layout) =>
      this.#createEmpty(temporary, sizeBytes, 0, layout, options).then(() => 0),
    );
  }

  async clone(
    source: VolumeLocation,
    name: string,
    want: { format: VolumeFormat; sizeBytes: number | null },
    options: CreateVolumeOptions,
  ): Promise<VolumeInfo> {
    if (want.sizeBytes !== null) checkSize(want.sizeBytes);
    const chooseSize = (sourceBytes: number): number => chooseCopySize(want.sizeBytes, sourceBytes);
    return await this.#createAtomically(name, options, async (temporary, layout) => {
      const depth = await this.#cloneImage(source, temporary, chooseSize, layout);
      if (depth !== null) return depth;
      const limit = { what: `copying a disk to ${name}`, timeoutMs: this.#ceph.options.limits.copyMs, signal: options.signal };
      const { sizeBytes, dataBytes } = await measureVolume(source, limit);
      await this.#createEmpty(temporary, chooseSize(sizeBytes), source.kind === "network" ? 0 : dataBytes, layout, options);
      const target = await this.#ceph.locate(this.#ceph.toImage(temporary));
      const copy = { ...limit, dataBytes, progress: options.progress, isTargetZero: true };
      // In a full pool, the copy would not fail. It would wait, and keep the space that the guests are waiting for.
      await whileSpaceLasts(this, options, (signal) => copyVolume(source, target, { ...copy, signal }));
      if (options.compare === true) await compareVolumes(source, target, limit);
      return 0;
    });
  }

  computeAllocation: NonNullable<StoragePool["computeAllocation"]> = ({ sizeBytes, policy }) =>
    this.pool.managed === true && policy?.thick === true ? sizeBytes : 0;

  async resize(name: string, sizeBytes: number, options: CallOptions = {}): Promise<VolumeInfo> {
    checkSize(sizeBytes);
    checkFileName(name);
    await this.#ownership.require();
    const details = (await this.#clients.requireUnused(name)) ? await this.#images.describe(name) : null;
    if (details === null) throw this.#notFoundError(name);
    rejectShrinking(name, details.sizeBytes, sizeBytes);
    if (details.metadata[THICK] === "true") {
      await this.#requireSpace(sizeBytes - details.sizeBytes);
      await this.#growThick(name, details.sizeBytes, sizeBytes, { signal: options.signal });
    } else if (sizeBytes > details.sizeBytes)
      await this.#ceph.call("grow_image", { name: this.#ceph.toImage(name), size: sizeBytes }, options);
    return await this.#requireInfo(name);
  }

  async delete(name: string, { stamp }: DeleteOptions = {}): Promise<boolean> {
    checkFileName(name);
    await this.#ownership.require();
    if (!(await this.#clients.requireUnused(name, { forgetsAll: true }))) return false;
    if (stamp !== undefined && (await this.#readStamp(name)) !== stamp) return false;
    await this.#images.trash(name);
    return true;
  }

  async attach(name: string, want: AttachRequest): Promise<VolumeLocation> {
    checkFileName(name);
    await this.#ownership.require();
    if (!(await this.#clients.attach(name, want))) throw this.#notFoundError(name);
    return await this.#ceph.locate(this.#ceph.toImage(name));
  }

  recordClients(holder: VolumeHolder): Promise<void> {
    return this.#clients.recordClients(holder);
  }

  detach(holder: VolumeHolder): Promise<void> {
    return this.#clients.detach(holder);
  }

  fence(holder: VolumeHolder, signal: AbortSignal): Promise<void> {
    return this.#clients.fence(holder, signal);
  }

  async prepareSnapshot(
    name: string,
    { isInUse, checkpoint }: { isInUse: boolean; checkpoint?: Checkpoint | undefined },
  ): Promise<VolumeSnapshot> {
    checkFileName(name);
    await this.#ownership.require();
    if (isInUse) await this.#clients.requireResponsiveWriter(name);
    else await this.#requireNoWriter(name);
    return await this.#images.prepareSnapshot(name, checkpoint);
  }

  readonly checkpoints: NonNullable<StoragePool["checkpoints"]> = {
    list: (name) => this.#images.listCheckpoints(name),
    remove: (name, checkpoint) => this.#images.removeCheckpoint(name, checkpoint),
  };

  /** Not in the images' metadata: writing that needs an image's lock, and could break that of a running VM. */
  async tag(tags: ReadonlyMap<string, VolumeTags>): Promise<void> {
    const names = await this.#images.list();
    await this.#ceph.update("tags", tagIndexSchema, (old) => updateTagIndex(old, tags, names));
  }

  async forget(): Promise<void> {
    opened.delete(`${this.#ceph.options.nodeId} ${this.pool.id}`);
    await this.#images.waitForPurges();
    await this.#ceph.close();
  }

  async file(name: string): Promise<string> {
    throw (await this.stat(name)) === null ? this.#notFoundError(name) : unsupportedError(this.pool, "using a volume as a file");
  }

  /** @param fill creates the image, and returns its depth */
  async #createAtomically(
    name: string,
    options: CreateVolumeOptions,
    fill: (temporary: string, layout: Layout) => Promise<number>,
  ): Promise<VolumeInfo> {
    checkVolumeName(name);
    const ceph = this.#ceph;
    const taken = (): RoostError => alreadyExists(`volume in pool ${JSON.stringify(this.pool.name)}`, name);
    await this.#ownership.require();
    if ((await ceph.call<string | null>("image_id", { name: ceph.toImage(name) }, options)) !== null) throw taken();
    await this.#requireSpace(0);
    const policy = this.pool.managed === true ? options.policy : undefined;
    const layout = { dataPool: policy === undefined ? ceph.cephPool : getDataPool(policy).name, isThick: policy?.thick === true };
    const temporary = this.#images.reserve("tmp", name);
    try {
      const depth = await fill(temporary, layout);
      await ceph.call(
        "configure_image",
        { name: ceph.toImage(temporary), metadata: { ...IMAGE_OPTIONS, [THICK]: String(layout.isThick), [DEPTH]: String(depth) } },
        options,
      );
      await options.confirm?.((await this.#readStamp(temporary)) ?? "");
      await this.#images.publish(temporary, name).catch((error: unknown) => Promise.reject(hasCode(error, "EEXIST") ? taken() : error));
    } finally {
      await this.#images.release(temporary);
    }
    return await this.#requireInfo(name);
  }

  async #createEmpty(
    name: string,
    sizeBytes: number,
    dataBytes: number,
    { dataPool, isThick }: Layout,
    options: CreateVolumeOptions,
  ): Promise<void> {
    await this.#requireSpace(isThick ? sizeBytes : dataBytes);
    await this.#images.create(name, { sizeBytes: isThick ? 0 : sizeBytes, dataPool }, options);
    if (isThick) await this.#growThick(name, 0, sizeBytes, options);
  }

  /** Shares the data of a source in this pool. Returns the clone's depth, or null if the source must be copied instead. */
  async #cloneImage(
    source: VolumeLocation,
    name: string,
    chooseSize: (sourceBytes: number) => number,
    layout: Layout,
  ): Promise<number | null> {
    const ceph = this.#ceph;
    const prefix = `${ceph.cephPool}/${ceph.prefix}`;
    if (source.kind !== "network" || source.protocol !== "rbd" || !source.name.startsWith(prefix)) return null;
    const volume = source.name.slice(prefix.length).replaceAll("%40", "@");
    const captured = this.#images.findParent(volume);
    if (captured === undefined) await this.#requireNoWriter(volume);
    const details = await this.#images.describe(volume);
    if (details === null) throw this.#notFoundError(volume);
    const sizeBytes = chooseSize(details.sizeBytes);
    const depth = Number(details.metadata[DEPTH] ?? 0) + 1;
    const isTooDeep = depth > (captured === undefined ? MAX_DEPTH.volume : MAX_DEPTH.capture);
    if (isTooDeep || layout.isThick || layout.dataPool !== details.dataPool) return null;
    const want = { sizeBytes, dataPool: layout.dataPool };
    if (captured === undefined) await this.#images.clone(volume, name, want);
    else await this.#images.create(name, { ...want, parent: captured });
    if (sizeBytes > details.sizeBytes) await ceph.call("grow_image", { name: ceph.toImage(name), size: sizeBytes });
    return depth;
  }

  async #growThick(name: string, fromBytes: number, toBytes: number, { signal, progress }: ProgressOptions): Promise<void> {
    for (let offset = fromBytes; offset < toBytes; offset += ALLOCATION_BYTES) {
      progress?.(offset, toBytes);
      await this.#requireSpace(0);
      const args = { name: this.#ceph.toImage(name), offset, length: Math.min(ALLOCATION_BYTES, toBytes - offset) };
      await this.#ceph.call("append_zeros", args, { signal, timeoutMs: this.#ceph.options.limits.copyMs });
    }
  }

  async #requireNoWriter(name: string): Promise<void> {
    if (!(await this.#clients.evictFailedWriters(name))) return;
    throw conflict("disk-locked", `volume ${name} in pool ${this.pool.name} is being written`, "stop the VM that uses it, then try again");
  }

  async #requireSpace(bytes: number): Promise<void> {
    requireFreeSpace(this.pool, await this.#status.read(), bytes);
  }

  /** A client takes the lock before it writes, which changes the version of the image's header. */
  #readStamp(name: string): Promise<string | null> {
    return this.#ceph.find("image_stamp", { name: this.#ceph.toImage(name) });
  }

  async #measure(name: string): Promise<VolumeInfo | null> {
    const size = await this.#ceph.find<Pick<VolumeInfo, "sizeBytes" | "allocatedBytes">>("measure_image", {
      name: this.#ceph.toImage(name),
    });
    return size === null ? null : { name, format: "raw", ...size };
  }

  async #requireInfo(name: string): Promise<VolumeInfo> {
    const info = await this.#measure(name);
    if (info === null) throw this.#notFoundError(name);
    return info;
  }

  #notFoundError(name: string): RoostError {
    return notFound(`volume in pool ${JSON.stringify(this.pool.name)}`, name);
  }
}
