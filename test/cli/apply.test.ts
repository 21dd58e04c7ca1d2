/** roost apply and roost export, with manifests that mix kinds. */
// @slow
import t from "tap";
import { listFields } from "../../src/model/resource-fields.ts";
import { RESOURCE_KINDS } from "../../src/model/resources.ts";
import { type CliHost, cliHost, startFakeAgents } from "../support/api/cli.ts";

// In the reverse of the order in which they must be created.
const MANIFEST = `kind: port-forward
name: ssh
port: 2222
vm: web1
vm-port: 22
---
kind: vm
name: web1
cpus: 1
memory: 128MiB
vdc: shop
labels: {app: web}
nics: [{network: backend}]
---
kind: receiver
name: chat
url: https://chat.example.org/hooks/x7k2
repeat: 2h
---
kind: policy
name: apart
rule: prefer
place: different-nodes
member-labels: {app: web}
---
kind: firewall
name: web
labels: {app: web}
allow: [tcp/22]
---
kind: network
name: backend
vdc: shop
subnet: 10.20.0.0/24
---
kind: vdc
name: shop
max-vms: 2
max-disk: 0
`;

async function open(t: { teardown: (close: () => unknown) => void }): Promise<CliHost> {
  const host = await cliHost(1);
  t.teardown(() => host.close());
  t.teardown(startFakeAgents(host.cluster));
  return host;
}

function apply(host: CliHost, manifest: string, ...flags: string[]): ReturnType<CliHost["run"]> {
  host.files.set("all.yaml", manifest);
  return host.run(["apply", "-f", "all.yaml", ...flags]);
}

t.test("a manifest is applied in order, exported, and applied again without changes", async (t) => {
  const host = await open(t);
  const { state } = host.cluster.store;
  const index = state.index;
  t.match(await apply(host, MANIFEST, "--dry-run"), { code: 0, out: /^vdc shop: would be created\n[^]*vm web1: not checked/ });
  t.equal(state.index, index);

  const first = await apply(host, MANIFEST);
  const order = ["vdc shop", "firewall web", "policy apart", "receiver chat", "network backend", "vm web1", "port-forward ssh"];
  t.equal(first.out, order.map((subject) => `${subject}: created\n`).join(""), first.err);

  const exported = (await host.run(["export"])).out;
  t.notMatch(exported, /x7k2/, "without secrets");
  t.match(exported, /max-disk: 0\n[^]*repeat: 2h\n/);
  const again = await apply(host, exported);
  t.same(new Set(again.out.match(/: .*/g)), new Set([": unchanged"]), again.err);

  t.match((await apply(host, "kind: vdc\nname: shop\nmax-cpus: 8\n")).out, "vdc shop: updated");
  t.same(state.vdcs.get("shop")?.quota, { cpus: 8 }, "omitted fields are reset");
  await host.run(["vdc", "set", "shop", "--partitions", "gpu"]);
  await apply(host, "kind: vdc\nname: shop\n");
  t.same(state.vdcs.get("shop")?.partitions, ["gpu"], "but grants are not");
  await apply(host, "kind: vdc\nname: shop\npartitions: []\n");
  t.match((await apply(host, MANIFEST.replace("max-vms: 2", "max-vms: 3"))).out, /vdc shop: updated[^]*ssh: unchanged/);

  const other = await open(t);
  t.equal((await apply(other, exported.replace("name: chat\n", "name: chat\nurl: https://chat.example.org/new\n"))).code, 0);
  t.equal((await other.run(["export"])).out, exported, "another cluster can be rebuilt from it");
});

