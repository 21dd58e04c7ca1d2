/** Prints a line for each result as it arrives, and at the end the failures, the skips and the line that CI reads. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Outcome } from "./command.ts";
import { failedAssertions, filterFailureOutput, summaryLine, type Tally, type TestVerdict } from "./tally.ts";

/** A log stays until the same file fails again. */
const LOG_DIR = ".lab/test-logs";

/** Printed in full at the end. `assertions` are repeated after that, for whoever sees only the last lines. */
interface Failure {
  name: string;
  text: string;
  assertions: string[];
}

export class Report {
  readonly #root: string;
  readonly #startedMs = performance.now();
  readonly #tally: Tally = { passed: 0, failed: 0 };
  readonly #failures: Failure[] = [];
  readonly #skips: string[] = [];
  readonly #notes: string[] = [];

  constructor(root: string) {
    this.#root = root;
  }

  add(name: string, outcome: Outcome, { tally, skipped, reason }: TestVerdict): void {
    this.#tally.passed += tally.passed;
    this.#tally.failed += tally.failed;
    this.#skips.push(...skipped.map((skip) => `${name}: ${skip}`));
    const seconds = `${(outcome.tookMs / 1000).toFixed(1)} s`.padStart(8);
    const summary = `${reason ?? tally.passed}${skipped.length === 0 ? "" : `, ${skipped.length} skipped`}`;
    console.log(`${tally.failed === 0 ? "ok  " : "FAIL"} ${seconds}  ${name}  (${summary})`);
    if (tally.failed === 0) return;
    const text = `${reason ?? ""}\n${filterFailureOutput(outcome.stdout)}\n${outcome.stderr}`.trim();
    this.#failures.push({ name, text, assertions: [...failedAssertions(outcome.stdout), `full output: ${this.saveLog(name, outcome)}`] });
  }

  /** For a failure that has no output. */
  fail(name: string, why: string): void {
    this.#tally.failed += 1;
    this.#failures.push({ name, text: why, assertions: [why] });
  }

  /** Adds a paragraph to the summary. */
  note(text: string): void {
    this.#notes.push(text);
  }

  /** Returns the log's path, relative to the repository. */
  saveLog(name: string, { stdout, stderr, ending }: Outcome): string {
    const path = join(LOG_DIR, `${name.replaceAll(/[^\w.-]/g, "_")}.log`);
    mkdirSync(join(this.#root, LOG_DIR), { recursive: true });
    writeFileSync(join(this.#root, path), `${stdout}\n${stderr}\n${ending}\n`);
    return path;
  }

  /** Prints the summary. Returns the exit code. */
  finish(): number {
    for (const { name, text } of this.#failures) console.log(`\n==== ${name}\n${text}`);
    for (const { name, assertions } of this.#failures) console.log(`\nnot ok: ${[name, ...assertions].join("\n  ")}`);
    for (const note of this.#notes) console.log(`\n${note}`);
    console.log(`\n${((performance.now() - this.#startedMs) / 1000).toFixed(0)} s`);
    console.log([`${this.#skips.length} skipped`, ...this.#skips.toSorted()].join("\n  "));
    console.log(summaryLine(this.#tally));
    return this.#tally.failed === 0 ? 0 : 1;
  }
}
