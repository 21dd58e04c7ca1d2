/** The port for browsers, when another program has it. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import t from "tap";
import type { Logger } from "../../../src/base/log.ts";
import { openWeb } from "../../../src/daemon/parts/web.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";
import { serveWithVdc } from "../../support/api/tls-server.ts";
import { testNode, testView } from "../../support/cluster/builders.ts";
import { createControllers } from "../../support/cluster/controllers.ts";
import type { NodeProblem } from "../../../src/model/node/node.ts";
import { finishSteps } from "../../../src/base/async/steps.ts";
import { diagnose } from "../../support/cluster/diagnose.ts";

t.test("a node whose web port is taken says so, and takes the port when it is free", async (t) => {
  const cluster = await testCluster(1);
  const [nodeId = ""] = cluster.nodeIds;
  const { calls } = await serveWithVdc(t, cluster);
  const shown = await cluster.identity({ kind: "node", nodeId });
  const other = createServer();
  await new Promise<void>((done) => void other.listen(0, "127.0.0.1", done));
  const { port } = other.address() as AddressInfo;

  const clock = new ManualClock();
  const isBack = Promise.withResolvers<void>();
  const log = { child: () => log, warn() {}, info: () => isBack.resolve() } as unknown as Logger;
  const troubles = new Map<string, NodeProblem>();
  const listenAt = openWeb(
    {
      config: { webCertificate: "" },
      identity: { nodeId },
      certificate: { served: shown, onChange() {} },
      stopping: { onStop: (end: () => void) => t.teardown(end) },
      controllers: createControllers(t, clock),
      clock,
      log,
    } as unknown as Parameters<typeof openWeb>[0],
    cluster.store,
    { calls, troubles },
  );
  await listenAt([`127.0.0.1:${port - 2}`]);
  const found = () => finishSteps(diagnose(testView([testNode("n1", { problems: [...troubles.values()] })], [], []), []));
  t.match(found(), [{ code: "web", where: "n1", what: new RegExp(`not serving the web UI or the REST API.*:${port}`), do: /ss -ltnp/ }]);

  await new Promise((done) => other.close(done));
  clock.advance(10_000);
  await isBack.promise;
  t.same(found(), []);
  const browser = connect(port, "127.0.0.1");
  await once(browser, "connect");
  browser.destroy();
});
