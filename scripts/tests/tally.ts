/** Evaluates a test file's output and exit status, and computes the totals that CI reads. */
import type { Outcome } from "./command.ts";

export interface Tally {
  passed: number;
  failed: number;
}

export interface TestVerdict {
  tally: Tally;
  /** `name (reason)` of each test that did not run. */
  skipped: string[];
  /** Why the file failed, or undefined if it passed. */
  reason: string | undefined;
}

/** A check or a benchmark is one test, which passes if it exits with 0. One that cannot run here prints `ok 1 - NAME # SKIP REASON`. */
export function judgeExit({ stdout, ending }: Outcome): TestVerdict {
  if (ending !== "exit 0") return { tally: { passed: 0, failed: 1 }, skipped: [], reason: ending };
  const skipped = listSkips(stdout);
  return { tally: { passed: skipped.length === 0 ? 1 : 0, failed: 0 }, skipped, reason: undefined };
}

/**
 * Counts a file's subtests at every depth, not their assertions. A file without subtests is one test. A file that exits with an error,
 * prints no totals or asserts nothing fails even if it printed only "ok", because it did not run to completion.
 */
export function judgeTest({ stdout, ending }: Outcome): TestVerdict {
  // tap adds a time to the result line of a subtest, but not to that of an assertion.
  const results = [...stdout.matchAll(/^ *(ok|not ok) \d+ - .* # time=[\d.]+m?s$/gm)].map(([, result]) => result);
  const passed = results.filter((result) => result === "ok").length;
  const failed = results.length - passed;
  const skipped = listSkips(stdout);
  if (failed > 0) {
    const reason = `${failed} of ${results.length} failed${ending === "exit 1" ? "" : `, ${ending}`}`;
    return { tally: { passed, failed }, skipped, reason };
  }
  const assertions = totalsOf(stdout);
  const fail = (reason: string): TestVerdict => ({ tally: { passed, failed: 1 }, skipped, reason });
  if (assertions !== undefined && assertions.failed > 0) return fail("an assertion failed");
  if (ending !== "exit 0") return fail(ending);
  if (assertions === undefined) return fail("exited without totals");
  if (assertions.passed === 0 && skipped.length === 0) return fail("asserted nothing");
  return { tally: { passed: passed === 0 && assertions.passed > 0 ? 1 : passed, failed: 0 }, skipped, reason: undefined };
}

/** Skipped subtests and assertions. A subtest that returns before its first assertion is one too, although tap calls it ok. */
function listSkips(stdout: string): string[] {
  const matches = stdout.matchAll(/^ *(?:not )?ok \d+(?: - (.*?))? # (?:SKIP|TODO)\b *(.*)$/gm);
  const empty = stdout.matchAll(/^ +1\.\.0\n(?: *(?:#.*)?\n)* *ok \d+ - (.*) # time=\S+$/gm);
  return [
    ...Array.from(matches, ([, name = "unnamed", reason]) => `${name} (${reason || "no reason given"})`),
    ...Array.from(empty, ([, name]) => `${name} (asserted nothing)`),
  ];
}

/** Counts of assertions, from tap's last comment: `# { total: 9, pass: 8, fail: 1 }`. */
function totalsOf(stdout: string): Tally | undefined {
  const line = stdout.split("\n").findLast((candidate) => /^# \{ total: \d+/.test(candidate));
  if (line === undefined) return undefined;
  const value = (key: string): number => Number(new RegExp(`\\b${key}: (\\d+)`).exec(line)?.[1] ?? 0);
  return { passed: value("pass"), failed: value("fail") };
}

/** A failed test's output without its passed assertions. */
export function filterFailureOutput(stdout: string): string {
  return stdout
    .split("\n")
    .filter((line) => !/^\s*ok \d+/.test(line) && !/^\s*1\.\.\d+/.test(line))
    .join("\n")
    .replace(/\n\s*\n+/g, "\n");
}

/** Returns the names of the innermost failed assertions. Their enclosing subtests add no information. */
export function failedAssertions(stdout: string): string[] {
  const failed: string[] = [];
  let before = 0;
  // A subtest's result follows its contents, with less indentation.
  for (const [, indent = "", name = ""] of stdout.matchAll(/^( *)not ok \d+ - (.*?)(?: # time=\S+)?$/gm)) {
    if (indent.length >= before) failed.push(name);
    before = indent.length;
  }
  return failed;
}

/** What CI looks for on the last line. */
export function summaryLine(tally: Tally): string {
  return `${tally.passed} passed, ${tally.failed} failed`;
}
