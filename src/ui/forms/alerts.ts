/** Forms about who is told of alerts. */
import { roost } from "../shell.ts";
import { type Call, deletion, form, type Form, listIn } from "./form.ts";

const HOUR_MS = 3_600_000;
const ABOUT = "It is told when an alert begins, each day while it lasts, and when it is over. A receiver with the same name is replaced.";
const COMMON = {
  name: { label: "Name", isNeeded: true },
  least: { label: "It gets", options: { warning: "errors and warnings", error: "only errors" } },
} as const;

function setting(receiver: object, secret: string): Call {
  return { method: "PUT", path: "/alerts/receivers", body: { receiver: { ...receiver, repeatMs: 24 * HOUR_MS }, secret } };
}

export function addWebhook(): Form {
  return form({
    title: "Send alerts to a webhook",
    about: ABOUT,
    verb: "Add the receiver",
    fields: {
      ...COMMON,
      secret: { label: "Address, which is kept secret", placeholder: "https://…", isNeeded: true, isSecret: true, isWide: true },
    },
    call: ({ secret, ...receiver }) => setting({ ...receiver, kind: "webhook" }, secret),
    command: ({ name, least }) => roost(["alert", "webhook", name], { urlFile: "-", errorsOnly: least === "error" }),
  });
}

export function addMail(): Form {
  return form({
    title: "Send alerts by mail",
    about: ABOUT,
    verb: "Add the receiver",
    fields: {
      ...COMMON,
      to: { label: "To", placeholder: "ann@example.org, …", isNeeded: true },
      from: { label: "From", placeholder: "roost@example.org", isNeeded: true },
      server: { label: "Server", placeholder: "smtp://USER@HOST:587", isNeeded: true },
      secret: { label: "Password there", isSecret: true },
    },
    call: ({ secret, to, ...receiver }) => setting({ ...receiver, kind: "mail", to: listIn(to) }, secret),
    command: ({ name, least, to, from, server, secret }) =>
      roost(["alert", "mail", name], { to: listIn(to), from, server, passwordFile: secret !== "" && "-", errorsOnly: least === "error" }),
  });
}

export function pauseReceiver(name: string): Form {
  return form({
    title: `Pause ${name}`,
    about: "Alerts that still last when the pause is over are sent then.",
    verb: `Pause ${name}`,
    fields: { hours: { label: "For", options: { 1: "1 hour", 4: "4 hours", 24: "1 day", 168: "1 week" } } },
    call: ({ hours }) => ({ method: "POST", path: `/alerts/receivers/${name}/pause`, body: { pauseMs: Number(hours) * HOUR_MS } }),
    command: ({ hours }) => roost(["alert", "pause", name], { for: `${hours}h` }),
  });
}

export function deleteReceiver(name: string): Form {
  return deletion(`receiver ${name}`, "It is told of no alert any more.", `/alerts/receivers/${name}`, ["alert", "delete", name]);
}
