/** The output formats. Tables may change between versions; scripts can rely on JSON and YAML (docs/reference/cli-json.md). */
import { invalid } from "../../base/errors.ts";
import { sanitizeJson, sanitizeLines } from "../../base/text/sanitize.ts";
import type { Io } from "../io.ts";
import { formatTable } from "./table.ts";

export type Format = "table" | "wide" | "json" | "yaml";
export const FORMATS: readonly Format[] = ["table", "wide", "json", "yaml"];

export function parseFormat(text: string): Format {
  const found = FORMATS.find((format) => format === text);
  if (found === undefined) throw invalid("--output", `expected one of ${FORMATS.join(", ")}, not ${JSON.stringify(text)}`);
  return found;
}

/** Tables are sanitized for terminals; the other formats preserve every string. */
export function isHumanFormat(format: Format): format is "table" | "wide" {
  return format === "table" || format === "wide";
}

export interface Column<T> {
  header: string;
  cell: (row: T) => string;
  right?: boolean;
  /** Shown with -o wide only. */
  wide?: boolean;
}

/** Prints a list: a table, or a JSON array or YAML sequence of `json(row)`. */
export async function printList<T>(io: Io, format: Format, rows: T[], columns: Column<T>[], json: (row: T) => object): Promise<void> {
  if (format === "json" || format === "yaml") return printValue(io, format, rows.map(json));
  io.out(
    formatColumns(
      rows,
      columns.filter((column) => column.wide !== true || format === "wide"),
    ),
  );
}

/** Formats the rows as a table, including wide columns. */
export function formatColumns<T>(rows: readonly T[], columns: readonly Column<T>[]): string {
  return formatTable(
    columns.map(({ header }) => header),
    rows.map((row) => columns.map(({ cell }) => cell(row))),
    columns.filter(({ right }) => right === true).map(({ header }) => header),
  );
}

export async function printValue(io: Io, format: "json" | "yaml", value: unknown): Promise<void> {
  io.out(format === "json" ? `${sanitizeJson(JSON.stringify(value, null, 2))}\n` : await toYaml(value));
}

export async function toYaml(value: unknown): Promise<string> {
  const { stringify } = await import("yaml");
  // A tab may be part of a script for the guest.
  return stringify(value, { lineWidth: 0, aliasDuplicateObjects: false }).replaceAll(/[^\t]+/g, sanitizeLines);
}

/** Prints one object of a stream as a line of JSON. */
export function printLine(io: Io, value: object): void {
  io.out(`${sanitizeJson(JSON.stringify(value))}\n`);
}
