/** Why a backup was not chosen (choose.ts), in the words of the CLI, the web UI and the API's warnings. */
import { formatList } from "../../base/text/words.ts";

const REASONS = {
  damaged: "damaged",
  missing: "no longer in the store",
  "store-unreachable": "no node can reach the store",
  "store-failing": "the store cannot be read",
  "other-store": "another store was asked for",
  "other-cluster": "of another cluster's VM with this name",
  "other-vm": "of another VM that had this name",
  "future-date": "dated in the future by a wrong clock",
} as const;

export type SkipReason = keyof typeof REASONS;

/** One line for each reason and store. */
export function describeSkipped(skipped: readonly { id: string; store: string; reason: SkipReason; detail: string }[]): string[] {
  return [...Map.groupBy(skipped, ({ store, reason }) => `${store} ${reason}`).values()].map((group) => {
    const { store, reason, detail } = group[0]!;
    const backups = `${group.length === 1 ? "backup" : "backups"} ${formatList(group.map(({ id }) => id))}`;
    return `skipped ${backups} in ${store}: ${REASONS[reason]}${detail === "" ? "" : ` (${detail})`}`;
  });
}
