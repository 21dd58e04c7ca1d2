/**
 * The LUNs that this node's tgtd serves. tgtd keeps its configuration only in memory, so the exports and fences are stored in a file first, and tgtd
 * is then made to match it. Each export is a target of its own with one initiator, so revoking it disturbs nobody else.
 */
import { randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import { lstat, mkdir, readFile, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { SerialQueue } from "../../base/async/concurrency.ts";
import { sleep } from "../../base/async/timeout.ts";
import { asRoostError, conflict, nullIfMissing, unavailable } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { writeDurably } from "../../base/files/atomic-write.ts";
import { joinHostPort } from "../../base/host-port.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { shareWithJail } from "../../base/process/share-with-jail.ts";
import type { ServiceManager, ServiceSpec } from "../../base/process/services.ts";
import { CLIENT_OPTIONS } from "../ceph/client.ts";
import type { VolumeHolder, VolumeLocation } from "../pool.ts";
import { formatInitiator, formatTarget, formatTargetPrefix } from "./addresses.ts";
import { type TargetSpec, type TargetStatus, Tgtd } from "./tgtd.ts";

export interface LunRef {
  poolId: string;
  volume: string;
}

export interface ExportRequest extends LunRef {
  /** The node whose QEMU connects. */
  nodeId: string;
  /** Null for a copy. */
  holder: VolumeHolder | null;
  isWritable: boolean;
  /** Other VMs may write to it too. */
  shareable?: boolean;
  /** `host:port`. */
  portal: string;
}

/** An older state may not yet contain the reason for an entry, so each one records when it was added. */
export interface Added {
  index: number;
  atMs: number;
}

export type Export = ExportRequest & Added & { target: string };
export type Fence = VolumeHolder & Added & { poolId: string };

interface Config {
  exports: Export[];
  fences: Fence[];
  /** CHAP passwords by node ID, which is also the user name. */
  passwords: Record<string, string>;
}

export interface GatewayDeps {
  serviceName: string;
  services: ServiceManager;
  configPath: string;
  runDir: string;
  now(): Added;
  /** Returns the volume's location in the backing pool. Throws if that pool has fenced the holder. */
  locate(lun: ExportRequest): Promise<VolumeLocation>;
  /** tgtd has opened the volume. Tells the backing pool how to fence it, and throws if it has fenced the holder in the meantime. */
  confirm(lun: ExportRequest): Promise<void>;
  /** tgtd has none of the holder's volumes open. If it crashed, the backing pool must drop its locks and its writes in flight. */
  release(lun: ExportRequest): Promise<void>;
}

export interface Retention {
  keepsExport(entry: Export, isConnected: boolean): boolean;
  keepsFence(entry: Fence): boolean;
}

/** In a directory of its own, because tgtd can write there. */
const CONTROL_SOCKET = "tgt/s";
const TGTD = "/usr/sbin/tgtd";
const RBD_MODULE = "/usr/lib/tgt/backing-store/bs_rbd.so";
const START_TIMEOUT_MS = 8_000;
const THREADS_PER_LUN = 8;
/** A file that has changed this recently is on a disk that still responds. */
const RECENT_WRITE_MS = 2_000;
/** How long QEMU may take to log in again. */
const RECONNECT_MS = 60_000;

export class Gateway {
  readonly #deps: GatewayDeps;
  readonly #tgtd: Tgtd;
  readonly #queue = new SerialQueue();
  #config: Config;
  /** The targets whose connections a restart of tgtd has cut, and until when they count as in use. */
  readonly #reconnecting = new Map<string, number>();

  private constructor(deps: GatewayDeps, config: Config) {
    this.#deps = deps;
    this.#tgtd = new Tgtd(join(deps.runDir, CONTROL_SOCKET));
    this.#config = config;
  }

  static async load(deps: GatewayDeps): Promise<Gateway> {
    const text = await nullIfMissing(readFile(deps.configPath, "utf8"));
    return new Gateway(deps, text === null ? { exports: [], fences: [], passwords: {} } : (JSON.parse(text) as Config));
  }

  get exports(): readonly Export[] {
    return this.#config.exports;
  }

  /**
   * Serves a volume to one initiator. Idempotent.
   * @param exclusive cuts off the other VMs that have the volume, or throws `conflict` if one is connected
   * @param prepare runs unless the initiator is connected already, while tgtd does not have the volume open for it
   */
  export(request: ExportRequest, exclusive: boolean, prepare?: () => Promise<unknown>): Promise<{ target: string; password: string }> {
    return this.#queue.run(async () => {
      const { poolId, volume, nodeId, holder, isWritable } = request;
      const floor = this.#config.fences.find((fence) => fence.poolId === poolId && fence.owner === holder?.owner)?.generation ?? 0;
      if (holder !== null && holder.generation < floor)
        throw conflict("generation-fenced", `generation ${holder.generation} of ${holder.owner} has been fenced`);
      const target = formatTarget(poolId, volume, nodeId, formatInitiator(nodeId, holder), isWritable);
      const isRival = (other: Export): boolean =>
        exclusive && isSameLun(other, request) && other.holder !== null && other.target !== target;
      await this.#requireUnused(isRival);
      const password = this.#config.passwords[nodeId] ?? randomBytes(12).toString("base64url");
      const entry = { ...request, ...this.#deps.now(), target };
      const isKept = prepare === undefined || (await this.#listConnected()).has(target);
      // A VM that is about to start has its export but no connection yet, and a copy must not take that away.
      await this.#revoke(poolId, (other) => (holder !== null && isRival(other)) || (!isKept && other.target === target));
      if (!isKept) await prepare();
      const others = this.exports.filter((other) => other.target !== target);
      await this.#save({ exports: [...others, entry], passwords: { ...this.#config.passwords, [nodeId]: password } });
      await this.#open(entry, await this.#start());
      return { target, password };
    });
  }

  /** Resolves once the matching exports are gone, and their last writes have completed. */
  revoke(poolId: string, matches: (entry: Export) => boolean): Promise<void> {
    return this.#queue.run(() => this.#revoke(poolId, matches));
  }

  detach(poolId: string, nodeId: string, { owner, generation }: VolumeHolder): Promise<void> {
    const matches = (entry: Export): boolean =>
      entry.nodeId === nodeId && entry.holder?.owner === owner && entry.holder.generation === generation;
    // Every VM that stops is detached from every pool, and must not wait for the queue.
    return this.exports.some(matches) ? this.revoke(poolId, matches) : Promise.resolve();
  }

  /** Revokes the exports of the owner's lower generations, and refuses new ones. */
  fence(poolId: string, { owner, generation }: VolumeHolder): Promise<void> {
    return this.#queue.run(async () => {
      const isOwn = (fence: Fence): boolean => fence.poolId === poolId && fence.owner === owner;
      const isOlder = (entry: Export): boolean =>
        entry.poolId === poolId && entry.holder?.owner === owner && entry.holder.generation < generation;
      const { fences, exports } = this.#config;
      if (!fences.some((fence) => isOwn(fence) && fence.generation >= generation))
        await this.#save({
          fences: [...fences.filter((fence) => !isOwn(fence)), { poolId, owner, generation, ...this.#deps.now() }],
          exports: exports.filter((entry) => !isOlder(entry)),
        });
      await this.#closeRevoked(poolId);
    });
  }

  /** Throws `conflict` if a matching export of the volume has a connection. */
  requireUnused(lun: LunRef, matches: (entry: Export) => boolean): Promise<void> {
    return this.#queue.run(() => this.#requireUnused((entry) => isSameLun(entry, lun) && matches(entry)));
  }

  /** tgtd reads a volume's size only when it opens it. Initiators reconnect afterwards, and repeat their requests. */
  whileClosed<T>(lun: LunRef, work: () => Promise<T>): Promise<T> {
    return this.#queue.run(async () => {
      const entries = this.exports.filter((entry) => isSameLun(entry, lun));
      try {
        for (const { id, name, path } of (await this.#tgtd.listTargets()) ?? [])
          if (entries.some(({ target }) => target === name)) await this.#close(id, path);
        return await work();
      } finally {
        for (const entry of entries) await this.#open(entry, await this.#start());
      }
    });
  }

  /** Revokes all exports of a volume. Throws `conflict` if one is connected. */
  withdraw(lun: LunRef): Promise<void> {
    return this.#queue.run(async () => {
      await this.#requireUnused((entry) => isSameLun(entry, lun));
      await this.#revoke(lun.poolId, (entry) => isSameLun(entry, lun));
    });
  }

  /** Drops obsolete entries, restores what tgtd has lost, and stops it if it serves nothing. Returns the errors. */
  sync(retention: Retention): Promise<unknown[]> {
    return this.#queue.run(async () => {
      const errors: unknown[] = [];
      const before = await this.#tgtd.listTargets();
      const isIdle = ({ target }: Export): boolean => before?.some(({ name, isConnected }) => name === target && !isConnected) === true;
      const exports = this.exports.filter((entry) => retention.keepsExport(entry, !isIdle(entry)));
      const fences = this.#config.fences.filter((fence) => retention.keepsFence(fence));
      if (exports.length + fences.length < this.exports.length + this.#config.fences.length) await this.#save({ exports, fences });
      if (before === null && exports.length === 0) return errors;
      await this.#closeRevoked(null).catch((error: unknown) => errors.push(error));
      const targets = await this.#start();
      const byInitiator = Map.groupBy(exports, ({ poolId, nodeId, holder }) => poolId + formatInitiator(nodeId, holder));
      for (const entries of byInitiator.values())
        if (!entries.some(({ target }) => targets.some(({ name }) => name === target)))
          await this.#deps.release(entries[0]!).catch((error: unknown) => errors.push(error));
      for (const entry of exports) await this.#open(entry, targets).catch((error: unknown) => errors.push(error));
      if (exports.length + targets.length > 0) return errors;
      // tgtd ignores SIGTERM.
      await this.#deps.services.stop(this.#deps.serviceName, 0);
      return errors;
    });
  }

  async #save(change: Partial<Config>): Promise<void> {
    const config = { ...this.#config, ...change };
    await mkdir(dirname(this.#deps.configPath), { recursive: true, mode: 0o700 });
    await writeDurably(this.#deps.configPath, JSON.stringify(config));
    this.#config = config;
  }

  async #listConnected(): Promise<Set<string>> {
    return new Set((await this.#tgtd.listTargets())?.flatMap(({ name, isConnected }) => (isConnected ? name : [])));
  }

  async #requireUnused(matches: (entry: Export) => boolean): Promise<void> {
    const entries = this.exports.filter(matches);
    const connected = entries.length === 0 ? new Set() : await this.#listConnected();
    for (const [target, untilMs] of this.#reconnecting) if (untilMs < performance.now()) this.#reconnecting.delete(target);
    const user = entries.find(({ target }) => connected.has(target) || this.#reconnecting.has(target));
    if (user === undefined) return;
    const reason = `volume ${user.volume} is in use by ${user.holder?.owner ?? "a copy"} on node ${user.nodeId}`;
    throw conflict("disk-locked", reason, "stop the VM or task that uses it, then try again");
  }

  async #revoke(poolId: string, matches: (entry: Export) => boolean): Promise<void> {
    const exports = this.exports.filter((entry) => entry.poolId !== poolId || !matches(entry));
    if (exports.length === this.exports.length) return;
    await this.#save({ exports });
    await this.#closeRevoked(poolId);
  }

  /** @param poolId null for all pools */
  async #closeRevoked(poolId: string | null): Promise<void> {
    const wanted = new Set(this.exports.map(({ target }) => target));
    for (const { id, name, path } of (await this.#tgtd.listTargets()) ?? [])
      if (!wanted.has(name) && (poolId === null || name.startsWith(formatTargetPrefix(poolId)))) await this.#close(id, path);
  }

  /**
   * tgtd zeroes a range with one synchronous write for each sector. That can take hours, and all fences in the pool would wait for it. Only a
   * restart aborts it, after which `sync` reopens the other targets. If the disk hangs instead, tgtd could not exit, so it keeps serving the others.
   */
  async #close(id: number, path: string | null): Promise<void> {
    try {
      await this.#tgtd.deleteTarget(id);
    } catch (error) {
      if (path === null || asRoostError(error).fault.kind !== "timeout") throw error;
      const file = await settled(lstat(path));
      if (file === undefined || Math.abs(Date.now() - file.mtimeMs) > RECENT_WRITE_MS) throw error;
      for (const target of await this.#listConnected()) this.#reconnecting.set(target, performance.now() + RECONNECT_MS);
      await this.#deps.services.stop(this.#deps.serviceName, 0);
      // Its socket closes only with its last thread, and `#start` fails until then.
      await settled(this.#tgtd.listTargets());
      await this.#start();
      await this.#tgtd.deleteTarget(id);
    }
  }

  /** Starts tgtd unless it is running, and returns its targets. */
  async #start(): Promise<TargetStatus[]> {
    const { services, runDir } = this.#deps;
    const running = await this.#tgtd.listTargets();
    if (running !== null) return running;
    await mkdir(dirname(join(runDir, CONTROL_SOCKET)), { recursive: true });
    let problem: string | null = null;
    for (const deadlineMs = performance.now() + START_TIMEOUT_MS; performance.now() < deadlineMs; await sleep(50)) {
      ({ problem } = await services.ensure(this.#describeService()));
      const targets = await this.#tgtd.listTargets();
      if (targets !== null) return targets;
    }
    throw unavailable("iscsi-failed", `tgtd did not start${problem === null ? "" : `: ${problem}`}`);
  }

  /** tgtd runs in a jail, because an RBD image can be redirected to any file that it can read (see storage/confine.ts). */
  #describeService(): ServiceSpec<typeof PRIVILEGES.iscsiTarget> {
    const { serviceName: name, runDir } = this.#deps;
    // If tgtd cannot bind its first portal, it listens on port 3260 of all addresses. So that one is a free port on loopback.
    const command = [TGTD, "--foreground", `--nr_iothreads=${THREADS_PER_LUN}`, "--iscsi", "portal=127.0.0.1:0"] as const;
    const socket = join(runDir, CONTROL_SOCKET);
    const confinement = { privileges: PRIVILEGES.iscsiTarget, files: { trustedReadOnly: [runDir], trusted: [dirname(socket)] } };
    return { ...confinement, name, description: "roost iSCSI target", command, env: { TGT_IPC_SOCKET: socket } };
  }

  async #open(entry: Export, targets: readonly TargetStatus[]): Promise<void> {
    const existing = targets.filter(({ name }) => name === entry.target);
    if (existing.some(({ isOpen }) => isOpen)) return;
    for (const { id, path } of existing) await this.#close(id, path);
    const { nodeId, holder, isWritable, target: name, portal } = entry;
    const location = await this.#deps.locate(entry);
    const { pid } = await this.#deps.services.ensure(this.#describeService());
    if (location.kind === "file" && pid !== null) await shareWithJail(pid, dirname(location.path));
    const { store, attributes } = await this.#describeStore(entry.poolId, location);
    const id = await this.#tgtd.createTarget({
      name,
      store,
      attributes: [...attributes, `readonly=${isWritable ? 0 : 1}`],
      user: nodeId,
      password: this.#config.passwords[nodeId]!,
    });
    await this.#deps.confirm(entry);
    await this.#tgtd.admit(id, formatInitiator(nodeId, holder), portal);
  }

  /** Neither store caches writes. A guest outlives a crash of tgtd or of the storage node, and would not learn that a cache was lost. */
  async #describeStore(poolId: string, at: VolumeLocation): Promise<Pick<TargetSpec, "store" | "attributes">> {
    if (at.kind === "file" && !at.path.includes(","))
      return { store: [`path=${at.path}`, "bsoflags=sync"], attributes: ["thin_provisioning=1"] };
    if (at.kind !== "network" || at.auth === undefined) throw unavailable("iscsi-failed", "tgtd cannot open a path that contains a comma");
    const options = {
      ...CLIENT_OPTIONS,
      mon_host: at.hosts.map(({ name, port }) => joinHostPort(name, port)).join(","),
      keyfile: at.auth.secretPath,
      keyring: "",
      log_file: "",
      client_mount_timeout: "5",
      rbd_cache: "false",
    };
    const configPath = join(this.#deps.runDir, `${poolId}.tgtd.conf`);
    await writeFile(configPath, ["[global]", ...Object.entries(options).map((option) => option.join(" = ")), ""].join("\n"));
    // tgt mistakes the result of a successful `rbd_discard` for an error, which would pause the guest. So the LUN must not offer UNMAP.
    return {
      store: [`path=${at.name}`, "bstype=rbd", `bsopts=conf=${configPath};id=${at.auth.user}`],
      attributes: ["thin_provisioning=0"],
    };
  }
}

export function isSameLun(a: LunRef, b: LunRef): boolean {
  return a.poolId === b.poolId && a.volume === b.volume;
}

/** Returns what to install, or null. */
export function checkTgt(needsRbd: boolean): string | null {
  if (existsSync(TGTD) && (!needsRbd || existsSync(RBD_MODULE))) return null;
  return `the iSCSI target is not installed; run \`apt-get install ${needsRbd ? "tgt tgt-rbd" : "tgt"}\``;
}
