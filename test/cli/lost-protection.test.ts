/** Every dry run, confirmation and response says what protection a change costs. ROOST_GOLDEN=write rewrites test/golden/cli/lost-protection.txt. */
import t from "tap";
import { cliHost } from "../support/api/cli.ts";
import { golden, transcript } from "../support/api/golden.ts";
import { startBackups } from "../support/cluster/backups.ts";
import { definition } from "../state/log.ts";
import { simulateKeepers } from "../support/cluster/keepers.ts";

t.test("the dry run, the confirmation and the command name the same losses", async (t) => {
  const host = await cliHost(3);
  t.teardown(() => host.close());
  const { store, nodeIds } = host.cluster;
  for (const id of nodeIds) store.state.write({ table: "nodes", key: id, row: { ...store.state.nodes.get(id)!, role: "voter" } });
  simulateKeepers(store);
  const { createVm, createStore, lead } = await startBackups(t, host.cluster);
  await createVm("db", { labels: { tier: "gold" } });
  await createVm("web", { disks: [] });
  await createStore();
  for (const line of [
    "vm protect web",
    "firewall create gold --selector tier=gold --allow tcp/22@10.0.0.0/8",
    "backup schedule create nightly --cron @daily --selector tier=gold",
    "vm set db --max-loss 5m",
  ]) {
    t.match(await host.run(line.split(" ")), { code: 0, err: /^(?![^]*db will)/ }, line);
    await lead();
  }
  host.files.set("web.yaml", "kind: vm\nname: web\ncpus: 1\nmemory: 16MiB\nnics: []\n");
  const text = await transcript(host, [
    "apply -f web.yaml --dry-run",
    "apply -f web.yaml",
    "vm protect web",
    "vm unprotect web --dry-run",
    "vm unprotect web",
    "firewall set gold --allow tcp/22@10.1.0.0/16",
    "firewall set gold --allow tcp/22 --dry-run",
    "firewall delete gold",
    "backup schedule delete nightly",
    "backup store delete nas --dry-run",
    "vm set db --max-loss 1h",
    "vm set --all --label tier=none",
    "vm set db --label tier=none",
    "node disable n1 --dry-run",
    "vm set web --ha off",
    "vm list",
  ]);
  golden(t, "lost-protection", text);

  await host.run(["vm", "protect", "web"]);
  t.match(await host.run(["apply", "-f", "web.yaml"], { ask: async () => "n" }), {
    code: 1,
    err: /^web will lose deletion protection\.$/m,
  });
});

t.test("a cluster that is too large to simulate for each VM still reports the VM's own losses", async (t) => {
  const host = await cliHost();
  t.teardown(() => host.close());
  const { createVm, createStore } = await startBackups(t, host.cluster);
  await createVm("db", { labels: { tier: "gold" }, protected: true });
  await host.run("firewall create gold --selector tier=gold --allow tcp/22".split(" "));
  await host.run("firewall create own --vms db --default-inbound allow --deny tcp/23".split(" "));
  const vms = Array.from({ length: 260 }, (_, i) => ({
    id: `v${i}`,
    definition: definition(`v${i}`),
    hold: false,
    nodeId: null,
    power: "off" as const,
  }));
  await host.cluster.store.propose({ type: "vm.create", vms }, { actor: "test" });
  t.match((await host.run("vm unprotect db".split(" "))).err, "warning: db will lose deletion protection");
  t.notMatch((await host.run("vm rename db data".split(" "))).err, "warning");
  t.match(
    (await host.run("vm set data --label tier=none".split(" "))).err,
    "data will no longer have a firewall that blocks inbound traffic by default",
  );

  const run = (line: string) => host.run(line.split(" "));
  await run("vdc create shop --max-backup 7GiB --pools default");
  await createVm("till", { vdc: "shop", labels: { keep: "yes" } });
  await createVm("stock", { vdc: "shop" });
  await createStore();
  t.notMatch((await run("backup schedule create nightly --cron @daily --vdc shop --selector keep=yes --keep-daily 5")).err, /quota|error/);
  t.match(
    (await run("vm set stock --label keep=yes")).err,
    "will stop getting scheduled backups",
    "and a quota that it shares with others",
  );
});

t.test("schedules that together must reach a limit are refused, or reported once they apply to a VM", async (t) => {
  const host = await cliHost();
  t.teardown(() => host.close());
  const { createVm, createStore } = await startBackups(t, host.cluster);
  const run = (line: string) => host.run(line.split(" "));
  const schedule = (name: string, keep: number, target: string) =>
    run(`schedule create ${name} --action snapshot --cron @daily --keep ${keep} ${target}`);
  await run("vdc create shop --max-disk 5GiB --max-backup 5GiB --pools default");
  await createVm("db");
  await createVm("till", { vdc: "shop" });
  await createStore();
  t.equal((await schedule("hourly", 40, "--vms db")).code, 0);
  t.match(await schedule("daily", 24, "--vms db"), {
    code: 4,
    err: /VM db would stop getting scheduled snapshots: .* would keep 64 snapshots/,
  });
  t.equal((await schedule("daily", 24, "--selector tier=gold")).code, 0);
  t.match(
    (await run("vm set db --label tier=gold")).err,
    "warning: db will stop getting scheduled snapshots: with schedules daily, hourly",
  );
  t.match((await run("doctor")).out, "Schedules will run into a limit: snapshots of VM db");
  t.equal((await run("schedule set daily --keep 23")).code, 0);
  t.notMatch((await run("doctor")).out, "run into a limit");

  t.notMatch((await schedule("shop", 3, "--vdc shop --vms till")).err, "quota");
  t.match((await run("schedule set shop --keep 4")).err, "vdc shop needs 6 GiB, but its disk quota is 5 GiB");
  t.notMatch((await run("backup schedule create nightly --cron @daily --vms till --keep-daily 5")).err, "quota");
  t.match((await run("vdc set shop --max-backup 4GiB")).err, "till will stop getting scheduled backups");
});

t.test("a VM that loses the filter of its network is named", async (t) => {
  const host = await cliHost();
  t.teardown(() => host.close());
  const run = async (line: string): Promise<string> => {
    const { code, out, err } = await host.run(line.split(" "));
    t.equal(code, 0, `${line}: ${err}`);
    return out + err;
  };
  await run("network create office --bridge br0 --subnet 192.168.7.0/24 --first-ip 192.168.7.100 --size 20");
  await run("network create public --subnet 10.9.0.0/24 --subnet6 2001:db8:1::/64");
  await run("network create inner --subnet 10.8.0.0/24");
  for (const [name, network] of Object.entries({ desk: "office", web: "public", guarded: "public", db: "inner" })) {
    host.files.set("vm.yaml", `name: ${name}\ncpus: 1\nmemory: 16MiB\nnics: [{network: ${network}}]\n`);
    await run("vm create -f vm.yaml --hold");
  }
  await run("firewall create own --vms guarded --allow tcp/22");
  t.match(await run("network set office --unfiltered --dry-run"), /desk would no longer be kept from connecting to the nodes/);
  t.match(await run("network set office --unfiltered"), /warning: desk will no longer be kept from connecting to the nodes/);
  t.match(await run("network set public --unfiltered"), /warning: web will accept IPv6 connections from outside the cluster/);
  t.match(await run("vm set db --add-nic office"), /warning: db will no longer be kept from connecting to the nodes/);
  t.notMatch(await run("network set office --no-unfiltered"), /warning: d/);
});
