/** Maps a field path such as `vms[3].ram` to a line and column, in both plan file formats. Used only for error messages. */
import { isMap, isNode, isScalar, isSeq, LineCounter, parseDocument } from "yaml";

export interface TextPosition {
  line: number;
  column: number;
}

/** Names and indexes of a field path: `vms[3].ram` → ["vms", 3, "ram"]. */
function splitPath(path: string): (string | number)[] {
  return [...path.matchAll(/\[(\d+)\]|([^.[\]]+)/g)].map(([, index, name]) => (index === undefined ? (name ?? "") : Number(index)));
}

/** The position of a value in valid JSON, or of its nearest ancestor if it is missing. For a member it is that of its key, which may be the error. */
export function createJsonLocator(text: string): (path: string) => TextPosition {
  const lineCounter = new LineCounter();
  // JSON is YAML, and this parser records positions.
  const { contents } = parseDocument(text, { lineCounter, uniqueKeys: false });
  return (path) => {
    let node: unknown = contents;
    let offset = contents?.range[0] ?? 0;
    for (const step of splitPath(path)) {
      const member = isMap(node) ? node.items.find(({ key }) => isScalar(key) && key.value === step) : undefined;
      const start = isSeq(node) ? node.get(step, true) : member?.key;
      if (!isNode(start)) break;
      [node, offset] = [member?.value ?? start, start.range![0]];
    }
    const { line, col } = lineCounter.linePos(offset);
    return { line, column: col };
  };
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
