/** Parses VM definitions and manifests: YAML documents, `vms: [...]`, a JSON array, or an OpenNebula template. Errors carry a line and column. */
import { setImmediate } from "node:timers/promises";
import { type DefinitionInput, readDefinition } from "../../model/vm/definition-format.ts";
import { mapSteps, type Steps } from "../../base/async/steps.ts";
import { FILE_LIMITS } from "../../base/files/file-limits.ts";
import { formatBytes } from "../../base/units.ts";
import { invalid, type Violation } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { printWarnings } from "../io.ts";
import type { TemplateKind } from "../../model/opennebula/read.ts";
import type { Session } from "../client/session.ts";

export interface DefinitionFile<T> {
  definitions: T[];
  /** Structural errors in the file, each with the index of its definition. */
  faults: FileViolation[];
  /** Returns a field's position, such as `vm.yaml:4:9`, or that of its closest parent if the field is missing. */
  locate: (index: number, field: string) => FilePosition;
}

interface FileViolation {
  index: number;
  field: string;
  message: string;
}

/** Describes the documents in a file. */
interface FileKind<T> {
  /** The top-level keys that may hold a list of documents. */
  list: string | readonly string[];
  name: string;
  hint: string;
  /** It may have only comments. */
  mayBeEmpty?: boolean;
  read: (plain: unknown) => { input: T; violations: Violation[] };
}

const VMS: FileKind<DefinitionInput> = { list: "vms", name: "VM", hint: "see `roost help vm-file` for an example", read: readDefinition };

export function parseVmFile(session: Session, name: string, text: string): Promise<DefinitionFile<DefinitionInput>> {
  return isTemplateText(text)
    ? parseTemplateFile(session, name, text, { kind: "vm", read: readDefinition })
    : parseFile(session, name, text, VMS);
}

