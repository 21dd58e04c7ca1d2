/** The edges that this node holds. */
import { join } from "node:path";
import { EdgeReconciler, type EdgeReconcilerDeps } from "../../agent/edge/reconciler.ts";
import type { EdgeContext } from "../../agent/edge/service.ts";
import { EDGE_SERVICES } from "../../agent/edge/services.ts";
import type { NetworkReconciler } from "../../agent/network/networks.ts";
import type { RaftStore } from "../../cluster/raft-store.ts";
import { shouldStopWithCluster } from "../../model/cluster/shutdown.ts";
import { EdgeNamespace } from "../../network/edge/namespace.ts";
import type { ApiListeners } from "../api-listeners.ts";
import { type PartContext, publicDir } from "./context.ts";

interface EdgesPartDeps extends Pick<EdgeReconcilerDeps, "run" | "keeper" | "onChange"> {
  store: RaftStore;
  readEdgeKey: EdgeContext["readEdgeKey"];
  networks: NetworkReconciler;
  listeners: ApiListeners;
}

export async function openEdges(
  context: PartContext,
  { store, networks, listeners, readEdgeKey, ...deps }: EdgesPartDeps,
): Promise<EdgeReconciler> {
  const { identity, stopping, clock } = context;
  const { nodeId } = identity;
  const log = context.log.child("edges");
  const serveApiAt = (ip: string | null): Promise<void> => listeners.setClusterIp(ip);
  const edges = new EdgeReconciler({
    ...deps,
    nodeId,
    dir: join(publicDir(context), "edges"),
    store,
    applyNetworks: () => networks.applied(),
    open(dir, kind) {
      const namespace = new EdgeNamespace(dir);
      return { namespace, service: EDGE_SERVICES[kind]?.({ namespace, clock, log, readEdgeKey, serveApiAt }) };
    },
    clock,
    log,
  });
  await edges.load();
  networks.onLinksChanged(() => edges.repair());
  stopping.onStop(async () => {
    await edges.stop();
    if (shouldStopWithCluster(store.view(), { nodeId, run: deps.run })) await edges.remove();
  });
  return edges;
}
