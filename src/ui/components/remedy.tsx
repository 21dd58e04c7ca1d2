/** A button for a remedy that the API names. It opens the form that does it, with its plan. */
import type { JSX } from "preact";
import type { Remedy__Output } from "../../gen/roost/v1/common.ts";
import type { RemedyCommand } from "../../model/health/remedy.ts";
import { FormButton } from "./form/button.tsx";

/** `%` stands for the first argument. */
const LABELS: Readonly<Record<RemedyCommand, string>> = {
  "vm start": "Start %",
  "vm shutdown": "Stop %",
  "vm unpause": "Let % continue",
  "vm migrate": "Move %",
  "vm move-disks": "Move the disks of %",
  "vm set": "Change %",
  "vm replace-disk": "Give up the disk of %",
  "node fence": "Fence %",
  "node remove": "Remove %",
  "node enable": "Let % take new VMs",
  "node undrain": "Use % again",
  "node set": "Label %",
  "pool create": "Make a shared pool",
  "pool delete": "Delete pool %",
  "task cancel": "Cancel and undo %",
  "trash empty": "Empty the trash there",
  "policy disable": "Turn off %",
  "settings set": "Change %",
  "token create": "Add a node",
};

export function RemedyButton({ remedy }: { remedy: Remedy__Output | null }): JSX.Element | null {
  // A newer node may name one that this page does not know.
  if (remedy === null || !Object.hasOwn(LABELS, remedy.command)) return null;
  const text = LABELS[remedy.command as RemedyCommand].split("%").join(remedy.arguments[0]);
  return (
    <FormButton role={/^(vm|task|trash|policy) /.test(remedy.command) ? "operator" : "admin"} form={(forms) => forms.remedyForm(remedy)}>
      <span class="clip">{text}</span>
    </FormButton>
  );
}
