/** Services through the CLI, with the real controller, scheduler and orchestrator on a manual clock. */
// @lane background
import tap from "tap";
import { listBackends as listBalanced } from "../../../src/model/edge/load-balancer.ts";
import { listHeldLosses } from "../../../src/model/retention/losses.ts";
import { DATA_LOSS } from "../../../src/model/volume/data-loss.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { worded } from "../../support/messages.ts";
import { createServiceController, planService } from "../../../src/controllers/service/controller.ts";
import { cloudCluster } from "../../support/cluster/clouds.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";
import { open, shop, VM } from "./shop.ts";

tap.test("a deployment is one task, which starts each role once the roles before it are ready", async (t) => {
  const { apply, deploy, guests, names, pass, roost, store, task, vm } = await open(t);
  const file = shop({ web: "count: 2, load-balancer: {port: 80}, placement: [{rule: prefer, place: different-nodes}]" });
  t.match(await apply(file, " --dry-run"), { code: 0 });
  t.same(names(), []);
  guests.passes = () => false;
  await deploy(file, 5);
  t.same([vm("shop-db-1").state, vm("shop-web-1").state], ["running", "stopped"]);
  t.match(await roost(`task show ${task().id}`), /db: 0 of 1 ready \(VM shop-db-1 is not ready yet\)/);
  guests.passes = () => true;
  await pass(5);
  t.equal(task().state, "done");
  t.match(
    await roost(`task show ${task().id}`),
    /deploy-role db +done[^]*deploy +shop-db-1 +done.*\n.*shop-web-1 +done.*\n.*shop-web-2 +done/,
  );
  t.match(await roost("service list"), /shop +\w+ +db 1\/1, web 2\/2 +10\.200\.[\d.]+:80/);
  t.match(await roost("policy show shop-web-placement-1"), /Matched VMs: +shop-web-1, shop-web-2/);
  const env = vm("shop-db-1").definition.context?.files?.["/etc/roost/service.env"];
  t.match(env, `ROOST_WEB_ADDRESSES="${["shop-web-1", "shop-web-2"].map((name) => vm(name).definition.nics[0]?.ip).join(" ")}"`);
  t.match(env, /ROOST_WEB_ENDPOINT="10\.200\.[\d.]+:80"/);

  t.match(await apply(file), { out: "shop: unchanged\n" });
  t.match(await apply(await roost("service export shop")), { out: "shop: unchanged\n" });
  await t.rejects(roost("image delete debian --yes"), /service shop creates its members from it/);
  await roost("service delete shop --yes");
  await pass(10);
  t.same([task().state, names(), store.state.trash.size], ["done", [], 3]);
  t.same([store.state.services.size, store.state.loadBalancers.size, store.state.policies.size, store.state.leases.size], [0, 0, 0, 0]);
  await roost("vm undelete shop-db-1");
  t.equal(vm("shop-db-1").member, undefined);
});

tap.test("bad input is refused with its line, and nothing is created", async (t) => {
  const { apply, names, store } = await open(t);
  const { err, code } = await apply(`name: shop
roles:
  a:
    vm: {${VM}}
    after: [b]
    min: 5
    max: 2
  b:
    vm: {cpus: 0, memory: 128MiB}
    after: [a, dbb]
  db:
    template: missing
  web:
    vm: {${VM}, nics: [{ip: 10.200.0.9}]}
    count: 2
    autoscale: {sessions: 10}
    load-balancer: {port: 0}
`);
  t.not(code, 0);
  for (const line of [
    /shop\.yaml:5:5: roles\.a\.after: the start order has a cycle: a after b after a/,
    /shop\.yaml:7:5: roles\.a\.max: expected at least `min` \(5\), not 2/,
    /shop\.yaml:9:10: roles\.b\.vm\.cpus/,
    /shop\.yaml:10:16: roles\.b\.after\[1\]: unknown role "dbb".*db/,
    /shop\.yaml:12:5: roles\.db\.template: template "missing" not found/,
    /shop\.yaml:14:.*nics\[0\]\.ip: cannot be the same/,
    /shop\.yaml:16:5: .*needs a range/,
    /shop\.yaml:17:21: roles\.web\.load-balancer\.port/,
  ])
    t.match(err, line);
  t.match((await apply(shop({ db: "redy: {}" }))).err, /shop\.yaml:4:\d+: roles\.db\.redy: unknown key/);
  t.same([names(), store.state.services.size], [[], 0]);
});

