/** The health and capacity of an `rbd` pool. */
import { withTimeout } from "../../base/async/timeout.ts";
import { asRoostError, unavailable } from "../../base/errors.ts";
import { runProgram } from "../../base/process/run.ts";
import type { PoolStatus } from "../../model/node/node.ts";
import type { PoolSpace } from "../../model/pool/pool.ts";
import { hasCode, type RbdConnection } from "./connection.ts";

/** Ceph stalls for some seconds when a node fails. That is just when VMs need the pool, so its status changes only after this long. */
const PROBE_TIMEOUT_MS = 15_000;
/** How long a caller waits for a fresh status if there is an earlier one. */
const REFRESH_MS = 250;
/** Rarely, because the monitors write each check to their audit log. */
const FENCE_CHECK_MS = 600_000;
/** RBD's default. */
const OBJECT_BYTES = 4 * 2 ** 20;

interface PoolUsage {
  name: string;
  stats: { stored: number; max_avail: number; objects: number; quota_bytes?: number; quota_objects?: number };
}

export class RbdStatus {
  readonly #ceph: RbdConnection;
  readonly #checkAccess: () => Promise<void>;
  #last: PoolStatus | null = null;
  #probe: Promise<PoolStatus> | null = null;
  #hasQemuDriver = false;
  #fenceCheckedAtMs = -Infinity;

  /** @param checkAccess reads from the pool's OSDs */
  constructor(ceph: RbdConnection, checkAccess: () => Promise<void>) {
    this.#ceph = ceph;
    this.#checkAccess = checkAccess;
  }

  async read(): Promise<PoolStatus> {
    this.#probe ??= withTimeout(this.#measure(), PROBE_TIMEOUT_MS, "checking the pool")
      .then(
        (space) => (this.#last = { poolId: this.#ceph.pool.id, available: true, problem: "", reflink: true, ...space }),
        (error: unknown) => (this.#last = this.#toFailure(error)),
      )
      .finally(() => (this.#probe = null));
    const waitMs = this.#last === null ? this.#ceph.options.limits.statusMs : REFRESH_MS;
    return await withTimeout(this.#probe, waitMs, "checking the pool").catch((error: unknown) => this.#last ?? this.#toFailure(error));
  }

  async #measure(): Promise<PoolSpace> {
    const { cephPool, pool } = this.#ceph;
    const client = await this.#ceph.client();
    await this.#checkAccess().catch((error: unknown) => {
      // A connection keeps the capabilities that it began with.
      if (isDenied(error)) client.close();
      // A blocklisted client connects again on its next call.
      return hasCode(error, "ESHUTDOWN") ? this.#checkAccess() : Promise.reject(error);
    });
    await this.#requireQemuDriver();
    if (pool.managed !== true) await this.#requireFencePermission();
    const { pools } = await client.query<{ pools: PoolUsage[] }>({ prefix: "df", detail: "detail" }, { timeoutMs: PROBE_TIMEOUT_MS });
    const own = pools.filter(({ name }) => name === cephPool || (pool.managed === true && name.startsWith(`${cephPool}.`)));
    const usedBytes = own.reduce((sum, { stats }) => sum + stats.stored, 0);
    // `max_avail` accounts for replicas, and for the fullest disk.
    const { max_avail = 0, objects = 0, quota_bytes = 0, quota_objects = 0 } = own.find(({ name }) => name === cephPool)?.stats ?? {};
    const quotaBytes = Math.min((quota_bytes || Infinity) - usedBytes, ((quota_objects || Infinity) - objects) * OBJECT_BYTES);
    const freeBytes = Math.max(0, Math.min(max_avail, quotaBytes));
    return { totalBytes: usedBytes + freeBytes, freeBytes };
  }

  /** Without it, everything works until a VM has to restart. Ceph checks the permission first, and then rejects the address. */
  async #requireFencePermission(): Promise<void> {
    if (performance.now() - this.#fenceCheckedAtMs < FENCE_CHECK_MS) return;
    const client = await this.#ceph.client();
    try {
      await client.command({ prefix: "osd blocklist", blocklistop: "add", addr: "permission-check/1" }, { timeoutMs: PROBE_TIMEOUT_MS });
    } catch (error) {
      if (isDenied(error)) {
        client.close();
        throw unavailable(
          "pool-unavailable",
          `Ceph does not allow client.${this.#ceph.pool.settings?.["user"]} to blocklist clients, so no VM could restart after a failure`,
          "give it the capabilities in `roost docs ceph` with `ceph auth caps`",
        );
      }
      if (!hasCode(error, "EINVAL")) throw error;
    }
    this.#fenceCheckedAtMs = performance.now();
  }

  async #requireQemuDriver(): Promise<void> {
    if (this.#hasQemuDriver) return;
    const { stdout } = await runProgram("qemu-img", ["--help"], {
      what: "listing QEMU's drivers",
      timeoutMs: PROBE_TIMEOUT_MS,
      package: "qemu-utils",
    });
    this.#hasQemuDriver = /\brbd\b/.test(stdout);
    if (!this.#hasQemuDriver)
      throw unavailable("no-rbd-driver", "QEMU has no RBD driver on this node", "install it with `apt-get install qemu-block-extra`");
  }

  #toFailure(error: unknown): PoolStatus {
    return { poolId: this.#ceph.pool.id, available: false, problem: this.#explain(error), totalBytes: 0, freeBytes: 0 };
  }

  #explain(thrown: unknown): string {
    const { message, hint, fault } = asRoostError(thrown);
    const { cephPool, pool } = this.#ceph;
    const { monitors, user } = pool.settings ?? {};
    if (hint !== undefined) return `${message}; ${hint}`;
    if (pool.managed === true) return "the cluster storage is not ready, or this node cannot reach it; see `roost storage show`";
    if (hasCode(thrown, "ENXIO")) return `Ceph has no pool named ${cephPool}; create it with \`ceph osd pool create ${cephPool}\``;
    if (isDenied(thrown))
      return `Ceph does not allow client.${user} to use pool ${cephPool}; check its capabilities with \`ceph auth get client.${user}\``;
    if (/permission/i.test(message)) return `Ceph rejected the key of client.${user}; compare it with \`ceph auth get-key client.${user}\``;
    if (fault.kind === "timeout" || /timed out/i.test(message))
      return `Ceph at ${monitors} is not responding; check that this node can reach its monitors and OSDs, and run \`ceph status\``;
    return message;
  }
}

function isDenied(error: unknown): boolean {
  return hasCode(error, "EPERM") || hasCode(error, "EACCES");
}
