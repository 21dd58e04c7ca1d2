/** Basic form fields, and a hook that submits a change and renders its error. */
import { type Signal, useSignal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import { ApiError, send } from "../../client/api.ts";
import { ErrorMessage, Prose } from "../basics.tsx";
import { type Refusal, useLateRefusals } from "../late-refusals.ts";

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

export interface Submitter {
  /** Returns whether the request succeeded. If not, `refused` shows `failed` and the error. */
  submit: (failed: string, method: string, path: string, body?: object) => Promise<boolean>;
  /** Like `submit`, for an action that takes several requests. */
  run: (failed: string, act: () => Promise<unknown>) => Promise<boolean>;
  /** The error of the last submit. */
  refused: JSX.Element | null;
}

export function useSubmit(): Submitter {
  const last = useSignal<Refusal | null>(null);
  const reportIfGone = useLateRefusals();
  const trying: Submitter["run"] = async (failed, act) => {
    last.value = null;
    try {
      await act();
      return true;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      last.value = { what: failed, error };
      reportIfGone(last.value);
      return false;
    }
  };
  return {
    run: trying,
    submit: (failed, method, path, body) => trying(failed, () => send(method, path, body)),
    refused: last.value === null ? null : <ErrorMessage {...last.value} />,
  };
}
