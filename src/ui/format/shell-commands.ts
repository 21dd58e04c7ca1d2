/** Builds the shell commands that forms show. They can contain other users' input, so every word is quoted as needed. */
import { shellQuote } from "../../base/text/shell-quote.ts";

export type Flags = Record<string, string | readonly string[] | boolean | undefined>;

/** `addDisk` is `add-disk`. */
export function toFlag(key: string): string {
  return key.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
}

/** `{ addDisk: ["1GiB"] }` is `--add-disk 1GiB`. Undefined, false and empty lists are omitted. No word is taken for an option. */
export function formatCommand(words: readonly string[], flags: Flags = {}): string {
  const options = Object.entries(flags).flatMap(([key, value = false]) => {
    const flag = `--${toFlag(key)}`;
    if (typeof value === "boolean") return value ? [flag] : [];
    return [value].flat().flatMap((one) => [flag, one]);
  });
  const dashed = words.findIndex((word) => /^-./s.test(word));
  const all = dashed < 0 ? [...words, ...options] : [...words.slice(0, dashed), ...options, "--", ...words.slice(dashed)];
  return ["roost", ...all].map(shellQuote).join(" ");
}

/** Feeds text to a command as a here-document. @param text ends with a newline */
export function withInput(command: string, text: string): string {
  // If the text contained the delimiter, the shell would run the rest of it.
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
