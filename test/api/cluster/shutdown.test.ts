/** `roost cluster start` does not report that it has cancelled a shutdown whose agents exit all the same. */
import t from "tap";
import { powerMethods } from "../../../src/api/cluster/shutdown.ts";
import type { Agent } from "../../../src/agent/agent.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { NodeShutdown } from "../../../src/daemon/host/node-shutdown.ts";
import type { PartContext } from "../../../src/daemon/parts/context.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { errorWith } from "../../support/messages.ts";

const cluster = await testCluster(1);
const { store, server } = cluster;
const { nodeId } = server;
store.state.write({ table: "nodes", key: nodeId, row: { ...store.state.nodes.get(nodeId)!, run: "first" } });
const stopping = { isStopping: false, onStop: () => {}, stopAfter: async () => {} };
const shutdown = new NodeShutdown({ identity: { nodeId }, stopping, log: silentLogger } as unknown as PartContext, store, {} as Agent);
shutdown.watch("first");
server.subsystems.daemon.shutdown = shutdown;
const start = async (): Promise<unknown> => await powerMethods.StartCluster({ requestId: "" }, cluster.as());
const shutDown = (): Promise<unknown> => store.propose({ type: "cluster.shutdown", limitMs: 1_000 }, { actor: "test" });

await shutDown();
await t.resolves(start(), "while the VMs are stopping");
await shutDown();
await store.propose({ type: "cluster.off" }, { actor: "leader", term: store.term });
await t.rejects(start(), errorWith("cluster-shut-down", "too late"));
t.equal(store.view().cluster?.shutdown?.phase, "off");
