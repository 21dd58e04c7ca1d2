/** Renders a form from ../forms: its fields and their errors, the dry run, and the equivalent CLI command and API call. */
import { type Signal, useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useContext, useLayoutEffect, useRef } from "preact/hooks";
import { RoostError } from "../../../base/errors.ts";
import type { DryRunResult } from "../../../base/rpc/dry-run-result.ts";
import { ApiError, send, toApiError } from "../../client/api.ts";
import { saveFile } from "../../client/save-file.ts";
import { CancelledError } from "../../client/transfers.ts";
import type { Form, FormField, OneTimeResult } from "../../forms/form.ts";
import { getInitialValues, listShownFields, mapFields, rejectLostInput, resolveValues, type Values } from "../../forms/values.ts";
import { formatCurl, toFlag, withInput } from "../../format/shell-commands.ts";
import { splitHint } from "../../format/hints.ts";
import { formatNames } from "../../format/text.ts";
import { Action, Code, Skeleton, ErrorMessage, EquivalentCommand, FlagLabels, Prose, renderHintPart } from "../basics.tsx";
import { FormInput } from "./input.tsx";
import { formatEstimate } from "../../../model/pricing/format.ts";
import { holdOpen, RELEASE } from "./hold-open.ts";
import { useDryRun } from "./use-dry-run.ts";
import { useSubmit } from "./use-submit.tsx";
import { formatProtectionLoss } from "../../../base/rpc/protection-losses.ts";
import { suggestions } from "../../client/suggestions.ts";

/** Longer lists of effects or events are truncated. */
const MAX_LINES = 8;

function listFlagLabels({ fields }: Form): Values {
  const pairs = Object.entries(fields).flatMap(([key, { label, flags = [toFlag(key)] }]) => flags.map((flag) => [flag, label] as const));
  return Object.fromEntries(pairs);
}

/** Returns the response or the error. Every request and dry run of a form passes here, so none is sent with less than was typed. */
async function attempt(form: Form, typed: Values, { dryRun, acceptLoss, pinned, close }: AttemptOptions): Promise<unknown> {
  try {
    rejectLostInput(form, typed);
    const values = resolveValues(form, typed);
    if (form.call === undefined) return await (dryRun === undefined ? form.submit?.(values, close) : form.preview?.(values, dryRun));
    const { method, path, body } = form.call(values);
    return await send(method, dryRun ? `/dry-run${path}` : path, pinned === undefined ? body : { ...body, ...pinned }, null, acceptLoss);
  } catch (error) {
    if (error instanceof CancelledError) throw error;
    return toApiError(error);
  }
}

interface AttemptOptions {
  /** Makes it a dry run, and aborts when that is outdated. */
  dryRun?: AbortSignal;
  acceptLoss: string;
  pinned?: object | undefined;
  close: () => void;
}

export function FormDialog({ form, closed }: { form: Form; closed: () => void }): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const shown = useSignal<OneTimeResult | null>(null);
  const isSent = useSignal(false);
  const isHeld = (): boolean => shown.value !== null || (isSent.value && form.oneTimeResult !== undefined);
  useLayoutEffect(() => {
    dialog.current?.showModal();
    // Typing replaces the first value, as it would after tabbing into the field.
    if (document.activeElement instanceof HTMLInputElement) document.activeElement.select();
  }, []);
  // Closing it natively returns the focus to the button that opened it.
  const close = (): void => dialog.current?.close();
  const done = (answer: unknown): void => {
    shown.value = form.oneTimeResult?.(answer as never) ?? null;
    if (shown.value === null) close();
  };
  return (
    <dialog ref={dialog} aria-labelledby="form-title" {...holdOpen(isHeld, closed)}>
      <div class="stack">
        <div>
          <h2 id="form-title">{form.title}</h2>
          <p class="soft">
            <Prose text={shown.value?.about ?? form.about} />
          </p>
        </div>
        {shown.value === null ? (
          <FlagLabels.Provider value={listFlagLabels(form)}>
            <FormBody form={form} isSent={isSent} done={done} close={close} />
          </FlagLabels.Provider>
        ) : (
          <OneTimeText {...shown.value} close={() => dialog.current?.close(RELEASE)} />
        )}
      </div>
    </dialog>
  );
}

