/** Converts console output to plain lines, for display outside a terminal. */

/** ECMA-48 control strings, CSI sequences, other escape sequences, and control characters except tab, CR and LF. */
// oxlint-disable-next-line no-control-regex
const CONTROLS = /\x1b[\]P][^\x07\x1b\n]*\x07?|\x1b\[[0-?]*[ -/]*[@-~]|\x1b[ -/]*[0-~]|[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]/g;
const MAX_COLUMNS = 240;

export function lastLines(printed: string, limit: number): string {
  return printed
    .replaceAll(CONTROLS, "")
    .split("\n")
    .map((line) => line.split("\r").findLast((part) => part.trim() !== "") ?? "")
    .filter((line) => line !== "")
    .slice(-limit)
    .map((line) => line.slice(0, MAX_COLUMNS))
    .join("\n");
}
