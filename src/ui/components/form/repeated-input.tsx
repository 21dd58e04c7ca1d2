/** Asks for a new password a second time. The text goes into no request: it only keeps the form from being submitted while it differs. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { Field } from "./fields.tsx";

const MISMATCH = "The passwords do not match.";

/** @param id that of the first input */
export function RepeatedInput({ id, expected }: { id: string; expected: string }): JSX.Element {
  const typed = useSignal("");
  return (
    <Field id={`${id}-repeated`} label="Confirm password" error={expected.startsWith(typed.value) ? undefined : MISMATCH}>
      <input
        id={`${id}-repeated`}
        type="password"
        autocomplete="new-password"
        ref={(input) => input?.setCustomValidity(typed.value === expected ? "" : MISMATCH)}
        value={typed.value}
        onInput={(event) => (typed.value = event.currentTarget.value)}
      />
    </Field>
  );
}
