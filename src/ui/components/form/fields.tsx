/** Fields of forms, and changes that are sent with their refusal beside them. */
import { type Signal, useSignal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import { ApiError, send } from "../../client/api.ts";
import { ErrorMessage } from "../basics.tsx";

/** What is wrong with a field stands below it. */
export function FieldError({ text, id }: { text: string | undefined; id?: string }): JSX.Element | null {
  return text === undefined ? null : (
    <span class="st bad" id={id}>
      {text}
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
  /** A password: it is not shown. */
  isSecret?: true;
  /** What the browser may fill in; absent: nothing. */
  autocomplete?: string;
  required?: boolean;
}

/** One line of text, kept in a signal. */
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

export interface Submitter {
  /** Sends a change. Returns whether it was taken; if not, `refused` says why. */
  submit: (failed: string, method: string, path: string, body?: object) => Promise<boolean>;
  /** The same for what takes more than one request. */
  run: (failed: string, act: () => Promise<unknown>) => Promise<boolean>;
  /** Why the last change was not taken. */
  refused: JSX.Element | null;
}

export function useSubmit(): Submitter {
  const last = useSignal<{ failed: string; refusal: ApiError } | null>(null);
  const trying: Submitter["run"] = async (failed, act) => {
    last.value = null;
    try {
      await act();
      return true;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      last.value = { failed, refusal: error };
      return false;
    }
  };
  return {
    run: trying,
    submit: (failed, method, path, body) => trying(failed, () => send(method, path, body)),
    refused: last.value === null ? null : <ErrorMessage what={last.value.failed} error={last.value.refusal} />,
  };
}
