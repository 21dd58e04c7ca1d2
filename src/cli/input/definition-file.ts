/** Files with VM definitions or manifests: one or several YAML documents, `vms: [...]`, or a JSON array. Faults have a line and column. */
import { type DefinitionInput, readDefinition } from "../../model/vm/definition-format.ts";
import { invalid, RoostError, type Violation } from "../../base/errors.ts";

export interface DefinitionFile<T> {
  definitions: T[];
  /** Faults in the form of the file, with the index of their definition. There may be several at one place. */
  faults: FileViolation[];
  /** The place of a field in the file, such as `vm.yaml:4:9`. If the field is missing, the place of the nearest part around it. */
  locate: (index: number, field: string) => FilePosition;
}

interface FileViolation {
  index: number;
  field: string;
  message: string;
}

/** What a file is of. */
interface FileKind<T> {
  /** Key of a list of them. */
  list: string;
  name: string;
  hint: string;
  read: (plain: unknown) => { input: T; violations: Violation[] };
}

const VMS: FileKind<DefinitionInput> = { list: "vms", name: "VM", hint: "roost help vm-file shows one", read: readDefinition };

export const parseVmFile = (name: string, text: string): Promise<DefinitionFile<DefinitionInput>> => parseFile(name, text, VMS);

export interface FilePosition {
  text: string;
  line: number;
  column: number;
}

const MAX_BYTES = 4 * 2 ** 20;

/** Throws `invalid` if the file is not YAML. All other faults are returned, together with what could be read. */
export async function parseFile<T>(name: string, text: string, kind: FileKind<T>): Promise<DefinitionFile<T>> {
  if (text.length > MAX_BYTES) throw invalid(name, "expected at most 4 MiB");
  const { isMap, isScalar, isSeq, LineCounter, parseAllDocuments } = await import("yaml");
  const { keepAsWritten } = await import("../../base/text/yaml.ts");
  const lines = new LineCounter();
  const parsed = parseAllDocuments(text, { lineCounter: lines, prettyErrors: false });
  const documents = Array.isArray(parsed) ? parsed : [];
  const place = (offset: number): FilePosition => {
    const { line, col } = lines.linePos(offset);
    return { text: `${name}:${line}:${col}`, line, column: col };
  };
  const broken: Violation[] = documents.flatMap((document) =>
    document.errors.map((error) => ({ field: place(error.pos[0]).text, message: error.message })),
  );
  if (broken.length > 0)
    throw new RoostError({ kind: "invalid", violations: broken }, `the file is not valid YAML, so no ${kind.name} was checked`);

  const roots: { node: unknown; plain: unknown }[] = [];
  for (const document of documents) {
    const node: unknown = document.contents;
    // Empty text between two lines of dashes, or after the last, is not a document.
    if (node === null || (isScalar(node) && node.value === null)) continue;
    keepAsWritten(document);
    const plain: unknown = document.toJS({ maxAliasCount: 100 });
    const list = isMap(node) && node.items.length === 1 ? node.get(kind.list, true) : node;
    if (isSeq(list)) {
      const plainList = (Array.isArray(plain) ? plain : (plain as Record<string, unknown>)[kind.list]) as unknown[];
      list.items.forEach((item, i) => roots.push({ node: item, plain: plainList[i] }));
    } else {
      roots.push({ node, plain });
    }
  }
  if (roots.length === 0) throw invalid(name, `expected at least one ${kind.name} definition, found none`, kind.hint);

  const definitions: T[] = [];
  const faults: FileViolation[] = [];
  roots.forEach(({ plain }, index) => {
    const { input, violations } = kind.read(plain);
    definitions.push(input);
    for (const { field, message } of violations) faults.push({ index, field, message });
  });

  const locate = (index: number, field: string): FilePosition => {
    let at: unknown = roots[index]?.node;
    let offset = nodeOffset(at) ?? 0;
    for (const part of field.matchAll(/[^.[\]]+/g)) {
      let next: unknown;
      if (isMap(at)) {
        const pair = at.items.find((item) => isScalar(item.key) && String(item.key.value) === part[0]);
        next = pair?.value;
        // Use the place of the key, because the value may be on another line, or missing.
        offset = nodeOffset(pair?.key) ?? offset;
        if (pair === undefined) break;
      } else if (isSeq(at)) {
        next = at.items[Number(part[0])];
        offset = nodeOffset(next) ?? offset;
      }
      if (next === undefined || next === null) break;
      at = next;
    }
    return place(offset);
  };
  return { definitions, faults, locate };
}

function nodeOffset(node: unknown): number | null {
  const range = typeof node === "object" && node !== null && "range" in node ? node.range : null;
  return Array.isArray(range) && typeof range[0] === "number" ? range[0] : null;
}

/** Divides the field of an answer, such as `definitions[2].disks[0].size` or `drafts[1].nodes[0]`, into index and field. */
export function splitField(field: string): { index: number; field: string } {
  const match = /^(?:definitions|drafts)\[(\d+)\]\.?(.*)$/.exec(field);
  return match === null ? { index: 0, field } : { index: Number(match[1]), field: match[2] ?? "" };
}
