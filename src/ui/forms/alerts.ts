/** The form that pauses a receiver. */
import { HOUR_MS } from "../../base/units.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { form, type Form } from "./form.ts";

export function pauseReceiver(name: string): Form {
  return form({
    title: `Pause ${name}`,
    about: "No notifications are sent during the pause. When it ends, the receiver is notified of any alerts that are still active.",
    verb: `Pause ${name}`,
    fields: { hours: { label: "Duration", options: { 1: "1 hour", 4: "4 hours", 24: "1 day", 168: "1 week" } } },
    call: ({ hours }) => ({ method: "POST", path: `/receivers/${name}/pause`, body: { pauseMs: Number(hours) * HOUR_MS } }),
    command: ({ hours }) => formatCommand(["receiver", "pause", name], { for: `${hours}h` }),
  });
}
