/** The commands for dual-stack networks. ROOST_GOLDEN=write rewrites test/golden/cli/ipv6.txt; read the difference first. */
import t from "tap";
import { cliHost } from "../../support/api/cli.ts";
import { nodeInfo } from "../../support/api/cluster.ts";
import { golden, transcript } from "../../support/api/golden.ts";
import { exposureHints } from "../../../src/model/health/exposure.ts";

t.test("dual-stack networks", async (t) => {
  const host = await cliHost(1);
  t.teardown(() => host.close());
  const { store, nodeIds } = host.cluster;
  const [nodeId = ""] = nodeIds;
  const report = (): Promise<unknown> => {
    const networks = [...store.state.networks.keys()].map((networkId) => ({ networkId, mode: "bridged" as const, problem: "" }));
    const info = nodeInfo({ bridges: ["roost1", "roost2"], networks });
    return store.propose({ type: "node.info", nodeId, info }, { actor: `node:${nodeId}` });
  };
  await report();
  store.subscribe(({ events }) => void (events.some(({ kind }) => kind === "network.created") && report()));
  host.files.set("web.yaml", "name: web\ncpus: 1\nmemory: 128MiB\n");
  const commands = [
    "network create default",
    "vm create -f web.yaml --stopped",
    "network set default --ipv6",
    "lease list",
    "network set default --subnet6 2001:DB8:0:0::/64",
    "network set default --size 300",
    "lease show 2001:db8:0::ac8:1",
    "vm show web",
    "network create other --subnet6 2001:db8::/64",
    "network create other --subnet6 fd00::1/64",
    "network create other --subnet6 fd00::/48",
    "network create other --subnet6 fe80::/64",
    "network create other --ipv6 --mtu 1200",
    "network create other --ipv6 --bridge br0",
    "network set default --no-ipv6",
    "lease list",
  ];
  golden(t, "ipv6", await transcript(host, commands));

  host.files.set("net.yaml", "{kind: network, name: dual, subnet: 10.9.0.0/24, ipv6: true}");
  const apply = async (): Promise<unknown> => {
    t.equal((await host.run(["apply", "-f", "net.yaml"])).code, 0);
    return [...store.state.networks.values()].find(({ name }) => name === "dual")?.subnet6;
  };
  const subnet6 = await apply();
  t.equal(await apply(), subnet6, "applying a manifest again does not renumber the network");
});

t.test("a new global subnet is filtered, and an older one stays open until its operator closes it", async (t) => {
  const host = await cliHost(1);
  t.teardown(() => host.close());
  const { store, nodeIds } = host.cluster;
  const { state } = store;
  const run = async (line: string): Promise<string> => (await host.run(line.split(" "))).out;
  const networks = (): { networkId: string; mode: "bridged"; problem: string }[] =>
    [...state.networks.keys()].map((networkId) => ({ networkId, mode: "bridged", problem: "" }));
  const report = (): Promise<unknown> =>
    store.propose(
      { type: "node.info", nodeId: nodeIds[0]!, info: nodeInfo({ bridges: ["roost1"], networks: networks() }) },
      { actor: "test" },
    );
  store.subscribe(({ events }) => void (events.some(({ kind }) => kind === "network.created") && report()));
  host.files.set("net.yaml", "{kind: network, name: default, subnet6: '2001:db8::/64', dns: [9.9.9.9]}");
  await run("network create default --subnet6 2001:db8::/64");
  host.files.set("web.yaml", "name: web\ncpus: 1\nmemory: 128MiB\n");
  await run("vm create -f web.yaml --stopped");
  const isClosed = async (): Promise<boolean> => /accepts no IPv6 connections/.test(await run("firewall test 2001:db8:ff::1 web tcp/22"));
  t.same([await isClosed(), exposureHints(state)], [true, []]);

  const { isFiltered: _, ...old } = [...state.networks.values()][0]!;
  state.write({ table: "networks", key: old.id, row: old });
  t.match(await run("apply -f net.yaml"), "updated");
  t.notOk(await isClosed());
  t.match(exposureHints(state), [{ code: "network-unfiltered", do: /`roost network set default --no-unfiltered`/ }]);
  await run("network set default --no-unfiltered");
  t.ok(await isClosed());
  await run("network set default --unfiltered");
  t.same([await isClosed(), exposureHints(state)], [false, []]);
});
