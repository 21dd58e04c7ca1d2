/** Chooses the part of the long tier and of the benchmarks that a default run executes, so that neither breaks unnoticed. */
import { createHash } from "node:crypto";
import { BENCHMARKS, LONG_TESTS } from "./rotation-list.ts";

export const BUDGET_SECONDS = 150;
/** The rest of the budget always goes to benchmarks. */
const LONG_BUDGET_SECONDS = 120;

export interface RotationEntry {
  file: string;
  args: readonly string[];
  seconds: number;
}

/** The same key always gives the same choice. The key `all` chooses everything. */
export function chooseRotation(key: string): RotationEntry[] {
  const tests = Object.entries(LONG_TESTS).map(([name, seconds]) => ({ file: `test/${name}.long.test.ts`, args: [], seconds }));
  const benchmarks = Object.entries(BENCHMARKS).map(([name, entry]) => ({ file: `test/bench/${name}.bench.ts`, ...entry }));
  if (key === "all") return [...tests, ...benchmarks];
  const rank = ({ file }: RotationEntry): string => createHash("sha256").update(`${key} ${file}`).digest("hex");
  const sortByRank = (entries: RotationEntry[]): RotationEntry[] => entries.toSorted((a, b) => (rank(a) < rank(b) ? -1 : 1));
  const chosen: RotationEntry[] = [];
  let usedSeconds = 0;
  const fill = (entries: RotationEntry[], limitSeconds: number): void => {
    for (const entry of sortByRank(entries)) {
      if (usedSeconds + entry.seconds > limitSeconds) continue;
      usedSeconds += entry.seconds;
      chosen.push(entry);
    }
  };
  // A benchmark that needs more than the rest would never get its turn, so it goes first when it ranks first.
  const [first, ...others] = sortByRank(benchmarks);
  const isLong = first!.seconds > BUDGET_SECONDS - LONG_BUDGET_SECONDS;
  if (isLong) fill([first!], BUDGET_SECONDS);
  fill(tests, isLong ? BUDGET_SECONDS : LONG_BUDGET_SECONDS);
  fill(isLong ? others : benchmarks, BUDGET_SECONDS);
  return chosen;
}
