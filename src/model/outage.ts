/** What the cluster remembers after all its hosts were off at once without a shutdown, as after a power cut (HOST-8). */
import type { Node } from "./node.ts";
import type { View } from "./view.ts";
import type { Vm } from "./vm.ts";

export interface Outage {
  /** When the first hosts were on again, wall clock ms. */
  sinceMs: number;
  /** Node id → the boot of its host before. If the node reports another one, its host is on again. */
  boots: Record<string, string>;
}

/** The boot that each node reported last. */
export function getBootIds({ nodes }: Pick<View, "nodes">): Record<string, string> {
  const reported = [...nodes.values()].flatMap(({ id, state, info }) => (state === "removed" || info === null ? [] : [[id, info.bootId]]));
  return Object.fromEntries(reported) as Record<string, string>;
}

/** Nodes that have not reported since the outage. */
export function listMissingNodes({ nodes }: Pick<View, "nodes">, { boots }: Outage): Node[] {
  return [...nodes.values()].filter(({ id, state, info }) => state !== "removed" && info !== null && info.bootId === boots[id]);
}

/** The node that the VM waits for after all hosts were off; null: it may start anywhere. VMs that run may move. */
export function getAwaitedHome({ cluster, nodes }: Pick<View, "cluster" | "nodes">, { claim, desired, homeNodeId }: Vm): string | null {
  if (cluster?.outage === undefined || claim !== null || desired.nodeId !== null || homeNodeId === null) return null;
  const home = nodes.get(homeNodeId);
  const isExpected = home !== undefined && home.state !== "removed" && home.disabled !== true && home.drain === undefined;
  return isExpected && cluster.outage.boots[homeNodeId] !== undefined ? homeNodeId : null;
}

/** The VMs that wait for such a node. */
export function listVmsAwaitingHome(view: Pick<View, "cluster" | "nodes" | "vms">): Vm[] {
  return [...view.vms.values()].filter((vm) => vm.desired.power === "on" && !vm.desired.deleted && getAwaitedHome(view, vm) !== null);
}
