/** Runs the checks and tests of the repository, and prints a closing line `N passed, N failed` for CI. See docs/development/testing.md. */
import { join } from "node:path";
import { parseArgs } from "node:util";
import { type Entry, listEntries, TIERS } from "./tests/catalog.ts";
import { LEDGER_PATH, readLedger } from "./tests/ledger.ts";
import { exitWithUsage, parseMinutes } from "./tests/options.ts";
import { Recorder } from "./tests/recorder.ts";
import { Report } from "./tests/report.ts";
import { chooseRotation } from "./tests/rotation.ts";
import { Runner } from "./tests/runner.ts";
import { type EntryStatus, estimateSeconds, formatStatus, getStatus, hasPassed, planRemainingWork } from "./tests/status.ts";
import { Tree } from "./tests/tree.ts";

const HELP = `Usage: scripts/verify [--all [--minutes N] | --status] [TIER...] [--only PATTERN]

Without options, it runs what CI runs: the checks, the fast and real tiers, and the rotation. That needs root.

  --all           Run whatever has not passed on this tree, failures first. You can stop it, and run it again to resume
  --minutes N     With --all, start nothing that would not end within N minutes
  --status        Run nothing, and exit with 0 only if everything has passed on this tree
  --only PATTERN  Select the checks and files whose name contains PATTERN

Tiers:
  --fast          What needs only npm packages. Without --all or --status, slow tests are left out
  --real          What needs root, libvirt and network namespaces
  --long          Tests that take minutes
  --bench         The benchmarks, at their smallest size
  --emulated      Tests in emulated hosts
  --rotation      The long tests and benchmarks that the next default run would include

The default run and --all record their results in ${LEDGER_PATH}. The full output of a failure is kept in .lab/test-logs.`;

const FLAG = { type: "boolean", default: false } as const;
const OPTIONS = {
  all: FLAG,
  minutes: { type: "string" },
  status: FLAG,
  only: { type: "string" },
  fast: FLAG,
  real: FLAG,
  long: FLAG,
  bench: FLAG,
  emulated: FLAG,
  rotation: FLAG,
  help: FLAG,
} as const;

const ROOT = join(import.meta.dirname, "..");
const options = parseOptions();
const catalog = listEntries(ROOT);
const tree = Tree.read(ROOT);
const tiers = TIERS.filter((tier) => options[tier]);
const usesLedger = options.all || options.status;
const hasTiers = tiers.length > 0 || options.rotation;
const isDefaultRun = !usesLedger && !hasTiers && options.only === undefined;
/** The other runs are for the time while you edit, when the tree never stays the same. */
const isRecorded = options.all || isDefaultRun;

process.exitCode = options.status ? printStatus(selectEntries()) : await run(selectEntries());

function parseOptions() {
  try {
    const { values } = parseArgs({ options: OPTIONS });
    if (values.help) exitWithUsage(HELP);
    if (values.all && values.status) throw new Error("`--status` runs nothing, so it cannot be combined with `--all`");
    if (values.minutes !== undefined && !values.all) throw new Error("`--minutes` needs `--all`");
    return { ...values, minutes: values.minutes === undefined ? Infinity : parseMinutes(values.minutes) };
  } catch (error) {
    return exitWithUsage(HELP, error);
  }
}

function selectEntries(): Entry[] {
  const rotation = options.rotation || isDefaultRun ? chooseRotation(catalog, readLedger(ROOT), tree?.key ?? "") : [];
  if (rotation.length > 0) console.log(["rotation:", ...rotation.map(({ name }) => name)].join("\n  "));
  const isInTiers = ({ tier, isSlow }: Entry): boolean => {
    if (!hasTiers) return usesLedger || tier === "fast" || tier === "real";
    return tiers.includes(tier) && (usesLedger || tier !== "fast" || !isSlow);
  };
  const selected = catalog.filter((entry) => (isInTiers(entry) || rotation.includes(entry)) && entry.name.includes(options.only ?? ""));
  if (selected.length > 0) return selected;
  return exitWithUsage(HELP, new Error("no check or test matches; a long or emulated test also needs its tier or `--all`"));
}

function readStatuses(entries: readonly Entry[]): EntryStatus[] {
  if (tree === null) return exitWithUsage(HELP, new Error("`--all` and `--status` work only in a Git repository"));
  const ledger = readLedger(ROOT);
  return entries.map((entry) => getStatus(entry, ledger, tree));
}

function printStatus(entries: readonly Entry[]): number {
  const statuses = readStatuses(entries);
  console.log(formatStatus(statuses));
  return statuses.every(hasPassed) ? 0 : 1;
}

async function run(entries: readonly Entry[]): Promise<number> {
  const report = new Report(ROOT);
  if (tree !== null && isRecorded) dropTestVariables();
  const recorder = createRecorder(entries);
  process.on("exit", () => recorder?.flush());
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(1));
  const runner = new Runner(ROOT, report, recorder);
  if (options.all) await runRemaining(entries, runner, recorder);
  else await runner.run(entries);
  recorder?.flush();
  if (recorder?.hasTreeChanged === true) report.note("the tree changed during the run, so the results since then were not recorded");
  if (options.all) report.note(formatStatus(readStatuses(entries)));
  return report.finish();
}

function createRecorder(entries: readonly Entry[]): Recorder | null {
  if (tree === null || listTestVariables().length > 0) return null;
  if (isRecorded) return new Recorder(ROOT, tree, catalog);
  // `--status` must not go on vouching for a file that has just failed on the same tree.
  const passed = new Set(readStatuses(entries).flatMap((status) => (hasPassed(status) ? status.entry.name : [])));
  return new Recorder(ROOT, tree, catalog, (attempt) => !attempt.hasPassed && passed.has(attempt.name));
}

/** These choose seeds, sizes, subtests or another binary. A recorded result must mean the same on every machine. */
function listTestVariables(): string[] {
  return Object.keys(process.env).filter((name) => /^(ROOST|TESTER|TAP)_/.test(name));
}

function dropTestVariables(): void {
  const names = listTestVariables();
  for (const name of names) delete process.env[name];
  if (names.length > 0) console.log(`ignoring ${names.join(", ")}, because this run is recorded`);
}

async function runRemaining(entries: readonly Entry[], runner: Runner, recorder: Recorder | null): Promise<void> {
  const groups = planRemainingWork(readStatuses(entries));
  // Some fast tests skip a part without the packages of the other tiers.
  if (process.getuid?.() === 0 && groups.flat().some(({ entry }) => entry.tier !== "fast")) await runner.prepare();
  for (const group of groups) {
    const secondsByEntry = new Map(group.map((status) => [status.entry, estimateSeconds(status)]));
    const fits = (entry: Entry): boolean => process.uptime() + secondsByEntry.get(entry)! <= 60 * options.minutes;
    await runner.run([...secondsByEntry.keys()], (entry) => fits(entry) && recorder?.hasTreeChanged !== true);
  }
}
