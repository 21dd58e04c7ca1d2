/** What the cluster remembers across a planned shutdown or a power outage of all its hosts. */
import { isResponsive, type Node } from "../node/node.ts";
import type { View } from "../view.ts";
import type { Vm, VmState } from "../vm/vm.ts";

// What the cluster must remember while it is switched off in good order, and on again.

export interface ClusterShutdown {
  /**
   * The present phase.
   * - `stopping`: VMs are shut down, the lowest priority first.
   * - `off`: nothing runs any more, and all agents end.
   * - `starting`: the hosts are on again, and VMs start, the highest priority first.
   */
  phase: "stopping" | "off" | "starting";
  actor: string;
  /** Wall clock, ms. */
  beganMs: number;
  /** How long the guests of one priority may take, ms. After that they are ended by force. */
  limitMs: number;
  /** Ids of the VMs that ran and are to run again. */
  vms: string[];
  /** From phase `off` on: node id → the run of its agent that ends. If the node reports another run, its host is on again. */
  runs: Record<string, string>;
}

const INACTIVE_STATES: ReadonlySet<VmState> = new Set<VmState>(["stopped", "suspended", "failed", "epilog", "deleted"]);

/** True if the VM is neither running nor starting. VMs on an unreachable node are ignored: they stop only when it returns. */
export function isVmInactive(view: Pick<View, "nodes">, vm: Vm): boolean {
  const holders = [vm.claim?.nodeId, vm.migration?.claim.nodeId].flatMap((id) => (id === undefined ? [] : (view.nodes.get(id) ?? [])));
  return (vm.desired.power === "off" || INACTIVE_STATES.has(vm.state)) && !holders.some(isResponsive);
}

/** Those of the listed VMs that still exist, by priority. The highest comes first, as in a start. */
export function sortByPriority(view: Pick<View, "vms">, ids: readonly string[]): Vm[] {
  const vms = ids.flatMap((id) => view.vms.get(id) ?? []).filter((vm) => !vm.desired.deleted);
  return vms.toSorted((a, b) => b.definition.ha.priority - a.definition.ha.priority || a.number - b.number);
}

/** Nodes whose agents have not started again since the cluster was switched off. */
export function listNodesStillDown(view: Pick<View, "nodes">, { runs }: ClusterShutdown): Node[] {
  return [...view.nodes.values()].filter((node) => node.state !== "removed" && node.run !== undefined && node.run === runs[node.id]);
}

/** True if this agent run must stop with the cluster. An agent that learns of the shutdown after others have restarted keeps running. */
export function shouldStopWithCluster(view: Pick<View, "cluster" | "nodes">, me: { nodeId: string; run: string }): boolean {
  const shutdown = view.cluster?.shutdown;
  if (shutdown?.phase !== "off" || shutdown.runs[me.nodeId] !== me.run) return false;
  return [...view.nodes.values()].every((node) => node.state === "removed" || node.run === shutdown.runs[node.id]);
}

// What the cluster remembers after all its hosts were off at once without a shutdown, as after a power cut.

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
