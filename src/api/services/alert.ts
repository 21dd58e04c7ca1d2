/** Alerts, and who receives them. Secrets of receivers are in no answer. */
import { testMessage } from "../../alerts/message.ts";
import { invalid, RoostError, type Violation } from "../../base/errors.ts";
import type { ServiceMethods } from "../../base/rpc/rpc.ts";
import { sealedSecret } from "../../cluster/secrets/vault.ts";
import type { Alert as AlertMessage, Receiver as ReceiverMessage, Receiver__Output } from "../../gen/roost/v1/alert.ts";
import { type Alert, type Delivery, type Receiver, receiverFaults } from "../../model/alert.ts";
import { receiverPlace } from "../../model/keyring.ts";
import { remediesOf } from "../../model/remedy.ts";
import type { View } from "../../model/view.ts";
import { type CallContext, propose, readState } from "../context.ts";
import { toFinding } from "./doctor.ts";

const PAUSE_MAX_MS = 365 * 86_400_000;

export const alertService: ServiceMethods<"AlertService", CallContext> = {
  async ListAlerts(request, context) {
    const { view, info } = await readState(context, request.consistency);
    const alerts = [...view.alerts.values()].filter(({ endedAtMs }) => request.all || endedAtMs === undefined);
    return {
      alerts: alerts.toSorted((a, b) => b.beganAtMs - a.beganAtMs || (a.id < b.id ? -1 : 1)).map((alert) => toAlert(view, alert)),
      read: info,
    };
  },

  async ListReceivers(request, context) {
    const { view, info } = await readState(context, request.consistency);
    return { receivers: [...view.receivers.values()].toSorted((a, b) => (a.name < b.name ? -1 : 1)).map(toReceiver), read: info };
  },

  async SetReceiver({ receiver: given, secret: newSecret, requestId }, context) {
    if (given === null) throw invalid("receiver", "expected the receiver");
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const before = view.receivers.get(given.name);
    const by = deliveryOf(given, newSecret, before);
    const receiver: Omit<Receiver, "revision"> = {
      name: given.name,
      by,
      least: given.least === "error" ? "error" : "warning",
      repeatMs: given.repeatMs,
    };
    const violations = receiverFaults(receiver);
    if (given.least !== "" && given.least !== "error" && given.least !== "warning")
      violations.push({ field: "least", message: `expected error or warning, not ${JSON.stringify(given.least)}` });
    if (violations.length > 0) throw new RoostError({ kind: "invalid", violations });
    const isSame = before !== undefined && JSON.stringify(before.by) === JSON.stringify(by);
    const secret =
      newSecret === ""
        ? isSame
          ? before.secret
          : undefined
        : sealedSecret(view.cluster, { place: receiverPlace(given.name), text: newSecret });
    if (by.kind === "mail" && (new URL(by.server).username === "") !== (secret === undefined))
      throw invalid(
        "secret",
        "a mail server needs a user and his password, or neither",
        "write the user into the server: smtp://USER@HOST",
      );
    await propose(context, { type: "receiver.set", receiver: { ...receiver, ...(secret === undefined ? {} : { secret }) } }, requestId);
    return { receiver: toReceiver(needReceiver(context.store.view(), given.name)) };
  },

  async TestReceiver({ name }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const receiver = needReceiver(view, name);
    const secret = receiver.secret === undefined ? null : context.vault.open(view, { place: receiverPlace(name), text: receiver.secret });
    await context.hooks.sendAlert(receiver, secret, testMessage(view.cluster ?? { name: "" }, context.newId()));
    return {};
  },

  async PauseReceiver({ name, pauseMs, requestId }, context) {
    if (pauseMs < 0 || pauseMs > PAUSE_MAX_MS) throw invalid("pause_ms", "expected up to a year");
    const untilMs = pauseMs === 0 ? null : context.nowMs() + pauseMs;
    await propose(context, { type: "receiver.pause", name, untilMs }, requestId);
    return { receiver: toReceiver(needReceiver(context.store.view(), name)) };
  },

  async DeleteReceiver({ name, requestId }, context) {
    await propose(context, { type: "receiver.delete", name }, requestId);
    return {};
  },
};

function needReceiver(view: View, name: string): Receiver {
  const receiver = view.receivers.get(name);
  if (receiver === undefined) throw new RoostError({ kind: "not-found", what: "receiver", name }, "roost alert receivers shows them");
  return receiver;
}

function deliveryOf({ kind, server, from, to }: Receiver__Output, secret: string, before: Receiver | undefined): Delivery {
  const violations: Violation[] = [];
  if (kind === "webhook") {
    if (secret === "" && before?.by.kind === "webhook") return before.by;
    const url = URL.canParse(secret) ? new URL(secret) : null;
    if (url !== null && (url.protocol === "https:" || url.protocol === "http:")) return { kind, host: url.host };
    // What is wrong with it is not shown, because it is a secret.
    violations.push({ field: "secret", message: "expected the webhook's address, which begins with https://" });
  } else if (kind === "mail") {
    const url = URL.canParse(server) ? new URL(server) : null;
    if (url !== null && (url.protocol === "smtp:" || url.protocol === "smtps:") && url.hostname !== "" && url.password === "")
      return { kind, server, from, to };
    violations.push({
      field: "server",
      message: "expected smtp://USER@HOST:PORT without a password, or smtps:// for TLS from the beginning",
    });
  } else violations.push({ field: "kind", message: `expected webhook or mail, not ${JSON.stringify(kind)}` });
  throw new RoostError({ kind: "invalid", violations });
}

function toAlert(view: View, alert: Alert): AlertMessage {
  const { id, beganAtMs, endedAtMs = 0, told } = alert;
  return {
    ...toFinding(alert),
    id,
    startedAtMs: beganAtMs,
    endedAtMs,
    notified: Object.keys(told).toSorted(),
    remedies: endedAtMs === 0 ? remediesOf(view, alert) : [],
  };
}

function toReceiver({ name, by, least, repeatMs, pausedUntilMs = 0, problem = "" }: Receiver): ReceiverMessage {
  return { name, ...by, least, repeatMs, pausedUntilMs, problem };
}
