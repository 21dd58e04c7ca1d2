/** What the user's changes have done, apart from their tasks. The task panel shows it. */
import { signal } from "@preact/signals";
import { formatProtectionLoss, type ProtectionLoss } from "../../base/rpc/protection-losses.ts";
import { listStartedTasks } from "./started-tasks.ts";

export interface Result {
  /** `Created firewall dns.` */
  text: string;
  /** The objects that the response holds. Its field names their kind. */
  objects: readonly { kind: string; name: string }[];
  /** With any, it stays until it is dismissed. */
  warnings: readonly string[];
}

/** Oldest first. */
export const results = signal<readonly Result[]>([]);

/** A change that has started tasks is reported by those, unless it has warnings. */
export function noteResult(text: string, response: unknown = {}): void {
  const { warnings: all = [], protectionLosses = [] } = response as { warnings?: string[]; protectionLosses?: ProtectionLoss[] };
  // ./lost-protection.ts has these.
  const warnings = all.filter((warning) => !protectionLosses.some((loss) => formatProtectionLoss(loss) === warning));
  if (warnings.length === 0 && listStartedTasks(response).length > 0) return;
  results.value = [...results.peek(), { text, objects: listObjects(response as object), warnings }];
}

export function dismissResult(result: Result): void {
  results.value = results.peek().filter((one) => one !== result);
}

/** How long each result has been in a visible tab. */
const shownMs = new WeakMap<Result, number>();

/** Counts another interval for the results without warnings, and removes those that were shown for `limitMs`. */
export function expireResults(intervalMs: number, limitMs: number): void {
  for (const result of results.peek().filter(({ warnings }) => warnings.length === 0)) {
    const soFarMs = shownMs.get(result) ?? 0;
    if (soFarMs >= limitMs) dismissResult(result);
    else shownMs.set(result, soFarMs + intervalMs);
  }
}

function listObjects(response: object): Result["objects"] {
  return Object.entries(response).flatMap(([field, value]: [string, { name?: unknown } | null]) =>
    typeof value?.name === "string" ? { kind: field.replaceAll(/[A-Z]/g, "-$&").toLowerCase(), name: value.name } : [],
  );
}
