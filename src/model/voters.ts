/** Which nodes may become voters. A voter holds the cluster's secrets, so only an admin's decision makes a node eligible. */
import type { Node } from "./node.ts";
import { resolveSettings } from "./settings.ts";
import type { View } from "./view.ts";

/** The smallest number of voters that tolerates a node failure. */
const FAULT_TOLERANT_VOTERS = 3;

/** Returns the nodes that vote or may be promoted, including those that are still joining. */
export function eligibleVoters(view: Pick<View, "nodes">): Node[] {
  return [...view.nodes.values()].filter((node) => node.nonVoter !== true && node.state !== "removed" && node.removing === undefined);
}

/** Returns how many eligible nodes a cluster needs: three, or one if `raft.voters` is 1. */
export function minimumVoters(view: Pick<View, "cluster">): number {
  return Math.min(FAULT_TOLERANT_VOTERS, resolveSettings(view.cluster)["raft.voters"]);
}

export function lacksVoters(view: Pick<View, "nodes" | "cluster">): boolean {
  return eligibleVoters(view).length < minimumVoters(view);
}
