/** What receivers of alerts read: a text for people, and the same as data for programs. */
import { createHash } from "node:crypto";
import type { Alert, PendingNotifications } from "../model/health/alert.ts";
import type { Cluster } from "../model/cluster/cluster.ts";

export interface AlertNotification {
  /** The same if the message is sent again because nobody knows whether it arrived. */
  id: string;
  cluster: string;
  /** One line. */
  title: string;
  text: string;
  alerts: NotifiedAlert[];
}

export interface NotifiedAlert extends Pick<Alert, "id" | "code" | "severity" | "subject"> {
  location: string;
  message: string;
  hint: string;
  startedAtMs: number;
  state: "began" | "lasts" | "ended";
  endedAtMs: number | null;
}

export function buildNotification(
  cluster: Pick<Cluster, "name">,
  receiver: string,
  { began, lasting, ended }: PendingNotifications,
): AlertNotification {
  const alerts = [
    ...began.map((alert) => toNotifiedAlert(alert, "began")),
    ...lasting.map((alert) => toNotifiedAlert(alert, "lasts")),
    ...ended.map((alert) => toNotifiedAlert(alert, "ended")),
  ];
  const [first] = alerts;
  const summary = [
    ...began.map(({ id }) => `${id}.began`),
    // A repeat because the alert lasts is another message.
    ...lasting.map(({ id, told }) => `${id}.lasts.${told[receiver]?.atMs ?? 0}`),
    ...ended.map(({ id }) => `${id}.ended`),
  ];
  const counts = [`${began.length} new`, `${lasting.length} last`, `${ended.length} over`].filter((count) => !count.startsWith("0 "));
  const title = alerts.length === 1 && first !== undefined ? formatSummary(first) : counts.join(", ");
  return {
    // Receivers drop a second message with the same id. So it must be another one if a further alert is in it.
    id: summary.length === 1 ? summary.join() : createHash("sha256").update(summary.join()).digest("hex").slice(0, 32),
    cluster: cluster.name,
    title: `[roost ${cluster.name}] ${title}`,
    text: alerts.map(formatDetails).join("\n"),
    alerts,
  };
}

/** What `roost receiver test` sends. */
export function testNotification(cluster: Pick<Cluster, "name">, id: string): AlertNotification {
  const text = "This is a test. Alerts of this cluster arrive here.\n";
  return { id: `${id}.test`, cluster: cluster.name, title: `[roost ${cluster.name}] test`, text, alerts: [] };
}

function toNotifiedAlert(
  { id, code, severity, where, subject, what, do: todo, beganAtMs, endedAtMs }: Alert,
  state: NotifiedAlert["state"],
): NotifiedAlert {
  return {
    state,
    id,
    code,
    severity,
    location: where,
    subject,
    message: what,
    hint: todo,
    startedAtMs: beganAtMs,
    endedAtMs: endedAtMs ?? null,
  };
}

function formatSummary({ state, severity, location, subject, message }: NotifiedAlert): string {
  const sign = state === "ended" ? "over" : state === "lasts" ? `still ${severity}` : severity;
  return `${sign}: ${location}: ${subject}: ${message}`;
}

function formatDetails(alert: NotifiedAlert): string {
  const since = new Date(alert.startedAtMs).toISOString();
  if (alert.endedAtMs !== null) return `${formatSummary(alert)}\n  from ${since} to ${new Date(alert.endedAtMs).toISOString()}\n`;
  return `${formatSummary(alert)}\n  since ${since}; to do: ${alert.hint}\n`;
}
