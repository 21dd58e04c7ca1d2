/**
 * Evidence that a VM is not running anywhere, so that it may be placed again. A claimed VM is never placed again without one, and each failover
 * records its proof. Times are durations on the leader's monotonic clock, in ms.
 */
import { objectSchema, number, oneOf, text, wholeNumber } from "../../base/schema.ts";
import { formatDuration } from "../../base/units.ts";
import type { Node } from "../node/node.ts";

export type Proof =
  /** The node that held the claim confirmed that the VM is gone. */
  | { kind: "release"; nodeId: string; generation: number }
  /** The node has a guardian, and the longest grant plus margin has elapsed since its last ack (or the leader's election). */
  | { kind: "expiry"; nodeId: string; term: number; sinceAckMs: number; grantedMs: number; marginMs: number }
  /** Node `observerId` saw all of `device` powered off at the same time. */
  | { kind: "fence"; nodeId: string; by: "power"; device: string; observerId: string; attempt: number }
  | { kind: "operator"; nodeId: string; user: string };

export const expiryProofSchema = objectSchema<Proof & { kind: "expiry" }>({
  kind: oneOf("expiry"),
  nodeId: text,
  term: wholeNumber,
  sinceAckMs: number,
  grantedMs: number,
  marginMs: number,
});
export const operatorProofSchema = objectSchema<Proof & { kind: "operator" }>({ kind: oneOf("operator"), nodeId: text, user: text });

export function canExpire(node: Node): boolean {
  return checkExpirable(node) === null;
}

/** Why the node's claims cannot expire, or null if they can. */
export function checkExpirable(node: Node, subject = "it"): string | null {
  if (node.leftOut !== undefined) return `${subject} was excluded from a recovery or restore, so it must rejoin or be fenced first`;
  if (node.info === null) return `${subject} has never reported its status, so it is not known whether it has a guardian`;
  if (node.info.keeperCannotKill === true)
    return `${subject} uses the ${node.info.driver} driver, whose VMs the keeper cannot kill, so failover requires a fence device or an operator's confirmation`;
  if (node.info.guardian === null) return `${subject} has no guardian, so failover requires a fence device or an operator's confirmation`;
  if (node.guardianLateMs !== undefined)
    return `its guardian was ${formatDuration(node.guardianLateMs)} late in a self-test, so failover requires a fence device or an operator's confirmation`;
  return null;
}
