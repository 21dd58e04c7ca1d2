/** Nodes: show, disable, enable and fence them, and stop the agent of this node. */
import { listClaimedVms } from "../../model/vm/vm.ts";
import { DEFAULT_DRAIN_PARALLEL, MAX_PARK_MS, type Node, PARK_MS } from "../../model/node/node.ts";
import { invalid, precondition } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { formatList } from "../../base/text/words.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import type { Change } from "../../cluster/store.ts";
import { formatDuration } from "../../base/units.ts";
import { findClaim } from "../../model/ha/claim.ts";
import type { View } from "../../model/view.ts";
import type { Node as NodeMessage } from "../../gen/roost/v1/node.ts";
import type { Command } from "../../state/commands.ts";
import { rejectApiToken, requireStrongAuth } from "../auth/authorize.ts";
import { requireUserCaller } from "../auth/user-admin.ts";
import { actorName } from "../auth/authenticate.ts";
import { type ApiHandlers, type CallContext, propose, readState, serveRead } from "../context.ts";
import { toNode } from "../messages/convert.ts";
import { findNode, paginate, type Purpose } from "../lookup.ts";
import { assessDisruption } from "../../model/disruption/assess.ts";
import { parseConsents } from "../../model/disruption/cost.ts";
import { planDrain } from "../../controllers/node/drain-plan.ts";
import { describeNodeWait } from "../../model/health/wait-reasons.ts";
import { watchChanges } from "../watch.ts";
import { fencingMethods, toFencing } from "../ha/fencing.ts";
import { addressMethods } from "./readdress.ts";
import { logMethods } from "./log.ts";
import { upgradeMethods } from "./upgrade.ts";
import { sumLocalDiskBytes } from "../../model/volume/disk-transfer.ts";
import { listNodeEdges } from "../../model/edge/edge.ts";
import { serveActions } from "../actions.ts";
import { NODE_ACTIONS } from "../../model/node/actions.ts";

/** If another node must become a voter first, Raft needs about a second. */
const REMOVAL_WAIT_MS = 8_000;

/** Finds the node, proposes the command, and returns the node as it is then. */
async function actOnNode(
  context: CallContext,
  { node: name, requestId }: { node: string; requestId: string },
  toCommand: (node: Node, view: View) => Command,
  purpose: Purpose = "use",
): Promise<{ node: NodeMessage }> {
  const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
  const node = findNode(view, name, purpose);
  await propose(context, toCommand(node, view), requestId);
  const after = context.store.view();
  return { node: toNode(after, after.nodes.get(node.id) ?? node, context.store.leadership().leaderNodeId) };
}

/** Waits until Raft has removed the node. After the timeout, the response shows that removal is still in progress. */
async function waitForRemoval(context: CallContext, nodeId: string): Promise<void> {
  const { store, isDryRun } = context;
  if (isDryRun) return;
  const isOver = (): boolean => store.view().nodes.get(nodeId)?.state === "removed";
  if (isOver()) return;
  const { promise: over, resolve } = Promise.withResolvers<void>();
  const unsubscribe = store.subscribe(() => isOver() && resolve());
  // This is not an error, because the leader continues with the removal.
  await withTimeout(over, REMOVAL_WAIT_MS, "removing the node from Raft").catch(ignore("timeout"));
  unsubscribe();
}

/** Names of the VMs that the node's keeper must be able to kill by their deadline. */
function listVmsWithDeadline(view: View, nodeId: string): string[] {
  return listClaimedVms(view, nodeId)
    .filter((vm) => findClaim(vm, nodeId)?.deadline === true)
    .map((vm) => vm.definition.name)
    .toSorted();
}

/** False for the only voter, which leaves nobody behind to miss it. */
function endsQuorum(view: View, nodeId: string): boolean {
  const node = view.nodes.get(nodeId);
  const costs = node === undefined ? [] : assessDisruption(view, { kind: "restart-agent", node });
  return costs.some(({ cause, status }) => cause === "quorum" && status !== "notice");
}

