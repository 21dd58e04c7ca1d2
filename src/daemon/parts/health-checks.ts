/** Health checks for the services that every node runs. The leader's services register theirs when they start. */
import { once } from "node:events";
import { connect } from "node:net";
import type { Agent } from "../../agent/agent.ts";
import type { KeeperClient } from "../../agent/keeper/client.ts";
import type { NetworkReconciler } from "../../agent/network/networks.ts";
import type { Consoles } from "../../agent/vm/console/consoles.ts";
import { splitListen } from "../../base/host-port.ts";
import { formatCount } from "../../base/text/words.ts";
import type { RaftStore } from "../../cluster/raft-store.ts";
import { QUORUM_TIMEOUT_MS } from "../../api/cluster/state.ts";
import { type ComponentHealth, degraded, down, healthy } from "../../model/health/component.ts";
import { toEdgeId } from "../../model/edge/edge.ts";

export async function checkRaft(store: RaftStore): Promise<ComponentHealth> {
  if (store.diskStuck) return down("writes to the Raft log are not completing");
  // A round trip to the consensus thread, which shows that it is responsive.
  const { lastIndex } = await store.lastEntry();
  const { leading, leaderNodeId, term, silentMs } = store.leadership();
  const position = `term ${term}, log index ${lastIndex}`;
  if (leading) return healthy(`leader, ${position}`);
  if (leaderNodeId === null || silentMs >= QUORUM_TIMEOUT_MS) return degraded(`no leader, ${position}`);
  return healthy(`following ${store.view().nodes.get(leaderNodeId)?.name ?? leaderNodeId}, ${position}`);
}

export async function checkKeeper(keeper: Pick<KeeperClient, "list">): Promise<ComponentHealth> {
  const { pid, vms, guardian } = await keeper.list();
  const edges = vms.filter(({ vmId }) => toEdgeId(vmId) !== null).length;
  const guarded = formatCount(vms.length - edges, "VM") + (edges === 0 ? "" : ` and ${formatCount(edges, "edge")}`);
  return healthy(`pid ${pid}, guarding ${guarded}, ${guardian === null ? "no guardian" : `guardian ${guardian}`}`);
}

export async function checkHypervisor({ hypervisor }: Agent, driver: string): Promise<ComponentHealth> {
  const { notReady } = hypervisor;
  if (notReady !== null) return notReady.blind ? down(notReady.why) : degraded(notReady.why);
  const domains = await hypervisor.withSession((call) => call("listing domains", (session) => session.list()));
  return healthy(`${driver}, ${formatCount(domains.length, "domain")}`);
}

export function checkNetworks(networks: NetworkReconciler): ComponentHealth {
  const problems = networks.problems();
  return problems.length > 0 ? degraded(problems.join("; ")) : healthy(`${formatCount(networks.statuses().length, "network")} in sync`);
}

/** The proxy runs inside the agent and opens each console through the hypervisor. */
export function checkConsoleProxy(consoles: Consoles, { hypervisorError }: Agent): ComponentHealth {
  if (hypervisorError !== null) return degraded("cannot open consoles while the hypervisor is down");
  return healthy(formatCount(consoles.openCount, "open console"));
}

/** Connects to each address, as a client would. */
export async function checkListener(addresses: readonly string[]): Promise<ComponentHealth> {
  for (const address of addresses) {
    const { host, port } = splitListen(address);
    const socket = connect({ host, port });
    await once(socket, "connect").finally(() => socket.destroy());
  }
  return healthy(`listening on ${addresses.join(", ")}`);
}
