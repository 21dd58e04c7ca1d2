/** Finds nodes whose VMs cannot fail over automatically. Every HA report lists them first. */
import { getSettings } from "../../model/placement/constraints.ts";
import type { Node } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import { hasWorkingLevel } from "../../model/ha/fencing.ts";
import { checkExpirable } from "../../model/ha/proof.ts";

export interface UnguardedReason {
  why: string;
  /** What an operator can do about it; empty if the node's fence devices cover it. */
  todo: string;
}

/** Null if the node's claims can expire. */
export function checkGuarded(view: View, node: Node): UnguardedReason | null {
  const why = checkExpirable(node);
  if (why === null) return null;
  const fencing = view.fencing.get(node.id);
  if (fencing !== undefined && getSettings(view)["ha.fence"] !== "never")
    return { why, todo: hasWorkingLevel(fencing) ? "" : `repair its fence device; see \`roost node fencing test ${node.name}\`` };
  const { name, info, leftOut } = node;
  if (info?.keeperCannotKill === true && leftOut === undefined)
    return { why, todo: `run \`roost node fencing set ${name}\` to add a fence device that can stop its VMs` };
  if (node.guardianLateMs !== undefined && leftOut === undefined)
    return { why, todo: `repair its watchdog, drain it, and run \`roost cluster test --disruptive ${name}\`; or add a fence device` };
  const todo =
    info === null || leftOut !== undefined
      ? `check the node with \`roost node show ${name}\``
      : `on ${name}, run \`roost doctor --host\` to see how to enable its watchdog; or add a fence device with \`roost node fencing set ${name}\``;
  return { why, todo };
}
