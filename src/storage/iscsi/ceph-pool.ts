/**
 * An iSCSI pool on Ceph. Every node's gateway serves its own VMs, so a target fails over with its VM. Everything but a guest's I/O goes to Ceph
 * directly, and Ceph's blocklist cuts off the gateway of an earlier generation.
 */
import { asRoostError } from "../../base/errors.ts";
import { joinHostPort } from "../../base/host-port.ts";
import type { Pool } from "../../model/pool/pool.ts";
import type { PoolRecords } from "../records.ts";
import type { GenerationMarks } from "../generation-marks.ts";
import type { OpenOptions, StoragePool } from "../pool.ts";
import { refuseFile, removeChapSecret, requireRaw, toLunLocation } from "./addresses.ts";
import type { Backing } from "./backing.ts";
import { checkTgt, type Gateway, type LunRef } from "./gateway.ts";
import type { IscsiHost } from "./host.ts";

export class CephLunPool implements StoragePool {
  readonly pool: Pool;
  /** Its storage is a pool of this cluster, which checks its own owner. */
  readonly ownerProblem = null;
  readonly marks: GenerationMarks;
  readonly records: PoolRecords;
  readonly #host: IscsiHost;
  readonly #gateway: Gateway;
  readonly #backing: Backing;
  readonly #options: OpenOptions;

  constructor(pool: Pool, host: IscsiHost, options: OpenOptions) {
    this.pool = pool;
    this.#host = host;
    this.#gateway = host.gateway;
    this.#backing = host.openBacking(pool);
    this.#options = options;
    this.marks = this.#backing.createMarks(({ marks }) => marks);
    this.records = this.#backing.records;
  }

  status: StoragePool["status"] = async () => {
    const failed = { poolId: this.pool.id, available: false, totalBytes: 0, freeBytes: 0 };
    const missing = checkTgt(true);
    if (missing !== null) return { ...failed, problem: missing };
    try {
      const { available, problem, totalBytes, freeBytes } = await this.#backing.open().status();
      return { poolId: this.pool.id, available, problem, totalBytes, freeBytes };
    } catch (error) {
      return { ...failed, problem: asRoostError(error).message };
    }
  };

  list: StoragePool["list"] = () => this.#backing.list();
  stat: StoragePool["stat"] = (name) => this.#backing.describe(name, (rbd, image) => rbd.stat(image));
  file: StoragePool["file"] = (name) => refuseFile(this, name);
  forget: StoragePool["forget"] = () => removeChapSecret(this.#options, this.pool.id);

  // The coordinator creates data pools only for the policies of the cluster storage's own volumes.
  create: StoragePool["create"] = (name, want, options) =>
    this.#backing.describe(name, (rbd, image) => rbd.create(image, want, { ...options, policy: undefined }));

  clone: StoragePool["clone"] = (source, name, want, options) =>
    this.#backing.describe(name, (rbd, image) => rbd.clone(source, image, want, { ...options, policy: undefined }));

  prepareSnapshot: NonNullable<StoragePool["prepareSnapshot"]> = (name, want) =>
    this.#backing.run(name, (rbd, image) => rbd.prepareSnapshot!(image, want));

  checkpoints: NonNullable<StoragePool["checkpoints"]> = {
    list: (name) => this.#backing.run(name, (rbd, image) => rbd.checkpoints!.list(image)),
    remove: (name, checkpoint) => this.#backing.run(name, (rbd, image) => rbd.checkpoints!.remove(image, checkpoint)),
  };

  resize: StoragePool["resize"] = async (name, sizeBytes, options) => {
    await this.#gateway.requireUnused(this.#toLun(name), () => true);
    return await this.growInUse(name, sizeBytes, options);
  };

  growInUse: StoragePool["resize"] = (name, ...rest) =>
    this.#gateway.whileClosed(this.#toLun(name), () => this.#backing.describe(name, (rbd, image) => rbd.resize(image, ...rest)));

  delete: StoragePool["delete"] = async (name, options) => {
    await this.#gateway.withdraw(this.#toLun(name));
    return await this.#backing.run(name, (rbd, image) => rbd.delete(image, options));
  };

  attach: StoragePool["attach"] = async (name, want, options) => {
    const { holder, exclusive, format, readonly, shareable = false } = want;
    requireRaw(this.pool, format);
    const locate = () => this.#backing.attach(name, want, options);
    if (holder === undefined) return await locate();
    const portal = this.#host.getPortal(this.pool);
    const client = {
      nodeId: this.#options.nodeId,
      holder,
      isWritable: readonly !== true,
      shareable,
      portal: joinHostPort(portal.name, portal.port),
    };
    const lun = await this.#gateway.export({ ...this.#toLun(name), ...client }, exclusive, locate);
    return await toLunLocation(this.#options, this.pool.id, { ...lun, portal, holder });
  };

  detach: StoragePool["detach"] = async (holder) => {
    await this.#gateway.detach(this.pool.id, this.#options.nodeId, holder);
    await this.#backing.detach(holder);
  };

  fence: NonNullable<StoragePool["fence"]> = async (holder, signal) => {
    await this.#backing.open().fence?.(this.#backing.toHolder(holder), signal);
    await this.#gateway.fence(this.pool.id, holder);
  };

  #toLun(volume: string): LunRef {
    return { poolId: this.pool.id, volume };
  }
}