tap.test("a deployment rolls back as a whole", async (t) => {
  const { deploy, guests, names, pass, roost, store, task, trashed } = await open(t);
  guests.passes = ({ definition }) => definition.name !== "shop-web-2";
  await deploy(shop({ web: "count: 2, load-balancer: {port: 80}" }), 40);
  t.match(worded(task()), { state: "failed", error: { message: /shop-web-2 did not pass its readiness check on port 80 within 20s/ } });
  t.same([names(), store.state.services.size, store.state.leases.size], [[], 0, 0]);
  t.same(trashed(), ["shop-db-1", "shop-web-1"], "members that have served may hold data");

  guests.passes = () => false;
  await deploy(shop(), 3);
  await roost(`task cancel ${task().id}`);
  await pass(5);
  t.same([task().state, names(), store.state.services.size, trashed().length], ["cancelled", [], 0, 2]);
});

tap.test("a member leaves the load balancer and finishes its work before it is removed", async (t) => {
  const { deploy, guests, names, pass, roost, store, task, trashed, vm } = await open(t);
  await deploy(shop({ web: "min: 1, max: 4, count: 3, drain: {port: 80, path: /done, timeout: 60s}, load-balancer: {port: 80}" }));
  await t.rejects(roost("service scale shop web=5"), /expected 1 to 4 members, not 5/);
  const balancer = [...store.state.loadBalancers.values()][0]!;
  const report = (members: Record<string, string>): void =>
    store.state.write({
      table: "edges",
      key: balancer.id,
      row: { ...store.state.edges.get(balancer.id)!, status: { problem: "", members } },
    });
  report({ "shop-web-3": "draining" });
  guests.passes = ({ definition }) => definition.name !== "shop-web-2";
  await roost("service scale shop web=1");
  await pass(10);
  t.same(
    listBalanced(store.state, balancer).map(({ isActive }) => isActive),
    [true, false, false],
  );
  t.same([vm("shop-web-2").state, vm("shop-web-3").state], ["running", "running"]);
  report({});
  await pass(5);
  t.same(names(), ["shop-db-1", "shop-web-1", "shop-web-2"]);
  guests.fails = (_vm, { name }) => name === "wait-for-power-off";
  await pass(55);
  t.same([names(), trashed(), task().state], [["shop-db-1", "shop-web-1"], [], "done"], "a guest that never cooperates is removed too");
  t.match(await roost("service show shop"), /web +3 to 1 +user:root/);
});

for (const [range, most] of [
  ["count: 3", 3],
  ["min: 3, max: 5", 4],
] as const)
  tap.test(`an update replaces one member at a time, and stops at the first that is not ready (${range})`, async (t) => {
    const { deploy, guests, peak, roost, task, versions, vm } = await open(t);
    await deploy(shop({ web: range }));
    const db = vm("shop-db-1").id;
    await deploy(shop({ web: range, version: 2 }), 25);
    t.same([task().state, versions(), peak, vm("shop-db-1").id], ["done", ["v2", "v2", "v2"], { members: most, leaving: 1 }, db]);

    guests.passes = ({ definition }) => definition.labels["version"] !== "v3";
    await deploy(shop({ web: range, version: 3 }), 50);
    t.same([task().state, versions()], ["failed", ["v2", "v2", most === 3 ? "v3" : "v2"]]);
    t.match(await roost("service list"), /degraded.*the update has stopped: VM shop-web-\d did not pass/);
    await deploy(shop({ web: range, version: 2 }));
    t.same([task().state, versions()], ["done", ["v2", "v2", "v2"]], "the earlier file goes back");

    await deploy(shop({ web: range, version: 3 }), 30);
    guests.passes = ({ createdAtMs }) => createdAtMs >= task().createdAtMs;
    await deploy(shop({ web: range, version: 3 }), 30);
    t.same([task().state, versions()], ["done", ["v3", "v3", "v3"]], "the same file continues");
  });

