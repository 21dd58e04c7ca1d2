/** What a kind of drill comes to: times, and whether anything ran twice or moved without a reason, by the guests' own records (run-overlap.ts). */
import type { DrillCluster, VmLocation } from "./cluster.ts";

export interface DrillResult {
  trials: number;
  /** The machine's load average after each trial. */
  loads: number[];
  /** From the fault to each VM observed running elsewhere. */
  timesMs: number[];
  /** For each failover on the cluster storage, the longest time that a guest on another node could not write. */
  stallsMs: number[];
  /** In words. */
  overlaps: string[];
  /** VMs that were moved or started again without a reason, in words. */
  falseFailovers: string[];
  /** Why the absence of overlaps proves less than it should. */
  unclear: string[];
}

export class Judge {
  readonly result: DrillResult = { trials: 0, loads: [], timesMs: [], stallsMs: [], overlaps: [], falseFailovers: [], unclear: [] };
  readonly #cluster: DrillCluster;
  /** What was said before the first trial: that of another kind on the same cluster. */
  readonly #old = new Set<string>();

  private constructor(cluster: DrillCluster) {
    this.#cluster = cluster;
  }

  static async create(cluster: DrillCluster): Promise<Judge> {
    const judge = new Judge(cluster);
    for (const look of [() => judge.check(), () => judge.end()]) {
      await look();
      for (const text of [...judge.result.overlaps, ...judge.result.unclear]) judge.#old.add(text);
    }
    await judge.check();
    return judge;
  }

  /** What the guests and the process table say now; of the whole time, so it replaces what was said before. */
  async check(): Promise<void> {
    const overlaps = [...this.#cluster.sampler.violations];
    const unclear: string[] = [];
    for (const [name, verdict] of await this.#cluster.judge()) {
      overlaps.push(...verdict.overlaps.map((text) => `${name}: ${text}`));
      unclear.push(...verdict.unclear.map((text) => `${name}: ${text}`));
    }
    this.result.overlaps = this.#fresh(overlaps);
    this.result.unclear = this.#fresh(unclear);
  }

  /** The product's own audit, which shares nothing with the judge, must come to the same, and know of every run that left a mark. */
  async end(): Promise<void> {
    await this.check();
    const audit = await this.#cluster.audit();
    const unclear = audit.unknown.map((text) => `roost audit runs does not know: ${text}`);
    for (const [name, { runs }] of await this.#cluster.judge())
      if ((audit.runs.get(name) ?? 0) < runs)
        unclear.push(`${name}: its guests began ${runs} times, the nodes have ${audit.runs.get(name)} on record`);
    this.result.overlaps.push(...this.#fresh(audit.overlaps));
    this.result.unclear.push(...this.#fresh([...audit.unsure, ...unclear]));
  }

  /** @param excused VMs that had a reason. */
  recordMoves(before: ReadonlyMap<string, VmLocation>, after: ReadonlyMap<string, VmLocation>, excused: ReadonlySet<string>): void {
    for (const [name, was] of before) {
      const now = after.get(name);
      if (excused.has(name) || now === undefined || (now.pid === was.pid && now.generation === was.generation)) continue;
      this.result.falseFailovers.push(
        `${name} ran on ${was.node} (generation ${was.generation}), now on ${now.node} (generation ${now.generation})`,
      );
    }
  }

  #fresh(texts: readonly string[]): string[] {
    return texts.filter((text) => !this.#old.has(text));
  }
}

/** Nearest rank; null of nothing. */
export function percentile(values: readonly number[], share: number): number | null {
  const sorted = values.toSorted((a, b) => a - b);
  return sorted[Math.max(0, Math.ceil(share * sorted.length) - 1)] ?? null;
}
