/** The life of RBD images: temporary ones, the snapshots that they are cloned from, and the trash. */
import { createHash, randomBytes } from "node:crypto";
import { SerialQueue } from "../../base/async/concurrency.ts";
import { sleep } from "../../base/async/timeout.ts";
import { unavailable } from "../../base/errors.ts";
import { ANY_OPERATIONAL, ignore, runInBackground } from "../../base/failures.ts";
import { formatCount, formatList } from "../../base/text/words.ts";
import type { PoolWarning } from "../../model/node/node.ts";
import type { ByteRange, CallOptions, Checkpoint, VolumeSnapshot } from "../pool.ts";
import type { RbdClients } from "./clients.ts";
import { hasCode, type RbdConnection } from "./connection.ts";

export interface ImageDetails {
  sizeBytes: number;
  dataPool: string;
  metadata: Record<string, string>;
  /** Oldest first. */
  snapshots: string[];
}

export interface Parent {
  image: string;
  snapshot: string;
}

/** `.tmp.NODE.TOKEN.VOLUME` becomes VOLUME, and `.view.NODE.TOKEN.VOLUME` is a clone of its snapshot. No volume's name starts with a dot. */
const TEMPORARY = /^\.(tmp|view)\.([^.]+)\.([^.]+)\.(.+)$/;
const SNAPSHOT_PREFIX = "roost.";
const CHECKPOINT = /^roost\.backup\.[^.]+\.(.+)$/;
const DATA_POOL_WAIT_MS = 30_000;
const DATA_POOL_POLL_MS = 250;
const SWEEP_INTERVAL_MS = 600_000;
/** How soon a warning ends once its snapshots are gone. */
const RECHECK_INTERVAL_MS = 30_000;
const MAX_LISTED = 3;

/** The temporary images of this process, which can have a pool open more than once. */
const inUse = new Set<string>();

export class RbdImages {
  readonly #ceph: RbdConnection;
  readonly #clients: RbdClients;
  /** The snapshots behind the open views, by the view's name. */
  readonly #views = new Map<string, Parent>();
  /** Clones of one volume would otherwise compete for its lock. */
  readonly #snapshots = new SerialQueue();
  readonly #purges = new SerialQueue();
  /** By the id of an image in the trash: the snapshots that another program has taken of it. They are not ours to delete. */
  readonly #foreignSnapshots = new Map<string, string[]>();
  #sweptAtMs = -Infinity;
  #recheckedAtMs = -Infinity;

  constructor(ceph: RbdConnection, clients: RbdClients) {
    this.#ceph = ceph;
    this.#clients = clients;
  }

  /** The names of all images, including temporary ones. */
  async list(): Promise<string[]> {
    const { prefix } = this.#ceph;
    const images = await this.#ceph.call<string[]>("list_images", {});
    return images.flatMap((image) => (image.startsWith(prefix) ? image.slice(prefix.length).replaceAll("%40", "@") : [])).toSorted();
  }

  describe(name: string): Promise<ImageDetails | null> {
    return this.#ceph.find("describe_image", { name: this.#ceph.toImage(name) });
  }

  findParent(view: string): Parent | undefined {
    return this.#views.get(view);
  }

  /** Returns the name of a temporary image, which must be passed to `release`. */
  reserve(kind: "tmp" | "view", volume: string): string {
    const name = `.${kind}.${this.#ceph.options.nodeId}.${randomBytes(8).toString("hex")}.${volume}`;
    inUse.add(name);
    return name;
  }

  /** Never rejects, because the next sweep tries again. */
  async release(name: string): Promise<void> {
    await this.#discard(name).catch(ignore(ANY_OPERATIONAL));
    inUse.delete(name);
  }

  /** Throws Ceph's `EEXIST` if the volume exists. */
  async publish(temporary: string, volume: string): Promise<void> {
    await this.#ceph.call("rename_image", { name: this.#ceph.toImage(temporary), to: this.#ceph.toImage(volume) });
  }

