/** Shuts down and starts the whole cluster. */
import {
  isVmInactive,
  listMissingNodes,
  listNodesStillDown,
  listVmsAwaitingHome,
  requireShutdownLimit,
} from "../../model/cluster/shutdown.ts";
import type { Outage } from "../../model/cluster/cluster.ts";
import type { ClusterShutdown } from "../../gen/roost/v1/cluster.ts";
import type { Sent } from "../../gen/message.ts";
import type { View } from "../../model/view.ts";
import { type ApiHandlers, type CallContext, propose } from "../context.ts";
import { listNodes } from "../../model/node/choose.ts";
import { nodeName } from "../../model/node/name.ts";
import { isResponsive } from "../../model/node/node.ts";
import { actorName } from "../auth/authenticate.ts";
import { precondition } from "../../base/errors.ts";
import { sleep } from "../../base/async/timeout.ts";

const DEFAULT_TIMEOUT_MS = 2 * 60_000;
const VOTER_WAIT_MS = 15_000;
const POLL_MS = 200;

export const powerMethods: ApiHandlers<"ClusterService", "ShutdownCluster" | "StartCluster"> = {
  async ShutdownCluster(request, context) {
    const limitMs = request.limitMs === 0 ? DEFAULT_TIMEOUT_MS : request.limitMs;
    requireShutdownLimit(limitMs);
    const wanted = { limitMs, ...(request.powerOff && { powersOff: true as const }) };
    const isAlone =
      context.isDryRun !== true &&
      (await context.subsystems.daemon.shutdown.beginWithoutQuorum({ ...wanted, actor: actorName(context.identity) }));
    if (!isAlone && !(await followsVoter(context, request.powerOff)))
      await propose(context, { type: "cluster.shutdown", ...wanted }, request.requestId);
    const view = context.store.view();
    const hosts = listNodes(view.nodes.values(), { state: "member", role: "host", where: ({ id }) => !isAlone || id === context.nodeId });
    const warnings = hosts.flatMap((node) => {
      const problem = isAlone || isResponsive(node) ? node.info?.powerOffProblem : "it is not responding";
      return request.powerOff && problem !== undefined ? `${node.name} will stay on: ${problem}` : [];
    });
    return { shutdown: toOwnShutdown(context, view), warnings };
  },
  async StartCluster(request, context) {
    requireNotExiting(context);
    await propose(context, { type: "cluster.start" }, request.requestId);
    // The shutdown may have ended just before the command was committed.
    requireNotExiting(context);
    return { shutdown: toShutdown(context.store.view()) };
  },
};

function requireNotExiting({ subsystems }: CallContext): void {
  if (!subsystems.daemon.shutdown.isExiting) return;
  const hint = "run `roost up` on each host, and the VMs will start again";
  throw precondition("cluster-shut-down", "it is too late to cancel the shutdown: the agents are exiting", hint);
}

/** Only a voter can begin a shutdown. A UPS runs the command on all hosts at once, so any other node waits for a voter to do that. */
async function followsVoter({ store, nodeId, isDryRun }: CallContext, powerOff: boolean): Promise<boolean> {
  if (!powerOff || isDryRun === true || store.view().nodes.get(nodeId)?.role === "voter") return false;
  for (let waitedMs = 0; waitedMs < VOTER_WAIT_MS; waitedMs += POLL_MS) {
    const { cluster, nodes } = store.view();
    const { phase, powersOff, runs } = cluster?.shutdown ?? {};
    // One from before this agent's start is over.
    if (powersOff === true && phase !== "starting" && runs?.[nodeId] === nodes.get(nodeId)?.run) return true;
    await sleep(POLL_MS);
  }
  return false;
}

/** The same as `toShutdown`, unless the serving node is shutting down by itself. */
export function toOwnShutdown({ subsystems, nodeId }: CallContext, view: View): Sent<ClusterShutdown> | null {
  const { local } = subsystems.daemon.shutdown;
  if (local === null) return toShutdown(view);
  return {
    phase: local.phase,
    actor: local.actor,
    startedAtMs: local.beganMs,
    vms: view.claimsByNode.get(nodeId)?.size ?? 0,
    running: local.running.map((id) => view.vms.get(id)?.definition.name ?? id),
    offlineNodes: [],
    powerOff: local.powersOff === true,
    onlyNode: nodeName(view, nodeId),
  };
}

/** Null unless the cluster is shut down or shutting down. */
export function toShutdown(view: View): Sent<ClusterShutdown> | null {
  const { shutdown, outage } = view.cluster ?? {};
  if (shutdown === undefined) return outage === undefined ? null : toOutage(view, outage);
  const { phase, actor, beganMs, vms } = shutdown;
  const rows = vms.flatMap((id) => view.vms.get(id) ?? []);
  return {
    phase,
    actor,
    startedAtMs: beganMs,
    vms: rows.length,
    // Also those that the shutdown does not wait for, because their node does not respond.
    running: (phase === "starting" ? rows : [...view.vms.values()])
      .filter((vm) => !isVmInactive(view, vm) || (phase !== "starting" && vm.claim !== null))
      .map((vm) => vm.definition.name),
    offlineNodes: phase === "off" ? listNodesStillDown(view, shutdown).map((node) => node.name) : [],
    powerOff: shutdown.powersOff === true,
    onlyNode: "",
  };
}

function toOutage(view: View, outage: Outage): Sent<ClusterShutdown> {
  const away = listMissingNodes(view, outage).map((node) => node.name);
  return {
    phase: "outage",
    actor: "",
    startedAtMs: outage.sinceMs,
    vms: listVmsAwaitingHome(view).length,
    running: [],
    offlineNodes: away,
    powerOff: false,
    onlyNode: "",
  };
}
