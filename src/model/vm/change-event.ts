/** What the event of a change to a VM's definition says. Pure. */
import { type ChangeList, toChangeList } from "../messages/changes.ts";
import { listDefinitionChanges } from "./definition-diff.ts";
import { toDefinition } from "./definition-message.ts";
import type { VmDefinition } from "./vm.ts";

/** The rest of the context is, or may contain, a password or a key. */
const PUBLIC_CONTEXT: ReadonlySet<string> = new Set(["context.hostname", "context.user", "context.format"]);

export function listChangedValues(before: VmDefinition, after: VmDefinition): ChangeList {
  const changes = listDefinitionChanges(toDefinition(before, true), toDefinition(after, true));
  // Large user data is stored apart from the definition.
  if (before.context?.userDataId !== after.context?.userDataId && !changes.some(({ path }) => path === "context.user-data"))
    changes.push({ path: "context.user-data", from: "", to: "" });
  // The order of a map's keys may differ between replicas.
  changes.sort((a, b) => (a.path < b.path ? -1 : 1));
  return toChangeList(changes, (path) => !path.startsWith("context") || PUBLIC_CONTEXT.has(path));
}
