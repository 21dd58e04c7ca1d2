/** Capitals, lists and plurals in messages. */

/** Letter case of words. */
export function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** `a, b, c, d and 7 more`. Keeps messages readable and small, however long the list is. */
export function formatList(names: readonly string[], max = 4): string {
  const more = names.length - max;
  // The last name takes no more space than "and 1 more".
  return more > 1 ? `${names.slice(0, max).join(", ")} and ${more} more` : names.join(", ");
}

/** `n1, n2: pool fast is full; n3: it is fenced`. Says each distinct cause once, with its nodes, and only the first `max` causes. */
export function formatCauses(causes: readonly { node: string; cause: string }[], max = 4): string {
  const groups = [...Map.groupBy(causes, ({ cause }) => cause)];
  const named = groups.slice(0, max).map(([cause, group]) => `${formatList([...new Set(group.map(({ node }) => node))])}: ${cause}`);
  return [...named, ...(groups.length > max ? [`and ${formatCount(groups.length - max, "other cause")}`] : [])].join("; ");
}

/** `1 node`, `3 nodes`, `10,000 VMs`. */
export function formatCount(count: number, singular: string, plural = `${singular}s`): string {
  // Not Intl.NumberFormat: appliers use this, and loading ICU slows down every CLI call.
  return `${String(count).replaceAll(/(?<!\.\d*)\B(?=(\d{3})+(?!\d))/g, ",")} ${count === 1 ? singular : plural}`;
}

/** The name of a kind of object as it is written in a sentence: `floating IP`. */
export function spellKind(name: string): string {
  return name.replaceAll("-", " ").replaceAll(/\b(?:ip|nat|vm|vpn)(?=s?\b)/g, (acronym) => acronym.toUpperCase());
}

/** Whether every word of `search` occurs in one of the texts, in any case. */
export function containsWords(texts: readonly string[], search: string): boolean {
  const all = texts.join("\n").toLowerCase();
  return (search.toLowerCase().match(/\S+/g) ?? []).every((word) => all.includes(word));
}
