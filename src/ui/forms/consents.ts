/** The checkboxes with which an operator accepts what a disruption costs. */
import { type Consent, CONSENT_NAMES, CONSENTS } from "../../model/disruption/cost.ts";
import type { FormField } from "./form.ts";

/** @param causes those that the form's action can meet */
export function createConsentFields<Cause extends Consent>(causes: readonly Cause[]): Record<Cause, FormField> {
  const toField = (cause: Cause): FormField => ({ label: CONSENTS[cause], isCheckbox: true, isWide: true, flags: [`accept ${cause}`] });
  return Object.fromEntries(causes.map((cause) => [cause, toField(cause)])) as Record<Cause, FormField>;
}

export function listAccepted(values: Partial<Record<Consent, string>>): Consent[] {
  return CONSENT_NAMES.filter((cause) => values[cause] === "true");
}
