/** The commands that all declared resource kinds share. */
import { list, object, oneOf, optional, type Schema, text, wholeNumber } from "../base/schema.ts";
import { type ChangeList, changeListSchema } from "../model/messages/changes.ts";
import type { ResourceSpec } from "../model/resource.ts";
import { RESOURCE_KINDS } from "../model/resources.ts";
import { command, type CommandSpec } from "./define-command.ts";
import { RENAMABLE_KINDS } from "../model/renaming.ts";

interface Write {
  kind: string;
  spec: ResourceSpec;
  /** The command fails with `conflict` unless the row is at this revision. */
  ifRevision?: number;
  /** For a create: which of the kind's `allocators` to run. */
  allocate?: string[];
  /** For the event of an update. The API lists them, because the public form of a resource may differ between versions. */
  values?: ChangeList;
}

const ifRevision = optional(wholeNumber);
const members = new Map(
  RESOURCE_KINDS.map(({ name, schema }) => [
    name,
    object({ spec: schema, ifRevision, allocate: optional(list(text)), values: optional(changeListSchema) }),
  ]),
);
const write: CommandSpec<Write> = {
  ...command({}),
  fields: { kind: "tagged", tag: "kind", members } as Schema<Write>,
};

export const RESOURCE_COMMANDS = {
  "resource.create": write,
  "resource.set": write,
  "object.rename": command({ kind: oneOf(...RENAMABLE_KINDS), id: text, name: text }),
  "resource.delete": command({ kind: oneOf<string>(...members.keys()), key: text, ifId: optional(text), ifRevision }),
};
