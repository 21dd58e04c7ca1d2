/** The keys in a text such as authorized_keys: one in each line, without comments and empty lines. */
export function parseKeyLines(text: string): string[] {
  return text
    .split("\n")
    .map((line) => line.trim())
    .filter((line) => line !== "" && !line.startsWith("#"));
}
