/** What a form is: fields, and the call that their values make. ui/components/form/dialog.tsx draws it, with its plan, its faults and the same as text. */
import { parseKeyValue } from "../../base/text/option-values.ts";
import { formatCommand } from "../format/shell-commands.ts";

export interface FormField {
  label: string;
  value?: string;
  placeholder?: string;
  /** Texts by value, to choose from. The first is chosen unless `value` says another. */
  options?: Record<string, string>;
  isNeeded?: true;
  /** It is not shown, neither here nor in the form's texts. */
  isSecret?: true;
  /** It has a line of its own. */
  isWide?: true;
  /** The fields of the API whose faults are shown here. Absent: that with the field's key. */
  faults?: RegExp;
}

export interface Call {
  method: string;
  path: string;
  body?: object;
}

export interface Form<Key extends string = string> {
  title: string;
  /** What will happen. */
  about: string;
  /** On the button. */
  verb: string;
  fields: Record<Key, FormField>;
  /** @throws RoostError `invalid` */
  call(values: Record<Key, string>): Call;
  /** The line for the shell that does the same. */
  command(values: Record<Key, string>): string;
  /** The same as a file, if the command line takes one. `command` is the line that reads it from standard input. */
  yaml?(values: Record<Key, string>): { command: string; text: string } | null;
  /** Each form shows the plan of its call (docs/reference/rest.md#dry-runs). This adds what the call's own answer says, in sentences. null: its call has no plan. */
  plan?: ((answer: never) => string[]) | null;
  /** Warnings in the response to its dry run, shown after what would happen. */
  warnings?(response: never): string[];
  /** Its fields show something as it is now, so there is nothing to do until one is changed. */
  edits?: true;
  /** It cannot be taken back, so its button waits until the plan is shown. */
  isFinal?: true;
  /** Its button waits until this name is typed. */
  confirms?: string;
  /** What stands in the fields at first, as if somebody had typed it. */
  typed?: Record<string, string>;
  /** A text of the answer that is shown only this once. */
  oneTimeSecret?(answer: never): { about: string; text: string };
  /** The form that is opened when it is done. */
  next?(answer: never): Form;
  /** The page that is opened when it is done. */
  redirectTo?(values: Record<Key, string>): string;
}

/** Only gives the values the keys of the fields. */
export function form<Key extends string>(whole: Form<Key>): Form {
  return whole;
}

/** A form without fields, whose title is also on its button. */
export function confirmForm(title: string, about: string, call: Call, words: readonly string[]): Form {
  return { title, about, verb: title, fields: {}, call: () => call, command: () => formatCommand(words) };
}

/** @param what `image debian` */
export function deleteForm(what: string, about: string, path: string, words: readonly string[]): Form {
  return { ...confirmForm(`Delete ${what}`, about, { method: "DELETE", path }, words), isFinal: true };
}

export function choices(values: readonly string[]): Record<string, string> {
  return Object.fromEntries(values.map((value) => [value, value]));
}

/** `a=1, b=2`. A comma that is not followed by a key belongs to the value. */
export function parsePairs(field: string, text: string): Record<string, string> {
  return text === "" ? {} : Object.fromEntries(text.split(/\s*,\s*(?=[^\s,=]+=)/).map((pair) => parseKeyValue(field, pair)));
}

export function formatPairs(pairs: Readonly<Record<string, string>>): string[] {
  return Object.entries(pairs).map(([key, value]) => `${key}=${value}`);
}

/** What somebody has made of these pairs by editing their text. */
export function diffPairs(
  field: string,
  before: Readonly<Record<string, string>>,
  text: string,
): { set: Record<string, string>; removed: string[] } {
  const now = text === formatPairs(before).join(", ") ? before : parsePairs(field, text);
  return {
    set: Object.fromEntries(Object.entries(now).filter(([key, value]) => before[key] !== value)),
    removed: Object.keys(before).filter((key) => !Object.hasOwn(now, key)),
  };
}
