/** After an upgrade, nodes replace their keepers one at a time, in the order in which they asked. */
import type { View } from "../view.ts";
import { isAway, type NodeInfo } from "./node.ts";

export type OldKeeper = NonNullable<NodeInfo["oldKeeper"]>;

/** It is the turn of the first node. One that is away holds up no other. */
export function listKeeperQueue({ nodes }: Pick<View, "nodes">): { nodeId: string; queueIndex: number }[] {
  const places = [...nodes.values()].flatMap((node) => {
    const queueIndex = node.info?.oldKeeper?.queueIndex;
    return queueIndex === undefined || isAway(node) ? [] : { nodeId: node.id, queueIndex };
  });
  return places.toSorted((a, b) => a.queueIndex - b.queueIndex);
}
