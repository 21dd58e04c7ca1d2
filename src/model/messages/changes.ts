/** The old and new values that the event of a change carries. */
import { type Infer, list, object, optional, text, wholeNumber } from "../../base/schema.ts";

/** Every node keeps thousands of events in memory. */
const MAX_CHANGES = 12;
const MAX_LENGTH = 100;

/** `path` is as in a manifest: `disks[vda].size`. The values of a secret are absent. */
export type ValueChange = Infer<typeof valueChangeSchema>;
const valueChangeSchema = object({ path: text, from: optional(text), to: optional(text) });

/** `more` counts the changes that are left out. */
export type ChangeList = Infer<typeof changeListSchema>;
export const changeListSchema = object({ changes: list(valueChangeSchema), more: wholeNumber });

/** @param isPublic whether everyone who sees the event may see the values at this path */
export function toChangeList(all: readonly ValueChange[], isPublic: (path: string) => boolean): ChangeList {
  const cut = (value: string): string => (value.length > MAX_LENGTH ? `${value.slice(0, MAX_LENGTH).toWellFormed()}…` : value);
  const changes = all.slice(0, MAX_CHANGES).map(({ path, from, to }) => ({
    path: cut(path),
    ...(isPublic(path) && from !== undefined && to !== undefined && { from: cut(from), to: cut(to) }),
  }));
  return { changes, more: all.length - changes.length };
}

/** `changed memory (1GiB → 2GiB), context.password` */
export function formatChangeList({ changes, more }: ChangeList): string {
  const parts = changes.map(({ path, from, to }) => (from === undefined ? path : `${path} (${from} → ${to})`));
  // Clients take text in backticks for roost's own advice.
  return `changed ${parts.join(", ")}${more > 0 ? ` and ${more} more` : ""}`.replaceAll("`", "'");
}
