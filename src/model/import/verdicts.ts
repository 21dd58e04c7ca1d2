/**
 * What becomes of each setting of a foreign format, as a table. A setting is written `PATH=VALUE`, with slashes between the parts of its path.
 * The first rule that matches decides, and a setting without a rule is refused.
 */

/**
 * - `accepted`: the format's reader maps it, or it says what every VM gets anyway.
 * - `changed`: the VM gets something similar instead, and the plan names it.
 * - `ignored`: it has no effect, and the user is warned.
 * - `refused`: the VM would mean something else without it.
 */
export type Verdict = "accepted" | "changed" | "ignored" | "refused";

export interface Rule {
  verdict: Verdict;
  pattern: RegExp;
  /** A clause in lowercase. */
  why: string;
}

export interface Judgment extends Omit<Rule, "pattern"> {
  /** What the rule has matched: a path or its beginning. It has a value only if the rule names one, because others may be secrets. */
  subject: string;
}

/** @param patterns regular expressions, separated by white space. A path also covers all below it, and `PATH=VALUE` must match in full. */
function declare(verdict: Verdict, patterns: string, why: string): Rule {
  const all = patterns.trim().split(/\s+/);
  return { verdict, why, pattern: new RegExp(`^(?:${all.map((one) => one + (one.includes("=") ? "$" : "(?=[/=])")).join("|")})`, "is") };
}

export const accept = (patterns: string): Rule => declare("accepted", patterns, "");
export const change = (patterns: string, why: string): Rule => declare("changed", patterns, why);
export const warn = (patterns: string, why: string): Rule => declare("ignored", patterns, why);
export const refuse = (patterns: string, why: string): Rule => declare("refused", patterns, why);

export function judge(rules: readonly Rule[], path: string, value: string): Judgment {
  for (const { pattern, ...rule } of rules) {
    const [subject] = pattern.exec(`${path}=${value}`) ?? [];
    if (subject !== undefined) return { ...rule, subject: subject.replace(/=$/, "").slice(0, 120) };
  }
  return { verdict: "refused", subject: path.slice(0, 120), why: "roost does not support this setting or its value" };
}

/** Groups the judgments with this verdict by their reason, because a file may have dozens of such settings. */
export function groupJudgments(judgments: readonly Judgment[], wanted: Verdict): { subjects: string[]; why: string }[] {
  const chosen = judgments.filter(({ verdict }) => verdict === wanted);
  return [...Map.groupBy(chosen, ({ why }) => why)].map(([why, all]) => ({
    subjects: [...new Set(all.map(({ subject }) => subject))],
    why,
  }));
}

/** One warning for each reason why settings are changed or ignored. */
export function describeJudgments(judgments: readonly Judgment[]): string[] {
  const describe = (verdict: Verdict, verb: string): string[] =>
    groupJudgments(judgments, verdict).map(({ subjects, why }) => `${verb} ${subjects.slice(0, 30).join(", ")}: ${why}`);
  return [...describe("changed", "changing"), ...describe("ignored", "ignoring")];
}
