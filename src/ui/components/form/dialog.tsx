/** Draws a form of ../forms: its fields with their faults, what would happen, and the same as a command and as a call of the API. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { RoostError } from "../../../base/errors.ts";
import type { DryRunResult } from "../../../base/rpc/dry-run-result.ts";
import { ApiError, send } from "../../client/api.ts";
import type { Form, FormField } from "../../forms/form.ts";
import { navigate } from "../../router.ts";
import { formatCurl, withInput } from "../../format/shell-commands.ts";
import { formatNames } from "../../format/text.ts";
import { showForm } from "./button.tsx";
import { Action, Code, Skeleton, ErrorMessage, EquivalentCommand } from "../basics.tsx";
import { FieldError } from "./fields.tsx";

/** The plan follows the form after this pause. */
const DEBOUNCE_MS = 200;
/** Of effects and of events. */
const MAX_LINES = 8;

type Values = Record<string, string>;

function mapFields({ fields }: Form, valueOf: (field: FormField, key: string) => string): Values {
  return Object.fromEntries(Object.entries(fields).map(([key, field]) => [key, valueOf(field, key)]));
}

/** Returns the answer or the refusal. What the form itself finds wrong looks like a refusal of the API. */
async function attempt(form: Form, values: Values, plan: boolean): Promise<unknown> {
  try {
    const { method, path, body } = form.call(values);
    return await send(method, plan ? `/dry-run${path}` : path, body);
  } catch (error) {
    if (error instanceof RoostError && error.fault.kind === "invalid") return new ApiError(400, error.message, error.fault);
    if (error instanceof ApiError) return error;
    throw error;
  }
}

export function FormDialog({ form, closed }: { form: Form; closed: () => void }): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const shown = useSignal<{ about: string; text: string } | null>(null);
  useLayoutEffect(() => {
    dialog.current?.showModal();
    // Typing replaces the first value, as it does in a field that the Tab key has reached.
    if (document.activeElement instanceof HTMLInputElement) document.activeElement.select();
  }, []);
  // This way the browser gives the focus back to the button that opened it.
  const close = (): void => dialog.current?.close();
  const done = (answer: unknown, values: Values): void => {
    shown.value = form.oneTimeSecret?.(answer as never) ?? null;
    if (shown.value === null) close();
    const next = form.next?.(answer as never);
    if (next !== undefined) void showForm(() => next);
    if (form.redirectTo !== undefined) navigate(form.redirectTo(values));
  };
  return (
    <dialog ref={dialog} aria-labelledby="form-title" onClose={closed}>
      <div class="stack">
        <div>
          <h2 id="form-title">{form.title}</h2>
          <p class="soft">{shown.value?.about ?? form.about}</p>
        </div>
        {shown.value === null ? (
          <FormBody form={form} done={done} close={close} />
        ) : (
          <>
            <Code text={shown.value.text} />
            <div class="acts">
              <button type="button" onClick={close}>
                Close
              </button>
            </div>
          </>
        )}
      </div>
    </dialog>
  );
}

/** What would happen, in sentences. The events are told where nothing else says it. */
function describeDryRun(form: Form, { response, effects, events }: DryRunResult): string[] {
  const some = (lines: string[]): string[] =>
    lines.length > MAX_LINES ? [...lines.slice(0, MAX_LINES - 1), `And ${lines.length - MAX_LINES + 1} more.`] : lines;
  const summary = [
    ...(form.plan?.(response as never) ?? []),
    ...some(effects.map(({ vms, action }) => `${formatNames(vms, 6)} would ${action}${action.endsWith(".") ? "" : "."}`)),
  ];
  const warnings = (form.warnings?.(response as never) ?? []).map((warning) => `Warning: ${warning}`);
  if (summary.length > 0) return [...summary, ...warnings];
  if (events.length === 0) return ["Nothing: it is like this already."];
  const eventLines = some(
    events.filter(({ kind }) => !kind.startsWith("job.")).map(({ subjectName, message }) => `${subjectName}: ${message}`),
  );
  return [...eventLines, ...(events.some(({ kind }) => /^(vm|task|port-forward)\b/.test(kind)) ? [] : ["No VM is changed."]), ...warnings];
}

