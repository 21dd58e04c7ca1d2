/** What `scripts/verify` and `scripts/soak` share of their command lines. */

/** Prints the usage and exits with 0, or, given an error, prints that first and exits with 2. */
export function exitWithUsage(usage: string, error?: unknown): never {
  if (error instanceof Error) console.error(`error: ${error.message}\n\n${usage.split("\n", 1)[0]}`);
  else console.log(usage);
  return process.exit(error === undefined ? 0 : 2);
}

/** @throws Error unless the text is a positive number */
export function parseMinutes(text: string): number {
  const minutes = Number(text);
  if (!(minutes > 0)) throw new Error(`\`--minutes\` expects a positive number, but got "${text}"`);
  return minutes;
}