  /** The coordinator creates a data pool when the first volume needs it. */
  async create(name: string, want: { sizeBytes: number; dataPool: string; parent?: Parent }, { signal }: CallOptions = {}): Promise<void> {
    const args = { name: this.#ceph.toImage(name), size: want.sizeBytes, data_pool: want.dataPool, parent: want.parent };
    for (let waitedMs = 0; waitedMs < DATA_POOL_WAIT_MS; waitedMs += DATA_POOL_POLL_MS) {
      // Not with the signal, because the image could then appear after its cleanup.
      const error = await this.#ceph.call("create_image", args).catch((thrown: unknown) => thrown);
      if (error === null) return;
      // Clients may use a new pool only once the coordinator has tagged it.
      const isPending = hasCode(error, "ENXIO") || hasCode(error, "EPERM");
      if (!isPending || want.dataPool === this.#ceph.cephPool || signal?.aborted === true) throw error;
      await sleep(DATA_POOL_POLL_MS, signal);
    }
    const hint = "check `roost storage show`";
    throw unavailable("pool-unavailable", `the Ceph pool ${want.dataPool} for the volume's storage policy does not exist yet`, hint);
  }

  /** Creates an image that shares the current data of a volume. */
  async clone(volume: string, name: string, want: { sizeBytes: number; dataPool: string }): Promise<void> {
    const parent = { image: this.#ceph.toImage(volume), snapshot: toSnapshotName(name) };
    const args = { name: parent.image, snapshot: parent.snapshot };
    try {
      await this.#snapshots.run(() => this.#ceph.call("create_snapshot", args));
      await this.create(name, { ...want, parent });
    } finally {
      // Ceph hides it, and keeps it for as long as it has a clone.
      await this.#snapshots.run(() => this.#ceph.call("remove_snapshot", args));
    }
  }

  /**
   * Readers open a clone of the snapshot, so that they never count as clients of the volume. The snapshot of a checkpoint is kept until the
   * next but one. If an earlier attempt has left one, that stays instead, because listing too many changes is harmless.
   */
  async prepareSnapshot(volume: string, checkpoint?: Checkpoint): Promise<VolumeSnapshot> {
    const ceph = this.#ceph;
    const image = ceph.toImage(volume);
    const details = await this.describe(volume);
    if (details === null) throw unavailable("volume-disappeared", `volume ${volume} was deleted from pool ${ceph.pool.name}`);
    const { next, since, obsolete } = planCheckpoints(checkpoint, details.snapshots);
    for (const snapshot of obsolete) await ceph.call("remove_snapshot", { name: image, snapshot });
    const view = this.reserve("view", volume);
    const parent = { image, snapshot: next ?? toSnapshotName(view) };
    return {
      take: () => ceph.call("create_snapshot", { name: image, snapshot: parent.snapshot }),
      open: async () => {
        await this.create(view, { sizeBytes: 0, dataPool: details.dataPool, parent });
        this.#views.set(view, parent);
        const { sizeBytes } = await ceph.call<ImageDetails>("describe_image", { name: ceph.toImage(view) });
        const changes =
          since === null ? null : await ceph.find<ByteRange[]>("list_changes", { name: image, snapshot: parent.snapshot, since });
        // QEMU takes every block of a clone for data, so a full backup would read the whole of a thin disk.
        const all = { name: ceph.toImage(view), snapshot: null, since: null };
        const dataRanges = checkpoint === undefined ? null : await ceph.find<ByteRange[]>("list_changes", all);
        return { location: await ceph.locate(ceph.toImage(view)), sizeBytes, changes, ...(dataRanges !== null && { dataRanges }) };
      },
      remove: async () => {
        this.#views.delete(view);
        await this.release(view);
      },
    };
  }

  async listCheckpoints(volume: string): Promise<string[]> {
    return ((await this.describe(volume))?.snapshots ?? []).flatMap((snapshot) => CHECKPOINT.exec(snapshot)?.[1] ?? []);
  }

  async removeCheckpoint(volume: string, checkpoint: string): Promise<void> {
    const snapshot = (await this.describe(volume))?.snapshots.find((name) => CHECKPOINT.exec(name)?.[1] === checkpoint);
    if (snapshot !== undefined)
      await this.#snapshots.run(() => this.#ceph.call("remove_snapshot", { name: this.#ceph.toImage(volume), snapshot }));
  }

  /** Frees the name at once, and the space in the background. An image with clones stays in the trash until they are gone. */
  async trash(name: string): Promise<void> {
    runInBackground("purging an image", this.#purge(await this.#ceph.call<string>("trash_image", { name: this.#ceph.toImage(name) })));
  }

  /** Resolves when the deletions so far have freed what they can. */
  async waitForPurges(): Promise<void> {
    await this.#purges.run(async () => {});
  }

  /** About deleted volumes whose space cannot be freed. */
  listWarnings(): PoolWarning[] {
    const ids = [...this.#foreignSnapshots.keys()].toSorted();
    if (ids.length === 0) return [];
    const { cephPool, pool } = this.#ceph;
    const names = [...new Set([...this.#foreignSnapshots.values()].flat())].toSorted();
    const rbd = pool.managed === true ? "rbd --conf /var/lib/roost/ceph/*/ceph.conf" : "rbd";
    const command = `${rbd} snap purge --pool ${cephPool} --image-id ${ids[0]}`;
    const where = pool.managed === true ? " on a voter" : "";
    return [
      {
        what: `the space of ${formatCount(ids.length, "deleted volume")} is kept by RBD snapshots that roost did not create (${formatList(names, MAX_LISTED)})`,
        do: `if no other program needs them, delete their clones, and run \`${command}\`${where}`,
      },
    ];
  }

  /** Now and then, deletes what a killed agent or a removed node has left. Never rejects. */
  async sweep(): Promise<void> {
    if (performance.now() - this.#recheckedAtMs >= RECHECK_INTERVAL_MS) {
      this.#recheckedAtMs = performance.now();
      await Promise.all([...this.#foreignSnapshots.keys()].map((id) => this.#purge(id)));
    }
    if (performance.now() - this.#sweptAtMs < SWEEP_INTERVAL_MS) return;
    this.#sweptAtMs = performance.now();
    const { nodeId, nodeName } = this.#ceph.options;
    for (const name of await this.list().catch(ignore(ANY_OPERATIONAL, []))) {
      const creator = TEMPORARY.exec(name)?.[2];
      if (creator !== undefined && !inUse.has(name) && (creator === nodeId || nodeName?.(creator) === null)) await this.release(name);
    }
    for (const id of await this.#ceph.call<string[]>("list_trash", {}).catch(ignore(ANY_OPERATIONAL, []))) await this.#purge(id);
  }

  async #discard(name: string): Promise<void> {
    const ceph = this.#ceph;
    const [, kind, , , volume = ""] = TEMPORARY.exec(name) ?? [];
    // A rename takes several steps. After the first, both names lead to the volume.
    if (kind === "tmp" && (await ceph.call<boolean>("finish_rename", { name: ceph.toImage(name), to: ceph.toImage(volume) }))) return;
    if (kind === "view") await ceph.call("remove_snapshot", { name: ceph.toImage(volume), snapshot: toSnapshotName(name) });
    if ((await ceph.call("image_id", { name: ceph.toImage(name) })) === null) return;
    await this.#clients.evictTools(name);
    await this.trash(name);
  }

  /** Deletes an image from the trash, and then the ancestors that were kept only for it. Never rejects, because the next sweep tries again. */
  #purge(imageId: string): Promise<void> {
    const { prefix, options } = this.#ceph;
    return this.#purges.run(async () => {
      for (let id: string | null = imageId; id !== null;) {
        const args: object = { id, prefix, snapshot_prefix: SNAPSHOT_PREFIX };
        const parentId: string | null = await this.#ceph
          .call<string | null>("purge_image", args, { timeoutMs: options.limits.copyMs })
          .catch(ignore(ANY_OPERATIONAL, null));
        if (parentId === null) await this.#noteForeignSnapshots(id, args).catch(ignore(ANY_OPERATIONAL));
        else this.#foreignSnapshots.delete(id);
        id = parentId;
      }
    });
  }

  async #noteForeignSnapshots(id: string, args: object): Promise<void> {
    const names = (await this.#ceph.find<string[]>("list_foreign_snapshots", args)) ?? [];
    if (names.length === 0) this.#foreignSnapshots.delete(id);
    else this.#foreignSnapshots.set(id, names);
  }
}

function toSnapshotName(temporary: string): string {
  return SNAPSHOT_PREFIX + TEMPORARY.exec(temporary)?.[3];
}

/** `next` is null if no snapshot needs to be kept, and `since` if there is none to compare with. */
function planCheckpoints(
  checkpoint: Checkpoint | undefined,
  has: string[],
): { next: string | null; since: string | null; obsolete: string[] } {
  if (checkpoint === undefined) return { next: null, since: null, obsolete: [] };
  const prefix = `${SNAPSHOT_PREFIX}backup.${createHash("sha256").update(checkpoint.series).digest("hex").slice(0, 24)}.`;
  const next = prefix + checkpoint.name;
  const since = has.find((name) => checkpoint.since !== null && name === prefix + checkpoint.since) ?? null;
  const obsolete = has.filter((name) => name.startsWith(prefix) && name !== next && name !== since);
  return { next: has.includes(next) ? null : next, since, obsolete };
}
