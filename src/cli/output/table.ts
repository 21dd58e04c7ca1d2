/** Tables without borders. Each column is as wide as its widest cell, with two spaces between columns and none after the last. */
import stringWidth from "string-width";

/** `alignRight` lists the headers of numeric columns. */
export function formatTable(headers: string[], rows: string[][], alignRight: readonly string[] = []): string {
  // Errors from other programs may span several lines.
  const lines = [headers, ...rows.map((cells) => headers.map((_, i) => cells[i]?.replaceAll("\n", " ") || "-"))];
  const widths = lines.map((cells) => cells.map((cell) => stringWidth(cell)));
  const widest = headers.map((_, column) => widths.reduce((max, line) => Math.max(max, line[column]!), 0));
  const padded = (cell: string, row: number, column: number): string => {
    const padding = " ".repeat(widest[column]! - widths[row]![column]!);
    return alignRight.includes(headers[column]!) ? padding + cell : cell + padding;
  };
  return lines
    .map(
      (cells, row) =>
        `${cells
          .map((cell, column) => padded(cell, row, column))
          .join("  ")
          .trimEnd()}\n`,
    )
    .join("");
}

/** Formats aligned `key: value` lines, skipping empty values. */
export function formatFields(rows: [string, string][]): string {
  const shown = rows.filter(([, value]) => value !== "");
  const keyWidth = shown.reduce((longest, [key]) => Math.max(longest, key.length), 0);
  return shown.map(([key, value]) => `${`${key}:`.padEnd(keyWidth + 2)}${value}\n`).join("");
}
