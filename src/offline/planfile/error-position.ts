/** Maps a field path such as `vms[3].ram` to a line and column, in both plan file formats. Used only for error messages. */

export interface TextPosition {
  line: number;
  column: number;
}

/** Names and indexes of a field path: `vms[3].ram` → ["vms", 3, "ram"]. */
function splitPath(path: string): (string | number)[] {
  return [...path.matchAll(/\[(\d+)\]|([^.[\]]+)/g)].map(([, index, name]) => (index === undefined ? (name ?? "") : Number(index)));
}

/** The position of a value in valid JSON, or of its nearest ancestor if it is missing. */
export function locateInJson(text: string, path: string): TextPosition {
  let at = skipBlank(text, 0);
  for (const step of splitPath(path)) {
    const next = typeof step === "number" ? findElement(text, at, step) : findMember(text, at, step);
    if (next === null) break;
    at = next;
  }
  return toPosition(text, at);
}

function toPosition(text: string, at: number): TextPosition {
  const before = text.slice(0, at);
  return { line: before.split("\n").length, column: at - before.lastIndexOf("\n") };
}

/** The beginning of the member's key, so that an unknown key is shown. If more of the path follows, the search continues in its value. */
function findMember(text: string, from: number, name: string): number | null {
  let at = text[from] === '"' ? valueAfterKey(text, from) : from;
  if (text[at] !== "{") return null;
  for (at = skipBlank(text, at + 1); text[at] === '"'; at = skipBlank(text, at + 1)) {
    const key = JSON.parse(text.slice(at, endOfString(text, at))) as string;
    if (key === name) return at;
    at = skipBlank(text, endOfValue(text, valueAfterKey(text, at)));
    if (text[at] !== ",") return null;
  }
  return null;
}

function findElement(text: string, from: number, index: number): number | null {
  let at = text[from] === '"' ? valueAfterKey(text, from) : from;
  if (text[at] !== "[") return null;
  at = skipBlank(text, at + 1);
  for (let i = 0; text[at] !== "]"; i++) {
    if (i === index) return at;
    at = skipBlank(text, endOfValue(text, at));
    if (text[at] !== ",") return null;
    at = skipBlank(text, at + 1);
  }
  return null;
}

function valueAfterKey(text: string, key: number): number {
  const colon = skipBlank(text, endOfString(text, key));
  return text[colon] === ":" ? skipBlank(text, colon + 1) : key;
}

function skipBlank(text: string, from: number): number {
  let at = from;
  while (at < text.length && " \t\r\n\uFEFF".includes(text[at]!)) at++;
  return at;
}

function endOfString(text: string, from: number): number {
  let at = from + 1;
  while (at < text.length && text[at] !== '"') at += text[at] === "\\" ? 2 : 1;
  return at + 1;
}

function endOfValue(text: string, from: number): number {
  if (text[from] === '"') return endOfString(text, from);
  let depth = 0;
  for (let at = from; at < text.length; at++) {
    const char = text[at]!;
    if (char === '"') at = endOfString(text, at) - 1;
    else if (char === "{" || char === "[") depth++;
    else if ((char === "}" || char === "]" || char === ",") && depth === 0) return at;
    else if (char === "}" || char === "]") {
      if (--depth === 0) return at + 1;
    }
  }
  return text.length;
}

const LISTS: Readonly<Record<string, string>> = { nodes: "node", vms: "vm", policies: "policy", zones: "zone", settings: "setting" };

/** The same for the text form: finds the n-th line that begins with the word of the list, and there the field's `key=`. */
export function locateInText(text: string, path: string): TextPosition {
  const [list, index, field] = splitPath(path);
  const word = LISTS[String(list)] ?? String(list);
  // The settings are one object over all their lines.
  const named = word === "setting" ? index : field;
  let count = 0;
  for (const [i, line] of text.split("\n").entries()) {
    if (!new RegExp(`^\\s*${word}\\b`).test(line)) continue;
    const at = typeof named === "string" ? findColumn(line, named) : 0;
    if (word === "setting" ? at > 0 : count++ === (typeof index === "number" ? index : 0)) return { line: i + 1, column: Math.max(1, at) };
  }
  return { line: 1, column: 1 };
}

function findColumn(line: string, field: string): number {
  const short = { memoryMib: "memory", reserveMib: "reserve" }[field] ?? field;
  const dotted = { labels: "label\\.", values: "value\\.", vmLabels: "vmLabel\\.", nodeLabels: "nodeLabel\\." }[field] ?? `${field}=`;
  return line.search(new RegExp(`(?<=\\s)(${dotted}|${short}=)`)) + 1;
}
