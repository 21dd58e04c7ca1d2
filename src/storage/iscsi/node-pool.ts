/** An iSCSI pool in the directory of one storage node, which runs every operation (storage-node.ts). */
import { randomBytes } from "node:crypto";
import { alreadyExists, asRoostError, exhausted, invalid, notFound, unavailable } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { formatBytesExact } from "../../base/units.ts";
import { formatPoolSpace, getSpaceLevel, type Pool } from "../../model/pool/pool.ts";
import { copyVolume, measureVolume } from "../copy/copy-volume.ts";
import type { GenerationMarks } from "../generation-marks.ts";
import type { PoolRecords } from "../records.ts";
import { checkVolumeName } from "../names.ts";
import {
  type CallOptions,
  checkSize,
  type CreateVolumeOptions,
  type ResolvedOpenOptions,
  type StoragePool,
  type VolumeInfo,
} from "../pool.ts";
import { formatTargetPrefix, refuseFile, removeChapSecret, requireRaw, toLunLocation } from "./addresses.ts";
import type { CallLimit, IscsiHost } from "./host.ts";
import type { Operation, Params, Result } from "./protocol.ts";

/** The storage node deletes the unfinished volumes of this node's earlier processes. */
const RUN = randomBytes(4).toString("hex");

/** tgtd reports an extent's sectors in 32 bits. A longer one wraps to zero, and QEMU aborts on that, for example during a backup. */
const SIZE_LIMIT_BYTES = 2 ** 32 * 512;

export class NodeLunPool implements StoragePool {
  readonly pool: Pool;
  /** Its storage is a pool of this cluster, which checks its own owner. */
  readonly ownerProblem = null;
  readonly #host: IscsiHost;
  readonly #options: ResolvedOpenOptions;
  /** The holders that this process has attached. The storage node revokes the others' exports when their claims end. */
  readonly #holders = new Set<string>();

