/** What a node reports about a domain that it has ended itself, or has found missing. */
import type { VmObservation } from "../../state/vm/commands.ts";
import type { RegisteredVm } from "../keeper/protocol.ts";

export const END_REASONS: Record<RegisteredVm["why"], string> = {
  "": "its process exited while it was frozen",
  deadline: "its claim expired without being renewed",
  "not-claimed": "the node no longer holds its claim",
  "frozen-too-long": "it was frozen for longer than ha.freezeMs",
  unstopped: "its process received SIGCONT or exited while it was frozen",
  "not-thawed": "it could not be thawed",
  recovered: "it was frozen when the cluster was recovered, and its disks may have changed since",
};

export const DISAPPEARED = { kind: "gone", cause: "crashed", detail: "its domain disappeared" } as const;
export const FORCED_OFF = { kind: "gone", cause: "destroyed", detail: "" } as const;
export const FENCED_BY_OPERATOR = { kind: "gone", cause: "fenced", detail: "an operator fenced its node" } as const;
export const MIGRATION_UNDECIDED = {
  kind: "gone",
  cause: "fenced",
  detail: "a migration had paused it when the cluster was recovered, and its disks may have changed since",
} as const;
export const SWITCH_UNDECIDED = {
  kind: "gone",
  cause: "fenced",
  detail: "a disk move had paused it when the cluster was recovered",
} as const;
export const STRANDED = { kind: "gone", cause: "stranded", detail: "" } as const;
export const DISK_UNUSABLE = { kind: "gone", cause: "crashed", detail: "its disk kept failing, although its pool is healthy" } as const;
export const INTERRUPTED = { kind: "gone", cause: "failed", detail: "its start was interrupted" } as const;

/** Rejects the start, so that the cluster tries another node. */
export function startRejected(reason: string): VmObservation & { kind: "gone" } {
  return { kind: "gone", cause: "never-started", detail: reason };
}
