/** An alert is a finding that persists. Alerts and their deliveries are replicated, so a new leader continues where the old one stopped. */
import { type Infer, list, object, objectSchema, oneOf, optional, tagged, text } from "../../base/schema.ts";
import type { Violation } from "../../base/errors.ts";
import { type Message, msg } from "../messages/message.ts";
import { formatTitle, type TitleValues } from "./titles.ts";
import { type Finding, findingKey } from "./finding.ts";
import { isValidName, NAME_RULE } from "../vm/validator.ts";
import type { View } from "../view.ts";

export type Severity = Finding["severity"];

/** A finding as stored. The code is open-ended, because newer versions may add codes. */
export interface Problem extends Omit<Finding, "code" | "scope"> {
  code: string;
}

export const problemSchema = objectSchema<Problem>({
  code: text,
  severity: oneOf("error", "warning"),
  where: text,
  subject: text,
  what: text,
  do: text,
  about: optional(object({ kind: text, name: text })),
  item: optional(text),
  storedIn: optional(object({ pool: text, node: optional(text) })),
});

export interface Alert extends Problem {
  id: string;
  beganAtMs: number;
  /** When it last became an error, or spread to another VM. That is announced like a new alert. */
  worsenedAtMs?: number;
  /** Absent while the alert is firing. */
  endedAtMs?: number;
  /** No receiver hears of it before this time, wall clock, ms. */
  silencedUntilMs?: number;
  /** Deliveries, by receiver name. */
  told: Record<string, NotificationRecord>;
  /** The receivers that are not in `told`, but must hear of it even if it ends first, for example because a delivery has failed. */
  owed?: string[];
  revision: number;
}

export interface NotificationRecord {
  /** Time of the last notification. */
  atMs: number;
  /** The receiver was notified that the alert is resolved. */
  end?: true;
}

export interface Receiver {
  id?: string;
  name: string;
  by: Delivery;
  /** The encrypted webhook URL (which often contains a token) or SMTP password. Absent if the mail server needs none. */
  secret?: string;
  /** `error`: warnings are not sent. */
  least: Severity;
  /** Interval between reminders of a firing alert; 0 for none. */
  repeatMs: number;
  /** Nothing is sent before this time, wall clock, ms. Absent: no pause. */
  disabledUntilMs?: number;
  /** When it gets the daily summary. `at` is HH:MM. */
  summary?: { at: string; timeZone: string };
  /** The end of the time range that the last summary covered. */
  summarizedUntilMs?: number;
  /** Why the last delivery failed, if it did. */
  problem?: string;
  revision: number;
}

export type Delivery = Infer<typeof deliverySchema>;
export const deliverySchema = tagged("kind", {
  /** `host` is for display only. */
  webhook: { host: text },
  /** `server` is `smtp://user@host:port`, or `smtps:` for implicit TLS. */
  mail: { server: text, from: text, to: list(text) },
});

export const ALERT_LIMITS = {
  recipients: 50,
  /** Firing alerts with the same code and severity, so that a flood of one kind cannot keep out another. */
  openOfOneKind: 100,
  /** A service may refuse a larger notification, and would then get none at all. The rest follow at the next check. */
  inOneNotification: 20,
  /** Resolved alerts. The oldest are pruned first. */
  ended: 200,
  repeatMinMs: 60_000,
  repeatMaxMs: 30 * 86_400_000,
} as const;

/** Validates a receiver without contacting it. */
export function validateReceiver({ name, by, repeatMs }: Pick<Receiver, "name" | "by" | "repeatMs">): Violation[] {
  const errors: Violation[] = [];
  if (!isValidName(name)) errors.push({ field: "name", message: `expected ${NAME_RULE}` });
  if (repeatMs !== 0 && (repeatMs < ALERT_LIMITS.repeatMinMs || repeatMs > ALERT_LIMITS.repeatMaxMs))
    errors.push({ field: "repeat_ms", message: "expected 1 minute to 30 days, or 0 for no reminders" });
  if (by.kind === "webhook") return errors;
  if (by.to.length === 0 || by.to.length > ALERT_LIMITS.recipients)
    errors.push({ field: "to", message: `expected 1 to ${ALERT_LIMITS.recipients} email addresses` });
  for (const [i, address] of by.to.entries())
    if (!isEmailAddress(address)) errors.push({ field: `to[${i}]`, message: `expected an email address, not ${JSON.stringify(address)}` });
  if (!isEmailAddress(by.from)) errors.push({ field: "from", message: `expected an email address, not ${JSON.stringify(by.from)}` });
  return errors;
}

