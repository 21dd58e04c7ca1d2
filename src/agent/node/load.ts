/** How busy the node is. The values move in coarse steps, so that most reports are equal to the one before. */
import { cpus } from "node:os";
import { MIB } from "../../base/units.ts";
import { readHostMemory } from "../usage/memory.ts";

export interface Load {
  /** Includes the caches that give way to programs. */
  freeMemoryMib: number;
  /** Mean over all CPUs since the last sample, 0 to 100. */
  cpuUsedPercent: number;
}

const CPU_STEP = 10;
/** Memory is reported in this many steps. */
const MEMORY_STEPS = 16;

interface CpuTimes {
  busyMs: number;
  allMs: number;
}

/** Remembers the last values. A value changes only if the new one is at least a whole step away. */
export class LoadMeter {
  #last: CpuTimes = readCpuTimes();
  #lastReported: Load | null = null;

  /** @param root for tests: the directory that has `proc` */
  async sample(memoryMib: number, root = ""): Promise<Load | null> {
    const memory = await readHostMemory(root);
    if (memory === null) return null;
    const now = readCpuTimes();
    const allMs = now.allMs - this.#last.allMs;
    const percent = allMs <= 0 ? (this.#lastReported?.cpuUsedPercent ?? 0) : (100 * (now.busyMs - this.#last.busyMs)) / allMs;
    this.#last = now;
    // Nodes that share a machine have only a part of its memory.
    const freeMib = Math.min(memory.availableBytes / MIB, memoryMib);
    const memoryStep = Math.max(1, Math.floor(memoryMib / MEMORY_STEPS));
    this.#lastReported = {
      freeMemoryMib: quantize(freeMib, memoryStep, this.#lastReported?.freeMemoryMib),
      cpuUsedPercent: quantize(percent, CPU_STEP, this.#lastReported?.cpuUsedPercent),
    };
    return this.#lastReported;
  }
}

/** Returns the nearest step; the last one again if the value is less than a step away from it. */
export function quantize(value: number, step: number, last: number | undefined): number {
  if (last !== undefined && Math.abs(value - last) < step) return last;
  return Math.round(value / step) * step;
}

function readCpuTimes(): CpuTimes {
  let busyMs = 0;
  let allMs = 0;
  for (const { times } of cpus()) {
    const all = times.user + times.nice + times.sys + times.idle + times.irq;
    allMs += all;
    busyMs += all - times.idle;
  }
  return { busyMs, allMs };
}
