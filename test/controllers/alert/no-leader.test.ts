/** A voter without a leader tells the receivers itself. */
import t from "tap";
import { createNoLeaderController } from "../../../src/controllers/alert/no-leader.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";
import { createResource } from "../../support/cluster/commands.ts";
import { createControllers } from "../../support/cluster/controllers.ts";

t.test("the loss of quorum is notified once, and so is its return", async (t) => {
  const { store, server, nodeIds } = await testCluster(2);
  const receiver = { name: "ops", by: { kind: "webhook", host: "x.org" }, least: "error", repeatMs: 0 } as const;
  await store.propose(createResource("receiver", receiver), { actor: "test" });
  const clock = new ManualClock();
  const sent: string[] = [];
  let fails = true;
  const [voter = "", other = ""] = nodeIds;
  for (const nodeId of [voter, other]) {
    const controller = createNoLeaderController({
      nodeId,
      store,
      vault: server.vault,
      async send(_receiver, _secret, message) {
        if (fails) throw new Error("no route");
        sent.push(`${message.alerts[0]?.state} ${message.title}`);
      },
      clock,
      log: silentLogger,
    });
    createControllers(t, clock).start(controller);
  }
  const pass = async (times: number): Promise<string[]> => {
    for (let i = 0; i < times; i++) {
      clock.advance(15_000);
      if (!store.leads.leading) store.leads = { ...store.leads, silentMs: store.leads.silentMs + 15_000 };
      await new Promise((resolve) => setImmediate(resolve));
    }
    return sent.splice(0);
  };
  t.strictSame(await pass(5), []);
  store.leads = { leading: false, leaderNodeId: null, term: 3, silentMs: 0, ageMs: 0 };
  t.strictSame(await pass(6), [], "it cannot be sent yet");
  fails = false;
  const [only = "", ...more] = await pass(5);
  t.match(only, /^began \[roost lab\] Error: The cluster has lost quorum/);
  t.strictSame(more, [], "once, and not by the node that does not vote");
  store.leads = { leading: true, leaderNodeId: voter, term: 4, silentMs: 0, ageMs: 0 };
  fails = true;
  await pass(2);
  fails = false;
  t.match(await pass(3), [/^ended \[roost lab\] Resolved: The cluster has lost quorum/]);
});
