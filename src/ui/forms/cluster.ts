/** Forms about settings and tasks. */
import { formatSetting } from "../../base/units.ts";
import type { Setting__Output } from "../../gen/roost/v1/cluster.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { form, type Form, confirmForm } from "./form.ts";

export function changeSetting({ key, value, description, expected }: Setting__Output): Form {
  return form({
    title: `Change ${key}`,
    about: description,
    verb: "Set it",
    edits: true,
    fields: { value: { label: `Value: ${expected}`, value: formatSetting(key, value), isWide: true } },
    call: (body) => ({ method: "PATCH", path: `/settings/${encodeURIComponent(key)}`, body }),
    command: (values) => formatCommand(["settings", "set", key, values.value]),
  });
}

export function resetSetting({ key, description, defaultValue }: Setting__Output): Form {
  const call = { method: "PATCH", path: `/settings/${encodeURIComponent(key)}`, body: { reset: true } };
  return confirmForm(`Set ${key} back to ${formatSetting(key, defaultValue) || "its default"}`, description, call, [
    "settings",
    "reset",
    key,
  ]);
}

export function cancelTask(id: string): Form {
  const call = { method: "POST", path: `/tasks/${id}/cancel`, body: {} };
  return confirmForm(`Cancel and undo ${id}`, "What it has done so far is undone, the last step first.", call, ["task", "cancel", id]);
}
