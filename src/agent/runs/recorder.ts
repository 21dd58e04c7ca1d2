/** Records which VMs run here by observing driver calls. It is transparent to callers, and no decision depends on it. */
import type { Logger } from "../../base/log.ts";
import type { DomainEvent, DomainRef, DomainStatus, Driver, Session } from "../../hypervisor/driver.ts";
import type { NodeRuns } from "../../model/ha/run.ts";
import type { BootClock } from "../keeper/boot-clock.ts";
import { readRecords, RunLog } from "./log.ts";
import { type RunRecord, buildRuns, type Stamp } from "./records.ts";

export interface RunRecorderOptions {
  clusterId: string;
  /** The records of the agent and of the keeper. */
  path: string;
  keeperPath: string;
  clock: BootClock;
  wallMs: () => number;
  log: Logger;
}

interface OpenRun extends DomainRef {
  begin: RunRecord;
  /** When it was last seen running, bootMs; null: not yet. */
  seenMs: number | null;
  /** Since when it is paused, bootMs; null while it runs. */
  pausedMs: number | null;
}

export class RunRecorder {
  readonly #options: RunRecorderOptions;
  readonly #log: RunLog;
  /** By `VM generation`. */
  readonly #open = new Map<string, OpenRun>();
  /** When runs ended, in bootMs. Retained while an older domain list may still arrive. */
  readonly #endedAt = new Map<string, number>();
  /** VMs that were sent to another node. They are paused here, whatever a list says, until they are resumed. */
  readonly #migratedOut = new Set<string>();
  /** VMs that have arrived completely by live migration, and have not run here yet. */
  readonly #migratedIn = new Set<string>();

  private constructor(options: RunRecorderOptions) {
    this.#options = options;
    this.#log = new RunLog({ path: options.path, log: options.log, carryOver: () => [...this.#open.values()].map(({ begin }) => begin) });
  }

  /** Loads the runs that were open when the previous agent exited, within the same boot. */
  static async open(options: RunRecorderOptions): Promise<RunRecorder> {
    const recorder = new RunRecorder(options);
    const now = recorder.now();
    for (const record of await recorder.#log.read()) {
      if (record.bootId !== now.bootId) continue;
      if (record.op === "arrived") recorder.#migratedIn.add(runKey(record));
      else if (record.op === "begin" || record.op === "runs") recorder.#trackRun(record, record).pausedMs = null;
      else if (record.op === "paused") recorder.#markPaused(record, record.bootMs);
      else if (record.op === "end") recorder.#open.delete(runKey(record));
    }
    recorder.#log.record({ op: "agent", ...now });
    return recorder;
  }

  now(): Stamp {
    const { clock, wallMs } = this.#options;
    return { bootId: clock.bootId, bootMs: clock.nowMs(), wallMs: wallMs() };
  }

