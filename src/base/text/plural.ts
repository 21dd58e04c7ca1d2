/** Counts things in a sentence. */

/** `1 node`, `3 nodes`, `10,000 VMs`. */
export function formatCount(count: number, singular: string, plural = `${singular}s`): string {
  // Not Intl.NumberFormat: appliers use this, and loading ICU slows down every CLI call.
  return `${String(count).replaceAll(/(?<!\.\d*)\B(?=(\d{3})+(?!\d))/g, ",")} ${count === 1 ? singular : plural}`;
}