function OneTimeText({ text, fileName, close }: OneTimeResult & { close: () => void }): JSX.Element {
  const button = useRef<HTMLButtonElement>(null);
  // The button that had the focus is gone. Close does not get it, because the key that submitted the form may still be held down.
  useLayoutEffect(() => button.current?.closest("dialog")?.querySelector<HTMLElement>(".code")?.focus(), []);
  return (
    <>
      <Code text={text} />
      <div class="acts">
        {fileName !== undefined && (
          <button type="button" onClick={() => saveFile(fileName, new Blob([text]))}>
            Download {fileName}
          </button>
        )}
        <button ref={button} type="button" onClick={close}>
          Close
        </button>
      </div>
    </>
  );
}

interface DryRunReport {
  lines: string[];
  warnings: string[];
  blockers: string[];
  pinned: object | undefined;
}

function describeDryRun(form: Form, { response, summary, effects, losses, protectionLosses, cost }: DryRunResult): DryRunReport {
  const others = effects.filter(({ action }) => !protectionLosses.some((loss) => loss.action === action));
  const repeated = protectionLosses.map((loss) => formatProtectionLoss(loss));
  const warnings = form.warnings?.(response as never) ?? (response as { warnings?: string[] } | null)?.warnings ?? [];
  const truncate = (lines: string[]): string[] =>
    lines.length > MAX_LINES ? [...lines.slice(0, MAX_LINES - 1), `And ${lines.length - MAX_LINES + 1} more.`] : lines;
  const lines = [
    summary === "" ? "Nothing would change." : `This would ${summary}.`,
    ...(form.plan?.(response as never) ?? []),
    ...truncate(others.map(({ vms, action }) => `${formatNames(vms, 6)} would ${action}${action.endsWith(".") ? "" : "."}`)),
    ...truncate(losses.flatMap(({ action, permanent }) => (permanent ? [] : `This would ${action}.`))),
    ...(cost ? [`${formatEstimate(cost)}.`] : []),
  ];
  return {
    lines: [...new Set(lines)],
    warnings: [
      ...losses.flatMap(({ action, permanent }) => (permanent ? `This would ${action}.` : [])),
      ...truncate(protectionLosses.map((loss) => formatProtectionLoss(loss, "would"))),
      ...warnings.filter((warning) => !repeated.includes(warning)),
    ],
    blockers: form.blockers?.(response as never) ?? [],
    pinned: form.pin?.(response as never),
  };
}

function DryRunLines({ lines, warnings, blockers }: DryRunReport): JSX.Element {
  const flagLabels = useContext(FlagLabels);
  return (
    <>
      {lines.map((line) => (
        <p key={line}>{splitHint(line, flagLabels, suggestions).map(renderHintPart)}</p>
      ))}
      {blockers.map((blocker) => (
        <p key={blocker}>
          <b class="st bad">Error:</b> <Prose text={blocker} />
        </p>
      ))}
      {warnings.map((warning) => (
        <p key={warning}>
          <b class="st wait">Warning:</b> <Prose text={warning} />
        </p>
      ))}
    </>
  );
}

interface FormBodyProps {
  form: Form;
  /** The request is in flight. */
  isSent: Signal<boolean>;
  done: (answer: unknown) => void;
  close: () => void;
}

