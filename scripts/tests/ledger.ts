/** The latest result of each check, test file and benchmark. It is committed, so that anyone can see what has passed, and on which tree. */
import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { isReviewedSkip } from "./reviewed-skips.ts";

/** One `Result` on each line, sorted by name. */
export const LEDGER_PATH = "test/ledger.jsonl";

export interface Result {
  name: string;
  /** From `Tree.getKey`. */
  key: string;
  /** `flaky` is a pass that needed a retry: the file had failed before with the same key. */
  outcome: "passed" | "flaky" | "failed";
  seconds: number;
  /** With any key, and without a skip that has not been reviewed. Only such a run says how long the file takes. `day` is like `2026-03-01`. */
  lastPass?: { day: string; seconds: number };
  /** `name (reason)` of each test that did not run. */
  skips?: string[];
}

/** By name. */
export type Ledger = ReadonlyMap<string, Result>;

/** One run of one file. */
export interface Attempt {
  name: string;
  key: string;
  hasPassed: boolean;
  /** It has just failed in its batch. */
  isRetry: boolean;
  seconds: number;
  day: string;
  skips: readonly string[];
}

export function readLedger(root: string): Ledger {
  const path = join(root, LEDGER_PATH);
  const lines = existsSync(path) ? readFileSync(path, "utf8").split("\n") : [];
  const ledger = new Map<string, Result>();
  for (const [index, line] of lines.entries()) {
    if (line === "") continue;
    try {
      const result = JSON.parse(line) as Result;
      ledger.set(result.name, result);
    } catch (cause) {
      throw new Error(`${LEDGER_PATH}:${index + 1} is not valid JSON; after a merge conflict, keep either side`, { cause });
    }
  }
  return ledger;
}

/** Adds the attempts to the file, and drops the results of whatever is not among `names` any more. */
export function updateLedger(root: string, attempts: readonly Attempt[], names: readonly string[]): void {
  const ledger = new Map(readLedger(root));
  for (const attempt of attempts) ledger.set(attempt.name, toResult(attempt, ledger.get(attempt.name)));
  const results = names.toSorted().flatMap((name) => ledger.get(name) ?? []);
  const path = join(root, LEDGER_PATH);
  // A run may be killed at any moment.
  const partial = `${path}.${process.pid}`;
  writeFileSync(partial, results.map((result) => `${JSON.stringify(result)}\n`).join(""));
  renameSync(partial, path);
}

function toResult({ name, key, hasPassed, isRetry, seconds, day, skips }: Attempt, previous: Result | undefined): Result {
  const hasFailedBefore = isRetry || (previous?.key === key && previous.outcome !== "passed");
  const outcome = !hasPassed ? "failed" : hasFailedBefore ? "flaky" : "passed";
  const isComplete = hasPassed && skips.every((skip) => isReviewedSkip(name, skip));
  const lastPass = isComplete ? { day, seconds: Math.ceil(seconds) } : previous?.lastPass;
  return {
    name,
    key,
    outcome,
    seconds: Math.ceil(seconds),
    ...(lastPass !== undefined && { lastPass }),
    ...(skips.length > 0 && { skips: [...skips] }),
  };
}
