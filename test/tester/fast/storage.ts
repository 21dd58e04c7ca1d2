/** The pools of all nodes. A file is a name, a size and one word. */
import { diskLostError } from "../../../src/agent/vm/disks/errors.ts";
import { exhausted, notFound, unavailable } from "../../../src/base/errors.ts";
import type { Random } from "../../../src/base/random.ts";
import { findPoolByName } from "../../../src/model/pool/pool.ts";
import type { View } from "../../../src/model/view.ts";
import type { DiskDefinition, Vm } from "../../../src/model/vm/vm.ts";
import { locateDisk, type Volume, volumeReference } from "../../../src/model/volume/volume.ts";
import { parseVolumeReference } from "../../../src/storage/names.ts";
import type { StoragePool } from "../../../src/storage/pool.ts";
import type { Content } from "../data-model.ts";

export interface File {
  content: Content;
  sizeBytes: number;
  /** The generation of the VM whose start created it, until a guest writes to it. */
  createdBy?: number;
}

export type Place = Pick<Volume, "pool" | "file">;

/** `full`: files cannot be created. `stalled`: they cannot be deleted either. */
export type StorageFault = "full" | "stalled";

/** A fault lets some calls pass, so that tasks fail at any of their jobs. */
const FAILURE_PERCENT = 60;
const NVRAM_BYTES = 4_096;

export class Storage {
  /** By the argument of the fault: a node's name, `shared` or `backups`. */
  readonly faults = new Map<string, StorageFault>();
  /** The files that faults have destroyed, as `POOL/FILE`. */
  readonly destroyed = new Set<string>();
  readonly #view: View;
  readonly #random: Random;
  /** By file system and pool. */
  readonly #directories = new Map<string, Map<string, File>>();

  constructor(view: View, random: Random) {
    this.#view = view;
    this.#random = random;
  }

  /** The files of a pool by name, as the node sees them. */
  list(node: string, pool: string): Map<string, File> {
    const key = `${this.#getFilesystem(node, pool)} ${pool}`;
    if (!this.#directories.has(key)) this.#directories.set(key, new Map());
    return this.#directories.get(key)!;
  }

  find(node: string, { pool, file }: Place): File | undefined {
    return this.list(node, pool).get(file);
  }

  require(node: string, place: Place): File {
    const found = this.find(node, place);
    if (found === undefined) throw notFound("file", volumeReference(place));
    return found;
  }

  create(node: string, { pool, file }: Place, { content, sizeBytes }: File): File {
    this.failAtRandom(this.#getFilesystem(node, pool), "create");
    const created = { content, sizeBytes };
    this.list(node, pool).set(file, created);
    return created;
  }

  delete(node: string, { pool, file }: Place): void {
    this.failAtRandom(this.#getFilesystem(node, pool), "delete");
    this.list(node, pool).delete(file);
  }

  /** What a disk holds before its guest has written to it. */
  readSource(node: string, { source, sizeBytes }: DiskDefinition): File {
    if (source === null) return { content: "", sizeBytes: sizeBytes ?? NVRAM_BYTES };
    const image = this.require(node, parseVolumeReference(source));
    return { content: image.content, sizeBytes: Math.max(sizeBytes ?? 0, image.sizeBytes) };
  }

  toLostError(vm: Vm, disk: DiskDefinition): Error {
    const { pool, file } = locateDisk(this.#view, vm.id, disk);
    return diskLostError(vm, { disk, name: file, pool: { pool: findPoolByName(this.#view, pool) } as StoragePool });
  }

  /** Throws if the file system has a fault that hits this call. */
  failAtRandom(filesystem: string, call: "create" | "delete"): void {
    const fault = this.faults.get(filesystem);
    if (fault === undefined || this.#random.below(100) >= FAILURE_PERCENT) return;
    if (fault === "stalled") throw unavailable("pool-unavailable", "the storage is not responding");
    if (call === "create") throw exhausted("pool-full", "the storage is full");
  }

  isShared(pool: string): boolean {
    return findPoolByName(this.#view, pool)?.shared === true;
  }

  #getFilesystem(node: string, pool: string): string {
    return this.isShared(pool) ? "shared" : node;
  }
}
