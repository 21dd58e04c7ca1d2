/** How the CLI and the web UI word the outcome of a difference. Pure. */
import { formatList } from "../../base/text/words.ts";
import type { RecoveryDifference__Output } from "../../gen/roost/v1/recovery.ts";

const OUTCOMES: Readonly<Record<string, string>> = {
  "take-over": "take over",
  remove: "remove from the state",
  stop: "keep the VM stopped",
  keep: "keep as in the state",
};

export function describeOutcome({ outcome, lacks, obstacle }: RecoveryDifference__Output): string {
  if (outcome === "blocked") return `blocked: ${obstacle}`;
  return `${OUTCOMES[outcome] ?? outcome}${lacks.length === 0 ? "" : `, without ${formatList(lacks, 10)}`}`;
}
