/** The old and new values that the event of a change carries. */
import { type Infer, list, object, optional, text, wholeNumber } from "../../base/schema.ts";

/** Every node keeps thousands of events in memory. */
const MAX_CHANGES = 12;
const MAX_PATH_LENGTH = 100;

/** `path` is as in a manifest: `disks[vda].size`. The values of a secret are absent. */
export interface ValueChange {
  path: string;
  from?: string;
  to?: string;
}

/** Each value is stored as its items, and none as an empty list, so that the wording can change. */
const storedChangeSchema = object({ path: text, from: optional(list(text)), to: optional(list(text)) });

/** `more` counts the changes that are left out. */
export type ChangeList = Infer<typeof changeListSchema>;
export const changeListSchema = object({ changes: list(storedChangeSchema), more: wholeNumber });

/** @param isPublic whether everyone who sees the event may see the values at this path */
export function toChangeList(all: readonly ValueChange[], isPublic: (path: string) => boolean): ChangeList {
  const changes = all.slice(0, MAX_CHANGES).map(({ path, from, to }) => ({
    path: path.slice(0, MAX_PATH_LENGTH).toWellFormed(),
    ...(isPublic(path) && from !== undefined && to !== undefined && { from: toItems(from), to: toItems(to) }),
  }));
  return { changes, more: all.length - changes.length };
}

/** ../vm/definition-diff.ts has shortened long values, and ends them with an ellipsis. */
function toItems(value: string): string[] {
  return value === "none" ? [] : value.split(/, |(?=…$)/);
}

/** `changed memory (1GiB → 2GiB), context.password` */
export function formatChangeList({ changes, more }: ChangeList): string {
  const format = (items: string[]): string => items.join(", ").replace(/, …$/, "…") || "none";
  const parts = changes.map(({ path, from, to = [] }) => (from === undefined ? path : `${path} (${format(from)} → ${format(to)})`));
  // Clients take text in backticks for roost's own advice.
  return `changed ${parts.join(", ")}${more > 0 ? ` and ${more} more` : ""}`.replaceAll("`", "'");
}
