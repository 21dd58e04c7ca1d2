/** Which canaries a self-test boots. */
import t from "tap";
import { checkGuests } from "../../../src/controllers/self-test/guests.ts";
import type { TestRun } from "../../../src/controllers/self-test/run.ts";
import type { Node } from "../../../src/model/node/node.ts";
import { CommandLog, pool } from "../../state/log.ts";

t.test("a node gets no canary in a pool that leaves it out", async (t) => {
  const log = CommandLog.withNodes(2, { driver: "libvirt", arch: "x86_64" });
  log.ok(pool("fast", false));
  const { state } = log;
  state.write({ table: "pools", key: "p-fast", row: { ...state.pools.get("p-fast")!, nodeIds: ["n2"] } });
  const tested: string[] = [];
  const run = {
    deps: { store: { view: () => state } },
    test: { id: "test" },
    async check(subject: { node: Node; pool?: string }) {
      if (subject.pool === "fast") tested.push(subject.node.name);
      return false;
    },
  };
  await checkGuests(run as unknown as TestRun, [...state.nodes.values()]);
  t.same(tested, ["n2"]);
});
