/** Turns what was typed into a form into the values of its request, and refuses input that the request would lose. */
import { throwIfInvalid, type Violation } from "../../base/errors.ts";
import { ignoring } from "../../base/failures.ts";
import { parseDiskSize } from "../../model/vm/definition-options.ts";
import type { Form, FormField } from "./form.ts";
import { encodePairs, parsePairTexts, splitPairs } from "./pairs.ts";

export type Values = Record<string, string>;

/** These can mean the same as an empty field. */
const NEUTRAL_WORDS = /^(0|none|off|auto)$/;

export function mapFields({ fields }: Form, valueOf: (field: FormField, key: string) => string): Values {
  return Object.fromEntries(Object.entries(fields).map(([key, field]) => [key, valueOf(field, key)]));
}

export function getInitialValues(form: Form): Values {
  return mapFields(form, ({ value, options = {} }) => value ?? Object.keys(options)[0] ?? "");
}

/** Converts values from the way the CLI writes them to the way the fields hold them. */
export function encodePrefill(fields: Form["fields"], texts: Values): Values {
  const encode = (key: string, text: string): string =>
    fields[key]?.list?.of === "pairs" ? encodePairs(Object.entries(parsePairTexts(key, splitPairs(text)))) : text;
  return Object.fromEntries(Object.entries(texts).map(([key, text]) => [key, encode(key, text)]));
}

export function listShownFields({ fields }: Form, typed: Values): [string, FormField][] {
  return Object.entries(fields)
    .filter(([, { isShown }]) => isShown?.(typed) !== false)
    .map(([key, field]) => [key, { ...field, ...field.adapt?.(typed) }]);
}

/** Returns the values for `call` and `command`. A hidden field has its initial value, so nothing is sent that the user cannot see. */
export function resolveValues(form: Form, typed: Values): Values {
  const initial = getInitialValues(form);
  const entered = mapFields(form, ({ isSecret, isShown }, key) => {
    const text = (isShown?.(typed) === false ? initial[key] : typed[key]) ?? "";
    return isSecret ? text : text.trim();
  });
  return form.resolve?.(entered) ?? entered;
}

/**
 * Checks each visible field that the user has filled in. The request is built again without it, and must differ.
 * @throws RoostError `invalid`, with the keys of the fields
 */
export function rejectLostInput(form: Form, typed: Values): void {
  const initial = getInitialValues(form);
  const filled = listShownFields(form, typed).filter(([key]) => ![initial[key], ""].includes(typed[key]?.trim() ?? ""));
  // A bare number would be MiB, where most people mean GiB.
  for (const [key, { isSize }] of filled) if (isSize && Number(typed[key]) !== 0) parseDiskSize(key, typed[key]!.trim());
  const effect = describeEffect(form, typed);
  const violations = filled.flatMap(([key, field]): Violation[] => {
    const isSame = (other: string): boolean => ignoring("invalid", () => describeEffect(form, { ...typed, [key]: other })) === effect;
    if (!listAlternatives(field, typed[key]!.trim()).every(isSame)) return [];
    return [{ field: key, message: "this value would have no effect; remove it, or change the other fields so that it applies" }];
  });
  throwIfInvalid(violations);
}

/** The request, and the fields that are shown: a question that only selects other fields has an effect too. */
function describeEffect(form: Form, typed: Values): string {
  const values = resolveValues(form, typed);
  return JSON.stringify([form.call?.(values) ?? form.command(values), listShownFields(form, typed).map(([key]) => key)]);
}

/** A value is lost if all of these give the same request. */
function listAlternatives({ options, isCheckbox, value: initial = "" }: FormField, value: string): string[] {
  if (isCheckbox) return ["true", "false"];
  if (options !== undefined) return [initial, ...Object.keys(options)];
  return NEUTRAL_WORDS.test(value) ? [initial, "", "1"] : [initial, ""];
}
