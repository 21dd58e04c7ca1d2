/** Amounts of money. The cluster has one currency. The state holds `Micros`; the API has doubles in the currency's unit. Pure. */
import type { ParsedQuantity } from "../../base/units.ts";

/** Millionths of the currency's unit, as a whole number, so that sums are exact and equal on every replica. */
export type Micros = number;

/** A twelfth of 365 days, as in the price lists of public clouds. */
export const HOURS_PER_MONTH = 730;

export const toMicros = (amount: number): Micros => Math.round(amount * 1e6);
export const fromMicros = (micros: Micros): number => micros / 1e6;

/** Parses `0.0416` into an amount in the currency's unit. */
export function parseAmount(text: string): ParsedQuantity {
  if (/^\d{1,7}(?:\.\d{1,6})?$/.test(text.trim())) return { ok: true, value: Number(text) };
  return { ok: false, expected: "an amount without a currency sign and with at most 6 decimals, such as 0.05" };
}

/** Whether an amount from the API is one that `parseAmount` could have returned. */
export function isValidAmount(amount: number): boolean {
  return parseAmount(String(amount)).ok;
}

/** A cost, rounded to cents: `1,234.50 USD`. A cost below one cent keeps two significant digits, so that it does not look free. */
export function formatCost(amount: number, currency = ""): string {
  const isTiny = amount !== 0 && Math.abs(amount) < 0.01;
  const text = isTiny ? String(Number(amount.toPrecision(2))) : amount.toFixed(2).replaceAll(/\B(?=(?:\d{3})+\.)/g, ",");
  return `${text} ${currency}`.trim();
}

/** A rate, with all its decimals and at least two: `0.0416 USD`, `2.00 USD`. */
export function formatRate(amount: number, currency = ""): string {
  return `${amount.toFixed(6).replace(/0{1,4}$/, "")} ${currency}`.trim();
}
