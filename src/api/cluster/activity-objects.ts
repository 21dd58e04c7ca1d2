/** Which object an entry of the timeline is about. Both functions take the caller's view, so that they reveal no other names. */
import { invalid, notFound } from "../../base/errors.ts";
import { spellKind } from "../../base/text/words.ts";
import { listResources, resourceKey } from "../../model/resource.ts";
import { findKind, RESOURCE_KINDS } from "../../model/resources.ts";
import type { View } from "../../model/view.ts";
import type { Event } from "../../state/outcome.ts";

export interface ObjectFilter {
  id: string;
  matches: (event: Event) => boolean;
}

type NamedRows = Iterable<{ id: string; name?: string }>;

/** Besides the resource kinds. */
const TABLES: Readonly<Record<string, (view: View) => NamedRows>> = {
  vm: ({ vms }) => vms.values().map(({ id, definition }) => ({ id, name: definition.name })),
  node: ({ nodes }) => nodes.values().filter(({ state }) => state !== "removed"),
  volume: ({ volumes }) => volumes.values(),
  service: ({ services }) => services.values(),
};

/** @param text an ID, which may be that of a deleted object, or `KIND/NAME` */
export function findObjectFilter(view: View, text: string): ObjectFilter {
  const id = text.includes("/") ? findId(view, text) : text;
  for (const kind of RESOURCE_KINDS.filter(({ table }) => table.keyedByName === true)) {
    const row = listResources<{ id?: string; name: string; createdAtMs?: number }>(kind, view).find(
      (one) => (one.id ?? `${kind.name}/${one.name}`) === id,
    );
    if (row === undefined) continue;
    // Its events carry its name, which a deleted resource may have had too.
    const isOwn = (event: Event): boolean => event.kind.startsWith(`${kind.name}.`) && event.atMs >= (row.createdAtMs ?? 0);
    return { id, matches: (event) => event.subjectId === resourceKey(kind, row) && isOwn(event) };
  }
  return { id, matches: ({ subjectId, objectId }) => subjectId === id || objectId === id };
}

/** A built-in resource may have no ID, and then keeps its `KIND/NAME`. */
function findId(view: View, text: string): string {
  const [kindName = "", name = ""] = text.split(/\/(.*)/s);
  const kind = findKind(kindName);
  if (kind === undefined && !Object.hasOwn(TABLES, kindName))
    throw invalid("object", `expected an ID, or KIND/NAME with ${Object.keys(TABLES).join(", ")} or a resource kind, such as vm/web1`);
  const rows = kind === undefined ? [...TABLES[kindName]!(view)] : listResources(kind, view);
  const [row, other] = rows.filter((one) => one.name === name);
  if (row === undefined) throw notFound(spellKind(kindName), name);
  if (other !== undefined) throw invalid("object", `${text} is ambiguous`, "specify it by ID");
  return row.id ?? text;
}

/** The name that an object that can be renamed has now, or had when it was moved to the trash. Empty for any other. */
export function findCurrentName(view: View, id: string): string {
  const vm = view.vms.get(id) ?? view.trash.get(id)?.vm;
  const row = view.nodes.get(id) ?? view.volumes.get(id) ?? view.networks.get(id) ?? view.pools.get(id) ?? view.backupStores.get(id);
  return (vm?.definition ?? row ?? view.users.get(id))?.name ?? "";
}
