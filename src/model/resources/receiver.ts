/** The resource kind `receiver`: a webhook or a list of email addresses that is notified of alerts. */
import { invalid } from "../../base/errors.ts";
import { object, objectSchema, oneOf, optional, text, wholeNumber } from "../../base/schema.ts";
import { DAY_MS, formatDurationExact } from "../../base/units.ts";
import { msg } from "../messages/message.ts";
import type { Receiver__Output } from "../../gen/roost/v1/alert.ts";
import { deliverySchema, type Receiver, validateReceiver } from "../health/alert.ts";
import { receiverSecretPath } from "../cluster/keyring.ts";
import type { ResourceKind } from "../resource.ts";
import { ignoring } from "../../base/failures.ts";

type Spec = Pick<Receiver, "name" | "by" | "secret" | "least" | "repeatMs" | "summary">;

const DEFAULT_TIME_ZONE = "UTC";

export const RECEIVER: ResourceKind<Receiver, Receiver__Output, Spec> = {
  name: "receiver",
  plural: "receivers",
  description: "Receivers are notified of alerts, by webhook or by email.",
  table: { prefix: "45", keyedByName: true },
  onRecovery: "keep",
  limit: 20,
  scope: "cluster",
  permissions: { write: "admin" },
  fields: {
    url: { type: "text", label: "Webhook URL", help: "URL to post alerts to as JSON", secret: true, example: "https://…" },
    to: { type: "list", label: "Email recipients", flag: "--recipients", help: "email addresses to notify", example: "ann@example.org" },
    from: { type: "text", label: "Email sender", flag: "--sender", help: "sender address", example: "roost@example.org" },
    server: {
      type: "text",
      label: "SMTP server",
      help: "the mail server: smtp://USER@HOST:PORT, or smtps:// for implicit TLS",
      example: "smtp://USER@HOST:587",
    },
    password: { type: "text", label: "SMTP password", help: "password for the SMTP server", secret: true },
    minSeverity: {
      type: "text",
      label: "Minimum severity",
      help: "only send alerts of this severity or higher",
      choices: ["warning", "error"],
      default: "warning",
    },
    repeatMs: {
      type: "duration",
      label: "Repeat interval",
      help: "how often to resend alerts that are still active; 0s disables reminders",
      default: "1d",
    },
    summaryAt: { type: "text", label: "Daily summary at", help: "time of day to send a summary of the last day", example: "07:00" },
    timeZone: {
      type: "text",
      picks: "time-zones",
      label: "Time zone",
      help: "time zone of the daily summary",
      default: DEFAULT_TIME_ZONE,
      requires: "summaryAt",
      example: "Europe/Berlin",
    },
  },
  questions: {
    Type: { Email: { needs: ["to", "from", "server"], allows: ["password"] }, Webhook: { needs: ["url"] } },
  },
  columns: [
    { label: "Type", cell: ({ type }) => type },
    { label: "Destination", cell: ({ host, to }) => host || to.join(",") },
    { label: "Severity", cell: ({ minSeverity }) => minSeverity, wide: true },
    { label: "Repeat", cell: ({ repeatMs }) => (repeatMs ? formatDurationExact(repeatMs) : "never"), wide: true },
    { label: "Daily summary", cell: ({ summaryAt, timeZone }) => summaryAt && `${summaryAt} (${timeZone})`, wide: true },
    {
      label: "State",
      cell: ({ disabledUntilMs, problem }, time) =>
        disabledUntilMs > time.nowMs ? `disabled until ${time.format(disabledUntilMs)}` : problem || "enabled",
    },
  ],
  example: "admins --recipients ann@example.org --sender roost@example.org --server smtp://roost@mail.example.org:587 --password-file pw",
  deleteWarning: "It will no longer be notified of alerts, and its URL or password will be erased.",

  schema: objectSchema<Spec>({
    name: text,
    by: deliverySchema,
    secret: optional(text),
    least: oneOf("error", "warning"),
    repeatMs: wholeNumber,
    summary: optional(object({ at: text, timeZone: text })),
  }),
  toSpec(input, { before }) {
    const { name, minSeverity, repeatMs = DAY_MS } = input;
    if (!["", "warning", "error"].includes(minSeverity))
      throw invalid("minSeverity", `expected warning or error, not ${JSON.stringify(minSeverity)}`);
    const isEmail = input.server !== "" || input.from !== "" || input.to.length > 0;
    if (isEmail && input.url !== "") throw invalid("url", "expected either a webhook URL or email settings, not both");
    const delivery = isEmail ? readEmail(input, before) : readWebhook(input, before);
    return { name, ...delivery, ...readSummary(input, before), least: minSeverity === "error" ? "error" : "warning", repeatMs };
  },
  toMessage: ({ id = "", name, by, least, repeatMs, summary, disabledUntilMs = 0, problem = "", revision }) => ({
    id,
    name,
    type: by.kind === "mail" ? "email" : "webhook",
    ...(by.kind === "mail" ? { host: "", server: by.server, from: by.from, to: by.to } : { host: by.host, server: "", from: "", to: [] }),
    url: "",
    password: "",
    minSeverity: least,
    repeatMs,
    summaryAt: summary?.at ?? "",
    timeZone: summary?.timeZone ?? "",
    disabledUntilMs,
    problem,
    revision,
  }),
  validate: validateReceiver,
  summarize: ({ by }) => msg(by.kind === "mail" ? "notified-by-email" : "notified-by-webhook"),
  mapSecrets: (row, replace) =>
    row.secret === undefined ? row : { ...row, secret: replace({ place: receiverSecretPath(row.name), text: row.secret }) },
};

