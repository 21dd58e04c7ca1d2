/** The tags of all volumes in one JSON object, for storage whose volumes cannot carry tags themselves. */
import { type Infer, object, record, text } from "../base/schema.ts";
import type { VolumeTags } from "../model/volume/tags.ts";

export type TagIndex = Infer<typeof tagIndexSchema>;
export const tagIndexSchema = record(object({ role: text, vm: text, disk: text, name: text }));

/**
 * Returns null if it would be empty.
 * @param names the volumes that exist. Those without new tags keep their old ones.
 */
export function updateTagIndex(old: TagIndex | null, tags: ReadonlyMap<string, VolumeTags>, names: readonly string[]): TagIndex | null {
  const all = new Map([...Object.entries(old ?? {}), ...tags]);
  const entries = names.toSorted().flatMap((name) => (all.has(name) ? [[name, all.get(name)!] as const] : []));
  return entries.length === 0 ? null : Object.fromEntries(entries);
}
