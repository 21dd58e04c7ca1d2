/** Formats lists for messages. */

/** `a, b, c, d and 7 more`. Keeps messages readable and small, however long the list is. */
export function formatList(names: readonly string[], max = 4): string {
  const more = names.length - max;
  // The last name takes no more space than "and 1 more".
  return more > 1 ? `${names.slice(0, max).join(", ")} and ${more} more` : names.join(", ");
}
