/**
 * Everything that the model lets pass although it looks like a broken promise. A check may excuse something only through `isExcused`, so this table
 * is the whole list. Before you add a line, fix the product, unless you can write down the promise that the model got wrong.
 *
 * A check that is skipped because the cluster is busy or has a fault is not an excuse. `Run.checked` makes sure that each still reaches a verdict.
 */
export const EXCUSES = {
  "undo over the quota":
    "An undo keeps what it replaces in the trash. With two earlier versions there, the quota applies, or a tenant could fill a pool by going back and forth.",
  "replacement over the quota":
    "A rollback, a restore, or a move back may exceed the disk quota by what it leaves in the trash (docs/how-to/quotas.md).",
  "preview of the cluster storage": "These commands print a plan with a line for each disk, in place of a sentence.",
} as const satisfies Record<string, string>;

export type Excuse = keyof typeof EXCUSES;

/** How often each has applied in this process. An excuse that applies in most runs hides too much. */
export const excuseCounts = new Map<Excuse, number>();

/** Returns `applies`. Call it last, when the check would otherwise fail, so that the counts mean something. */
export function isExcused(excuse: Excuse, applies: boolean): boolean {
  if (applies) excuseCounts.set(excuse, (excuseCounts.get(excuse) ?? 0) + 1);
  return applies;
}