function FormBody({ form, isSent, done, close }: FormBodyProps): JSX.Element {
  const initial = getInitialValues(form);
  const { run, bindForm, redirect } = useSubmit();
  const typed = useSignal({ ...initial, ...form.typed });
  const confirmation = useSignal("");
  /** The code of the data loss that the user has accepted. The server ignores it once the request would lose anything else. */
  const acceptLoss = useSignal("");
  /** The latest dry run or error, and the values that produced it. */
  const outcome = useSignal<{ of: Values; is: ApiError | DryRunReport } | null>(null);
  const fields = listShownFields(form, typed.value);
  const values = resolveValues(form, typed.value);
  const isNeeded = (field: FormField): boolean => field.isNeeded === true || field.isNeeded?.(values) === true;
  const missing = fields.filter(([key, field]) => isNeeded(field) && values[key] === "").map(([, { label }]) => `“${label}”`);
  const isUnchanged = form.edits === true && fields.every(([key]) => values[key] === initial[key]?.trim());
  const hasPlan = form.plan !== null && missing.length === 0 && !isUnchanged;
  const withoutDryRuns = useDryRun(
    hasPlan ? (dryRun) => attempt(form, typed.value, { dryRun, acceptLoss: acceptLoss.value, close }) : null,
    (answer) =>
      (outcome.value = { of: typed.value, is: answer instanceof ApiError ? answer : describeDryRun(form, answer as DryRunResult) }),
    [typed.value],
  );
  const accept = (code: string): void => {
    acceptLoss.value = code;
    // Repeats the dry run.
    typed.value = { ...typed.value };
  };
  const isFresh = outcome.value?.of === typed.value;
  const report = isFresh && !(outcome.value?.is instanceof ApiError) ? outcome.value?.is : undefined;
  const obstacles: [is: boolean, why: string][] = [
    [isSent.value, "the request is in progress"],
    [missing.length > 0, `fill in ${formatNames(missing)}`],
    [isUnchanged, "nothing has changed yet"],
    [hasPlan && isFresh && outcome.value?.is instanceof ApiError && !outcome.value.is.isTransient, "the dry run failed"],
    [(report?.blockers.length ?? 0) > 0, "the dry run found errors"],
    [form.isFinal === true && form.plan !== null && !isFresh, "the dry run has not finished yet"],
    [confirmation.value.trim() !== (form.confirms ?? ""), `type ${form.confirms} to confirm`],
  ];
  const blocked = obstacles.find(([is]) => is)?.[1] ?? null;
  const sendForm = async (): Promise<unknown> => {
    isSent.value = true;
    const answer = await withoutDryRuns(attempt(form, typed.value, { acceptLoss: acceptLoss.value, pinned: report?.pinned, close }));
    isSent.value = false;
    if (answer instanceof ApiError) {
      outcome.value = { of: typed.value, is: answer };
      throw answer;
    }
    done(answer);
    if (form.redirectTo !== undefined) redirect(form.redirectTo(values));
    return answer;
  };
  const accepted = form.call === undefined ? null : `“${form.title}” was accepted.`;
  const submit = (): Promise<boolean> => run({ failed: `“${form.title}” failed.`, done: form.done?.(values) ?? accepted }, sendForm);
  // The previous dry run stays until the next one arrives, to avoid flicker.
  const shown = hasPlan || isFresh ? (outcome.value?.is ?? null) : null;
  const refusal = shown instanceof ApiError ? shown : null;
  const offeredLoss = refusal?.acceptLoss || acceptLoss.value;
  const isTaken = refusal?.reason === "EXISTS" && Object.hasOwn(form.fields, "name");
  const errors = Map.groupBy(
    isTaken ? [{ field: "name", message: refusal.message }] : (refusal?.fields ?? []),
    ({ field }) =>
      (fields.find(([key]) => key === field) ?? fields.find(([key, one]) => (one.faults ?? new RegExp(`\\b${key}\\b`)).test(field)))?.[0],
  );
  const { basic = [], advanced = [] } = Object.groupBy(fields, ([key, field]) =>
    form.advanced?.includes(key) === true && !isNeeded(field) ? "advanced" : "basic",
  );
  const renderField = ([key, field]: [string, FormField]): JSX.Element => (
    <FormInput
      key={key}
      id={`form-${key}`}
      field={field}
      value={typed.value[key] ?? ""}
      timeZone={values["timeZone"]}
      error={errors
        .get(key)
        ?.map(({ message }) => message)
        .join("; ")}
      onChange={(value) => (typed.value = { ...typed.value, [key]: value, ...field.fills?.({ ...typed.value, [key]: value }) })}
    />
  );
  const hasFormError = refusal !== null && (errors.size === 0 || errors.has(undefined));
  const waitingFor = isUnchanged
    ? "Change a value to preview the result."
    : missing.length > 0
      ? `Fill in ${formatNames(missing)} to preview the result.`
      : "Fix the errors above to preview the result.";
  return (
    <form class="stack" {...bindForm(blocked, submit)}>
      <div class="even gapped" hidden={fields.length === 0 && form.confirms === undefined}>
        {basic.map(renderField)}
        {form.confirms !== undefined && (
          <FormInput
            id="form-confirmation"
            field={{ label: `Type ${form.confirms} to confirm` }}
            value={confirmation.value}
            onChange={(value) => (confirmation.value = value)}
          />
        )}
      </div>
      {advanced.length > 0 && (
        <AdvancedFields hasError={advanced.some(([key]) => errors.has(key))}>{advanced.map(renderField)}</AdvancedFields>
      )}
      <div class="stack submit">
        {/* It has a minimum height, so that the buttons rarely move while the user is aiming at them. */}
        {form.plan !== null && !hasFormError && (
          <div class="dry-run" role="status" tabIndex={0}>
            <b>Dry run</b>
            {!hasPlan || refusal !== null ? (
              <p class="soft">{waitingFor}</p>
            ) : shown === null ? (
              <Skeleton lines={1} />
            ) : (
              <DryRunLines {...(shown as DryRunReport)} />
            )}
          </div>
        )}
        {hasFormError && <ErrorMessage what={describeRefusal(refusal)} error={refusal} />}
        {offeredLoss !== "" && (
          <FormInput
            id="form-accept-loss"
            field={{ label: "Accept this data loss. It cannot be undone.", isCheckbox: true }}
            value={String(offeredLoss === acceptLoss.value)}
            onChange={(value) => accept(value === "true" ? offeredLoss : "")}
          />
        )}
        <div class="acts">
          <Action kind="main" reads blocked={blocked} onClick={() => void submit()}>
            {form.verb ?? form.title}
          </Action>
          {/* The key that opened the form may still be held down, and must not confirm it. */}
          <button type="button" onClick={close} autofocus={form.isFinal === true && form.confirms === undefined && fields.length === 0}>
            Cancel
          </button>
          <input type="submit" hidden />
        </div>
      </div>
      <EquivalentCommand texts={equivalentCommands(form, values)} hasYaml={form.yaml !== undefined} />
    </form>
  );
}

