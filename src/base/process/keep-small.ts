/** Keeps the memory of a process small for as long as it runs. */
import { readFileSync } from "node:fs";
import { getHeapStatistics } from "node:v8";
import type { Clock } from "../clock.ts";
import { collectGarbage } from "./collect.ts";
import { collectWhenIdle } from "./idle-memory.ts";

/** Collecting a heap of this size takes as long as callers of the API can wait. */
const MAX_HEAP_BYTES = 256 * 2 ** 20;

/**
 * From now on, collects whenever the process is idle and enough memory has gathered. Returns
 * a function that stops it. `collectOthers` is explained in idle-memory.ts.
 */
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
