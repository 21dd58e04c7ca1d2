/** Changes a node's address while its VMs keep running. */
import { sleep } from "../../base/async/timeout.ts";
import { asRoostError, denied, invalid, precondition, unavailable } from "../../base/errors.ts";
import { isExpected } from "../../base/failures.ts";
import { parseAddress } from "../../base/host-port.ts";
import { formatList } from "../../base/text/words.ts";
import { trustedCas } from "../../model/cluster/cluster.ts";
import type { Addresses } from "../../cluster/joining/addresses.ts";
import { identifyNode } from "../../base/rpc/server-certificates.ts";
import { isResponsive } from "../../model/node/node.ts";
import { actorName } from "../auth/authenticate.ts";
import { type ApiHandlers, type CallContext, nodeCaller, timeLeftMs } from "../context.ts";
import { toNode } from "../messages/convert.ts";

const DIAL_TIMEOUT_MS = 2_000;
/** How long another node may take to try all of the addresses. */
const PROBE_TIMEOUT_MS = 5_000;
const MAX_ADDRESSES = 4;
const RETRY_MS = 500;

export const addressMethods: ApiHandlers<"NodeService", "SetNodeAddress" | "ReachNode" | "ConfirmNodeAddress"> = {
  async SetNodeAddress(request, context) {
    const { nodeId, store } = context;
    await context.hooks.readdress(request.address, {
      check: (to) => requireReachable(context, to),
      commit: (to) => retryUntilConnected(context, (timeoutMs) => recordAddress(context, to, timeoutMs)),
    });
    const view = store.view();
    const node = view.nodes.get(nodeId);
    if (node === undefined) throw unavailable("state-not-loaded", "this node has not loaded the cluster state yet");
    return { node: toNode(view, node, store.leadership().leaderNodeId) };
  },

  async ReachNode({ addresses }, context) {
    return { unreachable: (await probeCaller(context, addresses)).unreachable };
  },

  async ConfirmNodeAddress({ apiAddress, peerAddress }, context) {
    const { nodeId, unreachable } = await probeCaller(context, [apiAddress, peerAddress]);
    if (unreachable.length > 0) throw unavailable("address-unreachable", `this node does not respond at ${formatList(unreachable)}`);
    const command = { type: "node.readdress", nodeId, apiAddress, peerAddress, by: "the node itself" } as const;
    await context.store.propose(command, { actor: `node:${context.nodeId}`, timeoutMs: timeLeftMs(context) });
    return {};
  },
};

async function recordAddress(context: CallContext, { apiAddress, peerAddress }: Addresses, timeoutMs: number): Promise<unknown> {
  const { nodeId, store, hooks, signal } = context;
  const { nodes } = store.view();
  const command = { type: "node.readdress", nodeId, apiAddress, peerAddress, by: actorName(context.identity) } as const;
  if (nodes.get(nodeId)?.role === "voter") return await store.propose(command, { actor: `node:${nodeId}`, timeoutMs });
  const leader = nodes.get(store.leadership().leaderNodeId ?? "");
  if (leader === undefined) throw unavailable("no-leader", "this node is not connected to a leader");
  await nodeCaller(hooks, leader)("NodeService", "ConfirmNodeAddress", { apiAddress, peerAddress }, { timeoutMs, signal });
  return await store.read({ timeoutMs });
}

/** Only the calling node has the key with which it answers, so it cannot claim the address of another host. */
async function probeCaller({ identity, store }: CallContext, addresses: string[]): Promise<{ nodeId: string; unreachable: string[] }> {
  if (identity.kind !== "node") throw denied("node-required", "only nodes can make this request");
  if (addresses.length > MAX_ADDRESSES || addresses.some((address) => parseAddress(address) === null))
    throw invalid("addresses", `expected at most ${MAX_ADDRESSES} addresses in the form host:port`);
  const { cluster } = store.view();
  const ca = cluster === null ? "" : trustedCas(cluster);
  const there = await Promise.all(addresses.map((address) => identifyNode(address, ca, DIAL_TIMEOUT_MS)));
  return { nodeId: identity.nodeId, unreachable: addresses.filter((_, i) => there[i] !== identity.nodeId) };
}

/** If this node was unreachable at its old address, it has only just announced the new one, and the others need a moment to connect. */
async function retryUntilConnected(context: CallContext, run: (timeoutMs: number) => Promise<unknown>): Promise<void> {
  for (;;) {
    try {
      await run(timeLeftMs(context));
      return;
    } catch (thrown) {
      if (asRoostError(thrown).fault.kind !== "unavailable" || timeLeftMs(context) < RETRY_MS || context.signal.aborted) throw thrown;
      await sleep(RETRY_MS);
    }
  }
}

/** Asks the voters to probe the new address: if unreachable, the node would be fenced. Voters that do not respond are ignored. */
async function requireReachable({ hooks, nodeId, signal, store }: CallContext, { apiAddress, peerAddress }: Addresses): Promise<void> {
  const voters = [...store.view().nodes.values()].filter((node) => node.id !== nodeId && node.role === "voter" && isResponsive(node));
  const probes = voters.map(async (node) => {
    try {
      const request = { addresses: [apiAddress, peerAddress] };
      const { unreachable } = await nodeCaller(hooks, node)("NodeService", "ReachNode", request, {
        timeoutMs: PROBE_TIMEOUT_MS,
        signal,
      });
      return unreachable.length === 0 ? [] : [`${node.name} cannot reach ${unreachable.join(" and ")}`];
    } catch (error) {
      if (!isExpected(error, "RoostError")) throw error;
      return [];
    }
  });
  const problems = (await Promise.all(probes)).flat();
  if (problems.length > 0) {
    const hint = "nothing was changed; check the address, and the firewalls and routes between the nodes";
    throw precondition("address-unusable", `this node would be unreachable at the new address: ${formatList(problems)}`, hint);
  }
}
