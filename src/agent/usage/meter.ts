/** Samples node and VM usage every few seconds and keeps a year of history. Readers query the node; Raft is not involved. */
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import { markHandled } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import type { Controllers } from "../../cluster/controller.ts";
import type { Driver, DomainStats } from "../../hypervisor/driver.ts";
import { type Rates, computeRates, type Reading, USAGE_RETENTION_MS, type UsagePoint, UsageSeries } from "../../model/health/usage.ts";
import type { UsageHistoryFile } from "./history-file.ts";
import type { HostCounters } from "./host.ts";

const STATS_TIMEOUT_MS = 4_000;
/** A domain may be too busy to report. Its last values remain valid for this many intervals. */
const STALE_INTERVALS = 2.4;
/** How many VMs that have left this node keep their history here. Each takes 26 KB. */
const MAX_INACTIVE_SERIES = 1_000;
/** The node's own series is saved under this key, and those of VMs under their ids. */
const NODE_KEY = "node";
/** A crash loses the samples since the last save. Saves become rarer as the file grows, to keep writes near 5 KB per second. */
const SAVE_PERIOD = { minMs: 60_000, perSeriesMs: 3_000, maxMs: 15 * 60_000 };

export interface UsageMeterDeps {
  /** Absent: the history is only in memory. */
  file?: UsageHistoryFile;
  /** null: a witness, which has no VMs. */
  driver: Pick<Driver, "login"> | null;
  readHost: () => Promise<HostCounters>;
  /** The sampling interval, read before each sample. */
  intervalMs: () => number;
  clock: Clock;
  log: Logger;
}

export interface UsageSample<T extends Reading> {
  total: T;
  /** null: measured only once so far. */
  rates: Rates | null;
}

/** What the API reads. */
export interface UsageSource {
  /** null before the first measurement. */
  node(): UsageSample<HostCounters & Reading> | null;
  vms(): UsageSample<DomainStats & Reading>[];
  /** `vmId` null: of the node. Wall clock, ms. */
  since(vmId: string | null, fromMs: number): UsagePoint[];
}

export class UsageMeter implements UsageSource {
  readonly #deps: UsageMeterDeps;
  #node: UsageSample<HostCounters & Reading> | null = null;
  #vms = new Map<string, UsageSample<DomainStats & Reading>>();
  #nodeSeries = new UsageSeries();
  /** By the VM's id. */
  readonly #series = new Map<string, UsageSeries>();
  #isFailing = false;

  constructor(deps: UsageMeterDeps) {
    this.#deps = deps;
  }

  async start(controllers: Controllers): Promise<void> {
    const { file, intervalMs } = this.#deps;
    for (const [key, series] of (await file?.load()) ?? []) {
      if (key === NODE_KEY) this.#nodeSeries = series;
      else this.#series.set(key, series);
    }
    controllers.start({ name: "usage-meter", duringReview: "runs", resyncMs: intervalMs, reconcile: () => this.measure() });
    const { minMs, perSeriesMs, maxMs } = SAVE_PERIOD;
    const resyncMs = (): number => Math.min(maxMs, Math.max(minMs, perSeriesMs * this.#series.size));
    controllers.start({
      name: "usage-recorder",
      duringReview: "runs",
      resyncMs,
      reconcile: () => (this.#node === null ? undefined : this.save()),
    });
  }

  async save(): Promise<void> {
    await this.#deps.file?.save(new Map([[NODE_KEY, this.#nodeSeries], ...this.#series]));
  }

  node(): UsageSample<HostCounters & Reading> | null {
    return this.#node;
  }

  vms(): UsageSample<DomainStats & Reading>[] {
    return [...this.#vms.values()];
  }

  since(vmId: string | null, fromMs: number): UsagePoint[] {
    const series = vmId === null ? this.#nodeSeries : this.#series.get(vmId);
    return series?.since(fromMs, this.#deps.clock.wallMs()) ?? [];
  }

  async measure(): Promise<void> {
    await Promise.all([this.#measureNode(), this.#measureVms()]);
  }

  async #measureNode(): Promise<void> {
    const { clock, readHost } = this.#deps;
    const total = { ...(await readHost()), atMs: clock.monotonicMs() };
    const rates = this.#node === null ? null : computeRates(this.#node.total, total);
    if (rates !== null) this.#nodeSeries.add(clock.wallMs(), rates);
    this.#node = { total, rates };
  }

  async #measureVms(): Promise<void> {
    const { driver, clock, log } = this.#deps;
    if (driver === null) return;
    let stats: DomainStats[];
    try {
      stats = await readStats(driver, clock);
      this.#isFailing = false;
    } catch (thrown) {
      // The previous samples are stale.
      this.#vms = new Map();
      if (!this.#isFailing) log.debug("failed to read VM usage from the hypervisor", { reason: asRoostError(thrown).message });
      this.#isFailing = true;
      return;
    }
    const atMs = clock.monotonicMs();
    const before = this.#vms;
    this.#vms = new Map();
    for (const one of stats) {
      const total = { ...one, atMs };
      const last = before.get(one.vmId);
      const rates = last === undefined || last.total.generation !== one.generation ? null : computeRates(last.total, total);
      if (rates !== null) this.#getSeries(one.vmId).add(clock.wallMs(), rates);
      this.#vms.set(one.vmId, { total, rates });
    }
    const timeoutMs = STALE_INTERVALS * this.#deps.intervalMs();
    for (const [vmId, last] of before) if (!this.#vms.has(vmId) && atMs - last.total.atMs < timeoutMs) this.#vms.set(vmId, last);
    this.#prune();
  }

  #getSeries(vmId: string): UsageSeries {
    let series = this.#series.get(vmId);
    if (series === undefined) this.#series.set(vmId, (series = new UsageSeries()));
    return series;
  }

  #prune(): void {
    const past = [...this.#series].filter(([vmId]) => !this.#vms.has(vmId)).toSorted(([, a], [, b]) => b.lastMs - a.lastMs);
    const oldestMs = this.#deps.clock.wallMs() - USAGE_RETENTION_MS;
    for (const [i, [vmId, { lastMs }]] of past.entries()) if (i >= MAX_INACTIVE_SERIES || lastMs < oldestMs) this.#series.delete(vmId);
  }
}

async function readStats(driver: Pick<Driver, "login">, clock: Clock): Promise<DomainStats[]> {
  const coming = driver.login();
  const session = await withTimeout(coming, STATS_TIMEOUT_MS, "connecting to the hypervisor", clock).catch((thrown: unknown) => {
    // Close a session that opens after the timeout.
    markHandled(coming.then((late) => late.logout()));
    throw thrown;
  });
  try {
    return await withTimeout(session.stats(), STATS_TIMEOUT_MS, "reading VM usage", clock);
  } finally {
    await session.logout();
  }
}
