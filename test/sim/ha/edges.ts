/** An address is never held by two nodes, while edges are created, deleted and handed over, and everything else goes wrong too. */
import { planEdges } from "../../../src/controllers/edge/controller.ts";
import type { Command } from "../../../src/state/commands.ts";
import { createBalancer } from "../../support/cluster/edges.ts";
import { FAULT_PHASE_MS, heal, injectFaults } from "./faults.ts";
import type { Mutation } from "./mutations.ts";
import { Operator } from "./operator.ts";
import { beginHistory, checkLiveness, type History } from "./simulation.ts";
import { createNetwork } from "../../support/cluster/commands.ts";

const HEAL_MS = 60_000;
/** Few, so that a deleted edge's address is soon used again. */
const ADDRESSES = 4;

/** In every fourth history, an operator also recovers the cluster from a minority. */
export function runEdgeSeed(seed: number, mutation: Mutation = null): { fault: string | null; activations: number } {
  let operator: Operator | undefined;
  const network = { id: "net", name: "net", base: "10.200.0.0", size: ADDRESSES, prefix: 16, mtu: 1_450 };
  const history = beginHistory(seed, mutation, {
    moving: false,
    edges: true,
    freezes: seed % 2 === 0,
    witnesses: seed % 4 !== 3,
    placesFromMs: 0,
    commands: () => [createNetwork(network)],
    agentStarted: (_, host) => operator?.started(host),
  });
  const { world, hosts } = history;
  if (seed % 4 === 3) {
    operator = new Operator(history, mutation);
    world.after(world.between(9_000, 25_000), () => operator?.loseQuorum());
  }
  lead(history);
  world.after(6_000, () => injectFaults(world, hosts, mutation));
  world.runUntil(FAULT_PHASE_MS, () => history.violation !== null);
  operator?.heal();
  heal(world, hosts);
  world.runUntil(FAULT_PHASE_MS + HEAL_MS, () => history.violation !== null);
  const fault = history.violation ?? (mutation === null ? (checkLiveness(history.leaders) ?? checkEdgesActive(history)) : null);
  return { fault, activations: history.activations };
}

/** Every node that believes that it leads places edges, and passes on what users ask for. */
function lead(history: History): void {
  const { world, hosts } = history;
  world.after(world.between(20, 200), () => lead(history));
  for (const { peer } of hosts.filter(({ peer }) => peer.leading && peer.effective && peer.process.works)) {
    const { state, consensus, term } = peer;
    const commands: Command[] = planEdges(state, world.nowMs);
    const edges = [...state.edges.values()];
    const edge = edges[world.random.below(ADDRESSES)];
    if (world.nowMs < FAULT_PHASE_MS && world.chance(0.1)) {
      if (edge === undefined) commands.push(createBalancer(`lb${Math.round(world.nowMs)}`));
      else if (world.chance(0.2)) commands.push({ type: "resource.delete", kind: "load-balancer", key: edge.id });
      else if (world.chance(0.4)) commands.push({ type: "edge.evict", edgeId: edge.id, generation: edge.generation, why: "of a drain" });
    }
    for (const command of commands) consensus.propose(peer, command, { term }, () => {});
  }
}

/** After healing, each edge is up where its claim is, and nothing else is up. */
function checkEdgesActive({ hosts }: History): string | null {
  const { state } = hosts.reduce((best, host) => (host.peer.state.index > best.peer.state.index ? host : best)).peer;
  const up = hosts.flatMap(({ edges, peer }) => [...edges.ports].flatMap(([id, { isUp }]) => (isUp ? `${id} on ${peer.nodeId}` : [])));
  const wanted = [...state.edges.values()].map(({ id, nodeId, status }) => `${id} on ${status === undefined ? "no node" : nodeId}`);
  const [actual, expected] = [up, wanted].map((list) => list.toSorted().join(", "));
  return actual === expected ? null : `expected ${expected}, but found ${actual}`;
}