export const nodeService: ApiHandlers<"NodeService"> = {
  ...fencingMethods,
  ...addressMethods,
  ...logMethods,
  ...upgradeMethods,

  async ListNodes(request, context) {
    const { view, info } = await readState(context, request.consistency);
    const part = paginate([...view.nodes.values()], (node) => node.peerId, request);
    const { leaderNodeId } = context.store.leadership();
    return { nodes: part.rows.map((node) => toNode(view, node, leaderNodeId)), nextPageToken: part.nextPageToken, read: info };
  },

  GetNode: serveRead((view, request, context) => {
    const node = findNode(view, request.node);
    const message = toNode(view, node, context.store.leadership().leaderNodeId, true);
    return { node: { ...message, waitingFor: describeNodeWait(view, node, context.nowMs()) } };
  }),

  async *WatchNode(request, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const { id } = findNode(view, request.node);
    let last = "";
    let there = new Set<string>();
    const concerns = ({ changedIds }: Change): boolean => {
      if (changedIds.has(id)) return true;
      const { vms, nodes } = context.store.view();
      // A drain also waits for the cluster storage.
      if (changedIds.has("self") && nodes.get(id)?.drain !== undefined) return true;
      return [...changedIds].some((one) => there.has(one) || vms.get(one)?.claim?.nodeId === id);
    };
    for await (const now of watchChanges(context.store, concerns, context.signal)) {
      const node = now.nodes.get(id);
      if (node === undefined) return;
      there = new Set([...now.vms.values()].filter((vm) => vm.claim?.nodeId === id).map((vm) => vm.id));
      const message = toNode(now, node, context.store.leadership().leaderNodeId, true);
      const fencing = now.fencing.get(id);
      const response = { node: message, fencing: fencing === undefined ? null : toFencing(now, fencing) };
      const text = JSON.stringify(response);
      if (text !== last) yield response;
      last = text;
      if (node.state === "removed") return;
    }
  },

  ...serveActions(NODE_ACTIONS, actOnNode),

  async SetNode(request, context) {
    const twice = request.removeLabels.find((key) => Object.hasOwn(request.setLabels, key));
    if (twice !== undefined) throw invalid("remove_labels", `${JSON.stringify(twice)} cannot be set and removed at the same time`);
    const labels = { ...request.setLabels, ...Object.fromEntries(request.removeLabels.map((key) => [key, null])) };
    const zone = request.zone ?? null;
    const partition = request.partition ?? null;
    const voter = request.voter ?? null;
    if (Object.keys(labels).length === 0 && zone === null && partition === null && voter === null)
      throw invalid("set_labels", "expected a label, a zone or a partition to change");
    if (voter === true) {
      rejectApiToken(context.identity, "allow a node to vote");
      requireStrongAuth(requireUserCaller(context), "allowing a node to vote", "recent");
    }
    const edit = { labels, zone, partition, ...(voter === null ? {} : { voter }) };
    return await actOnNode(context, request, ({ id }) => ({ type: "node.set", nodeId: id, ...edit }));
  },

  async DrainNode(request, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const node = findNode(view, request.node);
    const { limitMs, allowRestart } = request;
    const accepted = parseConsents("accept", request.accept);
    const steps = planDrain(view, node, { allowRestart, accepted }).map(({ vm, action, move, reasons, costs }) => {
      const target = action === "migrate" ? view.nodes.get(move?.nodeId ?? "") : undefined;
      const diskBytes = target === undefined ? 0 : sumLocalDiskBytes(view, vm);
      return { vm: vm.definition.name, action, to: target?.name ?? "", reasons, diskBytes, costs };
    });
    const costs = assessDisruption(view, { kind: "drain-node", node }, accepted);
    const parallel = request.parallel === 0 ? DEFAULT_DRAIN_PARALLEL : request.parallel;
    const options = { limitMs, allowRestart, accepted, parallel };
    return { ...(await actOnNode(context, request, ({ id }) => ({ type: "node.drain", nodeId: id, ...options }))), steps, costs };
  },

  async FenceNode(request, context) {
    const user = actorName(context.identity);
    const toCommand = ({ id: nodeId }: Node): Command =>
      request.confirmed
        ? { type: "node.fence", nodeId, proof: { kind: "operator", nodeId, user } }
        : { type: "fence.begin", nodeId, why: `requested by ${user}`, auto: false };
    const { node } = await actOnNode(context, request, toCommand, "destroy");
    return { node, attempt: request.confirmed ? 0 : (context.store.view().fencing.get(node.id ?? "")?.attempt?.id ?? 0) };
  },

  async DeleteNode(request, context) {
    if (request.confirmed && !request.dead) {
      throw invalid("confirmed", "can only be used with `--dead`", "omit `--confirmed`; a running node reports its own VMs");
    }
    // Another host may adopt the disks, and the expiry of a node's claims does not stop its OSDs.
    if (request.keepDisks && !request.confirmed)
      throw invalid("keep_disks", "can only be used with `--dead --confirmed`", "power the host off first");
    const user = actorName(context.identity);
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const found = findNode(view, request.node, "destroy");
    const nodeId = found.id;
    const proof = request.confirmed ? { kind: "operator" as const, nodeId, user } : null;
    const { dead, keepDisks: keepsDisks, requestId } = request;
    const { taskIds } = await propose(context, { type: "node.delete", nodeId, dead, proof, keepsDisks }, requestId);
    await waitForRemoval(context, nodeId);
    const after = context.store.view();
    const node = toNode(after, after.nodes.get(nodeId) ?? found, context.store.leadership().leaderNodeId);
    return { node, taskId: taskIds?.[0] ?? "" };
  },

  async StopAgent(request, context) {
    if (request.parkMs < 0 || request.parkMs > MAX_PARK_MS) throw invalid("park_ms", `expected at most ${formatDuration(MAX_PARK_MS)}`);
    if (request.withoutParking && request.parkMs !== 0) throw invalid("park_ms", "cannot be combined with without_parking");
    const keepsQuorum = request.keepQuorum === true;
    if (request.withoutParking && keepsQuorum) throw invalid("keep_quorum", "cannot be combined with without_parking");
    if (request.withoutParking && request.withNodes.length > 0) throw invalid("with_nodes", "cannot be combined with without_parking");
    const parkMs = request.parkMs === 0 ? PARK_MS : request.parkMs;
    const parkedMs = request.withoutParking ? 0 : parkMs;
    const keptVms = listVmsWithDeadline(context.store.view(), context.nodeId);
    if (request.all && keptVms.length > 0)
      throw precondition(
        "keeper-in-use",
        `cannot stop the keeper while HA-protected VMs are running on this node: ${formatList(keptVms)}`,
        "migrate them with `roost node drain`, or omit `--all` to leave the keeper running",
      );
    const quorumEnds = endsQuorum(context.store.view(), context.nodeId);
    // The keeper would stay for them.
    const releasesEdges = request.all && listNodeEdges(context.store.view(), context.nodeId).length > 0;
    await context.subsystems.daemon.stop({
      parkMs: parkedMs,
      actor: actorName(context.identity),
      ...(releasesEdges && { releasesEdges }),
      ...(keepsQuorum && { keepsQuorum }),
      ...(request.withNodes.length > 0 && { withNodeIds: request.withNodes }),
    });
    return { parkedMs, losesQuorum: quorumEnds, haVms: keptVms };
  },
};
