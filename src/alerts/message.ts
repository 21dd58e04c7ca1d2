/** What receivers of alerts read: a text for people, and the same as data for programs. */
import { createHash } from "node:crypto";
import type { Alert, News } from "../model/alert.ts";
import type { Cluster } from "../model/cluster.ts";

export interface Message {
  /** The same if the message is sent again because nobody knows whether it arrived. */
  id: string;
  cluster: string;
  /** One line. */
  title: string;
  text: string;
  alerts: MessageAlert[];
}

export interface MessageAlert extends Pick<Alert, "id" | "code" | "severity" | "subject"> {
  location: string;
  message: string;
  hint: string;
  startedAtMs: number;
  state: "began" | "lasts" | "ended";
  endedAtMs: number | null;
}

export function messageOf(cluster: Pick<Cluster, "name">, receiver: string, { began, lasting, ended }: News): Message {
  const alerts = [
    ...began.map((alert) => toMessage(alert, "began")),
    ...lasting.map((alert) => toMessage(alert, "lasts")),
    ...ended.map((alert) => toMessage(alert, "ended")),
  ];
  const [first] = alerts;
  const said = [
    ...began.map(({ id }) => `${id}.began`),
    // A repeat because the alert lasts is another message.
    ...lasting.map(({ id, told }) => `${id}.lasts.${told[receiver]?.atMs ?? 0}`),
    ...ended.map(({ id }) => `${id}.ended`),
  ];
  const counts = [`${began.length} new`, `${lasting.length} last`, `${ended.length} over`].filter((count) => !count.startsWith("0 "));
  const title = alerts.length === 1 && first !== undefined ? lineOf(first) : counts.join(", ");
  return {
    // Receivers drop a second message with the same id. So it must be another one if a further alert is in it.
    id: said.length === 1 ? said.join() : createHash("sha256").update(said.join()).digest("hex").slice(0, 32),
    cluster: cluster.name,
    title: `[roost ${cluster.name}] ${title}`,
    text: alerts.map(textOf).join("\n"),
    alerts,
  };
}

/** What `roost receiver test` sends. */
export function testMessage(cluster: Pick<Cluster, "name">, id: string): Message {
  const text = "This is a test. Alerts of this cluster arrive here.\n";
  return { id: `${id}.test`, cluster: cluster.name, title: `[roost ${cluster.name}] test`, text, alerts: [] };
}

function toMessage(
  { id, code, severity, where, subject, what, do: todo, beganAtMs, endedAtMs }: Alert,
  state: MessageAlert["state"],
): MessageAlert {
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

function lineOf({ state, severity, location, subject, message }: MessageAlert): string {
  const sign = state === "ended" ? "over" : state === "lasts" ? `still ${severity}` : severity;
  return `${sign}: ${location}: ${subject}: ${message}`;
}

function textOf(alert: MessageAlert): string {
  const since = new Date(alert.startedAtMs).toISOString();
  if (alert.endedAtMs !== null) return `${lineOf(alert)}\n  from ${since} to ${new Date(alert.endedAtMs).toISOString()}\n`;
  return `${lineOf(alert)}\n  since ${since}; to do: ${alert.hint}\n`;
}