  /** All runs recorded on this node. */
  async runs(): Promise<NodeRuns> {
    const sightings = new Map([...this.#open].flatMap(([key, { seenMs }]) => (seenMs === null ? [] : [[key, seenMs]])));
    return buildRuns([await this.#log.read(), await readRecords(this.#options.keeperPath)], this.now(), sightings);
  }

  close(): Promise<void> {
    return this.#log.close();
  }

  /** Returns the same driver, with its domains recorded. */
  wrap(driver: Driver): Driver {
    driver.watch((event) => this.#onEvent(event));
    return overlay(driver, { login: async (how) => this.#wrapSession(await driver.login(how)) });
  }

  #wrapSession(session: Session): Session {
    return overlay(session, {
      start: async (ref, options) => {
        if (!options.paused) await this.#onStart(ref);
        await session.start(ref, options);
        if (!options.paused) this.#markSeen(ref);
      },
      resume: async (ref) => {
        await this.#onStart(ref);
        await session.resume(ref);
        this.#markSeen(ref);
      },
      destroy: async (ref) => {
        await session.destroy(ref);
        this.#onEnd(ref, "stopped by the agent");
      },
      migrateOut: async (ref, options) => {
        const emigration = await session.migrateOut(ref, options);
        return overlay(emigration, {
          push: async (ticket, openChannel, options) => {
            const receipt = await emigration.push(ticket, openChannel, options);
            await this.#onMigratedOut(ref, options.generation);
            return receipt;
          },
        });
      },
      migrateIn: async (spec, offer, options) => {
        const immigration = await session.migrateIn(spec, offer, options);
        return overlay(immigration, {
          complete: async (receipt) => {
            await immigration.complete(receipt);
            this.#migratedIn.add(runKey(spec));
            await this.#log.sync({ op: "arrived", vmId: spec.vmId, generation: spec.generation, ...this.now() });
          },
        });
      },
      list: async () => {
        const requestedMs = this.#options.clock.nowMs();
        const domains = await session.list();
        this.#onList(domains, requestedMs);
        return domains;
      },
    });
  }

  async #onStart(ref: DomainRef): Promise<void> {
    this.#migratedOut.delete(runKey(ref));
    const known = this.#open.get(runKey(ref));
    if (known !== undefined && known.pausedMs === null) return;
    // Also when the VM merely resumes, or it would still count as paused.
    const arrived = this.#migratedIn.delete(runKey(ref)) ? ({ arrived: true } as const) : {};
    const record: RunRecord = { op: "begin", vmId: ref.vmId, generation: ref.generation, ...arrived, ...this.now() };
    this.#trackRun(ref, record).pausedMs = null;
    await this.#log.sync(record);
  }

  #onEvent(event: DomainEvent): void {
    if (event.kind === "resumed") {
      this.#migratedOut.delete(runKey(event));
      // This agent did not start it: it migrated here, or someone resumed it manually.
      if (!this.#open.has(runKey(event))) this.#trackRun(event, this.#write("begin", event));
      this.#markSeen(event);
    } else if (event.kind === "gone") this.#onEnd(event, event.detail === "" ? END_REASONS[event.cause] : event.detail);
    else if (event.kind === "paused" && this.#open.has(runKey(event))) this.#markPaused(event, this.#write("paused", event).bootMs);
  }

  #onList(domains: readonly DomainStatus[], requestedMs: number): void {
    const there = new Set<string>();
    for (const domain of domains) {
      if (domain.clusterId !== this.#options.clusterId || domain.state === "defined" || domain.state === "gone") continue;
      there.add(runKey(domain));
      // A list reflects some moment after it was requested. If the VM has stopped since then, that information is newer.
      const runs = domain.state !== "paused" && domain.state !== "unseen";
      if (runs && !this.#migratedOut.has(runKey(domain)) && (this.#endedAt.get(runKey(domain)) ?? -1) < requestedMs)
        this.#markSeen(domain, requestedMs);
    }
    for (const key of this.#migratedOut) if (!there.has(key)) this.#migratedOut.delete(key);
    for (const [key, atMs] of this.#endedAt) if (requestedMs - atMs > LIST_TIMEOUT_MS) this.#endedAt.delete(key);
    // A VM that started during the listing may be missing from it.
    for (const [key, run] of this.#open)
      if (!there.has(key) && Math.max(run.begin.bootMs, run.seenMs ?? 0) < requestedMs) this.#onEnd(run, "disappeared");
  }

  /** @param atMs a time when it certainly ran, bootMs */
  #markSeen(ref: DomainRef, atMs = this.#options.clock.nowMs()): void {
    const known = this.#open.get(runKey(ref));
    const seenMs = Math.max(atMs, known?.begin.bootMs ?? 0);
    const goesOn = known !== undefined && known.pausedMs !== null && known.pausedMs < seenMs;
    const record = known === undefined || known.seenMs === null || goesOn ? this.#write("runs", ref, seenMs) : known.begin;
    const run = this.#trackRun(ref, record);
    if (goesOn) run.pausedMs = null;
    run.seenMs = Math.max(run.seenMs ?? 0, seenMs);
  }

  #onEnd(ref: DomainRef, how: string): void {
    this.#migratedIn.delete(runKey(ref));
    const record = this.#close(ref, how);
    if (record !== null) this.#log.record(record);
  }

  /** Durably records that the VM is paused for handover, before anyone is notified. A rollback starts a new run. */
  async #onMigratedOut(ref: DomainRef, movedTo: number): Promise<void> {
    this.#migratedOut.add(runKey(ref));
    const record = this.#close(ref, "live migrated", movedTo);
    if (record !== null) await this.#log.sync(record);
  }

  /** Null if it is not known that the VM ran. */
  #close(ref: DomainRef, how: string, movedTo?: number): RunRecord | null {
    const { vmId, generation } = ref;
    const known = this.#open.get(runKey(ref));
    if (known === undefined) return null;
    this.#open.delete(runKey(ref));
    const now = this.now();
    this.#endedAt.set(runKey(ref), now.bootMs);
    const seen = known.seenMs === null ? {} : { seenMs: known.seenMs };
    return { op: "end", vmId, generation, how, ...seen, ...(movedTo === undefined ? {} : { movedTo }), ...now };
  }

  /** @param atMs the time of the observation, bootMs; by default now */
  #write(op: "begin" | "runs" | "paused", ref: DomainRef, atMs?: number): RunRecord {
    const now = this.now();
    const at = { ...now, bootMs: atMs ?? now.bootMs, wallMs: now.wallMs - (now.bootMs - (atMs ?? now.bootMs)) };
    const record: RunRecord = { op, vmId: ref.vmId, generation: ref.generation, ...at };
    this.#log.record(record);
    return record;
  }

  #trackRun(ref: DomainRef, begin: RunRecord): OpenRun {
    let run = this.#open.get(runKey(ref));
    if (run === undefined) {
      run = { vmId: ref.vmId, generation: ref.generation, begin, seenMs: null, pausedMs: null };
      this.#open.set(runKey(ref), run);
    }
    return run;
  }

  #markPaused(ref: DomainRef, atMs: number): void {
    const run = this.#open.get(runKey(ref));
    if (run !== undefined) run.pausedMs ??= atMs;
  }
}

/** Longer than a list may take before the agent stops waiting for it. */
const LIST_TIMEOUT_MS = 60_000;

const END_REASONS = {
  shutdown: "shut down by the guest",
  host: "stopped by the host",
  destroyed: "forced off",
  crashed: "hypervisor process crashed or was killed",
  unknown: "ended",
} as const;

function runKey({ vmId, generation }: DomainRef): string {
  return `${vmId} ${generation}`;
}

/** Returns `base` with some of its methods replaced. Other methods are passed through, also later ones. */
function overlay<T extends object>(base: T, over: Partial<T>): T {
  return new Proxy(base, {
    get(target, key) {
      const replaced: unknown = Reflect.get(over, key);
      if (replaced !== undefined) return replaced;
      const value: unknown = Reflect.get(target, key);
      return typeof value === "function" ? (value as (...args: unknown[]) => unknown).bind(target) : value;
    },
  });
}