tap.test("an update warns that replaced members get new disks", async (t) => {
  const { apply, deploy } = await open(t);
  await deploy(shop());
  t.match(await apply(shop({ version: 2 })), { code: 0, err: /^.*members of role web will be replaced.*new disks.*\n$/ });
});

tap.test("an update asks before it replaces or removes members that may hold data", async (t) => {
  const { apply, deploy, pass, roost, store } = await open(t);
  await deploy(shop({ web: "count: 2" }));
  const ids = [...store.state.vms.keys()];
  for (const [file, loss] of [
    [shop({ web: "count: 2", version: 2 }), /2 members of role web will be replaced.*go to the trash/],
    [shop({ web: "count: 1" }), /1 member of role web will be removed/],
    [shop().replace(/ +web:.*\n/, ""), /2 members of role web will be removed/],
  ] as const)
    t.match(await apply(file), { code: 2, err: loss });
  await roost("settings set trash.keepMs 0");
  t.match((await apply(shop({ version: 2 }), " --dry-run")).err, /deleted permanently/);
  await pass(5);
  t.same([...store.state.vms.keys()], ids);
  t.match(await apply(shop({ web: "count: 3" })), { code: 0, err: /^$/ });
});

tap.test("adding a readiness check, even a wrong one, costs no member", async (t) => {
  const { deploy, guests, roost, store } = await open(t);
  const file = (check: string): string => shop().replaceAll(/ready: \{.*?\},/g, check);
  await deploy(file(""));
  const ids = [...store.state.vms.keys()];
  guests.passes = () => false;
  await deploy(file("ready: {port: 81, timeout: 5s},"), 15);
  t.match(await roost("service list"), /running +db 1\/1, web 2\/2/);
  guests.passes = () => true;
  await deploy(file("ready: {port: 80, timeout: 5s},"));
  t.same([...store.state.vms.keys()], ids);
});

tap.test("members from before a role had a range still go to the trash", async (t) => {
  const { deploy, trashed, versions } = await open(t);
  await deploy(shop({ web: "count: 1" }));
  for (const version of [2, 3]) await deploy(shop({ web: "min: 1, max: 2", version }), 15);
  t.same([versions(), trashed()], [["v3"], ["shop-web-1"]]);
});

tap.test("an exported role follows its template", async (t) => {
  const { apply, deploy, pass, roost, vm } = await open(t);
  for (const step of [
    "vm create base --image debian --memory 128MiB",
    "vm stop base",
    "template create v1 --from-vm base",
    "template create v2 --from-vm base",
  ])
    await roost(step).then(() => pass(4));
  await deploy("{name: shop, roles: {web: {template: v1, max: 2}}}");
  const source = vm("shop-web-1").definition.disks[0]?.source;
  const exported = await roost("service export shop");
  t.match(await apply(exported), { out: "shop: unchanged\n" });
  await deploy(exported.replace("template: v1", "template: v2"));
  t.not(vm("shop-web-2").definition.disks[0]?.source, source);
  await roost("template delete v1 --yes");
});

