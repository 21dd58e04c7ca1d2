/**
 * Runs each executable in the probes directory, which prints KEY=VALUE lines for requirements and rank, and asks the node's plugins
 * for theirs. Time and size limits keep a broken probe from delaying the agent.
 */
import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import { asRoostError, nullIfMissing } from "../../base/errors.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { checkTrustedFile, runProgram } from "../../base/process/run.ts";
import { forEachConcurrently } from "../../base/async/concurrency.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { NodePlugin } from "../../model/node/node.ts";

export interface ProbeResults {
  /** Sorted by key. */
  values: Record<string, string>;
  /** Messages that start with the file name: `gpu: line 3 is not KEY=VALUE`. */
  problems: string[];
  /** Absent if the node has none. */
  plugins?: NodePlugin[];
}

interface ProbeRunnerDeps {
  /** The programs in the node's `plugins` option. */
  plugins?: readonly string[];
  changed: () => void;
}

export interface ProbeLimits {
  timeoutMs: number;
  bytes: number;
}

const LIMITS: ProbeLimits = { timeoutMs: 5_000, bytes: 64 * 1024 };
const MAX_FILES = 64;
const MAX_VALUES = 64;
const MAX_VALUE_LENGTH = 255;
const MAX_PROBLEMS = 20;
const CONCURRENCY = 4;

const LINE_PATTERN = /^([A-Za-z_][A-Za-z0-9_]{0,62})=(.*)$/;

/** Runs the probes now and every 30 s, and keeps their last results. */
export class ProbeRunner implements Controller {
  readonly name = "probe-runner";
  readonly duringReview = "runs";
  readonly resyncMs = 30_000;
  readonly deadlineMs = MAX_FILES * LIMITS.timeoutMs;
  readonly #dir: string;
  readonly #deps: ProbeRunnerDeps;
  #current: ProbeResults = { values: {}, problems: [] };

  constructor(dir: string, deps: ProbeRunnerDeps) {
    this.#dir = dir;
    this.#deps = deps;
  }

  get current(): ProbeResults {
    return this.#current;
  }

  async reconcile(): Promise<void> {
    const found = await runProbes(this.#dir, LIMITS, this.#deps.plugins);
    const differs = JSON.stringify(found) !== JSON.stringify(this.#current);
    this.#current = found;
    if (differs) this.#deps.changed();
  }
}

/** Runs every executable of the directory once, a few at a time. Without a directory there are no probes. */
export async function runProbes(dir: string, limits: ProbeLimits = LIMITS, programs: readonly string[] = []): Promise<ProbeResults> {
  const problems: string[] = [];
  const files = await listExecutables(dir, problems);
  const answers = new Map<string, { text: string } | { problem: string }>();
  // Like the rest of the data directory, this one is closed to other users. So the jail gets its entries instead.
  const entries = files.length === 0 ? [] : (await readdir(dir)).map((name) => join(dir, name));
  const confinement = { privileges: PRIVILEGES.hostProbe, files: { trustedReadOnly: entries }, cwd: dir };
  await forEachConcurrently(files, CONCURRENCY, (file) =>
    runProgram(join(dir, file), [], { ...confinement, timeoutMs: limits.timeoutMs, maxBytes: limits.bytes }).then(
      ({ stdout }) => answers.set(file, { text: stdout }),
      (thrown: unknown) => answers.set(file, { problem: asRoostError(thrown).message }),
    ),
  );

  const values = new Map<string, { value: string; file: string }>();
  for (const file of files) {
    const answer = answers.get(file);
    if (answer === undefined) continue;
    if ("problem" in answer) problems.push(answer.problem);
    else parseOutput(file, answer.text, values, problems);
  }
  const probed = programs.length === 0 ? [] : await (await import("./plugins.ts")).probePlugins(programs, limits.timeoutMs);
  for (const { plugin, lines } of probed) parseOutput(plugin.name, lines.join("\n"), values, problems);
  const plugins = probed.length === 0 ? {} : { plugins: probed.map(({ plugin }) => plugin) };
  const sorted = [...values].toSorted(([a], [b]) => (a < b ? -1 : 1)).map(([key, { value }]) => [key, value]);
  const report =
    problems.length > MAX_PROBLEMS ? [...problems.slice(0, MAX_PROBLEMS), `and ${problems.length - MAX_PROBLEMS} more`] : problems;
  return { values: Object.fromEntries(sorted) as Record<string, string>, problems: report, ...plugins };
}

function parseOutput(file: string, text: string, values: Map<string, { value: string; file: string }>, problems: string[]): void {
  for (const [i, line] of text.split("\n").entries()) {
    const trimmed = line.trim();
    if (trimmed === "" || trimmed.startsWith("#")) continue;
    const [, key, value] = LINE_PATTERN.exec(trimmed) ?? [];
    if (key === undefined || value === undefined)
      problems.push(`${file}: line ${i + 1} is not KEY=VALUE: ${JSON.stringify(trimmed.slice(0, 60))}`);
    else if (value.length > MAX_VALUE_LENGTH)
      problems.push(`${file}: line ${i + 1}: the value of ${key} is longer than ${MAX_VALUE_LENGTH} characters`);
    else if (values.has(key)) problems.push(`${file}: line ${i + 1}: ${key} was already set by ${values.get(key)?.file ?? ""}`);
    else if (values.size >= MAX_VALUES) problems.push(`${file}: line ${i + 1}: ignoring ${key}, because the limit is ${MAX_VALUES} values`);
    else values.set(key, { value, file });
  }
}

/** Returns the names, sorted. Hidden files and files that are not executable are left out. Files that other users can write are not run as root. */
async function listExecutables(dir: string, problems: string[]): Promise<string[]> {
  const report = (error: unknown): null => {
    problems.push(asRoostError(error).message);
    return null;
  };
  const names = ((await nullIfMissing(readdir(dir)).catch(report)) ?? []).filter((name) => !name.startsWith(".")).toSorted();
  const found: string[] = [];
  for (const name of names) {
    const row = await nullIfMissing(stat(join(dir, name))).catch(report);
    if (row === null || !row.isFile() || (row.mode & 0o111) === 0) continue;
    const reason = checkTrustedFile(row);
    if (reason !== null) problems.push(`${name}: ${reason}`);
    else if (found.length >= MAX_FILES) problems.push(`${name}: skipped, because the limit is ${MAX_FILES} probes`);
    else found.push(name);
  }
  return found;
}
