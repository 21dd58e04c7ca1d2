/** In a real browser, the overview drops a problem as soon as it has ended, and does not wait for its alert to be resolved. */
import "../support/real/private-network.ts";
import t from "tap";
import { unreachableProblems } from "../../src/controllers/health/cluster-findings.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { serveSite } from "../support/web/browser.ts";
import { createShell } from "../support/web/shell.ts";

t.setTimeout(240_000);
const cluster = await autoCluster(5, 4 * 1024);
const { store } = cluster;
await cluster.create({ a: 3_000, b: 3_000, c: 3_000 });
const shell = await createShell(t, cluster);
const { page } = await (await serveSite(t, cluster)).open();
const asLeader = { actor: "test", term: store.term };

/** No controller runs here, so its alert stays open and keeps its text. */
async function loseNode(name: string): Promise<string> {
  const nodeId = store.state.nodeIdByName.get(name)!;
  await store.propose({ type: "node.suspect", nodeId, silentMs: 1_500 }, asLeader);
  const problem = unreachableProblems(store.view(), store.nowMs).find(({ where }) => where === name)!;
  await store.propose({ type: "alert.change", begin: [{ id: name, problem }], end: [] }, asLeader);
  return nodeId;
}

const findProblem = (name: string) => page.locator("main .list > li", { has: page.locator(`a[href="/nodes/${name}"]`) });

t.test("a node that is back", async (t) => {
  const nodeId = await loseNode("n2");
  await findProblem("n2").waitFor();
  await store.propose({ type: "node.alive", nodeId }, asLeader);
  await t.resolves(findProblem("n2").waitFor({ state: "detached" }));
});

t.test("a fence that has been confirmed", async (t) => {
  await loseNode("n3");
  await findProblem("n3").filter({ hasText: "waiting for" }).waitFor();
  t.match(await shell("roost node fence n3 --confirmed --yes"), { code: 0 });
  await cluster.settle();
  await t.resolves(findProblem("n3").filter({ hasText: "waiting for" }).waitFor({ state: "detached" }));
});