tap.test("a manifest has the service instead of what the service creates", async (t) => {
  const { deploy, files, names, pass, roost, store } = await open(t);
  await deploy(shop({ web: "count: 2, load-balancer: {port: 80}, placement: [{rule: prefer, place: different-nodes}]" }));
  await roost("schedule create night --action stop --service shop --cron @daily");
  const manifest = await roost("export");
  t.notMatch(manifest, /name: shop-/);
  files.set("all.yaml", manifest);
  t.match(await roost("apply -f all.yaml"), /service shop: unchanged/);
  await roost("schedule delete night --yes");
  await roost("service delete shop --yes");
  await pass(10);
  t.match(await roost("apply -f all.yaml"), /service shop: created\nschedule night: created/);
  await pass(10);
  t.same([names(), store.state.loadBalancers.size], [["shop-db-1", "shop-web-1", "shop-web-2"], 1]);
  files.set("all.yaml", manifest.replace("version: v1", "version: v2"));
  await t.rejects(roost("apply -f all.yaml"), /2 members of role web will be replaced/);
  files.set("all.yaml", manifest.replace("count: 2", "count: 9999"));
  await t.rejects(roost("apply -f all.yaml"), /all\.yaml:\d+:\d+: .*count: expected 0 to/);
});

tap.test("a schedule starts and stops a service only as a whole", async (t) => {
  const { deploy, roost } = await open(t);
  await deploy(shop());
  await t.rejects(roost("schedule create a --action stop --vms shop-db-1 --cron @daily"), /shop-db-1 is a member of a service/);
  await roost("schedule create a --action stop -l version=v1 --cron @daily");
  t.match(await roost("schedule show a"), /VMs: +0/);
  await roost("schedule create b --action snapshot -l version=v1 --cron @daily");
  t.match(await roost("schedule show b"), /VMs: +2/);
});

tap.test("a service reports its load balancer's problem, and why a member is not in a cloud", async (t) => {
  const { deploy, roost, store, vm } = await open(t);
  await deploy(shop({ web: "load-balancer: {port: 80}" }));
  const edge = [...store.state.edges.values()][0]!;
  store.state.write({ table: "edges", key: edge.id, row: { ...edge, status: { problem: "it crashed", members: {} } } });
  t.match(await roost("service list"), /degraded.*load balancer shop-web is not working: it crashed/);
  const pendingReasons = [
    { code: "memory", detail: "n1 is full" },
    { code: "cloud", detail: "cloud east is at its limit" },
  ];
  const row = { ...vm("shop-web-1"), state: "pending", claim: null, pendingReasons } as Vm;
  store.state.write({ table: "vms", key: row.id, row });
  t.match(await roost("service list"), /n1 is full; cloud east is at its limit/);
});

tap.test("an update proceeds on a full cluster", async (t) => {
  const { deploy, task, versions } = await open(t);
  const file = (version: number): string => shop({ version }).replace("128MiB", "800MiB");
  await deploy(file(1));
  await deploy(file(2), 30);
  t.same([task().state, versions()], ["done", ["v2", "v2"]]);
});

const single = (vm: string, range: string): string => `name: shop\nroles: {web: {vm: {${VM}, ${vm}}, ${range}}}`;

for (const range of ["min: 1, max: 3", "min: 2, max: 3", "count: 2"])
  tap.test(`with ${range}, an update that no node matches removes nothing, and can be rolled back`, async (t) => {
    const { apply, deploy, pass, peak, roost, task, versions } = await open(t);
    await deploy(single("labels: {version: v1}", range));
    const before = versions();
    const { err } = await apply(single(`requirements: 'label.disk = "sdd"'`, range), " --yes");
    t.match(err, /no new member of role web can start, because it fits on no node .*requirement label.disk = "sdd" is not met/);
    await pass(20);
    t.same([peak.leaving, versions()], [0, before]);
    t.match(await roost("service show shop"), /is not replaced yet, because its replacement could not start: it fits on no node/);
    await deploy(single("labels: {version: v2}", range), 40);
    t.same([task().state, versions()], ["done", before.map(() => "v2")]);
  });

