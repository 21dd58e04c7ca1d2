/**
 * A pause of HA for network maintenance (docs/design/never-twice.md, rules 38 and 39). The cluster's row says what the operator has asked
 * for, and each node's row what its keeper may be relying on.
 */
import { formatMinute } from "../../base/units.ts";
import { listNodes } from "../node/choose.ts";
import type { Node } from "../node/node.ts";
import type { View } from "../view.ts";
import { formatList } from "../../base/text/words.ts";
import type { Settings } from "../settings.ts";
import type { NodePause } from "./pause-state.ts";

/** True while no VM of the node may be frozen, killed, fenced or failed over because of the network. */
export function isHaPaused(node: { readonly haPause?: NodePause } | undefined): boolean {
  return node?.haPause !== undefined;
}

type PauseView = Pick<View, "cluster" | "nodes">;

/** The nodes that have yet to accept the cluster's pause or, once that has ended, to give theirs up. A fenced node's pause holds nothing back. */
export function listLaggingNodes({ cluster, nodes }: PauseView): Node[] {
  const pause = cluster?.haPause;
  const isLagging = (node: Node): boolean =>
    pause === undefined
      ? isHaPaused(node) && node.state !== "fenced"
      : node.state !== "joining" && node.haPause?.acceptedRevision !== pause.revision;
  return listNodes(nodes.values(), { state: "member", where: isLagging });
}

/** `HA is paused until …`, for the cluster or else for the nodes that have not given their pause up. Null if it is paused nowhere. */
export function describePause(view: PauseView): string | null {
  const pause = view.cluster?.haPause;
  if (pause !== undefined) return `HA is paused until ${formatMinute(pause.untilMs)}`;
  const nodes = listLaggingNodes(view);
  if (nodes.length === 0) return null;
  const untilMs = Math.max(...nodes.map(({ haPause }) => haPause?.untilMs ?? 0));
  return `HA is paused on ${formatList(nodes.map(({ name }) => name))} until ${formatMinute(untilMs)}`;
}

/** The same for one node's VMs. */
export function describeNodePause({ cluster }: Pick<View, "cluster">, node: Node): string | null {
  const untilMs = cluster?.haPause?.untilMs ?? node.haPause?.untilMs;
  return untilMs === undefined ? null : `HA is paused until ${formatMinute(untilMs)}`;
}

/**
 * How long the leader's clock must run before a park of this length is over on a node whose clock is slower (assumption 1). The last margin is
 * for the guardian's delay, however short the park is.
 */
export function toLeaderMs(parkMs: number, settings: Pick<Settings, "ha.claimMs" | "ha.marginMs">): number {
  const { "ha.claimMs": claimMs, "ha.marginMs": marginMs } = settings;
  return Math.ceil(parkMs * (1 + marginMs / claimMs)) + marginMs;
}
