/** Decides from each check's problems which alerts begin, get worse and end. */
import { type Alert, ALERT_LIMITS, compareSeverity, type Problem, problemKey } from "../../model/health/alert.ts";
import type { ScopedProblem } from "../../model/protection/impact.ts";

/** Consecutive checks needed to raise or resolve an alert. */
const DEBOUNCE_CHECKS = 2;
const MAX_BEGUN_AT_ONCE = 200;
const MAX_NAME_LENGTH = 300;
const MAX_TEXT_LENGTH = 2_000;

/** Not a problem of its own. It says that an inspection has left out a node that was down. */
export const NOT_INSPECTED = "not-inspected";

const SILENT_NODE = new Set(["node", "unasked", NOT_INSPECTED]);
/** These follow from the state. Any other alert about a node stays open while that node is silent. */
const KNOWN_WITHOUT_NODE = new Set([
  ...SILENT_NODE,
  "node-down",
  "job-waits",
  "task-stalled",
  "retry-fails",
  "undo-fails",
  "disk-trouble",
  "vm-sigstop",
]);

/** What also goes unreported if a node responds, but one of its checks or pools fails. */
const SEEN_BY_NODE = new Set([
  "detached-disk",
  "unreadable-disk",
  "lost-volume",
  "removed-home",
  "damaged-volume",
  "lost-detached-volume",
  "lost-domain",
  "orphan-domain",
  "orphan-volume",
  "newer-data",
  "guest-quiesced",
  "pool",
  "pool-room",
  "pool-degraded",
]);
const BLIND_NODE = new Set([...SILENT_NODE, "unchecked", "hypervisor"]);
const BLIND_STORAGE = new Set(["storage-stale", "storage-unavailable"]);

export interface AlertChanges {
  /** With an `id`, an open alert has got worse. */
  begin: { id: string | undefined; problem: Problem }[];
  ended: string[];
}

/** It remembers the earlier checks of one leader. */
export class AlertTracker {
  /** By problem key: consecutive checks that found it (positive) or did not (negative). */
  #streaks = new Map<string, number>();
  /** By problem key, the VMs that an open alert has concerned. */
  #affected = new Map<string, Set<string>>();

  /** @param found of two with the same key, the later one wins */
  check(found: readonly ScopedProblem[], alerts: readonly Alert[]): AlertChanges {
    const all = found.map(limitTexts);
    const problems = new Map(all.filter(({ code }) => code !== NOT_INSPECTED).map((problem) => [problemKey(problem), problem]));
    const open = new Map(alerts.map((alert) => [problemKey(alert), alert]));
    const checked = new Set(listCheckedAlerts(alerts, all));

    const before = this.#streaks;
    this.#streaks = new Map([...problems.keys()].map((key) => [key, Math.max(0, before.get(key) ?? 0) + 1]));
    for (const [key, alert] of open) {
      if (!problems.has(key) && checked.has(alert)) this.#streaks.set(key, Math.min(0, before.get(key) ?? 0) - 1);
    }
    const getStreak = (key: string): number => this.#streaks.get(key) ?? 0;
    const lasting = [...problems].filter(([key]) => !open.has(key) && getStreak(key) >= DEBOUNCE_CHECKS).map(([, problem]) => problem);
    const begin = [...this.#listWorse(problems, open), ...limitKinds(lasting, alerts)]
      .toSorted(compareSeverity)
      .slice(0, MAX_BEGUN_AT_ONCE);
    return {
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

/** The alerts whose problem would be among `found` if it still existed. */
export function listCheckedAlerts(alerts: readonly Alert[], found: readonly Problem[]): Alert[] {
  const obstacles = found.filter(({ code }) => BLIND_NODE.has(code) || BLIND_STORAGE.has(code) || code === "pool");
  // `findOrphanedFiles` then looks on no node.
  const skipsOrphans = found.some(({ code }) => ["unchecked", "detached-disk", "unreadable-disk"].includes(code));
  return alerts
    .filter(({ code }) => !skipsOrphans || (code !== "orphan-volume" && code !== "newer-data"))
    .filter((alert) => !obstacles.some((obstacle) => hides(obstacle, alert)));
}

/** True if nobody could tell, because of `obstacle`, whether the alert's problem still exists. */
function hides(obstacle: Problem, alert: Alert): boolean {
  if (BLIND_STORAGE.has(obstacle.code))
    return obstacle.severity === "error" && alert.code.startsWith("storage-") && !BLIND_STORAGE.has(alert.code);
  const { storedIn, about, where } = alert;
  const isOnNode = (storedIn?.node ?? where) === obstacle.where;
  if (SILENT_NODE.has(obstacle.code)) return isOnNode && !KNOWN_WITHOUT_NODE.has(alert.code);
  if (!SEEN_BY_NODE.has(alert.code)) return false;
  if (obstacle.code !== "pool") return isOnNode;
  const pool = storedIn?.pool ?? (about?.kind === "pool" ? about.name : null);
  const isShared = storedIn === undefined ? where === "cluster" : storedIn.node === undefined;
  return alert.code !== "pool" && pool === obstacle.about?.name && (isOnNode || isShared);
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