function isEmailAddress(address: string): boolean {
  return /^[^\s@<>,;:"()[\]\\]+@[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$/.test(address);
}

export function listOpenAlerts({ alerts }: Pick<View, "alerts">): Alert[] {
  return [...alerts.values()].filter(({ endedAtMs }) => endedAtMs === undefined);
}

/** The same for a problem and for the alert that it became. */
export function problemKey(problem: Pick<Problem, "code" | "where" | "subject">): string {
  return findingKey(problem);
}

/** The notifications that are due for one receiver. */
export interface PendingNotifications {
  began: Alert[];
  /** Still firing, and due for a reminder. */
  lasting: Alert[];
  ended: Alert[];
}

/** True if the receiver has been notified of the alert, or is owed that. */
export function isKnownTo({ told, owed = [] }: Alert, receiver: string): boolean {
  return Object.hasOwn(told, receiver) || owed.includes(receiver);
}

export function isSilenced({ silencedUntilMs = 0 }: Alert, nowMs: number): boolean {
  return silencedUntilMs > nowMs;
}

/** Errors first. */
export function compareSeverity(a: Problem, b: Problem): number {
  return Number(b.severity === "error") - Number(a.severity === "error");
}

export function getPendingNotifications(receiver: Receiver, alerts: Iterable<Alert>, nowMs: number): PendingNotifications {
  const pending: PendingNotifications = { began: [], lasting: [], ended: [] };
  if ((receiver.disabledUntilMs ?? 0) > nowMs) return pending;
  // New ones first, or reminders and retries could fill every notification.
  const rank = (alert: Alert): number => Number(isKnownTo(alert, receiver.name));
  for (const alert of [...alerts].toSorted((a, b) => rank(a) - rank(b) || compareSeverity(a, b))) {
    if (pending.began.length + pending.lasting.length + pending.ended.length >= ALERT_LIMITS.inOneNotification) break;
    const notified = Object.hasOwn(alert.told, receiver.name) ? alert.told[receiver.name] : undefined;
    if (alert.endedAtMs !== undefined) {
      // A receiver that never saw the alert does not need its resolution.
      if (notified === undefined ? alert.owed?.includes(receiver.name) === true : notified.end !== true) pending.ended.push(alert);
    } else if (isSilenced(alert, nowMs) || (receiver.least === "error" && alert.severity === "warning")) continue;
    else if (notified === undefined) pending.began.push(alert);
    // A time in the future is from a clock that was ahead.
    else if (receiver.repeatMs > 0 && Math.abs(nowMs - notified.atMs) >= receiver.repeatMs) pending.lasting.push(alert);
  }
  return pending;
}

export const hasNotifications = ({ began, lasting, ended }: PendingNotifications): boolean =>
  began.length + lasting.length + ended.length > 0;

function toTitleValues(view: Pick<View, "nodes" | "nodeIdByName">, { code, subject, where, about, item }: Problem): TitleValues {
  const isFenced = view.nodes.get(view.nodeIdByName.get(where) ?? "")?.state === "fenced";
  return { problem: code, subject, where, name: about?.name ?? subject, ...(item !== undefined && { item }), isFenced };
}

export function formatProblemTitle(view: Pick<View, "nodes" | "nodeIdByName">, problem: Problem): string {
  return formatTitle(toTitleValues(view, problem));
}

export function describeProblem(view: Pick<View, "nodes" | "nodeIdByName">, problem: Problem): Message {
  return msg("problem", toTitleValues(view, problem));
}
