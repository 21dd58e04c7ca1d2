/** Renders one field of a form, with its label, help text and validation error. */
import type { JSX } from "preact";
import type { FormField } from "../../forms/form.ts";
import { Prose } from "../basics.tsx";
import { CronInput } from "./cron-input.tsx";
import { EmptyPicker } from "./empty-picker.tsx";
import { FieldError } from "./fields.tsx";
import { FileField } from "./file-field.tsx";
import { NamesInput, PairsInput, RulesInput } from "./list-inputs.tsx";
import { RepeatedInput } from "./repeated-input.tsx";

interface FormInputProps {
  id: string;
  field: FormField;
  value: string;
  error?: string | undefined;
  timeZone?: string | undefined;
  onChange: (value: string) => void;
}

export function FormInput({ id, field, value, error, timeZone = "UTC", onChange }: FormInputProps): JSX.Element {
  const { label, help, list, files, isCheckbox, isWide } = field;
  const describedBy = error === undefined ? help && `${id}-help` : `${id}-fault`;
  const notes = (
    <>
      {field.empty === undefined ? (
        <FieldError id={`${id}-fault`} text={error} />
      ) : (
        <div id={`${id}-fault`}>
          <EmptyPicker {...field.empty} />
        </div>
      )}
      {help !== undefined && (
        <span class="small" id={`${id}-help`}>
          <Prose text={help} />
        </span>
      )}
    </>
  );
  if (list !== undefined) {
    const props = { value, onChange, ...list };
    return (
      <fieldset id={id} class="field wide" aria-describedby={describedBy}>
        <legend class="small">{label}</legend>
        {props.of === "names" ? <NamesInput {...props} /> : props.of === "pairs" ? <PairsInput {...props} /> : <RulesInput {...props} />}
        {notes}
      </fieldset>
    );
  }
  if (files !== undefined) {
    const choose = ([file]: [File, ...File[]]): void => {
      files.value = [file];
      onChange(file.name);
    };
    return (
      <div class="field wide">
        <FileField id={id} what="a file" files={files.value} onFiles={choose} />
        {notes}
      </div>
    );
  }
  const common = { id, "aria-invalid": error !== undefined, "aria-describedby": describedBy };
  if (isCheckbox)
    return (
      <div class="field wide">
        <label class="check">
          <input {...common} type="checkbox" checked={value === "true"} onChange={(event) => onChange(`${event.currentTarget.checked}`)} />
          {label}
        </label>
        {notes}
      </div>
    );
  const control = <Control field={field} attributes={{ ...common, value }} onChange={onChange} />;
  return (
    <>
      <div class={isWide ? "field wide" : "field"}>
        <label for={id}>{label}</label>
        {field.isCron ? <CronInput {...{ label, value, timeZone, onChange }}>{control}</CronInput> : control}
        {notes}
      </div>
      {field.isRepeated && <RepeatedInput id={id} expected={value} />}
    </>
  );
}

function Control({ field, attributes, onChange }: Pick<FormInputProps, "field" | "onChange"> & { attributes: object }): JSX.Element {
  const { options, placeholder, isSecret, lines } = field;
  const report = ({ currentTarget }: { currentTarget: { value: string } }): void => onChange(currentTarget.value);
  if (options !== undefined)
    return (
      <select {...attributes} onChange={report}>
        {Object.entries(options).map(([key, text]) => (
          <option key={key} value={key}>
            {text}
          </option>
        ))}
      </select>
    );
  if (lines !== undefined) return <textarea {...attributes} rows={lines} spellcheck={false} placeholder={placeholder} onInput={report} />;
  const kind = isSecret ? ({ type: "password", autocomplete: "new-password" } as const) : { autocomplete: "off" };
  return <input {...attributes} {...kind} placeholder={placeholder} onInput={report} />;
}
