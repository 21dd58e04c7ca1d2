/** Snapshots, clones and templates on the command line, over a cluster in memory. */
import t, { type Test } from "tap";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { golden, transcript } from "../../support/api/golden.ts";
import { createNetwork, createPool } from "../../support/cluster/commands.ts";

async function hostWithVm(t: Test) {
  const host = await cliHost();
  const agents = startFakeAgents(host.cluster);
  t.teardown(async () => {
    agents();
    await host.close();
  });
  const { store } = host.cluster;
  const network = { id: "n", name: "default", base: "10.200.0.0", size: 250, prefix: 24, mtu: 1_450 };
  await store.propose(createNetwork(network), { actor: "test" });
  await store.propose(createPool({ id: "p", name: "default", path: "/p", shared: false }), { actor: "test" });
  await agents.quiet();
  const node = store.state.nodes.get(host.cluster.nodeIds[0]!)!;
  const pools = node.info!.pools.map((pool) => ({ ...pool, reflink: false }));
  store.state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info!, pools, bridges: ["br0", "roost1"] } } });
  const created = await host.run("vm create web1 --disk 8GiB --cpus 1 --memory 128MiB --user ann --wait".split(" "));
  t.equal(created.code, 0, created.err);
  /** Runs each line once the agents are idle, so that the output does not depend on their speed. */
  const run = async (lines: string[]): Promise<string> => {
    let text = "";
    for (const line of lines) {
      await agents.quiet();
      store.nowMs += 60_000;
      const undo = /`roost (snapshot rollback [^`]+)`[^`]*$/.exec(text)?.[1] ?? "";
      text += await transcript(host, [line.replace("UNDO", undo)]);
    }
    return text;
  };
  return { host, run };
}

t.test("snapshots", async (t) => {
  const { run } = await hostWithVm(t);
  const text = await run([
    "snapshot create web1 clean --description tidy --wait",
    "snapshot create web1 clean",
    "snapshot create web1 before-t1",
    "snapshot create web1",
    "snapshot show web1 clean",
    "volume list",
    "vm set web1 --label stage=two",
    "vm rename web1 shop",
    "snapshot rollback shop clean",
    "snapshot rollback shop clean --yes --wait",
    "UNDO --yes --wait",
    "vm list -l stage=two",
    "snapshot list",
    "trash list",
    "trash empty --yes --wait",
    "snapshot copy shop clean --name files --wait",
    "snapshot create --volume files first --wait",
    "snapshot rollback --volume files first --yes --wait",
    "snapshot list --volume files",
    "vm clone shop --name twin --start --wait",
    "vm delete shop --now --yes --wait",
    "vm create shop --disk 1GiB --cpus 1 --memory 128MiB --wait",
    "snapshot list shop",
    "snapshot rollback shop clean --yes",
    "vm create rebuilt --from-snapshot shop/clean --disk 16GiB",
    "vm create rebuilt --from-snapshot shop/clean --memory 256MiB --wait",
    "snapshot delete shop clean",
    "snapshot delete shop clean --yes --wait",
    "snapshot show shop clean",
  ]);
  golden(t, "snapshots", text);
});

t.test("templates", async (t) => {
  const { run } = await hostWithVm(t);
  const text = await run([
    "template create web --from-vm web1",
    "vm stop web1 --wait",
    "template create web --from-vm web1 --wait",
    "template list",
    "template show web",
    "image list",
    "vm create web --template wbe",
    "vm create web --template web --count 3 --disk 1GiB",
    "vm create web --template web --count 3 --ip 10.200.0.9",
    "vm create web --template web --count 3 --cpus 2 --disk 16GiB --stopped",
    "vm export web-2",
    "template delete web --yes",
    "vm start web-2 --wait",
  ]);
  golden(t, "templates", text);
});

t.test("the rollback of a volume without a name can be undone", async (t) => {
  const { run } = await hostWithVm(t);
  const text = await run([
    "volume import default/data.raw https://example.org/data.raw --wait",
    "snapshot create --volume default/data.raw old --wait",
    "snapshot rollback --volume default/data.raw old --yes --wait",
  ]);
  t.match(text, "To undo it");
});

t.test("a snapshot says when its guest could not be quiesced", async (t) => {
  const { host, run } = await hostWithVm(t);
  const { store } = host.cluster;
  const propose = store.propose.bind(store);
  // The fake agent's answer, as that of a node whose guest agent hangs.
  store.propose = (command, options) =>
    propose(
      command.type === "task.answer" ? { ...command, result: { consistency: "crash", freezeError: "too slow", sizes: [] } } : command,
      options,
    );
  const flaw = /only crash-consistent, because the file systems could not be frozen: too slow/;
  for (const line of [
    "snapshot create web1 s --wait",
    "snapshot show web1 s",
    "vm recovery-points web1",
    "vm clone web1 --name web2 --wait",
  ])
    t.match(await run([line]), flaw, line);
  t.match(await run(["snapshot list"]), /freeze failed/);
});
