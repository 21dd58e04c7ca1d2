/** What a deleted VM leaves in the firewalls, load balancers and floating IPs that list it by name, and who gets its place. */
import t, { type Test } from "tap";
import { NAME_LIST_TABLES } from "../../src/model/vm/name-lists.ts";
import { cliHost, startFakeAgents } from "../support/api/cli.ts";
import { createPool, createVdc } from "../support/cluster/commands.ts";

async function start(t: Test) {
  const host = await cliHost();
  t.teardown(startFakeAgents(host.cluster));
  t.teardown(() => host.close());
  const { store } = host.cluster;
  await store.propose(createPool({ id: "p", name: "default", path: "/pool", shared: true }), { actor: "test" });
  await store.propose(createVdc("shop"), { actor: "test" });
  /** Returns the warnings. */
  const run = async (line: string): Promise<string> => {
    const { code, err } = await host.run(line.split(" "));
    t.equal(code, 0, `${line} ${code === 0 ? "" : err}`);
    return err;
  };
  await run("network create default");
  return {
    run,
    create: (name: string, more = "") => run(`vm create ${name} --memory 64M --disk 8M --network none --wait ${more}`.trim()),
    listNames: () => NAME_LIST_TABLES.flatMap((table) => [...store.state[table].values()].map(({ vms }) => vms.join())),
  };
}

async function startWithLists(t: Test) {
  const cluster = await start(t);
  await cluster.run("firewall create fw --vms later,web --allow tcp/22");
  await cluster.create("web");
  await cluster.run("lb create lb --port 80 --vms web --network default");
  await cluster.run("ip create vip --network default --vms web");
  return cluster;
}

t.test("the next VM with the name of a deleted one gets its firewall, but not its traffic", async (t) => {
  const { run, create, listNames } = await startWithLists(t);
  await run("vm delete web --now --yes --wait");
  t.same(listNames(), ["later", "", ""]);
  const warnings = await create("web");
  t.match(warnings, /load balancer lb listed the deleted web, .*`roost lb set lb --vms web`/);
  t.notMatch(warnings, "firewall");
  t.same(listNames(), ["later,web", "", ""]);
  await run("lb set lb --port 81");
});

t.test("so does one that is renamed to it", async (t) => {
  const { run, create, listNames } = await startWithLists(t);
  await create("web2");
  await run("vm delete web --now --yes --wait");
  await run("vm set web2 --name web");
  t.same(listNames(), ["later,web", "", ""]);
});

t.test("one in another vdc gets neither", async (t) => {
  const { run, create, listNames } = await startWithLists(t);
  await run("vm delete web --now --yes --wait");
  await create("web", "--vdc shop");
  t.same(listNames(), ["later", "", ""]);
});

t.test("an undeleted VM returns to all its lists", async (t) => {
  const { run, listNames } = await startWithLists(t);
  await run("vm delete web --yes --wait");
  t.same(listNames(), ["later", "", ""]);
  await run("vm undelete web");
  t.same(listNames(), ["later,web", "web", "web"]);
  await run("vm set web --name www");
  t.same(listNames(), ["later,www", "www", "www"]);
});

t.test("under another name, it gets its firewalls but no traffic", async (t) => {
  const { run, create, listNames } = await startWithLists(t);
  await run("vm delete web --yes --wait");
  await create("web");
  await run("vm undelete web --name old");
  t.same(listNames(), ["later,old,web", "", ""]);
});

t.test("a tenant's VM does not take away a name that a cluster-wide firewall had before", async (t) => {
  const { run, create, listNames } = await start(t);
  await create("own", "--vdc shop");
  await run("firewall create fw --vms later,own --allow tcp/22");
  await create("later", "--vdc shop");
  await run("vm delete later own --now --yes --wait");
  t.same(listNames(), ["later"]);
});
