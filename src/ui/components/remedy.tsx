/** A button that opens the form for a remedy suggested by the API. */
import type { JSX } from "preact";
import type { Remedy__Output } from "../../gen/roost/v1/common.ts";
import type { RemedyCommand } from "../../model/health/remedy.ts";
import { getVdcName, vmsByName } from "../client/store.ts";
import { FormButton } from "./form/button.tsx";

/** `%` stands for the first argument. */
const LABELS: Readonly<Record<RemedyCommand, string>> = {
  "vm start": "Start %",
  "vm stop": "Stop %",
  "vm unpause": "Resume %",
  "vm migrate": "Migrate %",
  "vm move-disks": "Move the disks of %",
  "vm set": "Edit %",
  "vm replace-disk": "Replace the disk of %",
  "node fence": "Fence %",
  "node enable": "Enable %",
  "node undrain": "Return % to service",
  "node set": "Edit the labels of %",
  "pool create": "Create shared pool",
  "pool delete": "Delete pool %",
  "storage init": "Set up cluster storage",
  "storage recover": "Recover cluster storage",
  "storage disk add": "Add disk",
  "storage disk replace": "Replace disk",
  "backup create": "Back up %",
  "backup test": "Test a restore of %",
  "backup copy": "Copy backup %",
  "backup schedule create": "Schedule all VMs",
  "backup schedule set": "Add to %",
  "backup schedule enable": "Enable schedule %",
  "backup store create": "Add a store",
  "backup store show-key": "Show the key of %",
  "backup store confirm-key": "Confirm the key of %",
  "cluster recovery-key confirm": "Confirm recovery key",
  "retention release": "Release hold",
  "task cancel": "Cancel task %",
  "trash empty": "Empty trash",
  "policy disable": "Disable policy %",
  "settings set": "Change %",
  "token create": "Add node",
};

/** For commands that do many things, by the option that says which. */
const OPTION_LABELS: Readonly<Record<string, string>> = {
  "max-loss": "Replicate %",
  "copy-to": "Schedule copies",
  disk: "Take over a disk of %",
};

/** @param vm the VM whose row has the button. Its name is then left to screen readers. */
export function RemedyButton({ remedy, vm }: { remedy: Remedy__Output | null; vm?: { vm: string; vdc: string } }): JSX.Element | null {
  // A newer node may suggest a remedy that this version does not know.
  if (remedy === null || !Object.hasOwn(LABELS, remedy.command)) return null;
  const { command, options, arguments: words } = remedy;
  const label = OPTION_LABELS[Object.keys(options)[0] ?? ""] ?? LABELS[command as RemedyCommand];
  const isOfRow = vm !== undefined && /^(vm .*|backup \w+)$/.test(command);
  const role = /^(vm|task|trash|policy|backup) (?!store)/.test(command) ? "operator" : "admin";
  const subject = /^(vm \S+|backup create|backup test)$/.test(command) ? vmsByName.value.get(words[0] ?? "") : undefined;
  // A migration names nodes, which tenants do not see.
  const vdc = command === "vm migrate" ? null : subject === undefined ? (isOfRow ? vm.vdc : null) : getVdcName(subject);
  return (
    <FormButton role={role} vdc={vdc} form={(forms) => forms.remedyForm(remedy)}>
      <span class="clip">{isOfRow ? label.replace(/( of)? %/, "") : label.split("%").join(words[0])}</span>
      {vm !== undefined && <span class="hear"> for {vm.vm}</span>}
    </FormButton>
  );
}