  readonly marks: GenerationMarks = {
    add: (owner, generation, abandonedUpTo = generation) => this.#call("addMark", { owner, generation, abandonedUpTo }),
    check: async (owner, generation, need) => void (await this.#call("checkMark", { owner, generation, need })),
    read: (owner, generation) => this.#call("readMark", { owner, generation }),
    record: async (owner, generation, { volumes, making }) =>
      void (await this.#call("recordMark", { owner, generation, volumes: [...volumes], making })),
    remove: async (owner, generation) => void (await this.#call("removeMarks", { owner, generation })),
  };

  readonly records: PoolRecords = {
    list: () => this.#call("listRecords", {}),
    read: async (names) => new Map(await this.#call("readRecords", { names: [...names] })),
    write: async (texts) => void (await this.#call("writeRecords", { texts: [...texts] })),
  };

  constructor(pool: Pool, host: IscsiHost, options: ResolvedOpenOptions) {
    this.pool = pool;
    this.#host = host;
    this.#options = options;
  }

  status: StoragePool["status"] = async () => {
    const status = await this.#call("status", {}, { timeoutMs: this.#options.limits.statusMs }).catch((error: unknown) => ({
      available: false,
      problem: asRoostError(error).message,
      totalBytes: 0,
      freeBytes: 0,
    }));
    return { poolId: this.pool.id, ...status };
  };

  list: StoragePool["list"] = () => this.#call("list", {});
  stat: StoragePool["stat"] = (name) => this.#call("stat", { name });
  file: StoragePool["file"] = (name) => refuseFile(this, name);
  forget: StoragePool["forget"] = () => removeChapSecret(this.#options, this.pool.id);
  resize: StoragePool["resize"] = (name, sizeBytes, options) => this.#resize({ name, sizeBytes, isInUse: false }, options);
  growInUse: StoragePool["resize"] = (name, sizeBytes, options) => this.#resize({ name, sizeBytes, isInUse: true }, options);
  delete: StoragePool["delete"] = (name, options) => this.#call("delete", { name, stamp: options?.stamp ?? null }, options);
  fence: NonNullable<StoragePool["fence"]> = async (holder, signal) => void (await this.#call("fence", holder, { signal }));

  computeAllocation({ sizeBytes }: { sizeBytes: number }): number {
    this.#requireBelowLimit(sizeBytes);
    return 0;
  }

  create: StoragePool["create"] = async (name, { format, sizeBytes }, options) => {
    await this.#requireCreatable(name, { format, sizeBytes }, options);
    return await this.#createAtomically(name, { sizeBytes, target: null }, options);
  };

  clone: StoragePool["clone"] = async (source, name, want, options) => {
    await this.#requireCreatable(name, want, options);
    // The storage node copies its own files, by reflink if it can.
    if (source.kind === "network" && source.name.startsWith(formatTargetPrefix(this.pool.id)))
      return await this.#createAtomically(name, { sizeBytes: want.sizeBytes, target: source.name.split("/")[0]! }, options);
    const { signal, progress, compare = false } = options;
    const limit = { what: `copying a disk to ${this.pool.name}/${name}`, timeoutMs: this.#options.limits.copyMs, signal };
    const { sizeBytes, dataBytes } = await measureVolume(source, limit);
    if (want.sizeBytes !== null && want.sizeBytes < sizeBytes)
      throw invalid("sizeBytes", `${formatBytesExact(want.sizeBytes)} is smaller than the source (${formatBytesExact(sizeBytes)})`);
    const space = await this.#call("status", {});
    if (getSpaceLevel({ ...space, freeBytes: space.freeBytes - dataBytes }) === "full")
      throw exhausted("pool-full", `${limit.what}: the pool is ${formatPoolSpace(space)}`, "free up space, or use another pool");
    return await this.#createAtomically(name, { sizeBytes: want.sizeBytes ?? sizeBytes, target: null }, options, async (staged) => {
      const target = await this.attach(staged, { format: "raw", exclusive: true }, options);
      await copyVolume(source, target, { ...limit, progress, compare, dataBytes, isTargetZero: true });
    });
  };

  attach: StoragePool["attach"] = async (name, { format, exclusive, readonly, isLookup, holder = null }, options) => {
    requireRaw(this.pool, format);
    // The storage node exports a volume only for a VM or job that exists, and a VM is validated before it does.
    if (isLookup === true) {
      if ((await this.stat(name)) === null) throw notFound(`volume in pool ${this.pool.name}`, name);
      return { kind: "network", protocol: "iscsi", format: "raw", name, hosts: [] };
    }
    if (holder !== null) this.#holders.add(`${holder.owner} ${holder.generation}`);
    const isWritable = holder === null ? exclusive : readonly !== true;
    const lun = await this.#call("attach", { name, holder, exclusive, isWritable }, options);
    return await toLunLocation(this.#options, this.pool.id, { ...lun, portal: this.#host.getPortal(this.pool), holder });
  };

  detach: StoragePool["detach"] = async (holder) => {
    if (this.#holders.delete(`${holder.owner} ${holder.generation}`)) await this.#call("detach", holder);
  };

  async #requireCreatable(name: string, want: Parameters<StoragePool["clone"]>[2], options: CallOptions | undefined): Promise<void> {
    checkVolumeName(name);
    requireRaw(this.pool, want.format);
    if (want.sizeBytes !== null) checkSize(want.sizeBytes);
    if (options?.signal?.aborted === true) throw unavailable("cancelled", `creating ${name} was aborted`);
    if ((await this.stat(name)) !== null) throw alreadyExists(`volume in pool ${JSON.stringify(this.pool.name)}`, name);
  }

  /** Fills the volume under a temporary name, so that its real name never refers to an incomplete volume. */
  async #createAtomically(
    name: string,
    content: Pick<Params<"stage">, "sizeBytes" | "target">,
    { signal, confirm, compare = false }: CreateVolumeOptions,
    fill?: (staged: string) => Promise<void>,
  ): Promise<VolumeInfo> {
    this.#requireBelowLimit(content.sizeBytes ?? 0);
    const limit = { signal, timeoutMs: this.#options.limits.copyMs };
    const { name: staged } = await this.#call("stage", { run: RUN, ...content, compare }, limit);
    try {
      await fill?.(staged);
      await confirm?.(await this.#call("stamp", { staged }));
      return await this.#call("publish", { staged, name }, limit);
    } catch (error) {
      // This node's next process gets it deleted. The first error is the one that matters.
      await settled(this.delete(staged));
      throw error;
    }
  }

  async #resize(params: Params<"resize">, options: CallOptions | undefined): Promise<VolumeInfo> {
    checkSize(params.sizeBytes);
    this.#requireBelowLimit(params.sizeBytes);
    return await this.#call("resize", params, options);
  }

  #requireBelowLimit(sizeBytes: number): void {
    if (sizeBytes < SIZE_LIMIT_BYTES) return;
    const reason = `a volume in pool ${this.pool.name} must be smaller than ${formatBytesExact(SIZE_LIMIT_BYTES)}`;
    throw invalid("sizeBytes", reason, "use several disks, or another pool");
  }

  #call<Op extends Operation>(operation: Op, params: Params<Op>, limit?: Partial<CallLimit>): Promise<Result<Op>> {
    return this.#host.call(this.pool, operation, params, {
      signal: limit?.signal,
      timeoutMs: limit?.timeoutMs ?? this.#options.limits.toolMs,
    });
  }
}
