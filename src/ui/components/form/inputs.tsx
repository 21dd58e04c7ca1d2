/** Radio buttons styled as tiles, and a number input. */
import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { FieldError, Field, type FieldProps } from "./fields.tsx";

export function RadioGroup({ label, error, children }: Omit<FieldProps, "id">): JSX.Element {
  return (
    <fieldset class="field">
      <legend class="small">{label}</legend>
      <div class="pick even">{children}</div>
      <FieldError text={error} />
    </fieldset>
  );
}

export function RadioOption({
  group,
  checked,
  pick,
  text,
  small,
}: {
  group: string;
  checked: boolean;
  pick: () => void;
  text: string;
  small: string;
}): JSX.Element {
  return (
    <label>
      <input type="radio" name={group} checked={checked} onChange={pick} />
      <span>{text}</span>
      {small !== "" && <small class="small">{small}</small>}
    </label>
  );
}

export function NumberInput({
  id,
  label,
  value,
  onChange,
  error,
}: {
  id: string;
  label: string;
  value: number;
  onChange: (value: number) => void;
  error?: string | undefined;
}): JSX.Element {
  // Uncontrolled, so that partial input such as "0." or an empty field is not overwritten.
  const input = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => {
    if (input.current !== null && (input.current.valueAsNumber || 0) !== value) input.current.valueAsNumber = value;
  }, [value]);
  return (
    <Field id={id} label={label} error={error}>
      <input ref={input} id={id} type="number" min="0" step="any" onInput={(event) => onChange(event.currentTarget.valueAsNumber || 0)} />
    </Field>
  );
}
