/** Writes lists into sentences. */

/** `a, b, c, d and 7 more`. So a message stays readable, and small where it is stored, however long the list is. */
export function formatList(names: readonly string[], max = 4): string {
  const more = names.length - max;
  // To name a single last one takes no more room than "and 1 more".
  return more > 1 ? `${names.slice(0, max).join(", ")} and ${more} more` : names.join(", ");
}
