/** A form is a set of fields and the API call built from their values. ui/components/form/dialog.tsx renders it. */
import type { Signal } from "@preact/signals";
import type { DryRunResult } from "../../base/rpc/dry-run-result.ts";
import type { Volume__Output } from "../../gen/roost/v1/volume.ts";
import { type Flags, formatCommand } from "../format/shell-commands.ts";
import type { Pool__Output } from "../../gen/roost/v1/pool.ts";
import { nodes } from "../client/store.ts";
import type { PickSource } from "../../model/resource-fields.ts";

export interface FormField {
  label: string;
  value?: string;
  placeholder?: string | undefined;
  /** Shown below the input. */
  help?: string;
  /** Makes it a select: labels by value. The first is selected unless `value` is set. */
  options?: Record<string, string>;
  /** Makes it a list, whose value is its items separated by commas, or for pairs that of ./pairs.ts. `options` are offered for picking. */
  list?: { of: "names" | "pairs" | "rules"; noun: string; options: readonly string[] };
  /** Loads the options of its list, or makes it a select. `placeholder` then labels the empty value. */
  picks?: PickSource;
  /** For a picker: if it is left blank, the API picks one, so one must exist. */
  isImplied?: true;
  /** It has nothing to pick. That is said below it, in place of any error. */
  empty?: EmptyChoice | undefined;
  /** Changes it according to the other fields, such as its options by the vdc. */
  adapt?: (values: Record<string, string>) => Partial<FormField>;
  /** Returns values for other fields when it changes. */
  fills?: (values: Record<string, string>) => Record<string, string>;
  /** Adds presets and the next runs, in the time zone of the field `timeZone`. */
  isCron?: true;
  /** The CLI's flags for it, without dashes, if they are not its key. Hints that name one show the label instead. */
  flags?: readonly string[];
  /** The value is `true` or `false`. */
  isCheckbox?: true;
  /** Makes it a file picker, which puts its file here. The value is the file's name. */
  files?: Signal<readonly File[]>;
  /** Makes it a text area of this height. */
  lines?: number;
  isNeeded?: true | ((values: Record<string, string>) => boolean);
  /** Masked in the input and in the equivalent command. */
  isSecret?: true;
  /** A new password, which must be typed twice. */
  isRepeated?: true;
  /** Spans the full width of the form. */
  isWide?: true;
  /** A size in bytes, which needs a unit. */
  isSize?: true;
  /** A hidden field is not required, and `call` receives its initial value. A shown field that `call` ignores is an error (./values.ts). */
  isShown?: (values: Record<string, string>) => boolean;
  /** Matches the API fields whose validation errors appear here. Defaults to the field's key. */
  faults?: RegExp;
}

export interface EmptyChoice {
  noun: string;
  /** The resource kind whose create form helps. */
  kind?: string | undefined;
  /** Only an admin of the cluster can create it, although tenants can create others of its kind. */
  isForAdmins?: true | undefined;
  /** The vdc that lacks it. */
  vdc?: string;
}

export interface Call {
  method: string;
  path: string;
  body?: object;
}

export interface OneTimeResult {
  about: string;
  text: string;
  /** Offers the text as a download of this name. */
  fileName?: string;
}

export interface Form<Key extends string = string> {
  title: string;
  /** Explains the action, below the title. */
  about: string;
  /** The submit button's text, if that is not the title. */
  verb?: string;
  fields: Record<Key, FormField>;
  /** Turns what the user has entered into the values that the functions below receive. */
  resolve?(values: Record<Key, string>): Record<Key, string>;
  /** @throws RoostError `invalid` */
  call?(values: Record<Key, string>): Call;
  /** Instead of `call`, for a form whose button sends several requests. It can close the dialog early, and continue in the task panel. */
  submit?(values: Record<Key, string>, close: () => void): Promise<object> | void;
  /** The dry run of `submit`. */
  preview?(values: Record<Key, string>, signal: AbortSignal): Promise<DryRunResult>;
  /** The equivalent CLI command. */
  command(values: Record<Key, string>): string;
  /** The equivalent manifest, if the CLI accepts one. `command` reads it from standard input. */
  yaml?(values: Record<Key, string>): { command: string; text: string } | null;
  /** Adds lines from the call's response to the dry run (docs/reference/rest.md#dry-runs). null: the call has no dry run. */
  plan?: ((response: never) => string[]) | null;
  /** Extracts warnings from the dry run's response. Defaults to its field `warnings`. */
  warnings?(response: never): string[];
  /** Extracts the reasons why the call would be refused, if its dry run reports them instead of failing. */
  blockers?(response: never): string[];
  /** Fields from the dry run's response to add to the call, so that it is refused if the plan has changed since. */
  pin?(response: never): object;
  /**
   * The fields show current values, so the form cannot be submitted until one changes. `call` must send a revision, or only the changed
   * values. Otherwise it would undo what someone else has changed while the form was open.
   */
  edits?: true;
  /** The action is disruptive or cannot be undone, so the form cannot be submitted until the dry run is shown. */
  isFinal?: true;
  /** A name that the user must type to confirm. */
  confirms?: string;
  /** The keys of the fields that are folded away under "Advanced" while they are not needed. */
  advanced?: readonly string[];
  /** The vdc whose objects the pickers offer, if the form has no field `vdc`. */
  vdc?: string | undefined;
  /** Prefilled values, which count as edits. */
  typed?: Record<string, string>;
  /** What the response says only once, such as a secret or the output of a command. */
  oneTimeResult?(response: never): OneTimeResult | null;
  /** What the task panel says on success, if no task reports it. Defaults to the title, and that it was accepted. */
  done?(values: Record<Key, string>): string;
  /** The page to open on success. */
  redirectTo?(values: Record<Key, string>): string;
}

/** Infers the keys of the values from the fields. */
export function form<Key extends string>(whole: Form<Key>): Form {
  return whole;
}

export function post(path: string, body: object = {}): Call {
  return { method: "POST", path, body };
}

/** A form without fields. */
export function confirmForm(title: string, about: string, call: Call, words: readonly string[], flags: Flags = {}): Form {
  return { title, about, fields: {}, call: () => call, command: () => formatCommand(words, flags) };
}

/** A form without fields, for what is disruptive or cannot be undone. */
export function finalForm(...parts: Parameters<typeof confirmForm>): Form {
  return { ...confirmForm(...parts), isFinal: true };
}

/** @param what `image debian` */
export function deleteForm(what: string, about: string, path: string, words: readonly string[]): Form {
  return { ...finalForm(`Delete ${what}`, about, { method: "DELETE", path }, words), done: () => `Deleted ${what}.` };
}

/** For `faults`. The API reports either spelling of a field: `insteadOf` or `instead_of`. */
export function matchField(name: string): RegExp {
  return new RegExp(`^${name.replaceAll(/(?=[A-Z])/g, "_?")}\\b`, "i");
}

/** Other vdcs, and other nodes' local pools, can have a volume with the same name. */
export function toVolumeArgument({ id, name, node, state }: Volume__Output): string {
  return state === "trash" || (node !== "" && name.includes("/")) ? id : name;
}

export function choices(values: readonly string[]): Record<string, string> {
  return Object.fromEntries(values.map((value) => [value, value]));
}

export function describePools(pools: readonly Pool__Output[]): Record<string, string> {
  return Object.fromEntries(pools.map(({ name, shared }) => [name, `${name} (${shared ? "shared" : "local"})`]));
}

/** The nodes that can run VMs. */
export function listHostNames(): string[] {
  return nodes.value.filter(({ witness }) => !witness).map(({ name }) => name);
}
