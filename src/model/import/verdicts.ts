/**
 * What becomes of each setting of a foreign format, as a table. A setting is written `PATH=VALUE`, with slashes between the parts of its path.
 * The first rule that matches decides, and a setting without a rule is refused.
 */

/**
 * - `accepted`: the format's reader maps it, or it says what every VM gets anyway.
 * - `ignored`: it has no effect, and the user is warned.
 * - `refused`: the VM would mean something else without it.
 */
export type Verdict = "accepted" | "ignored" | "refused";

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
export const warn = (patterns: string, why: string): Rule => declare("ignored", patterns, why);
export const refuse = (patterns: string, why: string): Rule => declare("refused", patterns, why);

export function judge(rules: readonly Rule[], path: string, value: string): Judgment {
  for (const { pattern, ...rule } of rules) {
    const [subject] = pattern.exec(`${path}=${value}`) ?? [];
    if (subject !== undefined) return { ...rule, subject: subject.replace(/=$/, "").slice(0, 120) };
  }
  return { verdict: "refused", subject: path.slice(0, 120), why: "roost does not support this setting or its value" };
}

/** One sentence for each reason, because a file may have dozens of such settings. */
export function describeIgnored(judgments: readonly Judgment[]): string[] {
  const ignored = judgments.filter(({ verdict }) => verdict === "ignored");
  return [...Map.groupBy(ignored, ({ why }) => why)].map(
    ([why, all]) => `ignoring ${[...new Set(all.map(({ subject }) => subject))].slice(0, 30).join(", ")}: ${why}`,
  );
}
