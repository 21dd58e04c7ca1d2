/**
 * Runs the checks (./checks.ts). A check passes, fails, or could not run. Only this file decides the last, from the observations that the check
 * needs (../../model/health/needs.ts). Pure.
 */
import { finishSteps, mapSteps, type Steps } from "../../base/async/steps.ts";
import { asRoostError } from "../../base/errors.ts";
import { compareSeverity, type Problem, problemKey } from "../../model/health/alert.ts";
import { isRepeated } from "../../model/health/hosts.ts";
import { listNeeds, NEEDS } from "../../model/health/needs.ts";
import { listMembers, type Observations, type Source, SOURCES, type Subject } from "../../model/health/observations.ts";
import type { ScopedProblem } from "../../model/protection/impact.ts";
import type { View } from "../../model/view.ts";
import { STEADY_STATE_CHECKS, UNSTEADY_STATE_CHECKS } from "./checks.ts";

export type Verdict = { is: "pass" } | { is: "fail" } | { is: "unknown"; why: string };

/** Checks that could not run for one reason. */
export interface Gap {
  /** A node, or `storage`. */
  location: string;
  reason: string;
  checks: number;
}

export interface HealthReport {
  /** In the order in which to address them. */
  problems: ScopedProblem[];
  /** Those of them that may be work in progress. */
  unsteady: ReadonlySet<Problem>;
  /** The verdict of the check that has raised this problem earlier. */
  judge: (problem: Problem) => Verdict;
  listGaps: () => Gap[];
}

/** The subject of the finding about a check that has thrown. */
const BROKEN_CHECK = "a check";
/** Advice for other findings, such as a restart, could lose a detached disk. A wrong clock makes other things look wrong. */
const FIRST = ["clock", "detached-disk"];

/** A check that throws must neither hide the findings of the others, nor pass. */
export function* runEach<Check>(checks: readonly Check[], run: (check: Check) => ScopedProblem[]): Steps<ScopedProblem[]> {
  const found = yield* mapSteps(checks, (check): ScopedProblem[] => {
    try {
      return run(check);
    } catch (thrown) {
      const what = `it has hit a bug: ${asRoostError(thrown).message}`;
      return [{ code: "unchecked", severity: "warning", where: "cluster", subject: BROKEN_CHECK, what, do: "report this as a bug" }];
    }
  });
  return found.flat();
}

export function* runChecks(seen: Observations): Steps<HealthReport> {
  const { view, nowMs, inspection } = seen;
  const unsteady = yield* runEach(UNSTEADY_STATE_CHECKS, (check) => check(view, nowMs, seen));
  const ofState = [...unsteady, ...(yield* runEach(STEADY_STATE_CHECKS, (check) => check(view, nowMs, seen)))];
  const known = new Set(ofState.map(problemKey));
  const isCurrent = SOURCES.inspection(seen) === null;
  const inspected = isCurrent ? (inspection?.problems ?? []).filter((problem) => !known.has(problemKey(problem))) : [];
  const all = [...inspected, ...ofState];
  const problems = all
    .filter((problem) => !isRepeated(problem, all))
    .sort((a, b) => FIRST.indexOf(b.code) - FIRST.indexOf(a.code) || compareSeverity(a, b));
  const failing = new Set(problems.map(problemKey));
  const broken = problems.find(({ code, subject }) => code === "unchecked" && subject === BROKEN_CHECK);
  return {
    problems,
    unsteady: new Set(unsteady),
    judge(problem) {
      if (failing.has(problemKey(problem))) return { is: "fail" };
      const why = broken?.what ?? findGap(seen, listNeeds(problem.code), problem);
      return why === null ? { is: "pass" } : { is: "unknown", why };
    },
    listGaps: () => listGaps(seen),
  };
}

/** What the state alone shows. @param nowMs wall clock */
export function listProblems(view: View, nowMs: number, leftOut: number | null): ScopedProblem[] {
  return finishSteps(runChecks({ view, nowMs, leftOut, inspection: null })).problems;
}

export function findGap(seen: Observations, sources: readonly Source[], subject: Subject): string | null {
  return (
    sources
      .values()
      .map((source) => SOURCES[source](seen, subject))
      .find((gap) => gap !== null) ?? null
  );
}

/** The subjects come from the state, never from what has responded. Without an inspection, only the sources in the state count. */
function listGaps(seen: Observations): Gap[] {
  const ofNodes: Source[] =
    seen.inspection === null ? ["report"] : ["report", "response", "hypervisor", "keeper", "node", "clock", "host", "applied"];
  const places = [...listMembers(seen.view).map(({ name }) => [name, ofNodes] as const), ["storage", ["ceph"]] as const];
  return places.flatMap(([location, sources]) => {
    const subject = { where: location };
    const missing: Source[] = sources.filter((source) => SOURCES[source](seen, subject) !== null);
    const reason = findGap(seen, missing, subject);
    const checks = Object.values(NEEDS).filter((needs) => needs.some((source) => missing.includes(source))).length;
    return reason === null ? [] : { location, reason, checks };
  });
}
