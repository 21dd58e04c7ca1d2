/** Decides from each check's problems which alerts begin, get worse and end. */
import { type Alert, ALERT_LIMITS, compareSeverity, type Problem, problemKey } from "../../model/health/alert.ts";
import type { ScopedProblem } from "../../model/protection/impact.ts";
import { dedupeFindings } from "../health/resources.ts";
import type { HealthReport } from "../health/runner.ts";

/** Consecutive checks needed to raise or resolve an alert. */
const DEBOUNCE_CHECKS = 2;
/** A reason may contain a figure that changes at every check, so it is updated only this often. */
const REFRESH_CHECKS = 20;
const MAX_BEGUN_AT_ONCE = 200;
const MAX_NAME_LENGTH = 300;
const MAX_TEXT_LENGTH = 2_000;

export interface AlertChanges {
  /** With an `id`, an open alert has got worse. */
  begin: { id: string | undefined; problem: Problem }[];
  /** Open alerts that concern fewer VMs or nodes, are no longer errors, or have a new reason or fix. Nobody is notified of that. */
  update: { id: string; problem: Problem }[];
  ended: string[];
}

/** It remembers the earlier checks of one leader. */
export class AlertTracker {
  /** By problem key: consecutive checks that found it (positive) or did not (negative). */
  #streaks = new Map<string, number>();
  /** By problem key, the VMs that an open alert has concerned. */
  #affected = new Map<string, Set<string>>();
  #checks = 0;

  check({ problems: found, judge }: Pick<HealthReport, "problems" | "judge">, alerts: readonly Alert[]): AlertChanges {
    const problems = new Map(dedupeFindings(found.map(limitTexts)).map((problem) => [problemKey(problem), problem]));
    const open = new Map(alerts.map((alert) => [problemKey(alert), alert]));

    const before = this.#streaks;
    this.#streaks = new Map([...problems.keys()].map((key) => [key, Math.max(0, before.get(key) ?? 0) + 1]));
    for (const [key, alert] of open) {
      if (!problems.has(key) && judge(alert).is === "pass") this.#streaks.set(key, Math.min(0, before.get(key) ?? 0) - 1);
    }
    const getStreak = (key: string): number => this.#streaks.get(key) ?? 0;
    const lasting = [...problems].filter(([key]) => !open.has(key) && getStreak(key) >= DEBOUNCE_CHECKS).map(([, problem]) => problem);
    const begin = [...this.#listWorse(problems, open), ...limitKinds(lasting, alerts)]
      .toSorted(compareSeverity)
      .slice(0, MAX_BEGUN_AT_ONCE);
    const texts = ++this.#checks % REFRESH_CHECKS === 0 ? (["what", "do"] as const) : [];
    const update = [...problems].flatMap(([key, problem]) => {
      const alert = open.get(key);
      const isChanged =
        alert !== undefined && (["severity", "where", "subject", ...texts] as const).some((field) => alert[field] !== problem[field]);
      return isChanged && !begin.includes(problem) ? { id: alert.id, problem: toStored(problem) } : [];
    });
    return {
      update: update.slice(0, MAX_BEGUN_AT_ONCE),
      begin: begin.map((problem) => ({ id: open.get(problemKey(problem))?.id, problem: toStored(problem) })),
      ended: [...open].filter(([key]) => getStreak(key) <= -DEBOUNCE_CHECKS).map(([, { id }]) => id),
    };
  }

  #listWorse(problems: ReadonlyMap<string, ScopedProblem>, open: ReadonlyMap<string, Alert>): Problem[] {
    const worse: Problem[] = [];
    const before = this.#affected;
    this.#affected = new Map([...before].filter(([key]) => open.has(key)));
    for (const [key, problem] of problems) {
      const alert = open.get(key);
      const vmIds = problem.scope?.vmIds ?? [];
      const known = (alert && before.get(key)) ?? new Set(vmIds);
      this.#affected.set(key, new Set([...known, ...vmIds]));
      if (alert !== undefined && (compareSeverity(problem, alert) < 0 || vmIds.some((id) => !known.has(id)))) worse.push(problem);
    }
    return worse;
  }
}

function limitKinds(problems: readonly Problem[], open: readonly Alert[]): Problem[] {
  const toKind = ({ code, severity }: Problem): string => `${code} ${severity}`;
  const openByKind = Map.groupBy(open, toKind);
  return [...Map.groupBy(problems, toKind)].flatMap(([kind, ofKind]) =>
    ofKind.slice(0, Math.max(0, ALERT_LIMITS.openOfOneKind - (openByKind.get(kind)?.length ?? 0))),
  );
}

/** They may quote a node, which must not be able to fill the state, or to make the command invalid. */
function limitTexts(problem: ScopedProblem): ScopedProblem {
  const limit = (text: string, length = MAX_NAME_LENGTH): string => text.slice(0, length).toWellFormed();
  const { where, subject, what, about, item, storedIn } = problem;
  return {
    ...problem,
    where: limit(where),
    subject: limit(subject),
    what: limit(what, MAX_TEXT_LENGTH),
    do: limit(problem.do, MAX_TEXT_LENGTH),
    ...(about && { about: { ...about, name: limit(about.name) } }),
    ...(item !== undefined && { item: limit(item) }),
    ...(storedIn && { storedIn: { ...storedIn, pool: limit(storedIn.pool) } }),
  };
}

function toStored({ code, severity, where, subject, what, do: todo, about, item, storedIn }: Problem): Problem {
  return {
    code,
    severity,
    where,
    subject,
    what,
    do: todo,
    ...(about && { about }),
    ...(item !== undefined && { item }),
    ...(storedIn && { storedIn }),
  };
}
