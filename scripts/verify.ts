/**
 * Runs every check and test of the repository, and prints a closing line `N passed, N failed` for CI.
 *
 *   scripts/verify                 everything but the long tier; the real tier needs root, libvirt and network namespaces
 *   scripts/verify --fast          only what needs nothing but npm packages
 *   scripts/verify --real          only the real tier
 *   scripts/verify --long          only the long tier: tests that take minutes and rarely break. Run it before a release
 *   scripts/verify --only PATTERN  checks and test files whose name contains PATTERN
 *
 * The real tier is test/e2e, test/lab and every *.real.test.ts; the long tier is every *.long.test.ts. Each check and each tap subtest counts
 * as one test. The full output of whatever fails is kept in .lab/test-logs.
 */
import { globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { join, relative } from "node:path";
import { parseArgs } from "node:util";
import { type Outcome, runCommand } from "./tests/command.ts";
import { atIdlePriority, type Job, parseLane, runJobs } from "./tests/schedule.ts";
import {
  summaryLine,
  failedAssertions,
  type TestVerdict,
  judgeTest,
  type Tally,
  type Tier,
  getTier,
  filterFailureOutput,
} from "./tests/tally.ts";

const ROOT = join(import.meta.dirname, "..");
const LOG_DIR = join(ROOT, ".lab", "test-logs");
/** Otherwise every test file strips the types from the same sources and compiles them again. */
const COMPILE_CACHE = join(ROOT, "node_modules", ".cache", "compiled");
const MINUTE_MS = 60_000;
/** Two minutes at most on an idle machine, but two slow cores may be busy. */
const TIMEOUT_MS = 10 * MINUTE_MS;
/** For the long tier, and for jobs at idle priority. */
const LONG_TIMEOUT_MS = 60 * MINUTE_MS;

interface Check {
  name: string;
  command: string[];
}

const SOURCES = ["src", "scripts", "test"];

const CHECKS: Check[] = [
  { name: "generated code", command: ["node", "scripts/gen.ts", "--check"] },
  { name: "types", command: ["tsc", "--noEmit"] },
  { name: "types of the web UI", command: ["tsc", "--noEmit", "-p", "src/ui"] },
  { name: "lint", command: ["oxlint", "--type-aware", ...SOURCES] },
  { name: "format", command: ["oxfmt", "--check", ...SOURCES] },
  { name: "unused code", command: ["knip"] },
];

/** What the real and long tiers need. It is built first, so that concurrent tests do not race to build it. */
const PREREQUISITES: Check[] = [
  { name: "packages", command: ["node", "scripts/packages.ts"] },
  { name: "build", command: ["node", "scripts/bundle.ts"] },
  { name: "test guest", command: ["node", "scripts/guest.ts"] },
];

/** Printed in full at the end. `assertions` are repeated after that, for whoever sees only the last lines. */
interface Failure {
  name: string;
  text: string;
  assertions: string[];
}

const failures: Failure[] = [];
const skips: string[] = [];
const tally: Tally = { passed: 0, failed: 0 };

function report(name: string, outcome: Outcome, { tally: counted, skipped, reason }: TestVerdict): void {
  tally.passed += counted.passed;
  tally.failed += counted.failed;
  skips.push(...skipped.map((skip) => `${name}: ${skip}`));
  const seconds = `${(outcome.tookMs / 1000).toFixed(1)} s`.padStart(8);
  const summary = `${reason ?? counted.passed}${skipped.length === 0 ? "" : `, ${skipped.length} skipped`}`;
  process.stdout.write(`${counted.failed === 0 ? "ok  " : "FAIL"} ${seconds}  ${name}  (${summary})\n`);
  if (counted.failed === 0) return;
  const log = join(LOG_DIR, `${name.replaceAll(/[^\w.-]/g, "_")}.log`);
  mkdirSync(LOG_DIR, { recursive: true });
  writeFileSync(log, `${outcome.stdout}\n${outcome.stderr}\n${outcome.ending}\n`);
  const text = `${reason ?? ""}\n${filterFailureOutput(outcome.stdout)}\n${outcome.stderr}`.trim();
  failures.push({ name, text, assertions: [...failedAssertions(outcome.stdout), `full output: ${relative(ROOT, log)}`] });
}

function reportCheck(name: string, outcome: Outcome): boolean {
  const ok = outcome.ending === "exit 0";
  report(name, outcome, { tally: { passed: ok ? 1 : 0, failed: ok ? 0 : 1 }, skipped: [], reason: ok ? undefined : outcome.ending });
  return ok;
}

function execute(command: readonly string[], priority: "normal" | "idle", limitMs = TIMEOUT_MS): Promise<Outcome> {
  const timeoutMs = priority === "idle" ? LONG_TIMEOUT_MS : limitMs;
  // Replaces tap's own limit of 30 s, which is too short on a busy machine.
  const env = { ...process.env, TAP: "1", TAP_TIMEOUT: String(timeoutMs / 1000), NODE_COMPILE_CACHE: COMPILE_CACHE };
  return runCommand(priority === "idle" ? atIdlePriority(command) : command, { cwd: ROOT, env, timeoutMs });
}

function checkJob({ name, command }: Check): Job {
  return { lane: "background", run: async (priority) => void reportCheck(name, await execute(command, priority)) };
}

function testJob(file: string): Job {
  const isLong = getTier(file) === "long";
  return {
    lane: isLong ? "exclusive" : parseLane(readFileSync(join(ROOT, file), "utf8")),
    async run(priority) {
      const outcome = await execute(["node", file], priority, isLong ? LONG_TIMEOUT_MS : TIMEOUT_MS);
      report(file, outcome, judgeTest(outcome));
    },
  };
}

/** A missing prerequisite is a failure, because a tier that is silently left out would look as if it had passed. */
async function preparePrerequisites(fileCount: number): Promise<boolean> {
  if (process.getuid?.() !== 0) {
    const stdout = "the real tier needs root for network namespaces and libvirt; run it with sudo, or skip it with `--fast`";
    return reportCheck("real tier", { ending: "not root", stdout, stderr: "", tookMs: 0 });
  }
  for (const { name, command } of PREREQUISITES) {
    if (reportCheck(name, await execute(command, "normal"))) continue;
    // Never test an older binary: its failures and its passes would both mislead.
    failures.push({ name: `${fileCount} test files did not run`, text: `missing prerequisite: ${name}`, assertions: [] });
    return false;
  }
  return true;
}

async function main(args: string[]): Promise<void> {
  const { values } = parseArgs({
    args,
    options: {
      fast: { type: "boolean" },
      real: { type: "boolean" },
      long: { type: "boolean" },
      only: { type: "string" },
      help: { type: "boolean" },
    },
  });
  if (values.help === true) {
    process.stdout.write("scripts/verify [--fast | --real | --long] [--only PATTERN]   see the top of scripts/verify.ts\n");
    return;
  }
  const startedMs = performance.now();
  rmSync(LOG_DIR, { recursive: true, force: true });
  const wanted = (name: string): boolean => values.only === undefined || name.includes(values.only);
  const files = globSync("test/**/*.test.ts", { cwd: ROOT }).filter(wanted).toSorted();
  const inTier = (tier: Tier): string[] => files.filter((file) => getTier(file) === tier);

  // Real tests come before fast ones, because they take longer.
  const jobs: Job[] = [];
  const realFiles = inTier(values.long === true ? "long" : "real");
  const needsPrerequisites = values.fast !== true && (realFiles.length > 0 || PREREQUISITES.some(({ name }) => wanted(name)));
  if (needsPrerequisites && (await preparePrerequisites(realFiles.length))) jobs.push(...realFiles.map(testJob));
  if (values.real !== true && values.long !== true)
    jobs.push(...CHECKS.filter(({ name }) => wanted(name)).map(checkJob), ...inTier("fast").map(testJob));
  await runJobs(jobs, availableParallelism());

  for (const { name, text } of failures) process.stdout.write(`\n==== ${name}\n${text}\n`);
  for (const { name, assertions } of failures) process.stdout.write(`\nnot ok: ${[name, ...assertions].join("\n  ")}\n`);
  if (tally.passed + tally.failed + skips.length === 0) {
    tally.failed += 1;
    process.stdout.write("nothing ran: no check or test matches the pattern\n");
  }
  process.stdout.write(`\n${((performance.now() - startedMs) / 1000).toFixed(0)} s\n`);
  process.stdout.write(`${[`${skips.length} skipped`, ...skips.toSorted()].join("\n  ")}\n${summaryLine(tally)}\n`);
  process.exitCode = tally.failed === 0 ? 0 : 1;
}

await main(process.argv.slice(2));
