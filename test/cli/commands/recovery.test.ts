/** `roost recovery`, against a real API server. */
import t, { type Test } from "tap";
import { deriveRecord } from "../../../src/model/recovery/derive.ts";
import type { VmRecord } from "../../../src/model/recovery/records.ts";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";

/** A restored cluster whose pool says that `web` has since been renamed to `shop`. */
async function openReview(t: Test) {
  const host = await cliHost(1, Date.now());
  t.teardown(() => host.close());
  const { store } = host.cluster;
  const roost = (line: string, io = {}) => host.run(line.split(" "), io);
  host.files.set("web.yaml", "name: web\ncpus: 1\nmemory: 64MiB\ndisks: [{pool: default, size: 1MiB}]\n");
  const agents = startFakeAgents(host.cluster);
  for (const line of [
    "user create ann --role admin",
    "pool create default --path /srv/default --shared",
    "vm create -f web.yaml --stopped",
  ]) {
    t.equal((await roost(line)).code, 0, line);
    await agents.quiet();
  }
  agents();
  const { state } = store;
  const record = structuredClone(deriveRecord(state, { kind: "vm", id: state.vmIdByName.get("web")! })) as VmRecord;
  record.config.definition.name = "shop";
  const found = [{ stamp: { clusterId: state.cluster!.id, generation: 1, revision: state.index + 1 }, poolName: "default", record }];
  const lostRevisions = [{ after: state.index, before: state.index + 2 }];
  state.write({ table: "cluster", key: "self", row: { ...state.cluster!, lostRevisions } });
  state.write({
    table: "review",
    key: "self",
    row: { cause: "restore", beganAtMs: 0, revision: state.index, firstVmNumber: 9, searched: [] },
  });
  const report = { poolId: state.poolIdByName.get("default")!, generation: 1, found, missing: [], isComplete: true };
  await store.propose({ type: "recovery.report", ...report }, { actor: `node:${store.origin}` });
  return { roost, listNames: () => [...state.vmIdByName.keys()] };
}

t.test("show lists the differences and the credentials, and finish asks before it takes them over", async (t) => {
  const { roost, listNames } = await openReview(t);
  t.match((await roost("recovery show")).out, /vm +shop +default +changed \(name\) +take over[^]*user +ann +admin/);
  t.match(await roost("recovery finish", { ask: null }), { code: 2, err: /--yes/ });
  t.match((await roost("recovery finish --dry-run")).out, /^Would take over/);
  t.same(listNames(), ["web"]);
  t.match(await roost("recovery finish", { ask: async () => "y" }), { code: 0, out: /Took over 1 record/ });
  t.same(listNames(), ["shop"]);
  t.match((await roost("recovery show")).out, /^No review is open/);
});

t.test("--skip declines a record", async (t) => {
  const { roost, listNames } = await openReview(t);
  t.match((await roost("recovery finish --yes --skip shoe")).err, /shoe.* not found/);
  t.match(await roost("recovery finish --yes --skip shop"), { code: 0, out: /shop .* keep as in the state/ });
  t.same(listNames(), ["web"]);
});

t.test("retention release finishes the review in a script, and says what it enables", async (t) => {
  const { roost, listNames } = await openReview(t);
  t.match(await roost("retention release", { ask: null }), { err: /user +ann +admin/, out: /Took over 1 record/ });
  t.same(listNames(), ["shop"]);
});
