/** Reads the documents of a manifest from files and directories. */
import { invalid, type Violation } from "../../../base/errors.ts";
import { isObject, text as textCodec } from "../../../base/text/input-shape.ts";
import { didYouMean } from "../../../base/text/suggest.ts";
import { isRenamable, type ResourceKind } from "../../../model/resource.ts";
import { readManifest, type Values } from "../../../model/resource-fields.ts";
import { findKind, RESOURCE_KINDS } from "../../../model/resources.ts";
import { readServiceFile } from "../../../model/service/service-file.ts";
import { readDefinition } from "../../../model/vm/definition-format.ts";
import type { Session } from "../../client/session.ts";
import { type DefinitionFile, isTemplateText, joinFiles, parseFile, parseTemplateFile } from "../../input/definition-file.ts";
import { listInputFiles, readManifestInput } from "../../input/files.ts";
import { expandFlagKeys } from "./vm-flag-keys.ts";

export const VM = "vm";
export const SERVICE = "service";
export const KIND_NAMES = [...RESOURCE_KINDS.map(({ name }) => name), VM, SERVICE];

const RENAMED_FROM = "renamed-from";
const EXTENSION = /\.(?:ya?ml|json)$/i;
const HINT = "see `roost help manifest` for an example";

/** One document of a manifest. `kind` is undefined for a VM and a service. */
export interface Document {
  kind: ResourceKind | undefined;
  isService?: true;
  input: Values & { name?: string };
  /** As the user wrote it, so that an error can point to the right key. */
  written: Values;
  /** If nothing has the document's name, what has this one is renamed. */
  renamedFrom?: string | undefined;
}

export type Indexed = Document & { index: number };

export async function readManifestFiles(session: Session, paths: readonly string[]): Promise<DefinitionFile<Document>> {
  const files: DefinitionFile<Document>[] = [];
  for (const path of paths) {
    const found = await listInputFiles(session.io, path, EXTENSION);
    const parsed: DefinitionFile<Document>[] = [];
    for (const file of found ?? [path]) {
      const { name, text } = await readManifestInput(session, file);
      // A file without even a comment comes from a command that has failed.
      parsed.push(await parseManifest(session, name, text, { mayBeEmpty: found !== null && text.trim() !== "" }));
    }
    if (parsed.every(({ definitions }) => definitions.length === 0))
      throw invalid(path, "the directory has no .yaml, .yml or .json file with a resource", HINT);
    files.push(...parsed);
  }
  return joinFiles(files);
}

/** @param options `defaultKind` is for documents without a `kind`, unless they are VM definitions */
export function parseManifest(
  session: Session,
  name: string,
  text: string,
  { defaultKind = "", mayBeEmpty = false }: { defaultKind?: string; mayBeEmpty?: boolean } = {},
): Promise<DefinitionFile<Document>> {
  if (isTemplateText(text)) return parseTemplateFile(session, name, text, { read: (fields, kind) => readDocument({ ...fields, kind }) });
  const read = (plain: unknown) => readDocument({ kind: isVmDefinition(plain) ? VM : defaultKind, ...(plain as Values) });
  return parseFile(session, name, text, { list: ["items", "vms"], name: "resource", hint: HINT, mayBeEmpty, read });
}

/** A definition has no `kind`, but every VM has these keys, and nothing else does. */
function isVmDefinition(plain: unknown): boolean {
  return isObject(plain) && ("cpus" in plain || "memory" in plain);
}

function readDocument({ kind: given, [RENAMED_FROM]: from, ...written }: Values): { input: Document; violations: Violation[] } {
  const kind = findKind(String(given));
  const isService = given === SERVICE;
  if (kind === undefined && given !== VM && !isService) {
    const message = `expected one of ${KIND_NAMES.join(", ")}${didYouMean(String(given), KIND_NAMES)}`;
    return { input: { kind, input: {}, written }, violations: [{ field: "kind", message }] };
  }
  const { input, violations } = kind ? readManifest(kind, written) : isService ? readServiceFile(written) : readVm(written);
  const document: Document = { kind, input: input as Values, written, ...(isService && { isService }) };
  if (from === undefined) return { input: document, violations };
  if (kind ? !isRenamable(kind) : isService) violations.push({ field: RENAMED_FROM, message: `a ${String(given)} cannot be renamed` });
  const renamedFrom = textCodec.read(from, RENAMED_FROM, violations) as string | undefined;
  return { input: { ...document, ...(renamedFrom !== undefined && { renamedFrom }) }, violations };
}

function readVm(written: Values): ReturnType<typeof readDefinition> {
  const flagViolations: Violation[] = [];
  const { input, violations } = readDefinition(expandFlagKeys(written, flagViolations));
  return { input, violations: [...flagViolations, ...violations] };
}

export function getKindName({ kind, isService }: Document): string {
  return kind?.name ?? (isService ? SERVICE : VM);
}

/** Two documents for one object would undo each other. */
export function findDuplicates(documents: readonly Indexed[]): Violation[] {
  const claims = documents.flatMap((document) =>
    Object.entries({ name: document.input.name, [RENAMED_FROM]: document.renamedFrom })
      .filter(([, name]) => name !== undefined)
      .map(([key, name]) => ({ field: `definitions[${document.index}].${key}`, subject: `${getKindName(document)} ${name}` })),
  );
  return [...Map.groupBy(claims, ({ subject }) => subject)].flatMap(([subject, same]) =>
    same.slice(1).map(({ field }) => ({ field, message: `${subject} appears more than once` })),
  );
}