function describeRefusal({ needsLogin, acceptLoss }: ApiError): string {
  if (needsLogin) return "Your login is too old.";
  return acceptLoss === "" ? "This change is not possible." : "This change risks data loss.";
}

/** Unfolds to show an error, and stays open once the error is fixed. */
function AdvancedFields({ hasError, children }: { hasError: boolean; children: JSX.Element[] }): JSX.Element {
  const details = useRef<HTMLDetailsElement>(null);
  useLayoutEffect(() => {
    if (hasError && details.current !== null) details.current.open = true;
  }, [hasError]);
  return (
    <details ref={details}>
      <summary>Advanced</summary>
      <div class="even gapped">{children}</div>
    </details>
  );
}

function equivalentCommands(form: Form, values: Values): string[] {
  const open = mapFields(form, ({ isSecret }, key) => (isSecret && values[key] !== "" ? "SECRET" : (values[key] ?? "")));
  try {
    if (form.call === undefined) return [form.command(open)];
    const { method, path, body } = form.call(open);
    const yaml = form.yaml?.(open) ?? null;
    return [form.command(open), ...(yaml === null ? [] : [withInput(yaml.command, yaml.text)]), formatCurl(method, path, body)];
  } catch (error) {
    if (error instanceof RoostError) return ["# Fix the errors in the form to see the command."];
    throw error;
  }
}
