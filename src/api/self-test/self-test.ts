/** `roost cluster test`. */
import { invalid, notFound, precondition, type RoostError } from "../../base/errors.ts";
import { formatList } from "../../base/text/words.ts";
import { checkCanaryHost } from "../../controllers/self-test/guests.ts";
import type { SelfTest as SelfTestMessage } from "../../gen/roost/v1/self_test.ts";
import { type Cost, parseConsents } from "../../model/disruption/cost.ts";
import { defaultNetwork, findNetworkByName, hasExternalDhcp, type Network } from "../../model/network/network.ts";
import { assessReset } from "../../model/self-test/reset.ts";
import { findSelfTest, getOutcome, listLeftovers, type SelfTest, summarizeSelfTest } from "../../model/self-test/self-test.ts";
import type { View } from "../../model/view.ts";
import { type ApiHandlers, proposeOnce, serveRead } from "../context.ts";
import { findNode } from "../lookup.ts";
import { listClusterNodes } from "../../cluster/node-calls.ts";
import { nodeName } from "../../model/node/name.ts";

export const selfTestService: ApiHandlers<"SelfTestService"> = {
  async StartSelfTest({ network, store, disruptiveNode, accept, requestId }, context) {
    const accepted = parseConsents("accept", accept);
    if (disruptiveNode !== "" && network + store !== "")
      throw invalid("disruptive_node", "cannot be combined with a network or a store, because a disruptive test runs no other checks");
    let costs: Cost[] = [];
    const { id } = await proposeOnce(context, requestId, (view) => {
      const node = disruptiveNode === "" ? null : findNode(view, disruptiveNode);
      costs = node === null ? [] : assessReset(view, node, accepted);
      return {
        type: "self-test.start",
        // The start of an id is its time, which a tenant could guess.
        id: context.newId().slice(-8),
        network: chooseNetwork(view, network),
        store: chooseStore(view, store),
        disruptiveNodeId: node?.id ?? null,
        accepted,
      };
    });
    return { id, costs };
  },

  GetSelfTest: serveRead((view) => {
    const test = findSelfTest(view);
    const nodes = listClusterNodes(view).map(({ id, name }) => ({ name, passedAtMs: test?.passedAtMs[id] ?? 0 }));
    return { test: test === undefined ? null : toSelfTest(view, test), nodes };
  }),

  CancelSelfTest: ({ requestId }, context) => proposeOnce(context, requestId, () => ({ type: "self-test.cancel" })),
};

function chooseNetwork(view: View, name: string): string | null {
  if (name === "") return defaultNetwork(view);
  const network = findNetworkByName(view, name);
  if (network === null) throw notFound("network", name, "list networks with `roost network list`");
  if (hasExternalDhcp(network)) throw invalid("network", `network ${name} has no address range, and canaries cannot use a DHCP server`);
  requireTestable(view, network);
  return name;
}

/** A test that would skip the network that it was asked about must not pass. */
function requireTestable(view: View, { id, name }: Network): void {
  const refuse = (reason: string, hint: string): RoostError =>
    precondition("network-untestable", `cannot test network ${name}: ${reason}`, `${hint}, or omit \`--network\` to run the other checks`);
  const hosts = listClusterNodes(view).filter((node) => node.witness !== true && checkCanaryHost(node) === null);
  if (hosts.length < 2) throw refuse("that needs two hosts that can run canaries", "see `roost node list`");
  const isolated = hosts.filter(({ info }) =>
    info?.networks?.some((one) => one.networkId === id && one.problem === "" && one.mode !== "bridged"),
  );
  if (isolated.length > 0)
    throw refuse(`VMs on ${formatList(isolated.map((node) => node.name))} have outbound access only`, "see `roost doctor`");
}

function chooseStore(view: View, name: string): string | null {
  const names = [...view.backupStores.values()].map((store) => store.name).toSorted();
  if (name !== "" && !names.includes(name)) throw notFound("backup store", name, "list stores with `roost backup store list`");
  return name || (names[0] ?? null);
}

function toSelfTest(view: View, test: SelfTest): SelfTestMessage {
  const { id, phase, startedBy, startedAtMs, end, results } = test;
  return {
    id,
    state: phase === "pending" ? "running" : phase,
    outcome: getOutcome(test),
    summary: summarizeSelfTest(test),
    startedBy,
    startedAtMs,
    endedAtMs: end?.atMs ?? 0,
    disruptiveNode: nodeName(view, test.disruptiveNodeId),
    results: results.toSorted((a, b) => a.node.localeCompare(b.node, "en", { numeric: true })),
    leftovers: listLeftovers(view, test).map(({ kind, name }) => `${kind} ${name}`),
  };
}
