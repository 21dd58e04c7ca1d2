/**
 * The stored record of a plan: enough to reproduce it from the state's history and to summarize how it was decided. It is compact, because it
 * goes through the log and every replica stores it.
 */
import {
  flag,
  type Infer,
  nullable,
  number,
  object,
  oneOf,
  optional,
  readonlyList,
  record,
  text,
  tuple,
  wholeNumber,
} from "../../base/schema.ts";
import type { Message } from "../messages/message.ts";
import { reservationSchema } from "./capacity.ts";

/** `node` is -1 for none. Scores have six significant digits; the lowest wins. `refused` counts nodes by reason code. */
export type CompactDecision = readonly [
  vm: number,
  node: number,
  score: number | null,
  refused: Readonly<Record<string, number>>,
  top: readonly (readonly [node: number, score: number])[],
];

/** Input and outcome of one plan. Node indexes point into `nodes`, VM indexes into `vms`. */
export type Certificate = Infer<typeof certificateSchema>;
export const certificateSchema = object({
  /** Raft index of the view on which the plan was made. */
  viewIndex: wholeNumber,
  seed: text,
  kind: oneOf("start", "recover", "migrate"),
  mode: oneOf("one-by-one", "batch"),
  /** The scoring that the request asked for; null: that of the settings. */
  scoring: nullable(text),
  /** VM ids in the order of the request. */
  vms: readonlyList(text),
  /** In-flight capacity that was not in the view, by node id. */
  inFlight: readonlyList(tuple(text, reservationSchema)),
  /** Capacity reserved for failover: VM indexes, node ids and the reason. */
  reserve: optional(readonlyList(tuple(readonlyList(wholeNumber), readonlyList(text), text))),
  method: text,
  proven: flag,
  /** Number of VMs placed by each method; null if it was not tried. */
  placed: object({ balanced: wholeNumber, compact: nullable(wholeNumber), search: nullable(wholeNumber) }),
  searchSteps: wholeNumber,
  nodes: readonlyList(text),
  /** `CompactDecision`s, in the order in which they were decided. */
  decisions: readonlyList(tuple(wholeNumber, wholeNumber, nullable(number), record(wholeNumber), readonlyList(tuple(wholeNumber, number)))),
  /** Hash of the plan's result: placements, reasons, method and proof. */
  digest: text,
});

/** One VM's part of a plan. It is stored in the VM's row, so it outlives the certificate. */
export interface VmDecision {
  /** Raft index of the command that carried the decision, and of the view on which it was made. */
  index: number;
  viewIndex: number;
  atMs: number;
  /** Null if no node was suitable. */
  nodeId: string | null;
  score: number | null;
  refused: Record<string, number>;
  /** Best nodes at that moment, at most 5. */
  top: { nodeId: string; score: number }[];
  method: string;
  proven: boolean;
  /** Why the VM was live-migrated, such as `draining n1`. Such a decision records only this, the node and the indexes. */
  moved?: Message;
}

/** How many decisions a VM's row keeps. */
export const MAX_VM_DECISIONS = 3;
