/** What the cluster remembers across a planned shutdown or a power outage of all its hosts. */
import { isResponsive, type Node } from "../node/node.ts";
import { listNodes } from "../node/choose.ts";
import type { View } from "../view.ts";
import type { Vm, VmState } from "../vm/vm.ts";
import { findCloud } from "../cloud/cloud.ts";
import type { ClusterShutdown, Outage } from "./cluster.ts";
import { invalid } from "../../base/errors.ts";
import { formatDuration } from "../../base/units.ts";

// A planned shutdown and the restart that follows.

const MAX_SHUTDOWN_LIMIT_MS = 3_600_000;

export type ShutdownRequest = Pick<ClusterShutdown, "actor" | "limitMs" | "powersOff">;

/** The progress of a node that is shutting down by itself, because the cluster has no quorum. */
export interface LocalShutdown extends ShutdownRequest {
  phase: "stopping" | "off";
  beganMs: number;
  /** IDs of the VMs whose guests are still there. */
  running: string[];
}

/** @throws RoostError `invalid` */
export function requireShutdownLimit(limitMs: number): void {
  if (!(limitMs > 0 && limitMs <= MAX_SHUTDOWN_LIMIT_MS))
    throw invalid("limit_ms", `expected a positive duration of at most ${formatDuration(MAX_SHUTDOWN_LIMIT_MS)}`);
}

/** The responding hosts whose agents have started since the shutdown began, and the others. */
export function listRestartedHosts(view: Pick<View, "nodes">, { runs }: ClusterShutdown): { restarted: Node[]; others: Node[] } {
  const hosts = listNodes(view.nodes.values(), { state: "member", role: "host", where: isResponsive });
  const { restarted = [], others = [] } = Object.groupBy(hosts, ({ id, run }) => ((runs[id] ?? run) === run ? "others" : "restarted"));
  return { restarted, others };
}

const INACTIVE_STATES: ReadonlySet<VmState> = new Set<VmState>(["stopped", "suspended", "failed", "epilog", "deleted"]);

/** True if the VM is neither running nor starting. VMs on an unreachable node are ignored: they stop only when it returns. */
export function isVmInactive(view: Pick<View, "nodes" | "clouds">, vm: Vm): boolean {
  // Once the cluster is off, nobody could stop the instance.
  if (vm.claim !== null && vm.instance !== undefined) return vm.desired.power === "off" && findCloud(view, vm)?.problem !== undefined;
  const holders = [vm.claim?.nodeId, vm.migration?.claim.nodeId].flatMap((id) => (id === undefined ? [] : (view.nodes.get(id) ?? [])));
  return (vm.desired.power === "off" || vm.desired.hold || INACTIVE_STATES.has(vm.state)) && !holders.some(isResponsive);
}

/** The listed VMs that still exist, highest priority first. */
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

// An unplanned outage of all hosts, such as a power cut.

/** The boot that each node reported last. One that was left out of a recovery does not return by booting, so nobody waits for it. */
export function getBootIds({ nodes }: Pick<View, "nodes">): Record<string, string> {
  const reported = [...nodes.values()].flatMap(({ id, state, info, leftOut }) =>
    state === "removed" || info === null || leftOut !== undefined ? [] : [[id, info.bootId]],
  );
  return Object.fromEntries(reported) as Record<string, string>;
}

/** Nodes that have not reported since the outage. */
export function listMissingNodes({ nodes }: Pick<View, "nodes">, { boots }: Outage): Node[] {
  return listNodes(nodes.values(), { state: "member", where: ({ id, info }) => info !== null && info.bootId === boots[id] });
}

/** The node that the VM is waiting for after an outage, or null if it may start anywhere. Running VMs may migrate. */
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
