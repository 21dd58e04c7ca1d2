/** The result of a dry run (docs/reference/rest.md#dry-runs). */
import type { CostEstimate__Output } from "../../gen/roost/v1/pricing.ts";
import type { ProtectionLoss } from "./protection-losses.ts";

export interface DryRunResult<Response = unknown> {
  /** What the call would return; null if it stopped at a step in `skipped`. */
  response: Response | null;
  /** What the call would do, worded to follow "would": `back up VM web1`. Empty if it would change nothing. */
  summary: string;
  effects: DryRunEffect[];
  /** The data that it would delete or replace. `action` is worded to follow "would". */
  losses: { action: string; permanent: boolean }[];
  /** Each is also one of the `effects`. */
  protectionLosses: ProtectionLoss[];
  /** The events that the change itself would emit. */
  events: { kind: string; subjectName: string; message: string }[];
  /** Steps outside the cluster state that the call would take next, worded to follow "would": `send a notification`. */
  skipped: string[];
  /** Absent or null unless the change affects something that has a price. */
  cost?: CostEstimate__Output | null;
}

/** A consequence for some VMs. */
export interface DryRunEffect {
  /** VM names. */
  vms: string[];
  /** Worded to follow "would": `start on n2`. */
  action: string;
}
