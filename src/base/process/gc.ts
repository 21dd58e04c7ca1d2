/** Garbage collection at a time when nobody waits. In an idle process V8 otherwise keeps for hours what a busy time needed. */
import { readFileSync } from "node:fs";
import { getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import type { Clock } from "../clock.ts";
import { collectWhenIdle } from "./idle-memory.ts";

type Gc = (options: { type: "major"; execution: "sync"; flavor: "last-resort" }) => void;

let gc: Gc | null = null;

/** Collects this thread's garbage and returns the memory to the system. Takes about 100 ms, and 1 s for each 200 MB of live data. */
export function collectGarbage(): void {
  if (gc === null) {
    setFlagsFromString("--expose-gc");
    gc = runInNewContext("gc") as Gc;
  }
  // With any other flavour V8 keeps the pages.
  gc({ type: "major", execution: "sync", flavor: "last-resort" });
}

/**
 * Sets V8 up for a process that runs for months (docs/design/008-write-latency.md). V8's defaults are made for web pages that are open for a while:
 * - By default V8 collects the whole heap when it has grown by only a tenth. It uses helper threads, for which a busy host has no core. Here heaps
 *   may grow to four times the live data. Collecting begins at a tenth of the way, because it must not be rare either: all headers and handles of
 *   the calls since the last collection are freed at once.
 * - By default V8 compiles a function after 400 calls, and optimizes it after 3,000. An agent calls hundreds of
 *   functions for each request, and gets few requests in a second. So here it does both sooner. Sooner still,
 *   the compilers would take half of all CPU from an agent's first requests.
 * - By default V8 drops compiled code if two collections found none of the objects that it was made for. The objects of a request live for a
 *   millisecond, so here the code is kept for longer.
 * - By default V8 collects some seconds after a busy time to save memory, which drops all of this at once. Here idle-memory.ts decides when to
 *   collect. `--no-memory-reducer` would hold only until the first `collectGarbage`.
 *
 * Applies to all threads. Call it after the process has started: V8 does not use cached code
 * that was compiled with other options, so starting would take twice as long.
 */
export function tuneV8ForDaemon(): void {
  for (const flag of [
    "--heap-growing-percent=300",
    "--incremental-marking-hard-trigger=10",
    "--invocation-count-for-maglev=50",
    "--invocation-count-for-turbofan=1000",
    "--retain-maps-for-n-gc=100",
    "--memory-reducer-gc-count=0",
  ])
    setFlagsFromString(flag);
}

/** Collecting a heap of this size takes as long as callers of the API can wait. */
const MAX_HEAP_BYTES = 256 * 2 ** 20;

/** Collects garbage whenever the process is idle and has grown enough. Returns a stop function. See idle-memory.ts for `collectOthers`. */
export function startIdleGc(clock: Clock, collectOthers: () => void): () => void {
  const effects = {
    clock,
    cpuMs() {
      const { user, system } = process.cpuUsage();
      return (user + system) / 1_000;
    },
    // /proc/uptime holds the seconds since the host started, and the seconds that its cores were idle.
    hostIdleMs: () => Number(readFileSync("/proc/uptime", "latin1").split(" ")[1]) * 1_000,
    memory: () => ({ residentBytes: process.memoryUsage.rss(), heapBytes: getHeapStatistics().used_heap_size }),
    collect: collectGarbage,
    collectOthers,
  };
  return collectWhenIdle(effects, MAX_HEAP_BYTES);
}