function readSummary({ summaryAt: at, timeZone: zone }: Receiver__Output, before: Receiver | undefined): Pick<Spec, "summary"> {
  // An update that turns the summary off still has its time zone.
  if (at === "" && ["", DEFAULT_TIME_ZONE, before?.summary?.timeZone].includes(zone)) return {};
  if (at === "") throw invalid("timeZone", "a time zone applies only to a daily summary", "set its time with `--summary-at`");
  if (!/^([01]?\d|2[0-3]):[0-5]\d$/.test(at)) throw invalid("summaryAt", `expected a time of day such as 07:00, not ${JSON.stringify(at)}`);
  const timeZone = zone || DEFAULT_TIME_ZONE;
  if (!ignoring("RangeError", () => new Intl.DateTimeFormat("en", { timeZone })))
    throw invalid("timeZone", `expected a time zone such as Europe/Berlin, not ${JSON.stringify(zone)}`);
  return { summary: { at, timeZone } };
}

function readWebhook({ url }: Receiver__Output, before: Receiver | undefined): Pick<Spec, "by" | "secret"> {
  if (url === "" && before?.by.kind === "webhook" && before.secret !== undefined) return { by: before.by, secret: before.secret };
  const parsed = URL.parse(url);
  // The error does not quote the URL, which usually contains a token.
  if (parsed === null || !["https:", "http:"].includes(parsed.protocol))
    throw invalid("url", "expected a webhook URL that starts with https://, or email settings");
  return { by: { kind: "webhook", host: parsed.host }, secret: url };
}

function readEmail({ server, from, to, password }: Receiver__Output, before: Receiver | undefined): Pick<Spec, "by" | "secret"> {
  const parsed = URL.parse(server);
  if (parsed === null || !["smtp:", "smtps:"].includes(parsed.protocol) || parsed.hostname === "" || parsed.password !== "")
    throw invalid("server", "expected smtp://USER@HOST:PORT without a password, or smtps:// for implicit TLS");
  // The stored password is never sent to a different server, which could belong to whoever changed the receiver.
  const secret = password || (before?.by.kind === "mail" && before.by.server === server ? before.secret : undefined);
  if ((parsed.username === "") !== (secret === undefined))
    throw invalid(
      "password",
      "expected both a user and a password for the SMTP server, or neither",
      "include the user in the server URL: smtp://USER@HOST",
    );
  return { by: { kind: "mail", server, from, to }, ...(secret !== undefined && { secret }) };
}
