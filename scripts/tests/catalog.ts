/** Everything that `scripts/verify` can run: checks, test files and benchmarks. A new file is picked up by its name alone. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { isSlow, type Lane, parseLane } from "./schedule.ts";

/** In the order in which `--all` runs them: the cheapest evidence first. */
export const TIERS = ["fast", "real", "long", "bench", "emulated"] as const;
export type Tier = (typeof TIERS)[number];

export interface Entry {
  /** The path of a file relative to the repository, or the name of a check. */
  name: string;
  /** A test prints TAP. A check or a benchmark passes if it exits with 0. */
  kind: "check" | "test" | "benchmark";
  tier: Tier;
  lane: Lane;
  command: string[];
  /** Left out by `--fast`. */
  isSlow: boolean;
}

/** A file that takes longer must be split, so that a run can be stopped and resumed without losing much. */
export const MAX_SECONDS: Readonly<Record<Tier, number>> = { fast: 300, real: 300, long: 300, bench: 300, emulated: 1200 };

const SOURCES = ["src", "scripts", "test"];

const CHECKS: readonly Pick<Entry, "name" | "command" | "isSlow">[] = [
  { name: "types and lint", command: ["oxlint", "--type-aware", "--type-check", ...SOURCES], isSlow: false },
  { name: "generated code", command: ["node", "scripts/gen.ts", "--check"], isSlow: false },
  { name: "format", command: ["oxfmt", "--check", ...SOURCES], isSlow: false },
  { name: "unused code", command: ["knip"], isSlow: true },
];

export function listEntries(root: string): Entry[] {
  const checks = CHECKS.map((check): Entry => ({ ...check, kind: "check", tier: "fast", lane: "background" }));
  const files = globSync(["test/**/*.test.ts", "test/bench/*.bench.ts"], { cwd: root }).toSorted();
  return [...checks, ...files.map((file) => toEntry(file, readFileSync(join(root, file), "utf8")))];
}

export function toEntry(file: string, source: string): Entry {
  const tier = getTier(file, source);
  const lane = parseLane(source, tier === "fast" || tier === "real" ? "shared" : "exclusive");
  const entry = { name: file, tier, lane, isSlow: isSlow(source) };
  if (!file.endsWith(".bench.ts")) return { ...entry, kind: "test", command: ["node", file] };
  // A line such as `// @smoke --rounds 1` has the arguments that make the benchmark as small as it can be.
  const args = /^\/\/ @smoke (.+)$/m.exec(source)?.[1]?.split(" ") ?? [];
  return { ...entry, kind: "benchmark", command: ["node", file, ...args] };
}

function getTier(file: string, source: string): Tier {
  if (file.endsWith(".bench.ts")) return /^\/\/ @emulated$/m.test(source) ? "emulated" : "bench";
  if (file.endsWith(".long.test.ts")) return "long";
  if (file.endsWith(".emulated.test.ts")) return "emulated";
  return /^test\/(e2e|lab)\//.test(file) || file.endsWith(".real.test.ts") ? "real" : "fast";
}
