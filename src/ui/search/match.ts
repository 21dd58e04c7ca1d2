/** Ranks what the search's sources list against the typed text. */
import type { FormSelector } from "../components/form/button.tsx";

export interface Entry {
  name: string;
  /** Shown beside the name: `VM, running`. */
  kind: string;
  href: string;
  /** Opened on top of the page at `href`. */
  form?: FormSelector;
  /** Addresses and former names. Any part of one finds the entry, and the result shows it. */
  aliases?: readonly string[];
  /** The start of one of these words finds the entry. */
  keywords?: string;
}

export interface Source {
  /** For "15 more VMs". */
  plural: string;
  /** It is searched only once this many words are typed. Absent: 1. */
  minWords?: number;
  /** Absent: everybody may search it. */
  isAllowed?: () => boolean;
  /** @throws ApiError */
  list: () => Entry[] | Promise<Entry[]>;
}

export interface Hit extends Entry {
  /** The alias that matched, or empty. */
  alias: string;
  /** 0: the text is its name or an alias. 1: its name starts with the text. 2: all others. */
  rank: number;
}

/** Returns the entries that every typed word finds, the best first. */
export function findHits({ minWords = 1 }: Pick<Source, "minWords">, entries: readonly Entry[], typed: string): Hit[] {
  const words = typed.toLowerCase().match(/\S+/g) ?? [];
  if (words.length < minWords) return [];
  const text = words.join(" ");
  const hits = entries.flatMap((entry): Hit | [] => {
    const name = entry.name.toLowerCase();
    const keywords = ` ${entry.keywords?.toLowerCase() ?? ""}`;
    const rest = words.filter((word) => !name.includes(word) && !keywords.includes(` ${word}`));
    const aliases = entry.aliases?.filter((one) => rest.every((word) => one.toLowerCase().includes(word))) ?? [];
    const alias = rest.length === 0 ? "" : (aliases.find((one) => one === text) ?? aliases[0]);
    if (alias === undefined) return [];
    return { ...entry, alias, rank: text === "" ? 2 : [name, alias].includes(text) ? 0 : name.startsWith(text) ? 1 : 2 };
  });
  return hits.toSorted((a, b) => a.rank - b.rank);
}