/** True if the first line that is not a comment starts with `KEY =`, which no definition in YAML or JSON does. */
export function isTemplateText(text: string): boolean {
  return /^\s*\w+\s*=/.test(/^[ \t]*[^\s#].*/m.exec(text)?.[0] ?? "");
}

/** Parses OpenNebula's template text. Unless `kind` is given, it may describe a VM or a network. */
export async function parseTemplateFile<T>(
  { call, io }: Session,
  name: string,
  text: string,
  { kind, read }: { kind?: TemplateKind; read: (fields: object, kind: TemplateKind) => ReturnType<FileKind<T>["read"]> },
): Promise<DefinitionFile<T>> {
  if (text.length > FILE_LIMITS.default) throw invalid(name, `a template can have at most ${formatBytes(FILE_LIMITS.default)}`);
  const { readTemplate } = await import("../../model/opennebula/read.ts");
  const { fetchCatalog } = await import("../client/opennebula.ts");
  const [catalog, caller] = await Promise.all([fetchCatalog(call, text), call("UserService", "GetCaller", {})]);
  const document = readTemplate(name, text, { kind, catalog, user: caller.name, userKeys: await readUserKeys(io) });
  printWarnings(
    io,
    document.warnings.map((warning) => `${name}: ${warning}`),
  );
  const { input, violations } = read(document.fields, document.kind);
  const locate = (_index: number, field: string): FilePosition => {
    const { line, column } = document.locate(field);
    return { text: `${name}:${line}:${column}`, line, column };
  };
  return { definitions: [input], faults: violations.map((violation) => ({ index: 0, ...violation })), locate };
}

/** The keys that `ssh` offers by default. */
async function readUserKeys(io: Session["io"]): Promise<string[]> {
  const read = (type: string): Promise<string> => io.readFile(`${io.homeDir}/.ssh/id_${type}.pub`).catch(ignore(["ENOENT", "EACCES"], ""));
  return (await Promise.all(["ed25519", "ecdsa", "rsa"].map(read))).flatMap((key) => key.trim() || []);
}

export interface FilePosition {
  text: string;
  /** Orders the files, if there are several. */
  file?: number;
  line: number;
  column: number;
}

/** In one file. */
const MAX_DEFINITIONS = 50_000;

/** Throws `invalid` if the file is not YAML. Other errors are returned along with whatever could be parsed. */
export async function parseFile<T>({ io }: Pick<Session, "io">, name: string, text: string, kind: FileKind<T>): Promise<DefinitionFile<T>> {
  const { isMap, isScalar, isSeq } = await import("yaml");
  const { parseYaml } = await import("../../base/text/yaml.ts");
  const { documents, lines } = await finishInterruptibly(parseYaml(name, text, "fix the YAML syntax and try again"), io.signal);
  const place = (offset: number): FilePosition => {
    const { line, col } = lines.linePos(offset);
    return { text: `${name}:${line}:${col}`, line, column: col };
  };

  const roots: { node: unknown; plain: unknown }[] = [];
  for (const document of documents) {
    const node: unknown = document.contents;
    // Skip the empty documents that a doubled or trailing `---` produces.
    if (node === null || (isScalar(node) && node.value === null)) continue;
    const plain: unknown = document.toJS();
    const key = isMap(node) && node.items.length === 1 ? [kind.list].flat().find((one) => node.has(one)) : undefined;
    const list = key !== undefined && isMap(node) ? node.get(key, true) : node;
    if (isSeq(list)) {
      const plainList = (key === undefined ? plain : (plain as Record<string, unknown>)[key]) as unknown[];
      list.items.forEach((item, i) => roots.push({ node: item, plain: plainList[i] }));
    } else {
      roots.push({ node, plain });
    }
  }
  if (roots.length === 0 && kind.mayBeEmpty !== true) throw invalid(name, `the file contains no ${kind.name} definitions`, kind.hint);
  if (roots.length > MAX_DEFINITIONS) throw invalid(name, `has more than ${MAX_DEFINITIONS} definitions`, "split it into several files");

  const read = await finishInterruptibly(
    mapSteps(roots, ({ plain }) => kind.read(plain)),
    io.signal,
  );
  const definitions = read.map(({ input }) => input);
  const faults = read.flatMap(({ violations }, index) => violations.map(({ field, message }) => ({ index, field, message })));

  const locate = (index: number, field: string): FilePosition => {
    let at: unknown = roots[index]?.node;
    let offset = nodeOffset(at) ?? 0;
    for (const part of field.matchAll(/[^.[\]]+/g)) {
      let next: unknown;
      if (isMap(at)) {
        const pair = at.items.find((item) => isScalar(item.key) && String(item.key.value) === part[0]);
        next = pair?.value;
        // Point at the key, because the value may be missing or on another line.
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

/** A signal's handler only runs in a pause. */
async function finishInterruptibly<T>(steps: Steps<T>, signal: AbortSignal): Promise<T> {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
    await setImmediate();
    signal.throwIfAborted();
  }
}

/** Makes several files look like one. */
export function joinFiles<T>(files: readonly DefinitionFile<T>[]): DefinitionFile<T> {
  const joined: Omit<DefinitionFile<T>, "locate"> = { definitions: [], faults: [] };
  const origins: { file: number; index: number }[] = [];
  for (const [file, { definitions, faults }] of files.entries()) {
    for (const fault of faults) joined.faults.push({ ...fault, index: fault.index + origins.length });
    for (const [index, definition] of definitions.entries()) {
      joined.definitions.push(definition);
      origins.push({ file, index });
    }
  }
  const locate = (at: number, field: string): FilePosition => {
    const { file, index } = origins[at]!;
    return { ...files[file]!.locate(index, field), file };
  };
  return { ...joined, locate };
}

function nodeOffset(node: unknown): number | null {
  const range = typeof node === "object" && node !== null && "range" in node ? node.range : null;
  return Array.isArray(range) && typeof range[0] === "number" ? range[0] : null;
}

/** Splits a violation's field, such as `definitions[2].disks[0].size`, into the definition's index and the rest of the path. */
export function splitField(field: string): { index: number; field: string } {
  const match = /^(?:definitions|drafts)\[(\d+)\]\.?(.*)$/.exec(field);
  return match === null ? { index: 0, field } : { index: Number(match[1]), field: match[2] ?? "" };
}
