/** Marks a backup or snapshot whose guest could not be quiesced. */
import type { JSX } from "preact";
import { capitalize } from "../../base/text/words.ts";
import { describeFreezeError } from "../../model/backup/freeze.ts";

export function FreezeFailure({ freezeError }: { freezeError: string }): JSX.Element | null {
  if (freezeError === "") return null;
  return (
    <details class="soft">
      <summary>Freeze failed</summary>
      {capitalize(describeFreezeError(freezeError))}
    </details>
  );
}
