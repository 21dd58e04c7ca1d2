/**
 * The probes folder (CLU-7). Every executable in it prints KEY=VALUE lines, which requirements and rank can use. If an operator's program does
 * something wrong, this is reported, and never delays the agent: each program has limits of time and size.
 */
import { readdir, stat } from "node:fs/promises";
import { join } from "node:path";
import type { Clock } from "../../base/clock.ts";
import { asRoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { runProgram } from "../../base/process/run.ts";
import { whyNotTrusted } from "../../base/process/trusted.ts";

export interface Probed {
  /** Sorted by key. */
  values: Record<string, string>;
  /** For people, each with the file's name: `gpu: line 3 is not KEY=VALUE`. */
  problems: string[];
}

export interface ProbeLimits {
  timeoutMs: number;
  bytes: number;
}

const LIMITS: ProbeLimits = { timeoutMs: 5_000, bytes: 64 * 1024 };
const FILES = 64;
const VALUES = 64;
const VALUE_LENGTH = 255;
const PROBLEMS = 20;
const AT_ONCE = 4;
const EVERY_MS = 30_000;

const LINE = /^([A-Za-z_][A-Za-z0-9_]{0,62})=(.*)$/;

/** Runs the probes now and every 30 s, and keeps their last results. */
export class Probes {
  readonly #folder: string;
  readonly #deps: { clock: Clock; log: Logger; changed: () => void };
  #current: Probed = { values: {}, problems: [] };
  #cancel: (() => void) | null = null;
  #running = false;

  constructor(folder: string, deps: { clock: Clock; log: Logger; changed: () => void }) {
    this.#folder = folder;
    this.#deps = deps;
  }

  get current(): Probed {
    return this.#current;
  }

  start(): void {
    this.#running = true;
    void this.#round();
  }

  stop(): void {
    this.#running = false;
    this.#cancel?.();
  }

  async #round(): Promise<void> {
    const { clock, log, changed } = this.#deps;
    try {
      const found = await runProbes(this.#folder);
      const differs = JSON.stringify(found) !== JSON.stringify(this.#current);
      this.#current = found;
      if (differs && this.#running) changed();
    } catch (error) {
      log.warn("the probes could not be run", { folder: this.#folder, reason: asRoostError(error).message });
    }
    if (this.#running) this.#cancel = clock.after(EVERY_MS, () => void this.#round());
  }
}

/** Runs every executable of the folder once, a few at a time. Without a folder there are no probes. */
export async function runProbes(folder: string, limits: ProbeLimits = LIMITS): Promise<Probed> {
  const problems: string[] = [];
  const files = await executables(folder, problems);
  const answers = new Map<string, { text: string } | { problem: string }>();
  let next = 0;
  const worker = async (): Promise<void> => {
    for (let i = next++; i < files.length; i = next++) {
      const file = files[i]!;
      const { timeoutMs, bytes: maxBytes } = limits;
      const answer = runProgram(join(folder, file), [], { timeoutMs, maxBytes, cwd: folder, env: process.env });
      await answer.then(
        ({ stdout }) => answers.set(file, { text: stdout }),
        (thrown: unknown) => answers.set(file, { problem: asRoostError(thrown).message }),
      );
    }
  };
  await Promise.all(Array.from({ length: Math.min(AT_ONCE, files.length) }, worker));

  const values = new Map<string, { value: string; file: string }>();
  for (const file of files) {
    const answer = answers.get(file);
    if (answer === undefined) continue;
    if ("problem" in answer) problems.push(answer.problem);
    else take(file, answer.text, values, problems);
  }
  const sorted = [...values].toSorted(([a], [b]) => (a < b ? -1 : 1)).map(([key, { value }]) => [key, value]);
  const told = problems.length > PROBLEMS ? [...problems.slice(0, PROBLEMS), `and ${problems.length - PROBLEMS} more`] : problems;
  return { values: Object.fromEntries(sorted) as Record<string, string>, problems: told };
}

function take(file: string, text: string, values: Map<string, { value: string; file: string }>, problems: string[]): void {
  for (const [i, line] of text.split("\n").entries()) {
    const trimmed = line.trim();
    if (trimmed === "" || trimmed.startsWith("#")) continue;
    const [, key, value] = LINE.exec(trimmed) ?? [];
    if (key === undefined || value === undefined)
      problems.push(`${file}: line ${i + 1} is not KEY=VALUE: ${JSON.stringify(trimmed.slice(0, 60))}`);
    else if (value.length > VALUE_LENGTH)
      problems.push(`${file}: line ${i + 1}: the value of ${key} is longer than ${VALUE_LENGTH} characters`);
    else if (values.has(key)) problems.push(`${file}: line ${i + 1}: ${key} was printed by ${values.get(key)?.file ?? ""} already`);
    else if (values.size >= VALUES) problems.push(`${file}: line ${i + 1}: there are ${VALUES} values already, ${key} is left out`);
    else values.set(key, { value, file });
  }
}

/** Returns the names, sorted. Hidden files and files that are not executable are left out. Files that other users can write are not run as root. */
async function executables(folder: string, problems: string[]): Promise<string[]> {
  const names = (await readdir(folder).catch(() => [])).filter((name) => !name.startsWith(".")).toSorted();
  const found: string[] = [];
  for (const name of names) {
    const row = await stat(join(folder, name)).catch(() => null);
    if (row === null || !row.isFile() || (row.mode & 0o111) === 0) continue;
    const why = whyNotTrusted(row);
    if (why !== null) problems.push(`${name}: ${why}`);
    else if (found.length >= FILES) problems.push(`${name}: there are ${FILES} probes already: not run`);
    else found.push(name);
  }
  return found;
}
