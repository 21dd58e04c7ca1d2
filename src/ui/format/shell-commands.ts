/** What the page does, as lines for a shell. They contain texts of other users, so every word is quoted as it needs. */

function shellQuote(word: string): string {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", String.raw`'\''`)}'`;
}

type Flags = Record<string, string | readonly string[] | boolean | undefined>;

/** `{ addDisk: ["1GiB"] }` is `--add-disk 1GiB`. What is undefined, false or an empty list is left out. */
export function formatCommand(words: readonly string[], flags: Flags = {}): string {
  const options = Object.entries(flags).flatMap(([key, value = false]) => {
    const flag = `--${key.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
    if (typeof value === "boolean") return value ? [flag] : [];
    return [value].flat().flatMap((one) => [flag, one]);
  });
  return ["roost", ...words, ...options].map(shellQuote).join(" ");
}

/** A command with a text on its standard input. @param text ends with a line end */
export function withInput(command: string, text: string): string {
  // The text must not end the input early: what follows would be run.
  let end = "END";
  while (text.split("\n").includes(end)) end += "_";
  return `${command} <<'${end}'\n${text}${end}`;
}

export function formatCurl(method: string, path: string, body?: object): string {
  return [
    `curl --cacert ca.pem -H "Authorization: Bearer $TOKEN"${method === "POST" ? "" : ` -X ${method}`}`,
    ...(body === undefined ? [] : [`--json ${shellQuote(JSON.stringify(body))}`]),
    shellQuote(`${location.origin}/v1${path}`),
  ].join(" \\\n  ");
}
