/** The state of the search: what its sources have listed since it opened, and the rows for the typed text. */
import { computed, signal } from "@preact/signals";
import { logFailure, settled } from "../../base/failures.ts";
import { formatNumber } from "../format/text.ts";
import { type Entry, findHits, type Hit, type Source } from "./match.ts";

/** For each source. */
const FIRST_HITS = 5;
const MORE_HITS = 50;

export const searchText = signal("");
/** Null for a source that is loading. It is null itself until the sources are known. */
const listed = signal<ReadonlyMap<Source, readonly Entry[] | "failed" | null> | null>(null);
const limits = signal<ReadonlyMap<Source, number>>(new Map());
let current = Promise.resolve();

/** A result, or the row that shows more of them. */
export type Row = Hit | { name: string; expand: () => void };

export const rows = computed((): Row[] => {
  const groups = [...(listed.value ?? [])].map(([source, entries]) => ({
    source,
    hits: findHits(source, entries === null || entries === "failed" ? [] : entries, searchText.value),
  }));
  // A VM named "log" must beat the pages that only match by keyword.
  const isExact = ({ hits }: { hits: Hit[] }): number => Number(hits[0]?.rank === 0);
  return groups
    .toSorted((a, b) => isExact(b) - isExact(a))
    .flatMap(({ source, hits }) => {
      const limit = limits.value.get(source) ?? FIRST_HITS;
      // One more result takes no more space than the row that would offer it.
      if (hits.length <= limit + 1) return hits;
      const expand = (): void => void (limits.value = new Map(limits.value).set(source, limit + MORE_HITS));
      return [...hits.slice(0, limit), { name: `${formatNumber(hits.length - limit)} more ${source.plural}`, expand }];
    });
});

export const isSearching = computed(() => listed.value === null || [...listed.value.values()].includes(null));
export const failedSources = computed(() =>
  [...(listed.value ?? [])].flatMap(([{ plural }, entries]) => (entries === "failed" ? plural : [])),
);

export function setSearchText(text: string): void {
  searchText.value = text;
  limits.value = new Map();
}

export async function loadSources(): Promise<readonly Source[]> {
  const unavailable: Source = { plural: "anything", list: () => Promise.reject(new Error("the sources failed to load")) };
  return (await import("./sources.ts").catch(logFailure(console, "failed to load the search")))?.SOURCES ?? [unavailable];
}

/** Lists all sources anew. Each one's results appear as soon as it has answered. */
export function startSearch(): void {
  setSearchText("");
  listed.value = null;
  const run = loadSources().then(async (all) => {
    const sources = all.filter(({ isAllowed }) => isAllowed?.() ?? true);
    listed.value = new Map(sources.map((source) => [source, null]));
    const load = async (source: Source): Promise<void> => {
      const entries = await settled((async () => await source.list())());
      if (current === run) listed.value = new Map(listed.value).set(source, entries ?? "failed");
    };
    await Promise.all(sources.map(load));
  });
  current = run;
}

/** For a fast typist, who presses Enter before there is a result. */
export function waitForSearch(): Promise<void> {
  return current;
}
