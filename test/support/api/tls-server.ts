/** A test cluster's API over TLS, with the present level and a vdc `web`. */
import type tap from "tap";
import { type ApiServer, startApi } from "../../../src/api/server.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import type { TestCluster } from "./cluster.ts";

export async function serveWithVdc(t: Pick<typeof tap, "teardown">, cluster: TestCluster): Promise<ApiServer> {
  const { store } = cluster;
  store.nowMs = Date.now();
  store.state.write({ table: "cluster", key: "self", row: { ...store.state.cluster!, level: PROGRAM_LEVEL } });
  await store.propose({ type: "vdc.create", name: "web", quota: {} }, { actor: "test" });
  const identity = await cluster.identity({ kind: "node", nodeId: cluster.nodeIds[0]! });
  const api = await startApi(cluster.server, { socketPath: null, tls: { listen: ["127.0.0.1:0"], identity } });
  t.teardown(() => api.close(0));
  return api;
}
