/**
 * Runs the random tests (`test/**\/*.soak.ts`) on fresh seeds until the time is up. They have no end, so they belong to no tier, and the ledger does
 * not record them. Each file reads its first seed from ROOST_SEED, and takes a few minutes at most.
 */
import { randomInt } from "node:crypto";
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { runCommand } from "./tests/command.ts";
import { exitWithUsage, parseMinutes } from "./tests/options.ts";
import { Report } from "./tests/report.ts";
import { getTestEnvironment, Runner } from "./tests/runner.ts";
import { atIdlePriority, parseLane } from "./tests/schedule.ts";
import { judgeTest } from "./tests/tally.ts";

const HELP = `Usage: scripts/soak [--minutes N] [--only PATTERN] [--background]

Runs each random test in turn, on fresh seeds. The name of a failure is the command that repeats it.

  --minutes N     Stop after N minutes, even in the middle of a file (default 30)
  --only PATTERN  Select the files whose path contains PATTERN
  --background    Select the files that only compute, and run them at idle priority. They do not need root`;

const ROOT = join(import.meta.dirname, "..");
/** No file uses more seeds in one run. */
const SEEDS_PER_ROUND = 1_000;
/** A file that is still running after this long has hung. */
const FILE_TIMEOUT_MS = 30 * 60_000;

const options = parseOptions();
const report = new Report(ROOT);
const files = globSync("test/**/*.soak.ts", { cwd: ROOT })
  .filter((file) => file.includes(options.only) && (!options.background || onlyComputes(file)))
  .toSorted();
if (files.length === 0) exitWithUsage(HELP, new Error("no random test matches"));
if (files.every(onlyComputes) || (await new Runner(ROOT, report, null).prepare())) await soak();
process.exitCode = report.finish();

function parseOptions(): { minutes: number; only: string; background: boolean } {
  try {
    const { values } = parseArgs({
      options: {
        minutes: { type: "string", default: "30" },
        only: { type: "string", default: "" },
        background: { type: "boolean", default: false },
        help: { type: "boolean", default: false },
      },
    });
    if (values.help) exitWithUsage(HELP);
    return { ...values, minutes: parseMinutes(values.minutes) };
  } catch (error) {
    return exitWithUsage(HELP, error);
  }
}

function onlyComputes(file: string): boolean {
  return parseLane(readFileSync(join(ROOT, file), "utf8"), "exclusive") === "background";
}

async function soak(): Promise<void> {
  const endMs = performance.now() + options.minutes * 60_000;
  const firstSeed = randomInt(1e6, 1e9);
  // Start anywhere in the list, so that short runs do not all test the same files.
  for (let round = 0; performance.now() < endMs; round++) {
    const file = files[(firstSeed + round) % files.length]!;
    const seed = firstSeed + round * SEEDS_PER_ROUND;
    const name = `ROOST_SEED=${seed} node ${file}`;
    const command = options.background ? atIdlePriority(["node", file]) : ["node", file];
    const env = { ...getTestEnvironment(ROOT, FILE_TIMEOUT_MS), ROOST_SEED: String(seed) };
    const timeoutMs = Math.min(FILE_TIMEOUT_MS, Math.ceil(endMs - performance.now()));
    const outcome = await runCommand(command, { cwd: ROOT, env, timeoutMs });
    const wasCutShort = timeoutMs < FILE_TIMEOUT_MS && outcome.ending.startsWith("timed out");
    if (wasCutShort && !/^ *not ok /m.test(outcome.stdout)) return report.note(`the time was up during ${name}`);
    report.add(name, outcome, judgeTest(outcome));
  }
}
