/** `roost settings profile`. */
import t from "tap";
import { clusterService } from "../../../src/api/cluster/cluster.ts";
import { testCluster } from "../../support/api/cluster.ts";

t.test("a profile keeps the operator's fencing delay, unless it needs a longer one", async (t) => {
  const cluster = await testCluster(1);
  const setDelay = (value: string): Promise<unknown> =>
    clusterService.SetSetting({ key: "ha.fenceAfterMs", value, requestId: "", vdc: "", reset: false }, cluster.as());
  const apply = async (profile: string): Promise<unknown[]> => {
    const { profiles } = await clusterService.ApplyProfile({ profile, requestId: "" }, cluster.as());
    return [cluster.store.state.cluster!.settings["ha.fenceAfterMs"], profiles?.find(({ current }) => current)?.name];
  };
  t.same(await apply("relaxed"), [20_000, "relaxed"]);
  t.same(await apply("default"), [5_000, "default"]);
  await setDelay("1m");
  t.same(await apply("relaxed"), [60_000, "relaxed"]);
  t.same(await apply("default"), [60_000, "default"]);
  await setDelay("2s");
  t.same(await apply("default"), [2_000, "default"]);
  t.same(await apply("relaxed"), [20_000, "relaxed"]);
});
