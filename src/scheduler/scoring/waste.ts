/**
 * Estimates the value of free capacity to future VMs: the fraction that will be wasted once nothing more fits on the node.
 *
 * Of the next `looks` VMs, a node takes the one that leaves the least waste, and so on until nothing fits: W(r) = E[min over
 * `looks` VMs of W(r − size)], and W(r) = size of r if a VM does not fit. Sizes are drawn from the cluster's own VMs. W is
 * computed on a grid from small r to large, as in the dynamic programs for stochastic knapsacks (Dean, Goemans and Vondrák 2008).
 * Placing by the difference that a VM makes is Bertsekas' one-step look-ahead.
 */

/** VMs of one size. */
export interface SizeCount {
  readonly memory: number;
  readonly cpus: number;
  readonly count: number;
}

export function sizeKey(memory: number, cpus: number): string {
  return `${memory} ${cpus}`;
}

const CELLS = 32;
/** With memory alone the grid has one dimension, so it can be finer. */
const CELLS_1D = 256;
const SAMPLE_SIZE = 64;
/** Capacity is capped at this many average VMs. */
const MEAN_VMS = 24;

export interface WasteTable {
  /** The wasted fraction of the table's full capacity when `memory` MiB and `cpus` vCPUs are free; interpolated. */
  at(memory: number, cpus: number): number;
}

/**
 * Computes the table. `sizes` may be in any order.
 * @param limit largest room of a node, MiB and vCPUs; with Infinity vCPUs only memory counts
 * @param looks at least 1
 */
export function buildWasteTable(sizes: readonly SizeCount[], limit: { memory: number; cpus: number }, looks: number): WasteTable {
  const sample = sampleSizes(sizes);
  const mean = (which: "memory" | "cpus"): number => sample.reduce((sum, size) => sum + size[which], 0) / sample.length;
  const flat = limit.cpus === Number.POSITIVE_INFINITY;
  const rows = flat ? CELLS_1D : CELLS;
  const columns = flat ? 0 : CELLS;
  const memoryUnit = Math.max(1, Math.min(limit.memory, MEAN_VMS * mean("memory"))) / rows;
  const cpuUnit = flat ? 1 : Math.max(1, Math.min(limit.cpus, MEAN_VMS * mean("cpus"))) / columns;
  const width = columns + 1;
  const table = new Float64Array((rows + 1) * width);

  const at = (down: number, across: number): number => {
    const a = Math.min(rows, Math.floor(down));
    const a1 = Math.min(rows, a + 1);
    const f = Math.min(rows, down) - a;
    if (flat) return table[a]! * (1 - f) + table[a1]! * f;
    const b = Math.min(columns, Math.floor(across));
    const b1 = Math.min(columns, b + 1);
    const g = Math.min(columns, across) - b;
    return (
      (table[a * width + b]! * (1 - g) + table[a * width + b1]! * g) * (1 - f) +
      (table[a1 * width + b]! * (1 - g) + table[a1 * width + b1]! * g) * f
    );
  };

  // P(the best of `looks` draws is the j-th of n or worse) = ((n − j) / n) ^ looks.
  const n = sample.length;
  const chance = Float64Array.from({ length: n }, (_, j) => ((n - j) / n) ** looks - ((n - j - 1) / n) ** looks);
  const downs = Float64Array.from(sample, (size) => size.memory / memoryUnit);
  const acrosses = Float64Array.from(sample, (size) => (flat ? 0 : size.cpus / cpuUnit));
  const after = new Float64Array(n);
  for (let a = 0; a <= rows; a++) {
    for (let b = 0; b < width; b++) {
      const own = flat ? a / rows : (a / rows + b / columns) / 2;
      for (let j = 0; j < n; j++) {
        const down = a - downs[j]!;
        const across = b - acrosses[j]!;
        // A cell stands for the room around it, so a VM that misses by less than half a cell may fit.
        after[j] = down < -0.5 || across < -0.5 ? own : at(Math.max(0, down), Math.max(0, across));
      }
      after.sort();
      let expected = 0;
      for (let j = 0; j < n; j++) expected += after[j]! * chance[j]!;
      table[a * width + b] = Math.min(own, expected);
    }
  }
  return { at: (memory, cpus) => at(memory / memoryUnit, flat ? 0 : cpus / cpuUnit) };
}

/** At most `SAMPLE_SIZE` sizes, taken at even steps from the sorted list. So the same VMs give the same sample, in whatever order they came. */
function sampleSizes(sizes: readonly SizeCount[]): { memory: number; cpus: number }[] {
  const sorted = sizes.toSorted((a, b) => a.memory - b.memory || a.cpus - b.cpus);
  const total = sorted.reduce((sum, size) => sum + size.count, 0);
  const n = Math.min(SAMPLE_SIZE, total);
  const sample: { memory: number; cpus: number }[] = [];
  let seen = 0;
  for (const { memory, cpus, count } of sorted) {
    seen += count;
    while (sample.length < n && ((sample.length + 0.5) * total) / n < seen) sample.push({ memory, cpus });
  }
  return sample;
}
