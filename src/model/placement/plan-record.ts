/**
 * What is kept of each plan: enough to make it again from the state's history, and to see at a glance how it came about. It is compact,
 * because it goes through the log with the plan, and every replica keeps it.
 */
import {
  flag,
  objectSchema,
  nullable,
  number,
  object,
  oneOf,
  optional,
  readonlyList,
  record,
  type Schema,
  text,
  tuple,
  wholeNumber,
} from "../../base/schema.ts";
import type { PinnedCpus } from "./cpu-pinning.ts";

/** Input and outcome of one plan. Node indexes point into `nodes`, VM indexes into `vms`. */
export interface Certificate {
  /** Raft index of the view on which the plan was made. */
  readonly viewIndex: number;
  readonly seed: string;
  readonly kind: "start" | "recover" | "migrate";
  readonly mode: "one-by-one" | "batch";
  /** The scoring that the request asked for; null: that of the settings. */
  readonly scoring: string | null;
  /** VM ids in the order of the request. */
  readonly vms: readonly string[];
  /** Room that was promised beyond the view: node id, MiB, vCPUs. */
  readonly inFlight: readonly (readonly [nodeId: string, memoryMib: number, cpus: number, pinned?: readonly PinnedCpus[] | undefined])[];
  /** Room that was kept for failures: VM indexes, node ids, why. Absent: none was asked for. */
  readonly reserve?: readonly (readonly [vms: readonly number[], nodes: readonly string[], why: string])[];
  readonly method: string;
  readonly proven: boolean;
  /** Number of VMs placed by each way; null if it was not tried. */
  readonly placed: { readonly balanced: number; readonly compact: number | null; readonly search: number | null };
  readonly searchSteps: number;
  readonly nodes: readonly string[];
  /** In the order in which they were decided. */
  readonly decisions: readonly CompactDecision[];
  /** Hash of everything the plan answered: placements, reasons, method, proof. */
  readonly digest: string;
}

/** `node` is -1 for none. Scores have six significant digits; the lowest wins. `refused` counts nodes by reason code. */
export type CompactDecision = readonly [
  vm: number,
  node: number,
  score: number | null,
  refused: Readonly<Record<string, number>>,
  top: readonly (readonly [node: number, score: number])[],
];

const pinnedSchema = objectSchema<PinnedCpus>({ cpus: readonlyList(wholeNumber), memoryMib: number });
// The compiler cannot derive the type of a tuple whose last element may be missing.
const reservationSchema = tuple(text, number, number, optional(nullable(readonlyList(pinnedSchema)))) as unknown as Schema<
  Certificate["inFlight"][number]
>;
export const certificateSchema = objectSchema<Certificate>({
  viewIndex: wholeNumber,
  seed: text,
  kind: oneOf("start", "recover", "migrate"),
  mode: oneOf("one-by-one", "batch"),
  scoring: nullable(text),
  vms: readonlyList(text),
  inFlight: readonlyList(reservationSchema),
  reserve: optional(readonlyList(tuple(readonlyList(wholeNumber), readonlyList(text), text))),
  method: text,
  proven: flag,
  placed: object({ balanced: wholeNumber, compact: nullable(wholeNumber), search: nullable(wholeNumber) }),
  searchSteps: wholeNumber,
  nodes: readonlyList(text),
  decisions: readonlyList(tuple(wholeNumber, wholeNumber, nullable(number), record(wholeNumber), readonlyList(tuple(wholeNumber, number)))),
  digest: text,
});

/** One VM's part of a plan. The VM's row still has it when the whole certificate is gone. */
export interface VmDecision {
  /** Raft index of the command that carried the decision, and of the view on which it was made. */
  index: number;
  viewIndex: number;
  atMs: number;
  /** Null if no node would do. */
  nodeId: string | null;
  score: number | null;
  refused: Record<string, number>;
  /** Best nodes at that moment, at most 5. */
  top: { nodeId: string; score: number }[];
  method: string;
  proven: boolean;
  /** Why the VM was live-migrated: `by user:root`, `drain of n1`. Such a decision records only this, the node and the indexes. */
  moved?: string;
}

/** How many decisions a VM's row keeps. */
export const MAX_VM_DECISIONS = 3;
