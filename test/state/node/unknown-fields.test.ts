import t from "tap";
import { CommandLog } from "../log.ts";

t.test("a field that a node has added to its report reaches no row", async (t) => {
  const log = CommandLog.withNodes(2);
  log.hello("n2", {
    padding: 1,
    pools: [{ poolId: "p", available: true, problem: "", totalBytes: 1, freeBytes: 1, padding: 1 }],
  } as object);
  t.match(log.state.nodes.get("n2")?.info?.pools, [{ poolId: "p" }]);
  t.notMatch(JSON.stringify(log.state.nodes.get("n2")), /padding/);
});
