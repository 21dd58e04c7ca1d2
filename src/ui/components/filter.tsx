/** The field above a list. Its text is in the address, so that a filtered list can be linked. */
import { computed } from "@preact/signals";
import type { JSX } from "preact";
import { query, updateQuery } from "../router.ts";

export const filter = computed(() => query.value.get("q") ?? "");

/** Whether each word of the filter is part of one of the texts. */
export function matches(texts: readonly string[]): boolean {
  const all = texts.join("\n").toLowerCase();
  return filter.value
    .toLowerCase()
    .split(" ")
    .every((word) => all.includes(word));
}

/** @param by what can be typed: `a name, a zone` */
export function Filter({ by }: { by?: string }): JSX.Element {
  return (
    <input
      class="filter"
      type="search"
      aria-label="Filter"
      placeholder={by === undefined ? "Filter" : `Filter: ${by}`}
      value={filter.value}
      onInput={(event) => updateQuery({ q: event.currentTarget.value })}
    />
  );
}
