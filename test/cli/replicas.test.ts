/** Disk replicas from the command line, through the real API. */
import t from "tap";
import type { Command } from "../../src/state/commands.ts";
import { cliHost, startFakeAgents } from "../support/api/cli.ts";
import { nodeInfo } from "../support/api/cluster.ts";
import { createPool } from "../support/cluster/commands.ts";

t.test("turn it on, see its age, and fail over", async (t) => {
  const host = await cliHost(3);
  t.teardown(() => host.close());
  const { store, nodeIds } = host.cluster;
  const [n1 = "", n2 = ""] = nodeIds;
  const run = (line: string) => host.run(line.split(" "));
  const propose = async (command: Command, origin = n1): Promise<void> => {
    store.origin = origin;
    await store.propose(command, { actor: "test" }).finally(() => (store.origin = n1));
  };
  await propose(createPool({ id: "p", name: "local", path: "/srv/local", shared: false }));
  const info = nodeInfo({ pools: [{ poolId: "p", available: true, problem: "", totalBytes: 2 ** 40, freeBytes: 2 ** 39 }] });
  for (const nodeId of nodeIds) await propose({ type: "node.info", nodeId, info }, nodeId);
  const agents = startFakeAgents(host.cluster, n2);
  t.teardown(agents);
  t.match(await run("vm create web --disk 1GiB --memory 64MiB --pool local --network none --max-loss 1h"), { code: 0 });
  await agents.quiet();
  t.match(await run("vm set web --max-loss 1s"), { code: 2, err: /--max-loss: expected a duration from 15s/ });
  t.match((await run("vm set web --max-loss 90s --replica-node n1")).out, /max-loss: 1h → 1m30s/);

  const [vmId = ""] = store.state.vms.keys();
  const getRevision = (): number => store.state.diskReplicas.get(vmId)!.revision;
  await propose({ type: "replica.assign", vmId, nodeId: n1 });
  t.match((await run("vm show web")).out, /Replica: +copying to n1 \(max loss 1m30s\)/);
  const synced = { checkpoint: "c", atMs: store.nowMs, targets: ["vda"] };
  await propose({ type: "replica.report", vmId, revision: getRevision(), synced }, n2);
  t.match((await run("vm list")).out, /REPLICA[^]*n1, 1m5s behind/);
  t.match((await host.run(["what-if", "fail n2"])).out, /web: it would restart from its replica on n1 after 2m, and lose up to 1m30s/);
  t.match((await run("vm failover web --yes")).err, /n2, which is responding/);

  agents();
  store.nowMs += 100_000;
  await propose({ type: "node.suspect", nodeId: n2, silentMs: 2_000 });
  t.match((await run("vm failover web --yes")).err, /may still be running[^]*roost node fence n2/);
  await propose({ type: "node.fence", nodeId: n2, proof: { kind: "operator", nodeId: n2, user: "root" } });
  t.match((await run("vm show web")).out, /Waiting for: +n2 to return \(its replica lacks 1m40s.*roost vm failover web/);
  t.match((await run("vm failover web --yes")).err, /--accept-loss/);
  t.not((await run("vm failover web --accept-loss")).code, 0, "it asks first");
  t.match(await run("vm failover web --accept-loss --yes"), { code: 0, out: /failing over to its replica on n1/ });
  await propose({ type: "replica.promote", vmId, revision: getRevision() });
  t.match((await run("ha show web")).out, /lost up to 1m40s of writes/);
  t.match(
    (await run("settings set trash.keepMs 1m --yes")).err,
    /permanently delete volume web-vda-before-failover/,
    "the old disk was promised a day, although that begins only when its node is back",
  );
  t.match(await run("volume undelete web-vda-before-failover --name old"), { code: 0 });
});
