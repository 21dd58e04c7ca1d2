/** Turns persistent findings into alerts and notifies receivers. Delivery is at least once: a new leader resends under the same id. */
import type { Clock } from "../../base/clock.ts";
import { asRoostError, getErrorCode, type RoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { Vault } from "../../cluster/secrets/vault.ts";
import type { Store } from "../../cluster/store.ts";
import {
  hasNotifications,
  getPendingNotifications,
  listOpenAlerts,
  type Problem,
  type Receiver,
  isKnownTo,
} from "../../model/health/alert.ts";
import { receiverSecretPath } from "../../model/cluster/keyring.ts";
import type { View } from "../../model/view.ts";
import { buildNotification, type AlertNotification } from "./message.ts";
import type { SendNotification } from "./send.ts";
import { buildSummary, findDueSummary } from "./summary.ts";
import { AlertTracker } from "./changes.ts";
import { needsInspection } from "../../model/health/needs.ts";
import { type InspectionResult, MAX_INSPECTION_AGE_MS } from "../../model/health/observations.ts";
import type { HealthReport } from "../health/runner.ts";

const CHECK_INTERVAL_MS = 15_000;
/** How often all nodes are inspected, as by `roost doctor`. */
const INSPECT_MS = MAX_INSPECTION_AGE_MS / 2;
const REINSPECT_MS = 30_000;
/** Upper limit of the exponential backoff after a failed delivery. */
const RETRY_MAX_MS = 600_000;

export interface AlertDeps {
  store: Store;
  vault: Vault;
  runChecks: (view: View, inspection: InspectionResult | null) => Promise<Pick<HealthReport, "problems" | "judge">>;
  /** Takes seconds. */
  inspect: () => Promise<InspectionResult>;
  send: SendNotification;
  newId: () => string;
  clock: Clock;
  log: Logger;
}

function describeFailedInspection(reason: string): Problem {
  return {
    code: "inspection-failed",
    severity: "error",
    where: "cluster",
    subject: "inspection",
    what: `problems such as a lost disk raise no alert, because inspecting the nodes keeps failing: ${reason}`,
    do: "run `roost doctor` for details",
  };
}

export function createAlertController(deps: AlertDeps): Controller {
  const { store, vault, runChecks, inspect, send, newId, clock, log } = deps;
  let ownTerm = -1;
  let tracker = new AlertTracker();
  /** Null until this leader's first inspection. */
  let inspected: InspectionResult | null = null;
  let inspectAtMs = 0;
  /** The inspections that have failed since the last one that succeeded. */
  let failures: { count: number; reason: string } | null = null;
  const retries = new Map<string, { atMs: number; pauseMs: number }>();

  const startInspection = (term: number): void => {
    inspectAtMs = clock.monotonicMs() + INSPECT_MS;
    inspect().then(
      (found) => {
        if (term !== ownTerm) return;
        inspected = found;
        failures = null;
      },
      (thrown: unknown) => {
        if (term !== ownTerm) return;
        failures = { count: (failures?.count ?? 0) + 1, reason: asRoostError(thrown).message };
        inspectAtMs = clock.monotonicMs() + REINSPECT_MS;
        // A leader that steps down fails once.
        log[failures.count > 1 ? "warn" : "debug"]("failed to inspect the nodes; will retry", { reason: failures.reason });
      },
    );
  };

  const change = async (view: View, term: number): Promise<void> => {
    const failing = failures !== null && failures.count > 1 ? [describeFailedInspection(failures.reason)] : [];
    const { problems, judge } = await runChecks(view, inspected);
    const { update, ended: end, ...changes } = tracker.check({ problems: [...failing, ...problems], judge }, listOpenAlerts(view));
    const begin = changes.begin.map(({ id = newId(), problem }) => ({ id, problem }));
    if (begin.length + update.length + end.length === 0) return;
    await store.propose({ type: "alert.change", begin, ...(update.length > 0 && { update }), end }, { actor: "leader", term });
  };

  /** Returns what went wrong, or null. */
  const deliver = async (receiver: Receiver, build: () => AlertNotification): Promise<RoostError | null> => {
    try {
      const { name, secret: text } = receiver;
      await send(receiver, text === undefined ? null : vault.open(store.view(), { place: receiverSecretPath(name), text }), build());
      return null;
    } catch (thrown) {
      return asRoostError(thrown);
    }
  };

  const tell = async (receiver: Receiver, term: number): Promise<void> => {
    const view = store.view();
    const notifications = getPendingNotifications(receiver, view.alerts.values(), clock.wallMs());
    const retry = retries.get(receiver.name);
    // A new alert does not wait for the backoff, because it might end meanwhile.
    const hasNew = notifications.began.some((alert) => !isKnownTo(alert, receiver.name));
    if (view.cluster === null || (!hasNew && retry !== undefined && clock.monotonicMs() < retry.atMs)) return;
    // Alerts go first. The summary follows at the next check.
    const due = hasNotifications(notifications) ? null : findDueSummary(receiver, clock.wallMs());
    if (!hasNotifications(notifications) && due === null) return;
    const alertIds = [...notifications.began, ...notifications.lasting, ...notifications.ended].map(({ id }) => id);
    const problem = await deliver(receiver, () =>
      due === null ? buildNotification(view, receiver.name, notifications) : buildSummary(view, due),
    );
    // If only some recipients were rejected, the others must not get it again.
    const isDelivered = problem === null || getErrorCode(problem.fault) === "recipient-rejected";
    if (isDelivered) retries.delete(receiver.name);
    else {
      const pauseMs = Math.min(RETRY_MAX_MS, (retry?.pauseMs ?? CHECK_INTERVAL_MS / 2) * 2);
      retries.set(receiver.name, { atMs: clock.monotonicMs() + pauseMs, pauseMs });
      log.warn("failed to send an alert; will retry", { receiver: receiver.name, reason: problem.message });
    }
    const sent = {
      receiver: receiver.name,
      alertIds,
      problem: problem?.message ?? null,
      ...(problem !== null && isDelivered && { isPartial: true }),
      ...(due && { summarizedUntilMs: due.untilMs }),
    };
    if (isDelivered || sent.problem !== receiver.problem || hasNew)
      await store.propose({ type: "alert.sent", ...sent }, { actor: "leader", term });
  };

  return {
    name: "alert-notifier",
    duringReview: "runs",
    leaderOnly: true,
    resyncMs: CHECK_INTERVAL_MS,
    async reconcile({ term }) {
      const view = store.view();
      if (view.cluster === null) return;
      if (term !== ownTerm) {
        ownTerm = term;
        tracker = new AlertTracker();
        inspected = null;
        failures = null;
        // By then, a node that failed together with the old leader is marked unreachable.
        inspectAtMs = clock.monotonicMs() + CHECK_INTERVAL_MS;
      }
      // Inspect more often while an alert is open, so that it resolves soon after the fix.
      const isOpen = inspected !== null && listOpenAlerts(view).some((alert) => inspected?.problems.length !== 0 || needsInspection(alert));
      if (clock.monotonicMs() >= inspectAtMs - (isOpen ? INSPECT_MS - REINSPECT_MS : 0)) startInspection(term);
      try {
        await change(view, term);
      } finally {
        await Promise.all([...store.view().receivers.values()].map((receiver) => tell(receiver, term)));
      }
    },
  };
}
