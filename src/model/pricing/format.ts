/** Cost estimates and usage reports as text, for the CLI and the web UI. Pure. */
import type { CostEstimate__Output, GetUsageReportResponse__Output, UsageReportRow__Output } from "../../gen/roost/v1/pricing.ts";
import { formatCost } from "./money.ts";

/** `Estimated cost: 43.80 USD per month (currently 21.90)` */
export function formatEstimate({ currency, monthly, monthlyMin, monthlyMax, monthlyBefore }: CostEstimate__Output): string {
  const notes = [
    ...(monthlyBefore === 0 ? [] : [monthlyBefore === monthly ? "unchanged" : `currently ${formatCost(monthlyBefore)}`]),
    ...(monthlyMin === monthlyMax ? [] : [`${formatCost(monthlyMin)} to ${formatCost(monthlyMax)} as it scales`]),
  ];
  return `Estimated cost: ${formatCost(monthly, currency)} per month${notes.length === 0 ? "" : ` (${notes.join("; ")})`}`;
}

export const OWNER_COLUMNS = { vdc: "VDC", service: "Service", vm: "VM" } as const;

export const HOUR_COLUMNS = {
  vmHours: "VM hours",
  cpuHours: "vCPU hours",
  memoryGibHours: "Memory GiB hours",
  storageGibHours: "Storage GiB hours",
  addressHours: "IP hours",
} as const satisfies Partial<Record<keyof UsageReportRow__Output, string>>;

/** The names that identify a row of a report that is grouped this way. */
export function listOwnerKeys(by: string): (keyof typeof OWNER_COLUMNS)[] {
  const keys = ["vdc", "service", "vm"] as const;
  return keys.slice(0, keys.findIndex((key) => key === by) + 1);
}

export const HOUR_KEYS = Object.keys(HOUR_COLUMNS) as (keyof typeof HOUR_COLUMNS)[];

/** RFC 4180, without a total, so that a spreadsheet can add up each column. */
export function formatUsageCsv({ from, to, by, currency, rows }: Omit<GetUsageReportResponse__Output, "read" | "total">): string {
  const keys = [...listOwnerKeys(by), ...HOUR_KEYS, "cost"] as const;
  const header = ["from", "to", ...keys.map((key) => key.replaceAll(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)), "currency"];
  const lines = [header, ...rows.map((row) => [from, to, ...keys.map((key) => row[key]), currency])];
  return lines.map((cells) => `${cells.map(formatCsvCell).join(",")}\r\n`).join("");
}

function formatCsvCell(value: string | number): string {
  if (typeof value === "number") return String(value);
  // A spreadsheet would run such a cell as a formula, some even if its sign is full-width.
  const text = /^\s*[=+\-@＝＋－＠]|^[\t\r\n]/.test(value) ? `'${value}` : value;
  return /[",;\t\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}
