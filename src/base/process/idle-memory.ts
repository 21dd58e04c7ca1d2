/**
 * Returns memory to the system after a busy time. A start alone leaves 30 MB unused, a load leaves hundreds. V8 returns them only when it allocates
 * again. An idle agent hardly allocates, so it would hold the memory for hours.
 */
import type { Clock } from "../clock.ts";

const SAMPLE_INTERVAL_MS = 1_000;
/** How many looks together decide whether the process is idle. */
const IDLE_SAMPLES = 4;
/** A process is idle below this CPU usage. A leader's ticks alone use 3%; one client that writes continuously uses 13%. */
const IDLE_CPU_RATIO = 0.1;
/** The host has a free core if its idle time adds up to this share of one core. Below 1, because this process uses some CPU too. */
const FREE_CORE_RATIO = 0.9;
/** So much memory must have gathered since the last collection. */
const MIN_GROWTH_BYTES = 12 * 2 ** 20;
/**
 * After a minute without work, `MIN_GROWTH_BYTES` are enough to collect. More memory is collected sooner: 180 MiB after 4 s. A collection also drops
 * compiled code, so the next requests are slower. So do not collect a little memory in each pause between two requests.
 */
const LONG_IDLE_MS = 60_000;
/**
 * For this long after its start the process is being set up, and nodes join it. During this time it collects without waiting, and a quarter of
 * `MIN_GROWTH_BYTES` is enough. Later it may be in use, and would have to compile its code again after each pause.
 */
const WARMUP_MS = 20_000;
/** Collecting may take this part of the time. */
const MAX_GC_RATIO = 0.02;

export interface IdleMemoryEffects {
  clock: Pick<Clock, "monotonicMs" | "after">;
  /** CPU time of all threads. Wall time would not do: on an overloaded host every process looks busy by it. */
  cpuMs: () => number;
  /** How long the host's cores were idle, added up, ms. */
  hostIdleMs: () => number;
  /** Memory that the process has from the system, and the used part of the heap, bytes. */
  memory: () => { residentBytes: number; heapBytes: number };
  /** Collects this thread's garbage. */
  collect: () => void;
  /**
   * Collects the garbage of the threads that others wait for. Called a second or more after each `collect`, when a core is free. Without a free
   * core V8's helper threads cannot run either, and collecting takes ten times as long.
   */
  collectOthers: () => void;
}

interface Sample {
  atMs: number;
  cpuMs: number;
  hostIdleMs: number;
}

/** Starts looking; returns a function that stops it. A heap of more than `heapMaxBytes` would take too long to collect, so it is left to V8. */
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
   * CPU time of the first of two collections, ms. A second one follows in the next calm second. V8 frees the memory behind buffers and streams, a
   * third of what a load leaves, only after their objects were found dead and the event loop has turned once.
   */
  let firstCostMs: number | null = null;
  let othersWait = false;

  /** Returns how long it took, ms of CPU. */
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
