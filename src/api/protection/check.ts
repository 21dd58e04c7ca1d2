/** The result of checking one aspect of a VM's protection, as `ProtectionCheck` in proto/. */
import type { Remedy } from "../../model/health/remedy.ts";
import type { FindingCode } from "../../model/health/titles.ts";
import type { Evidence } from "../../model/protection/evidence.ts";

/** The kinds of gaps, most serious first: lost data, then downtime, then doubt. `%` stands for the VMs. */
export const GAPS = {
  "disks-at-risk": { state: "error", summary: "The disks of % are at risk." },
  "no-backup": { state: "error", summary: "There is no current backup of %." },
  "disks-left-out": { state: "error", summary: "Backups leave out disks of %." },
  "backups-at-risk": { state: "error", summary: "The backups of % are at risk." },
  "test-failed": { state: "error", summary: "A restore test of % failed." },
  unscheduled: { state: "warning", summary: "No schedule backs up %." },
  "backups-in-doubt": { state: "warning", summary: "The backups of % need attention." },
  "no-failover": { state: "warning", summary: "A node failure would take down %." },
  "disks-in-doubt": { state: "warning", summary: "The disks of % need attention." },
  "no-copy": { state: "warning", summary: "There is no second copy of the backups of %." },
  untested: { state: "warning", summary: "No restore of % has been tested recently." },
} as const;

export type GapKind = keyof typeof GAPS;

export const GAP_KINDS = Object.keys(GAPS) as GapKind[];

interface Cell {
  label?: string;
  atMs?: number;
  detail?: string;
}

export interface Proved extends Cell {
  state: "ok";
  evidence: Evidence;
}

export interface Skipped extends Cell {
  state: "skipped";
  reason: string;
}

export interface Gap extends Cell {
  state: "warning" | "error";
  kind: GapKind;
  /** Empty if its findings say it all. */
  reason: string;
  remedies: Remedy[];
  /** The findings that would only repeat `reason`. */
  restates?: FindingCode[];
  findings?: { code: string; label: string; title: string; message: string }[];
}

export type Check = Proved | Skipped | Gap;

export function skipped(label: string, reason: string): Skipped {
  return { state: "skipped", label, reason };
}

export function gap(kind: GapKind, label: string, reason: string, ...remedies: Remedy[]): Gap {
  return { state: GAPS[kind].state, kind, label, reason, remedies };
}
