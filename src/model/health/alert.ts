/**
 * Alerts. An alert is a finding that lasts: what `doctor`, `cluster show` and `ha show` say. The leader keeps them as rows, sends them to
 * receivers, and notes there what it has sent. So a new leader goes on where the last one stopped.
 */
import { objectSchema, list, object, oneOf, optional, tagged, text, wholeNumber } from "../../base/schema.ts";
import type { Violation } from "../../base/errors.ts";
import { type Finding, findingKey } from "./doctor.ts";
import { isValidName, NAME_RULE } from "../vm/validate.ts";

export type Severity = Finding["severity"];

/** A finding as it is kept. Other findings may get other codes later. */
export interface Problem extends Omit<Finding, "code"> {
  code: string;
}

export const problemSchema = objectSchema<Problem>({
  code: text,
  severity: oneOf("error", "warning"),
  where: text,
  subject: text,
  what: text,
  do: text,
  about: optional(object({ kind: oneOf("vm", "node", "pool", "network", "task"), name: text })),
});

export interface Alert extends Problem {
  id: string;
  beganAtMs: number;
  /** Absent: it lasts. */
  endedAtMs?: number;
  /** What each receiver was told, by the receiver's name. */
  told: Record<string, NotificationRecord>;
  revision: number;
}

export interface NotificationRecord {
  /** When it was told last that the problem is there. */
  atMs: number;
  /** It was told that the problem has ended. */
  end?: true;
}

export interface Receiver {
  name: string;
  by: Delivery;
  /** The webhook's whole address, which often contains a token, or the password at the mail server. Sealed. Absent: the mail server needs none. */
  secret?: string;
  /** `error`: warnings are not sent. */
  least: Severity;
  /** After this time an alert that lasts is sent again; 0: never. */
  repeatMs: number;
  /** Nothing is sent before this time, wall clock, ms. Absent: no pause. */
  pausedUntilMs?: number;
  /** Why the last try to send failed; absent: it did not. */
  problem?: string;
  revision: number;
}

export type Delivery =
  /** `host` is for people. */
  | { kind: "webhook"; host: string }
  /** `server`: `smtp://user@host:port`, or `smtps:` for TLS from the beginning. */
  | { kind: "mail"; server: string; from: string; to: string[] };

export const deliverySchema = tagged<Delivery, "kind">("kind", {
  webhook: { host: text },
  mail: { server: text, from: text, to: list(text) },
});

export const receiverSchema = objectSchema<Omit<Receiver, "revision" | "problem">>({
  name: text,
  by: deliverySchema,
  secret: optional(text),
  least: oneOf("error", "warning"),
  repeatMs: wholeNumber,
  pausedUntilMs: optional(wholeNumber),
});

export const ALERT_LIMITS = {
  recipients: 50,
  /** Alerts that last. If more problems are found, the least important ones wait. */
  open: 500,
  /** Alerts that have ended. The oldest are dropped first. */
  ended: 200,
  repeatMinMs: 60_000,
  repeatMaxMs: 30 * 86_400_000,
} as const;

/** What is wrong with a receiver and can be seen without trying it. */
export function validateReceiver({ name, by, repeatMs }: Pick<Receiver, "name" | "by" | "repeatMs">): Violation[] {
  const errors: Violation[] = [];
  if (!isValidName(name)) errors.push({ field: "name", message: `expected ${NAME_RULE}` });
  if (repeatMs !== 0 && (repeatMs < ALERT_LIMITS.repeatMinMs || repeatMs > ALERT_LIMITS.repeatMaxMs))
    errors.push({ field: "repeat_ms", message: "expected 0 for never, or 1 minute to 30 days" });
  if (by.kind === "webhook") return errors;
  if (by.to.length === 0 || by.to.length > ALERT_LIMITS.recipients)
    errors.push({ field: "to", message: `expected 1 to ${ALERT_LIMITS.recipients} mail addresses` });
  for (const [i, address] of by.to.entries())
    if (!isEmailAddress(address)) errors.push({ field: `to[${i}]`, message: `expected a mail address, not ${JSON.stringify(address)}` });
  if (!isEmailAddress(by.from)) errors.push({ field: "from", message: `expected a mail address, not ${JSON.stringify(by.from)}` });
  return errors;
}

function isEmailAddress(address: string): boolean {
  return /^[^\s@<>,;:"()[\]\\]+@[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$/.test(address);
}

/** The same for a problem and for the alert that it became. */
export function problemKey(problem: Pick<Problem, "code" | "where" | "subject">): string {
  return findingKey(problem as Finding);
}

/** What a receiver has to be told now. */
export interface PendingNotifications {
  began: Alert[];
  /** They last, and it is time to say so again. */
  lasting: Alert[];
  ended: Alert[];
}

export function getPendingNotifications(receiver: Receiver, alerts: Iterable<Alert>, nowMs: number): PendingNotifications {
  const pending: PendingNotifications = { began: [], lasting: [], ended: [] };
  if ((receiver.pausedUntilMs ?? 0) > nowMs) return pending;
  for (const alert of alerts) {
    const notified = Object.hasOwn(alert.told, receiver.name) ? alert.told[receiver.name] : undefined;
    if (alert.endedAtMs !== undefined) {
      // Who was never told of it need not hear that it is over.
      if (notified !== undefined && notified.end !== true) pending.ended.push(alert);
    } else if (receiver.least === "error" && alert.severity === "warning") continue;
    else if (notified === undefined) pending.began.push(alert);
    else if (receiver.repeatMs > 0 && nowMs - notified.atMs >= receiver.repeatMs) pending.lasting.push(alert);
  }
  return pending;
}

export const hasNotifications = ({ began, lasting, ended }: PendingNotifications): boolean =>
  began.length + lasting.length + ended.length > 0;
