/** A self-test is refused if it could only skip what it was asked to test. */
import t from "tap";
import { selfTestService } from "../../../src/api/self-test/self-test.ts";
import { findNetworkByName } from "../../../src/model/network/network.ts";
import type { NodeInfo } from "../../../src/model/node/node.ts";
import { cliHost } from "../../support/api/cli.ts";
import { errorWith } from "../../support/messages.ts";

const host = await cliHost(2);
t.teardown(() => host.close());
const { cluster } = host;
const { state } = cluster.store;
await host.run("network create office --subnet 10.9.0.0/24".split(" "));
const networkId = findNetworkByName(state, "office")!.id;

function setUpHost(index: number, driver: NodeInfo["driver"], mode: "bridged" | "outgoing"): void {
  const node = state.nodes.get(cluster.nodeIds[index]!)!;
  const info = { ...node.info!, driver, networks: [{ networkId, mode, problem: "" }] } as NodeInfo;
  state.write({ table: "nodes", key: node.id, row: { ...node, info } });
}

const start = async (disruptiveNode = ""): Promise<unknown> =>
  await selfTestService.StartSelfTest({ network: "office", store: "", disruptiveNode, accept: [], requestId: "" }, cluster.as());

setUpHost(0, "libvirt", "bridged");
setUpHost(1, "simulated", "bridged");
await t.rejects(start(), errorWith("network-untestable", "needs two hosts"));
setUpHost(1, "libvirt", "outgoing");
await t.rejects(start(), errorWith("network-untestable", "VMs on n2 have outbound access only"));
setUpHost(1, "libvirt", "bridged");
await t.rejects(start("n2"), /a disruptive test runs no other checks/);
await t.resolves(start());
