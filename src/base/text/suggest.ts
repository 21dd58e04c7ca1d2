/** "Did you mean …": finds the known word that is nearest to a mistyped one. */

/** Number of edits (insert, delete, replace, swap of neighbours) between two words; the optimal string alignment distance. */
export function editDistance(a: string, b: string): number {
  const width = b.length + 1;
  let before: number[] = [];
  let above = Array.from({ length: width }, (_, i) => i);
  for (let i = 1; i <= a.length; i++) {
    const row = [i];
    for (let j = 1; j < width; j++) {
      const cost = a[i - 1] === b[j - 1] ? 0 : 1;
      let best = Math.min((above[j] ?? 0) + 1, (row[j - 1] ?? 0) + 1, (above[j - 1] ?? 0) + cost);
      if (i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1]) best = Math.min(best, (before[j - 2] ?? 0) + 1);
      row.push(best);
    }
    before = above;
    above = row;
  }
  return above[b.length] ?? 0;
}

/** In pairs of letters, which take about 10 ms. Among thousands of long names, a suggestion is not worth seconds of the main thread. */
const MAX_WORK = 500_000;

/** The nearest word of `known`; null if it needs too many edits for a typo (more than a third of its letters, at least one). */
export function suggest(word: string, known: readonly string[]): string | null {
  let best: string | null = null;
  let bestDistance = Infinity;
  let work = 0;
  for (const candidate of known) {
    // Too long to be a typo, and comparing a megabyte-long word with every name would take minutes.
    if (word.length > 2 * candidate.length + 1) continue;
    work += word.length * candidate.length;
    if (work > MAX_WORK) break;
    const distance = editDistance(word.toLowerCase(), candidate.toLowerCase());
    if (distance < bestDistance) [best, bestDistance] = [candidate, distance];
  }
  return best !== null && bestDistance <= Math.max(1, Math.floor(best.length / 3)) ? best : null;
}

/** ` (did you mean "memory"?)` to append to a message; empty if no word is near. */
export function didYouMean(word: string, known: readonly string[]): string {
  const near = suggest(word, known);
  return near === null ? "" : ` (did you mean ${JSON.stringify(near)}?)`;
}
