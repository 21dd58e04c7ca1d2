/**
 * Returns memory to the system after a burst. Startup alone leaves 30 MB unused, and heavy load hundreds. V8 only releases memory when it
 * allocates again, and an idle agent barely allocates.
 */
import type { Clock } from "../clock.ts";

const SAMPLE_INTERVAL_MS = 1_000;
/** Number of samples that decide whether the process is idle. */
const IDLE_SAMPLES = 4;
/** A process is idle below this CPU usage. A leader's ticks alone use 3%; one client that writes continuously uses 13%. */
const IDLE_CPU_RATIO = 0.1;
/** The host has a free core if its idle time adds up to this share of one core. Below 1, because this process uses some CPU too. */
const FREE_CORE_RATIO = 0.9;
/** Minimum memory growth since the last collection. */
const MIN_GROWTH_BYTES = 12 * 2 ** 20;
/**
 * After a minute of idleness, `MIN_GROWTH_BYTES` triggers a collection. More growth triggers it sooner: 180 MiB after 4 s. Collecting also discards
 * compiled code and slows down the next requests, so it is not worth doing for a little memory in every pause.
 */
const LONG_IDLE_MS = 60_000;
/**
 * During startup, collect without waiting and at a quarter of `MIN_GROWTH_BYTES`. Later the process may be serving requests, and would have to
 * recompile its code after each pause.
 */
const WARMUP_MS = 20_000;
/** Maximum fraction of time spent collecting. */
const MAX_GC_RATIO = 0.02;

export interface IdleMemoryEffects {
  clock: Pick<Clock, "monotonicMs" | "after">;
  /** CPU time of all threads. Wall time would make every process on an overloaded host look busy. */
  cpuMs: () => number;
  /** Total idle time of the host's cores. */
  hostIdleMs: () => number;
  /** Resident set size and used heap. */
  memory: () => { residentBytes: number; heapBytes: number };
  /** Collects this thread's garbage. */
  collect: () => void;
  /**
   * Collects garbage in the latency-sensitive threads. Called at least a second after each `collect`, when a core is free. Without one, V8's
   * helper threads cannot run and collecting takes ten times as long.
   */
  collectOthers: () => void;
}

interface Sample {
  atMs: number;
  cpuMs: number;
  hostIdleMs: number;
}

/** Starts sampling and returns a stop function. A heap above `heapMaxBytes` would take too long to collect, so it is left to V8. */
export function collectWhenIdle(effects: IdleMemoryEffects, heapMaxBytes: number): () => void {
  const { clock, memory } = effects;
  const sample = (): Sample => ({ atMs: clock.monotonicMs(), cpuMs: effects.cpuMs(), hostIdleMs: effects.hostIdleMs() });
  /** The last samples since a collection, oldest first. */
  let samples = [sample()];
  const newUntilMs = samples[0]!.atMs + WARMUP_MS;
  let idleSinceMs: number | null = null;
  let leftBytes = -Infinity;
  let notBeforeMs = 0;
  /**
   * CPU time of the first of two collections; the second follows in the next idle second. V8 frees the memory behind buffers and streams, a third
   * of what load leaves behind, only after their objects were collected and the event loop has turned once.
   */
  let firstCostMs: number | null = null;
  let othersWait = false;

  /** Returns the CPU time that it took, in ms. */
  const collect = (now: Sample): number => {
    effects.collect();
    othersWait = true;
    samples = [sample()];
    return samples[0]!.cpuMs - now.cpuMs;
  };
  const look = (): void => {
    cancel = clock.after(SAMPLE_INTERVAL_MS, look);
    const now = sample();
    const last = samples.at(-1)!;
    if (othersWait && !isBusy(last, now) && now.hostIdleMs - last.hostIdleMs >= (now.atMs - last.atMs) * FREE_CORE_RATIO) {
      othersWait = false;
      effects.collectOthers();
    }
    if (firstCostMs !== null) {
      samples = [now];
      if (isBusy(last, now)) return;
      notBeforeMs = now.atMs + (firstCostMs + collect(now)) / MAX_GC_RATIO;
      leftBytes = memory().residentBytes;
      firstCostMs = null;
      return;
    }
    samples.push(now);
    if (samples.length <= IDLE_SAMPLES) return;
    const since = samples.shift()!;
    idleSinceMs = isBusy(since, now) ? null : (idleSinceMs ?? since.atMs);
    if (idleSinceMs === null || now.atMs < notBeforeMs) return;
    const { residentBytes, heapBytes } = memory();
    const gatheredBytes = residentBytes - leftBytes;
    const isWorth =
      now.atMs < newUntilMs
        ? gatheredBytes >= MIN_GROWTH_BYTES / 4
        : gatheredBytes >= MIN_GROWTH_BYTES && gatheredBytes * (now.atMs - idleSinceMs) >= MIN_GROWTH_BYTES * LONG_IDLE_MS;
    if (isWorth && heapBytes <= heapMaxBytes) firstCostMs = collect(now);
  };
  let cancel = clock.after(SAMPLE_INTERVAL_MS, look);
  return () => cancel();
}

function isBusy(since: Sample, now: Sample): boolean {
  return now.cpuMs - since.cpuMs >= (now.atMs - since.atMs) * IDLE_CPU_RATIO;
}