tap.test("the only member that a role allows is replaced only with consent, and only if the new one fits", async (t) => {
  const { apply, deploy, pass, roost, versions } = await open(t);
  await deploy(single("labels: {version: v1}", "count: 1"));
  const update = async (vm: string): Promise<void> => {
    const { code, err } = await apply(single(vm, "count: 1"), " --yes");
    t.match({ code, err }, { code: 4, err: /would delete the last ready member of role web[^]*max: 2/ });
    t.match(await apply(single(vm, "count: 1"), ` --yes ${/--accept-loss \w+/.exec(err)?.[0]}`), { code: 0 });
    await pass(20);
  };
  await update(`requirements: 'label.disk = "sdd"'`);
  t.same(versions(), ["v1"]);
  t.match(await roost("service show shop"), /is not replaced yet/);
  await update("labels: {version: v2}");
  t.same(versions(), ["v2"]);
});

tap.test("renaming a role needs consent, because its members would leave before the new ones are ready", async (t) => {
  const { apply, deploy } = await open(t);
  const file = single("labels: {version: v1}", "min: 1, max: 3");
  await deploy(file);
  t.match(await apply(file.replace("web", "www"), " --yes"), { code: 4, err: /ready members of role web before those of role www/ });
});

tap.test("a member that holds an only copy is left running for a while, so that it can be rescued", async (t) => {
  const { deploy, guests, pass, roost, store, vm } = await open(t);
  await deploy(single("labels: {version: v1}", "min: 1, max: 3, count: 2"));
  guests.fails = (_vm, { name }) => name === "shutdown" || name === "power-off";
  guests.errorCode = DATA_LOSS;
  const before = store.state.tasks.size;
  await roost("service scale shop web=1");
  await pass(30);
  t.match(vm("shop-web-2"), { state: "running", desired: { deleted: false } });
  t.equal(store.state.tasks.size, before + 2, "the scaling, and one attempt to stop it");
});

tap.test("on a full cluster, the last ready member stays until its user deletes it", async (t) => {
  const { deploy, pass, peak, roost, task, versions } = await open(t);
  const file = (version: number): string => single(`labels: {version: v${version}}`, "min: 1, max: 3").replace("128MiB", "1200MiB");
  await deploy(file(1));
  await deploy(file(2), 20);
  t.equal(peak.leaving, 0);
  t.match(await roost("service show shop"), /last ready member .*`roost vm delete shop-web-1`/);
  await roost("vm delete shop-web-1 --yes");
  await pass(20);
  t.same([task().state, versions()], ["done", ["v2"]]);
});

