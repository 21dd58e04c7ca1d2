import t from "tap";
import { catchError, LIMITS, openTestApi, vm } from "../../support/api/users.ts";

t.test("a node that is not a voter refuses a dry run, as it does the change", async (t) => {
  const { root, cluster } = await openTestApi(t, 2);
  const { server, store } = cluster;
  const { state } = store;
  for (const [i, id] of cluster.nodeIds.entries())
    state.write({ table: "nodes", key: id, row: { ...state.nodes.get(id)!, role: i === 0 ? "non-voter" : "voter" } });
  const dryRun = root.call("VmService", "CreateVm", { definitions: [vm("web1")], dryRun: true }, LIMITS);
  t.match(await catchError(dryRun), { code: "voter-required" });

  server.subsystems.backupStores = { ...server.subsystems.backupStores, check: async () => (t.fail("it initialized the store"), "") };
  const creation = root.call("ResourceService", "CreateBackupStore", { name: "nas", path: "/mnt/nas", encrypt: true }, LIMITS);
  t.match(await catchError(creation), { code: "voter-required" }, "it refuses a backup store before it touches its location");
});
