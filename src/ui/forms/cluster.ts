/** Forms for settings, tasks and the self-test. */
import { formatList } from "../../base/text/words.ts";
import type { Setting__Output } from "../../gen/roost/v1/cluster.ts";
import { type Flags, formatCommand } from "../format/shell-commands.ts";
import { formatSettingValue, settingDisplay, settingUnits } from "../view-models/settings.ts";
import { nodes } from "../client/store.ts";
import { createConsentFields, listAccepted } from "./consents.ts";
import { choices, confirmForm, form, type Form, type FormField, post } from "./form.ts";
import { splitList } from "../../base/text/option-values.ts";

/** A list for a choice, a number and its unit for a duration or size, and otherwise text. */
function settingFields({ key, value }: Setting__Output): Record<string, FormField> {
  const { choices, zero, unit: fixedUnit } = settingDisplay(key);
  if (choices !== undefined) {
    // The description and the CLI refer to the choices by their values.
    const options = Object.entries(choices).map(([choice, text]): [string, string] => [
      choice,
      text.toLowerCase().includes(choice) ? text : `${text} (${choice})`,
    ]);
    return { value: { label: "Value", value, options: Object.fromEntries(options), isWide: true } };
  }
  const label = fixedUnit === undefined ? "Value" : `Value (${fixedUnit})`;
  const help = zero === undefined ? {} : { help: `0 means “${zero.toLowerCase()}”.` };
  const units = settingUnits(key);
  const unit = units.findLast(({ size }) => Number(value) >= size && Number(value) % size === 0) ?? units[0];
  if (unit === undefined) return { value: { label, value, ...help, isWide: true, ...(key.endsWith("Keys") && { lines: 4 }) } };
  return {
    value: { label, value: String(Number(value) / unit.size), ...help, isNeeded: true },
    unit: {
      label: "Unit",
      value: unit.suffix,
      options: Object.fromEntries(units.map(({ suffix, label }) => [suffix, label])),
      isShown: ({ value = "" }) => value === "" || isBareNumber(value),
    },
  };
}

function isBareNumber(text: string): boolean {
  return /^[\d.]+$/.test(text.trim());
}

export function changeSetting(setting: Setting__Output): Form {
  const { key, description, defaultValue } = setting;
  // A unit typed into the field, as in `90s`, replaces the select.
  const withUnit = ({ value = "", unit = "" }: Record<string, string>): string => (isBareNumber(value) ? value + unit : value);
  return form({
    title: settingDisplay(key).label,
    about: `${description} Default: ${formatSettingValue(key, defaultValue)}.`,
    verb: "Save setting",
    edits: true,
    fields: settingFields(setting),
    call: (values) => ({ method: "PATCH", path: `/settings/${encodeURIComponent(key)}`, body: { value: withUnit(values) } }),
    command: (values) => formatCommand(["settings", "set", key, withUnit(values)]),
  });
}

export function resetSetting({ key, defaultValue }: Setting__Output): Form {
  const call = { method: "PATCH", path: `/settings/${encodeURIComponent(key)}`, body: { reset: true } };
  const about = `Restores the default value of “${settingDisplay(key).label}”: ${formatSettingValue(key, defaultValue)}.`;
  return confirmForm("Reset setting", about, call, ["settings", "reset", key]);
}

export function cancelTask(id: string): Form {
  const call = post(`/tasks/${id}/cancel`);
  return confirmForm(`Cancel task ${id}`, "Jobs that have already finished are rolled back.", call, ["task", "cancel", id]);
}

export function applyRebalance(steps: readonly { vm: string; to: string }[]): Form {
  const about = `Live-migrates ${formatList(steps.map(({ vm, to }) => `${vm} to ${to}`))}, one at a time. It ends where the recommendations have changed.`;
  const targets = Object.fromEntries(steps.map(({ vm, to }) => [vm, to]));
  return confirmForm("Apply recommendations", about, post("/rebalance", { targets }), ["cluster", "rebalance"], { apply: true });
}

export function pauseHa(): Form {
  return form({
    title: "Pause HA",
    about:
      "For network maintenance: no VM is frozen, killed, fenced or failed over until the pause ends. The VMs of a host that fails meanwhile stay down.",
    fields: { minutes: { label: "Duration", value: "60", options: { 15: "15 minutes", 30: "30 minutes", 60: "1 hour" } } },
    call: ({ minutes }) => post("/ha/pause", { durationMs: Number(minutes) * 60_000 }),
    command: ({ minutes }) => formatCommand(["ha", "pause"], { for: `${minutes}m` }),
  });
}

export function resumeHa(): Form {
  return confirmForm("Resume HA", "From now on, a network outage freezes or restarts HA-protected VMs again.", post("/ha/resume"), [
    "ha",
    "resume",
  ]);
}

export function startSelfTest(): Form {
  return form({
    title: "Run self-test",
    about: "Tests every node and pool with tiny canary VMs, and deletes them afterward. It is safe in production.",
    fields: {
      network: { label: "Network", picks: "networks", placeholder: "Default" },
      store: { label: "Backup store", picks: "backup-stores", placeholder: "The first" },
    },
    call: (values) => post("/self-test", values),
    command: ({ network, store }) => formatCommand(["cluster", "test"], { network: network || false, store: store || false }),
  });
}

export function testWatchdog(): Form {
  const causes = ["downtime", "failover", "backup", "storage", "procedure", "unmanaged-vm"] as const;
  const drainedFirst = nodes.value
    .filter(({ witness }) => !witness)
    .toSorted((a, b) => Number(b.state === "maintenance") - Number(a.state === "maintenance"));
  return form({
    title: "Test a watchdog",
    about: "Hangs a drained node until its watchdog resets the host, without a shutdown, and times the failover of a canary.",
    verb: "Reset host",
    isFinal: true,
    fields: { disruptiveNode: { label: "Node", options: choices(drainedFirst.map(({ name }) => name)) }, ...createConsentFields(causes) },
    advanced: causes,
    call: (values) => post("/self-test", { disruptiveNode: values.disruptiveNode, accept: listAccepted(values) }),
    command: (values) => formatCommand(["cluster", "test"], { disruptive: values.disruptiveNode, accept: listAccepted(values) }),
  });
}

export function cancelSelfTest(): Form {
  return confirmForm("Cancel self-test", "Its canaries are deleted.", post("/self-test/cancel"), ["cluster", "test"], { cancel: true });
}

/** @param revision at which the page has read the differences */
export function finishRecovery(revision: number): Form {
  const toFlags = (values: Record<"skip" | "withoutFirewalls" | "discard", string>): Flags => ({
    skip: splitList(values.skip),
    withoutFirewalls: values.withoutFirewalls === "true",
    discard: values.discard === "true",
  });
  return form({
    title: "Finish review",
    about: "Takes the newer records over. Users' credentials then work again, and schedules, services and replicas resume.",
    isFinal: true,
    fields: {
      skip: { label: "Records to decline", help: "Their names, separated by commas", isWide: true },
      withoutFirewalls: { label: "Let VMs start without the firewalls that they had", isCheckbox: true, isWide: true },
      discard: { label: "Give up the records that are blocked", isCheckbox: true, isWide: true },
    },
    call: (values) => post("/recovery/finish", { revision, ...toFlags(values) }),
    command: (values) => formatCommand(["recovery", "finish"], toFlags(values)),
  });
}
