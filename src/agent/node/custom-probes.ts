/**
 * Runs each executable in the probes directory, which prints KEY=VALUE lines for requirements and rank, and asks the node's plugins
 * for theirs. Time and size limits keep a broken probe from delaying the agent.
 */
import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { checkTrustedFile, runProgram } from "../../base/process/run.ts";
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
  clock: Clock;
  log: Logger;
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
const INTERVAL_MS = 30_000;

const LINE_PATTERN = /^([A-Za-z_][A-Za-z0-9_]{0,62})=(.*)$/;

/** Runs the probes now and every 30 s, and keeps their last results. */
export class ProbeRunner {
  readonly #dir: string;
  readonly #deps: ProbeRunnerDeps;
  #current: ProbeResults = { values: {}, problems: [] };
  #cancel: (() => void) | null = null;
  #running = false;

  constructor(dir: string, deps: ProbeRunnerDeps) {
    this.#dir = dir;
    this.#deps = deps;
  }

  get current(): ProbeResults {
    return this.#current;
  }

  start(): void {
    this.#running = true;
    void this.#runOnce();
  }

  stop(): void {
    this.#running = false;
    this.#cancel?.();
  }

  async #runOnce(): Promise<void> {
    const { plugins, clock, log, changed } = this.#deps;
    try {
      const found = await runProbes(this.#dir, LIMITS, plugins);
      const differs = JSON.stringify(found) !== JSON.stringify(this.#current);
      this.#current = found;
      if (differs && this.#running) changed();
    } catch (error) {
      log.warn("failed to run probes", { directory: this.#dir, reason: asRoostError(error).message });
    }
    if (this.#running) this.#cancel = clock.after(INTERVAL_MS, () => void this.#runOnce());
  }
}

/** Runs every executable of the directory once, a few at a time. Without a directory there are no probes. */
export async function runProbes(dir: string, limits: ProbeLimits = LIMITS, programs: readonly string[] = []): Promise<ProbeResults> {
  const problems: string[] = [];
  const files = await listExecutables(dir, problems);
  const answers = new Map<string, { text: string } | { problem: string }>();
  let next = 0;
  const worker = async (): Promise<void> => {
    for (let i = next++; i < files.length; i = next++) {
      const file = files[i]!;
      const { timeoutMs, bytes: maxBytes } = limits;
      const answer = runProgram(join(dir, file), [], { timeoutMs, maxBytes, cwd: dir, env: process.env });
      await answer.then(
        ({ stdout }) => answers.set(file, { text: stdout }),
        (thrown: unknown) => answers.set(file, { problem: asRoostError(thrown).message }),
      );
    }
  };
  await Promise.all(Array.from({ length: Math.min(CONCURRENCY, files.length) }, worker));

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
  const names = (await readdir(dir).catch(() => [])).filter((name) => !name.startsWith(".")).toSorted();
  const found: string[] = [];
  for (const name of names) {
    const row = await stat(join(dir, name)).catch(() => null);
    if (row === null || !row.isFile() || (row.mode & 0o111) === 0) continue;
    const reason = checkTrustedFile(row);
    if (reason !== null) problems.push(`${name}: ${reason}`);
    else if (found.length >= MAX_FILES) problems.push(`${name}: skipped, because the limit is ${MAX_FILES} probes`);
    else found.push(name);
  }
  return found;
}
