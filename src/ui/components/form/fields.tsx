/** Basic form fields. */
import type { Signal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import { Prose } from "../basics.tsx";

export function FieldError({ text, id }: { text: string | undefined; id?: string }): JSX.Element | null {
  return text === undefined ? null : (
    <span class="st bad" id={id}>
      <Prose text={text} period={false} />
    </span>
  );
}

export interface FieldProps {
  id: string;
  label: string;
  error?: string | undefined;
  children: ComponentChildren;
}

export function Field({ id, label, error, children }: FieldProps): JSX.Element {
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children}
      <FieldError text={error} />
    </div>
  );
}

interface TextFieldProps extends Omit<FieldProps, "children"> {
  value: Signal<string>;
  placeholder?: string;
  isSecret?: true;
  /** Defaults to `off`. */
  autocomplete?: string;
  required?: boolean;
  readOnly?: boolean;
}

/** A single-line input bound to a signal. */
export function TextField({ id, label, error, value, autocomplete = "off", isSecret, ...input }: TextFieldProps): JSX.Element {
  return (
    <Field id={id} label={label} error={error}>
      <input
        id={id}
        autocomplete={autocomplete}
        value={value.value}
        onInput={(event) => (value.value = event.currentTarget.value)}
        {...input}
        {...(isSecret === undefined ? {} : ({ type: "password" } as const))}
      />
    </Field>
  );
}
