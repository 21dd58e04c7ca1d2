/** "Did you mean …": finds the known word that is nearest to a mistyped one. */

/**
 * The number of edits (insert, delete, replace, swap of neighbours) between two words: their optimal string alignment distance.
 * It gives up once that must exceed `max`. `work` counts the pairs of letters that it has compared.
 */
export function measureDistance(a: string, b: string, max: number): { distance: number; work: number } {
  // Names often differ only at their ends.
  let same = 0;
  while (same < a.length && a.charCodeAt(same) === b.charCodeAt(same)) same++;
  const width = b.length - same + 1;
  let work = same;
  let before: number[] = [];
  let above: number[] = [];
  let row: number[] = [];
  for (let j = 0; j < width; j++) above[j] = j;
  for (let i = 1; i <= a.length - same; i++) {
    const letter = a.charCodeAt(same + i - 1);
    let least = (row[0] = i);
    for (let j = 1; j < width; j++) {
      const other = b.charCodeAt(same + j - 1);
      let best = Math.min(above[j]! + 1, row[j - 1]! + 1, above[j - 1]! + (letter === other ? 0 : 1));
      const isSwap = i > 1 && j > 1 && letter === b.charCodeAt(same + j - 2) && a.charCodeAt(same + i - 2) === other;
      if (isSwap) best = Math.min(best, before[j - 2]! + 1);
      row[j] = best;
      least = Math.min(least, best);
    }
    work += width;
    if (least > max) return { distance: Infinity, work };
    const spare = before;
    before = above;
    above = row;
    row = spare;
  }
  return { distance: above[width - 1]!, work };
}

/** In pairs of letters, which take about half a millisecond. A request can ask for a suggestion with each of its violations. */
const MAX_WORK = 50_000;
/** What a candidate costs before its first letter. */
const CANDIDATE_WORK = 10;

/** The nearest word of `known` that could be meant: a typo has edits in at most a third of its letters, or in one. */
export function suggest(word: string, known: readonly string[]): string | null {
  const typed = word.toLowerCase();
  let best: string | null = null;
  let bestDistance = Infinity;
  let work = 0;
  for (const candidate of known) {
    work += CANDIDATE_WORK;
    if (work > MAX_WORK) break;
    const max = Math.min(bestDistance - 1, Math.max(1, Math.floor(candidate.length / 3)));
    if (Math.abs(typed.length - candidate.length) > max) continue;
    const measured = measureDistance(typed, candidate.toLowerCase(), max);
    work += measured.work;
    if (measured.distance > max) continue;
    best = candidate;
    bestDistance = measured.distance;
  }
  return best;
}

/** ` (did you mean "memory"?)` to append to a message; empty if no word is near. */
export function didYouMean(word: string, known: readonly string[]): string {
  const near = suggest(word, known);
  return near === null ? "" : ` (did you mean ${JSON.stringify(near)}?)`;
}
