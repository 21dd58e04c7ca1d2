/**
 * Holds: claims that an expiry has left out, so that their frozen VMs resume if their node returns (docs/design/never-twice.md, rule 36).
 * A hold grants no time. So its wall clock times decide only how long a VM waits, and never whether it may run.
 */
import { type Infer, object, oneOf, text } from "../../base/schema.ts";

/**
 * Why a claim is held.
 * - `late-port`: the cluster has just regained quorum, and the node's switch port may come up later than the others.
 * - `wait`: `ha.waitMs` has not passed.
 * - `replica`: `ha.replicaAfterMs` has not passed.
 * - `no-node`: no other node can run the VM.
 */
export type HoldReason = HeldVm["reason"];

export type HeldVm = Infer<typeof heldVmSchema>;
export const heldVmSchema = object({
  vmId: text,
  reason: oneOf("late-port", "wait", "replica", "no-node"),
  /** For `no-node`: what prevents the failover. */
  why: text,
});

export interface ClaimHold {
  reason: HoldReason;
  /** Who has asked for the hold to end. The claim still needs a new proof. */
  endedBy?: { actor: string; usesReplica: boolean };
}

/** Part of a fenced node's row, until the leader has acknowledged a heartbeat of the node again. */
export interface NodeHolds {
  /** When the claims could first have expired. Wall clock, ms. */
  sinceMs: number;
  /** By VM ID. */
  vms: Record<string, ClaimHold>;
}

interface Holder {
  id: string;
  holds?: NodeHolds;
}

/** How long a silent node is awaited after quorum has returned. It covers ports that come up a minute apart, and the reconnection. */
export const LATE_PORT_MS = 90_000;

/** @param node the holder of the VM's claim */
export function findClaimHold(
  node: Holder | undefined,
  { id, claim }: { id: string; claim: { nodeId: string; deadline: boolean } | null },
): ClaimHold | undefined {
  // HA may have been turned off for a held VM. No expiry ends its claim then.
  return claim?.deadline === true && node?.id === claim.nodeId ? node?.holds?.vms[id] : undefined;
}

export function withoutHolds<Node extends Holder>({ holds: _, ...node }: Node): Omit<Node, "holds"> {
  return node;
}
