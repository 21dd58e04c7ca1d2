/** Parses authorized_keys text: one key per line, skipping comments and blank lines. */
export function parseKeyLines(text: string): string[] {
  return text
    .split("\n")
    .map((line) => line.trim())
    .filter((line) => line !== "" && !line.startsWith("#"));
}
