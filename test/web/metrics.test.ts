/** What Prometheus is told, and where to ask. scripts/monitoring.ts asks a real Prometheus. */
import t from "tap";
import type { Node__Output } from "../../src/gen/roost/v1/node.ts";
import { listScrapeTargets } from "../../src/web/metrics.ts";
import { testCluster } from "../support/api/cluster.ts";
import { startTestWeb } from "../support/web/server.ts";

t.test("metrics and the list of nodes need a login", async (t) => {
  const { call, login } = await startTestWeb(t, await testCluster(2));
  t.equal((await call("GET", "/metrics")).status, 401);
  const cookie = await login();
  const own = await call("GET", "/metrics", { cookie });
  t.match(own, { status: 200, headers: { "content-type": "text/plain; version=0.0.4; charset=utf-8" }, body: /^roost_leader 1$/m });
  t.same((await call("GET", "/metrics?node=n1", { cookie })).status, 200);
  t.match(await call("GET", "/metrics?node=n7", { cookie }), { status: 404, body: { objectKind: "node", name: "n7" } });
  t.match(await call("POST", "/metrics", { cookie }), { status: 405 });
  t.match(await call("GET", "/metrics/nodes", { cookie }), {
    status: 200,
    body: [
      { targets: ["10.0.0.1:7712"], labels: { instance: "n1", __param_node: "n1" } },
      { targets: ["10.0.0.1:7712"], labels: { instance: "n2", __param_node: "n2" } },
    ],
  });
});

t.test("a node that does not vote is asked through a voter that answers", (t) => {
  const node = (number: number, role: Node__Output["role"], state: Node__Output["state"] = "ready") => ({
    name: `n${number}`,
    role,
    state,
    apiAddress: `10.0.0.${number}:7710`,
  });
  const nodes = [
    node(1, "voter", "unreachable"),
    node(2, "voter"),
    node(3, "voter"),
    node(4, "none"),
    node(5, "none", "removed"),
    node(6, "none"),
  ];
  t.strictSame(
    listScrapeTargets(nodes).map(({ targets, labels }) => `${labels["instance"]} at ${targets.join()}`),
    ["n1 at 10.0.0.1:7712", "n2 at 10.0.0.2:7712", "n3 at 10.0.0.3:7712", "n4 at 10.0.0.3:7712", "n6 at 10.0.0.2:7712"],
  );
  t.end();
});
