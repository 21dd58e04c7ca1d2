/** Cuts waiting proposals into portions that Raft can take at once. */

/** Limit of a portion with several proposals. A larger proposal goes alone. */
const MAX_BATCH_BYTES = 512 * 2 ** 10;

/** Raft takes a portion whole or not at all, so a portion must not be too large ever to fit. */
export function splitProposals(data: readonly Uint8Array[]): Uint8Array[][] {
  const all: Uint8Array[][] = [];
  let bytes = MAX_BATCH_BYTES;
  for (const one of data) {
    if (bytes + one.length > MAX_BATCH_BYTES) {
      all.push([]);
      bytes = 0;
    }
    all.at(-1)?.push(one);
    bytes += one.length;
  }
  return all;
}