t.test("every error is reported with its line, and nothing is changed", async (t) => {
  const host = await open(t);
  const vdc = "kind: vdc\nname: shop\n---\n";
  const refused = await apply(
    host,
    `${vdc}kind: firewall\nname: web\nvms: [a]\nallow: [icmp, http]\n---\nkind: network\nname: n\nsubnet: 10.0.0.1\n`,
  );
  t.match(refused, { code: 2, err: /all.yaml:7:15: allow\[1]: expected a rule[^]*all.yaml:11:1: subnet: [^]*nothing was changed/ });
  t.match((await apply(host, `${vdc}kind: firewal\nname: web\n`)).err, /all.yaml:4:1: kind: .*did you mean "firewall"/);
  t.match((await apply(host, `${vdc}kind: vdc\nname: a\nmax-vm: 1\n`)).err, /all.yaml:6:1: max-vm: unknown key/);
  t.match((await apply(host, vdc + vdc)).err, /all.yaml:5:1: name: vdc shop appears more than once/);
  t.match((await apply(host, `${vdc}just text\n`)).err, /all.yaml:4:1: kind: /);
  t.equal(host.cluster.store.state.vdcs.size, 0);
});

t.test("removing a disk of a VM on another node needs confirmation", async (t) => {
  const host = await cliHost(2);
  t.teardown(() => host.close());
  t.teardown(startFakeAgents(host.cluster, host.cluster.nodeIds[1]));
  const web = (disks: number): string =>
    `kind: vm\nname: web\ncpus: 1\nmemory: 64MiB\ndisks:\n${"- {pool: p, size: 1MiB}\n".repeat(disks)}`;
  await host.run(["pool", "create", "p", "--path", "/srv/p", "--shared"]);
  host.files.set("web.yaml", web(2).replace("kind: vm\n", ""));
  t.equal((await host.run(["vm", "create", "-f", "web.yaml", "--node", "n2", "--wait"])).code, 0);
  t.match(await apply(host, web(1).replace("{pool", "{target: vda, pool")), { code: 2, err: /VM web will lose [^]*--yes/ });
});

t.test("a policy whose nodes were all removed can still be exported and applied", async (t) => {
  const host = await open(t);
  await apply(host, "kind: policy\nname: home\nrule: must\nnodes: [n1]\n");
  const { state } = host.cluster.store;
  const [policy] = state.policies.values();
  state.write({ table: "policies", key: policy!.id, row: { ...policy!, target: { kind: "nodes", nodeIds: [] } } });
  t.match(await apply(host, (await host.run(["export"])).out), { code: 0, out: /policy home: unchanged/ });
});

t.test("a document without a vdc does not change a tenant's object", async (t) => {
  const host = await open(t);
  await apply(host, "kind: vdc\nname: shop\n");
  for (const document of [
    "kind: firewall\nname: web\nlabels: {a: b}\nallow: [tcp/22]\n",
    "kind: service\nname: app\nroles: {a: {count: 0, min: 0, max: 1, vm: {cpus: 1, memory: 64MiB}}}\n",
  ]) {
    t.equal((await apply(host, `${document}vdc: shop\n`)).code, 0);
    t.match(await apply(host, document.replace("22", "23").replace("64", "96"), "--yes"), { code: 2, err: /vdc/ });
  }
});

t.test("a VM definition needs no kind, so that the manual's examples and `vm export` can be applied", async (t) => {
  const host = await cliHost(1);
  t.teardown(() => host.close());
  t.match(await apply(host, "name: a\ncpus: 1\nmemory: 128MiB\n"), { code: 0, out: "vm a: created" });
  t.match(await apply(host, "vms:\n  - {name: b, cpus: 1, memory: 128MiB}\n"), { code: 0, out: "vm b: created" });
  t.match(await apply(host, (await host.run(["vm", "export", "a", "b"])).out), { code: 0, out: "vm a: unchanged\nvm b: unchanged\n" });
  t.match((await apply(host, "name: c\ncpus: 1\n")).err, /memory: /);
  t.match((await apply(host, "name: lan\nsubnet: 10.0.0.0/24\n")).err, /kind: expected one of/);
  const keys = RESOURCE_KINDS.flatMap((kind) => listFields(kind).map(({ manifestKey }) => manifestKey));
  t.notOk(keys.includes("cpus") || keys.includes("memory"), "no other kind can be taken for a VM");
});
