/** An error that no code handles does not end the agent. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import t from "tap";
import { listProblems } from "../../../src/controllers/health/runner.ts";
import { nodeInfo, testCluster } from "../../support/api/cluster.ts";

const locate = (path: string): string => JSON.stringify(new URL(`../../../src/${path}`, import.meta.url).href);

t.test("the process survives, reports the first of a burst, and retries until that works", async (t) => {
  const script = `
    import { systemClock as clock } from ${locate("base/clock.ts")};
    import { silentLogger as log } from ${locate("base/log.ts")};
    import { ComponentRegistry } from ${locate("cluster/components.ts")};
    import { containUnhandledErrors } from ${locate("daemon/parts/unhandled-errors.ts")};
    const components = new ComponentRegistry(clock);
    const errors = containUnhandledErrors({ clock, log, components });
    errors.onError(console.log);
    const alive = setInterval(() => {}, 1_000);
    let retries = 0;
    errors.onRetry(() => {
      if (++retries === 1) throw new Error("still bad");
      console.log("retried");
      clearInterval(alive);
    });
    Promise.reject(new Error("bad row"));
    setImmediate(() => {
      setImmediate(async () => console.log((await components.check())[0].detail));
      throw new Error("bad timer");
    });`;
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", script]);
  t.match(stdout, /^.*bad row\n2 since the agent started, such as: .*bad row\nretried\n$/);
});

t.test("the node's report makes it an alert", async (t) => {
  const { store, nodeIds } = await testCluster();
  await store.propose({ type: "node.info", nodeId: nodeIds[0]!, info: nodeInfo({ unhandledError: "bad row" }) }, { actor: "test" });
  const found = listProblems(store.state, store.nowMs, null).filter(({ code }) => code === "unhandled-error");
  t.match(found, [{ where: "n1", what: /bad row$/ }]);
});