tap.test("no member leaves for a replacement that the quota would refuse", async (t) => {
  const { deploy, peak, roost } = await open(t);
  await roost("vdc create acme --max-memory 300MiB");
  await roost("network create inner --vdc acme");
  const file = `vdc: acme\n${single("labels: {version: v1}", "count: 2")}`;
  await deploy(file);
  await deploy(file.replace("128MiB", "256MiB"), 20);
  t.equal(peak.leaving, 0);
  t.match(await roost("service show shop"), /would exceed the quota of vdc acme \(memory/);
});

tap.test("an update proceeds when the quota has no room for an extra member", async (t) => {
  const { deploy, peak, roost, task, versions } = await open(t);
  await roost("vdc create acme --max-vms 3");
  await roost("network create inner --vdc acme");
  await deploy(`vdc: acme\n${shop()}`);
  await deploy(`vdc: acme\n${shop({ version: 2 })}`, 40);
  t.same([task().state, versions(), peak.leaving], ["done", ["v2", "v2"], 1]);
});

tap.test("a halted update removes its broken member, and not a healthy one in a cloud", async (t) => {
  const { deploy, guests, store, task, versions, vm } = await open(t);
  await deploy(shop());
  const instance = { cloudId: "east", generation: 1, type: "", costPerHour: 0, image: "" };
  store.state.write({ table: "vms", key: vm("shop-web-1").id, row: { ...vm("shop-web-1"), instance } });
  guests.passes = ({ definition }) => definition.labels["version"] !== "v2";
  await deploy(shop({ version: 2 }), 30);
  t.same([task().state, vm("shop-web-1").member?.leaving, versions()], ["failed", undefined, ["v1", "v1"]]);
});

tap.test("scaling in does not delete the data of a member in a cloud", async (t) => {
  const { deploy, roost, store, vm } = await open(t);
  await deploy(shop());
  const instance = { cloudId: "east", generation: 1, type: "", costPerHour: 0, image: "" };
  store.state.write({ table: "vms", key: vm("shop-db-1").id, row: { ...vm("shop-db-1"), instance } });
  t.match(await roost("service scale shop db=0").catch(String), /shop-db-1 is in a cloud[^]*roost service apply/);
});

tap.test("a service says that deletion protection keeps it from shrinking", async (t) => {
  const { deploy, pass, roost } = await open(t);
  await deploy(shop());
  await roost("vm protect shop-db-1");
  await roost("service scale shop db=0");
  await pass(2);
  t.match(await roost("service list"), "VM shop-db-1 cannot be removed, because it has deletion protection");
});

tap.test("scaling in keeps the last ready member, if the protected one that must stay is not ready", async (t) => {
  const { deploy, pass, roost, store } = await open(t);
  await deploy(shop({ web: "min: 1, max: 4" }));
  await roost("service scale shop web=3");
  await pass(10);
  await roost("vm protect shop-web-1");
  await roost("vm stop shop-web-1");
  await pass(2);
  await roost("service scale shop web=1");
  await pass(10);
  const web = [...store.state.vms.values()].filter(({ member }) => member?.role === "web");
  t.same(web.map(({ definition, state }) => `${definition.name} ${state}`).toSorted(), ["shop-web-1 stopped", "shop-web-2 running"]);
});

tap.test("an update needs consent if an outdated member with deletion protection will be the last one", async (t) => {
  const { apply, deploy, pass, roost } = await open(t);
  await deploy(single("labels: {version: v1}", "min: 2, max: 3"));
  await roost("vm protect shop-web-1");
  await apply(single("labels: {version: v2}", "min: 2, max: 3"), " --yes");
  await pass(20);
  await roost("vm stop shop-web-1");
  await pass(2);
  t.match(await apply(single("labels: {version: v2}", "count: 1"), " --yes"), { code: 4, err: /would delete the last ready member/ });
});

tap.test("a member does not leave if the one that was to stay has been stopped since the plan", async (t) => {
  const { deploy, pass, roost, store } = await open(t);
  await deploy(shop({ web: "min: 1, max: 4" }));
  await roost("service scale shop web=2");
  await pass(10);
  await roost("service scale shop web=1");
  const service = [...store.state.services.values()][0]!;
  const step = planService(store.state, service, store.nowMs).find(({ kind }) => kind === "leave")!;
  await roost("vm stop shop-web-1");
  const command = { type: "service.step", serviceId: service.id, revision: service.revision!, step } as const;
  await t.rejects(store.propose(command, { actor: "service:shop", term: store.term }), /no ready member left/);
});

tap.test("deleting a service again with --now leaves no task running", async (t) => {
  const { deploy, pass, roost, store, trashed } = await open(t);
  await deploy(shop());
  await roost("service delete shop --yes");
  await roost("service delete shop --now --yes");
  await pass(10);
  t.same(worded([store.state.services.size, trashed(), [...store.state.tasks.values()].filter(({ endedAtMs }) => endedAtMs === null)]), [
    0,
    [],
    [],
  ]);
});

tap.test("stop and start follow the order, and lost members come back", async (t) => {
  const { deploy, events, guests, names, pass, roost, task, vm } = await open(t);
  await deploy(shop());
  events.length = 0;
  await roost("service stop shop");
  await pass(8);
  t.ok(events.indexOf("shop-web-2 stopped") < events.indexOf("shop-db-1 shutdown"));
  t.match(await roost("service list"), /stopped/);
  await roost("service start shop");
  await pass(8);
  t.ok(events.indexOf("shop-db-1 running") < events.indexOf("shop-web-1 pending"));
  t.equal(task().state, "done");

  const db = vm("shop-db-1").id;
  const web = vm("shop-web-2").id;
  await roost("vm delete shop-web-1 --now --yes");
  await roost("vm stop shop-db-1 shop-web-2");
  guests.passes = ({ id }) => id !== web;
  await pass(70);
  t.match(await roost("service list"), /running +db 1\/1, web 2\/2/);
  t.equal(vm("shop-db-1").id, db, "a member of a fixed role is restarted");
  t.notOk(
    names().some((name) => vm(name).id === web),
    "one that stays unready in a range is replaced",
  );
});

tap.test("quotas hold, also for members that the controller creates", async (t) => {
  const { apply, deploy, names, pass, roost, store } = await open(t);
  await roost("vdc create acme --max-vms 2");
  await roost("network create inner --vdc acme");
  const file = `vdc: acme\n${shop({ web: "min: 2, max: 6" })}`;
  t.match((await apply(file)).err, /quota exceeded in vdc acme/);
  await roost("vdc set acme --max-vms 4");
  await deploy(file);
  await t.rejects(roost("service scale shop web=4"), /quota exceeded/);
  const serviceId = [...store.state.services.keys()][0]!;
  await store.propose({ type: "service.scale", serviceId, counts: { web: 5 }, by: "autoscaler" }, { actor: "test" });
  await pass(10);
  t.equal(names().length, 4, "as many as fit");
  t.match(await roost("service list"), /degraded.*quota exceeded/);
  await roost("vdc set acme --max-vms 10");
  await pass(35);
  t.match(await roost("service list"), /running +db 1\/1, web 5\/5/);
});

tap.test("members in a cloud are the first to go", async (t) => {
  const { addCloud, host, pass, roost, store, vm } = await cloudCluster(t);
  await addCloud("east");
  const clock = new ManualClock();
  clock.wallMs = () => store.nowMs;
  const controller = createServiceController(store, { clock });
  const settle = async (): Promise<void> => {
    for (let step = 0; step < 40; step++) await reconcileAll(controller, store.term).then(() => pass(0.5));
  };
  await roost("vm create other --image debian --memory 800MiB");
  host.files.set("f", `{name: shop, roles: {web: {vm: {${VM.replace("128", "800")}, clouds: [any]}, min: 1, max: 3, count: 2}}}`);
  await pass(2);
  await roost("service apply -f f");
  await settle();
  await roost("vm delete other --yes");
  await pass(2);
  await roost("service scale shop web=3");
  await settle();
  t.match(await roost("service show shop"), /shop-web-2 +web +running +yes +cloud east.*\nshop-web-3 +web +running +yes +n1/);
  await roost("service scale shop web=2");
  await settle();
  t.same(worded([vm("shop-web-2"), vm("shop-web-3").state]), [undefined, "running"]);
});

tap.test("apply asks about a member that has long failed to start", async (t) => {
  const { apply, deploy, guests, pass, roost } = await open(t);
  const file = (version: number) => `name: shop\nroles:\n  db: {vm: {${VM}, labels: {version: v${version}}}}\n`;
  await deploy(file(1));
  guests.fails = (_vm, { name }) => name === "power-on";
  await roost("vm stop shop-db-1");
  await pass(900);
  t.match((await apply(file(2))).err, "will be replaced by new VMs with new disks");
});

tap.test("a failing member is retried at the usual pace after a change on a node whose clock was ahead", async (t) => {
  const { deploy, guests, pass, roost, store, vm } = await open(t);
  await deploy(`name: shop\nroles:\n  db: {vm: {${VM}}}\n`);
  const [service] = store.state.services.values();
  store.state.write({ table: "services", key: service!.id, row: { ...service!, changedAtMs: store.nowMs + 86_400_000 } });
  guests.fails = (_vm, { name }) => name === "configure";
  guests.errorCode = "not-found";
  await roost("vm stop shop-db-1");
  await pass(25);
  const { generation } = vm("shop-db-1");
  await pass(4);
  t.same([vm("shop-db-1").state, vm("shop-db-1").generation], ["failed", generation]);
});

tap.test("a restored state neither rolls back a deployment nor continues an update", async (t) => {
  const { deploy, guests, names, pass, roost, store, versions } = await open(t);
  const recover = (generation: number) =>
    store.propose(
      { type: "cluster.recover", generation, keepNodeId: store.origin, node: null, off: [], why: "restore" },
      { actor: "test" },
    );
  guests.passes = () => false;
  await deploy(shop(), 3);
  await recover(2);
  await pass(30);
  t.same(names(), ["shop-db-1", "shop-web-1", "shop-web-2"]);
  guests.passes = () => true;
  await pass(10);
  await deploy(shop({ version: 2 }), 0);
  await recover(3);
  await pass(30);
  t.same(versions(), ["v1", "v1"]);
  t.match(await roost("service list"), "the update has stopped: interrupted by the restore");
  await deploy(shop({ version: 2 }), 30);
  t.same(versions(), ["v2", "v2"]);
});

tap.test("a member that a restored state removes may be needed again, so its data is kept", async (t) => {
  const { deploy, pass, roost, store, vm } = await open(t);
  await deploy(shop());
  const instance = { cloudId: "east", generation: 1, type: "", costPerHour: 0, image: "" };
  await roost("service stop shop");
  await pass(10);
  store.state.write({ table: "vms", key: vm("shop-db-1").id, row: { ...vm("shop-db-1"), instance } });
  await roost("service delete shop --yes");
  const recovery = { generation: 2, keepNodeId: store.origin, node: null, off: [], why: "restore" };
  await store.propose({ type: "cluster.recover", ...recovery }, { actor: "test" });
  store.nowMs += 1_000;
  await pass(30);
  t.match([store.state.trash.size, [...store.state.services.values()]], [0, [{ power: "off" }]], "the deletion is withdrawn");
  store.state.write({ table: "review", key: "self", row: null });
  await roost("service delete shop --yes");
  await pass(30);
  t.equal(store.state.trash.size, 2);
  t.match(vm("shop-db-1"), { desired: { deleted: false } }, "a cloud has no trash");
  t.match(listHeldLosses(store.state), [{ action: /shop-db-1/ }], "ending the hold needs consent");
  await roost("vm protect shop-db-1");
  t.same(listHeldLosses(store.state), [], "unless its rescue was followed");
});

tap.test("a deployment is not rolled back once a member has data in a cloud", async (t) => {
  const { deploy, guests, pass, roost, store, task, vm } = await open(t);
  guests.passes = ({ member }) => member?.role === "db";
  await deploy(shop());
  const instance = { cloudId: "east", generation: 1, type: "", costPerHour: 0, image: "" };
  store.state.write({ table: "vms", key: vm("shop-db-1").id, row: { ...vm("shop-db-1"), instance } });
  await t.rejects(roost(`task cancel ${task().id}`), /shop-db-1 is in a cloud/);
  await pass(30);
  t.match([task(), vm("shop-db-1")], [{ state: "failed" }, { state: "running" }]);
});

tap.test("a former member gets neither the traffic nor the placement rules of its service", async (t) => {
  const { apply, pass, roost, store, vm } = await open(t);
  await apply(shop({ web: "count: 2, load-balancer: {port: 80}, placement: [{rule: prefer, place: different-nodes}]" }));
  await pass(10);
  await roost("service scale shop web=1");
  await pass(10);
  await roost("vm undelete shop-web-2");
  t.equal(vm("shop-web-2").definition.labels["load-balancer"], "none");
  t.same([...store.state.policies.values()][0]?.members, [vm("shop-web-1").id]);
});

tap.test("the template of a member lacks the labels that its service selects", async (t) => {
  const { deploy, pass, roost, store } = await open(t);
  await deploy(shop());
  await roost("service stop shop");
  await pass(10);
  await roost("template create base --from-vm shop-web-1");
  t.same([...store.state.snapshots.values()][0]?.config?.definition.labels, { version: "v1" });
});