function FormBody({ form, done, close }: { form: Form; done: (answer: unknown, values: Values) => void; close: () => void }): JSX.Element {
  const initial = mapFields(form, ({ value, options = {} }) => value ?? Object.keys(options)[0] ?? "");
  const typed = useSignal({ ...initial, ...form.typed });
  const confirmation = useSignal("");
  /** The plan or the refusal, with the values that it is for. */
  const outcome = useSignal<{ of: Values; is: ApiError | string[] } | null>(null);
  const isSent = useSignal(false);
  /** Counts what was typed and sent. A plan that was asked for before is not shown. */
  const turn = useRef(0);
  const fields = Object.entries(form.fields);
  const values = mapFields(form, ({ isSecret }, key) => (isSecret ? typed.value[key] : typed.value[key]?.trim()) ?? "");
  const missing = fields.filter(([key, { isNeeded }]) => isNeeded && values[key] === "").map(([, { label }]) => `“${label}”`);
  const isUnchanged = form.edits === true && fields.every(([key]) => values[key] === initial[key]?.trim());
  const hasPlan = form.plan !== null && missing.length === 0 && !isUnchanged;
  useEffect(() => {
    if (!hasPlan) return;
    const [own, of] = [turn.current, typed.value];
    const plan = async (): Promise<void> => {
      const answer = await attempt(form, values, true);
      if (turn.current === own)
        outcome.value = { of, is: answer instanceof ApiError ? answer : describeDryRun(form, answer as DryRunResult) };
    };
    const timer = setTimeout(() => void plan(), own === 0 ? 0 : DEBOUNCE_MS);
    return () => clearTimeout(timer);
  }, [typed.value]);
  const say = (key: string, value: string): void => {
    turn.current++;
    typed.value = { ...typed.value, [key]: value };
  };
  const isFresh = outcome.value?.of === typed.value;
  const obstacles: [is: boolean, why: string][] = [
    [isSent.value, "it is under way"],
    [missing.length > 0, `fill in ${formatNames(missing)}`],
    [isUnchanged, "nothing is changed yet"],
    [hasPlan && isFresh && outcome.value?.is instanceof ApiError && !outcome.value.is.isTransient, "it would be refused"],
    [form.isFinal === true && !isFresh, "the plan is not there yet"],
    [confirmation.value.trim() !== (form.confirms ?? ""), `type ${form.confirms}`],
  ];
  const blocked = obstacles.find(([is]) => is)?.[1] ?? null;
  const submit = async (): Promise<void> => {
    turn.current++;
    isSent.value = true;
    const answer = await attempt(form, values, false);
    isSent.value = false;
    if (answer instanceof ApiError) outcome.value = { of: typed.value, is: answer };
    else done(answer, values);
  };
  // An old plan stays until the next one is there, so that nothing flickers.
  const shown = hasPlan || isFresh ? (outcome.value?.is ?? null) : null;
  const refusal = shown instanceof ApiError ? shown : null;
  const isTaken = refusal?.reason === "EXISTS" && Object.hasOwn(form.fields, "name");
  const errors = Map.groupBy(
    isTaken ? [{ field: "name", message: refusal.message }] : (refusal?.fields ?? []),
    ({ field }) => fields.find(([key, one]) => (one.faults ?? new RegExp(`\\b${key}\\b`)).test(field))?.[0],
  );
  return (
    <form
      class="stack"
      onSubmit={(event) => {
        event.preventDefault();
        if (blocked === null) void submit();
      }}
    >
      <div class="even gapped" hidden={fields.length === 0 && form.confirms === undefined}>
        {fields.map(([key, field]) => (
          <Input
            key={key}
            id={`form-${key}`}
            field={field}
            value={typed.value[key] ?? ""}
            error={errors
              .get(key)
              ?.map(({ message }) => message)
              .join("; ")}
            onChange={(value) => say(key, value)}
          />
        ))}
        {form.confirms !== undefined && (
          <Input
            id="form-confirmation"
            field={{ label: `Type ${form.confirms} to confirm` }}
            value={confirmation.value}
            error={undefined}
            onChange={(value) => (confirmation.value = value)}
          />
        )}
      </div>
      <div class="acts">
        <Action kind="main" reads blocked={blocked} onClick={() => void submit()}>
          {form.verb}
        </Action>
        {/* The key that has opened the form may still be down. */}
        <button type="button" onClick={close} autofocus={form.isFinal === true && form.confirms === undefined && fields.length === 0}>
          Not now
        </button>
        <input type="submit" hidden />
      </div>
      {/* Below the buttons, so that they do not move while somebody aims at them. */}
      {hasPlan && refusal === null && (
        <div role="status">
          <b>What would happen</b>
          {Array.isArray(shown) ? shown.map((line) => <p key={line}>{line}</p>) : <Skeleton lines={1} />}
        </div>
      )}
      {(errors.size === 0 || errors.has(undefined)) && <ErrorMessage what="This is not possible." error={refusal} />}
      <EquivalentCommand texts={equivalentCommands(form, values)} hasYaml={form.yaml !== undefined} />
    </form>
  );
}

function equivalentCommands(form: Form, values: Values): string[] {
  const open = mapFields(form, ({ isSecret }, key) => (isSecret && values[key] !== "" ? "SECRET" : (values[key] ?? "")));
  try {
    const { method, path, body } = form.call(open);
    const yaml = form.yaml?.(open) ?? null;
    return [form.command(open), ...(yaml === null ? [] : [withInput(yaml.command, yaml.text)]), formatCurl(method, path, body)];
  } catch (error) {
    if (error instanceof RoostError) return ["# Something in the form is not right yet."];
    throw error;
  }
}

interface InputProps {
  id: string;
  field: FormField;
  value: string;
  error: string | undefined;
  onChange: (value: string) => void;
}

function Input({ id, field: { label, options, placeholder, isSecret, isWide }, value, error, onChange }: InputProps): JSX.Element {
  const common = { id, value, "aria-invalid": error !== undefined, "aria-describedby": error && `${id}-fault` };
  const kind = isSecret ? ({ type: "password", autocomplete: "new-password" } as const) : { autocomplete: "off" };
  return (
    <div class={isWide ? "field wide" : "field"}>
      <label for={id}>{label}</label>
      {options === undefined ? (
        <input {...common} {...kind} placeholder={placeholder} onInput={(event) => onChange(event.currentTarget.value)} />
      ) : (
        <select {...common} onChange={(event) => onChange(event.currentTarget.value)}>
          {Object.entries(options).map(([key, text]) => (
            <option key={key} value={key}>
              {text}
            </option>
          ))}
        </select>
      )}
      <FieldError id={`${id}-fault`} text={error} />
    </div>
  );
}
