/** roost onevm, onehost and onevnet, and templates in the other commands. */
import t from "tap";
import { seedFiles } from "../../../src/agent/vm/cloud-init/seed.ts";
import { networkBridgeName } from "../../../src/model/network/network.ts";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { findExample } from "./examples.ts";
import { createPool } from "../../support/cluster/commands.ts";

const host = await cliHost(2);
const { store } = host.cluster;
const jobs: string[] = [];
t.teardown(startFakeAgents(host.cluster, undefined, (_, { name }) => (jobs.push(name), { ok: true })));
t.teardown(() => host.close());
await store.propose(createPool({ id: "p", name: "default", path: "/pool", shared: true }), { actor: "test" });
// The nodes have every network as soon as it exists.
store.subscribe(({ view }) => {
  const networks = [...view.networks.keys()].map((networkId) => ({ networkId, mode: "bridged" as const, problem: "" }));
  const bridges = [...view.networks.values()].map(networkBridgeName);
  for (const node of view.nodes.values()) Object.assign(node.info!, { networks, bridges });
});

async function run(line: string, input = ""): Promise<{ out: string; err: string; code: number }> {
  host.files.set("-", input);
  return await host.run(line.split(" "));
}

async function must(line: string, input = ""): Promise<string> {
  const { out, err, code } = await run(line, input);
  if (code !== 0) throw new Error(`${line}: ${err}`);
  return out;
}

t.test("the example files work as they are", async (t) => {
  t.match(await must(`onevnet create ${findExample("lab-lan.net")}`), /^ID: \d+\n$/);
  t.equal(await must(`apply -f ${findExample("outside.net")}`), "network outside: created\n");
  t.equal(await must(`apply -f ${findExample("outside.net")}`), "network outside: unchanged\n");
  t.match(await must("network list"), /lab-lan +10.60.0.0\/24 +10.60.0.1 to 10.60.0.250 [^]*outside +198.51.100.0\/24 +2 fixed/);
  t.equal(await must(`onevm create ${findExample("build-1.one")} --hold`), "ID: 1\n");
  t.match(await must("onevm list"), /1 +default +build-1 +hold +0.5 +256 MiB/);
  t.match(await must("vm export build-1"), /kernel: default\/vmlinuz[^]*source: default\/images\/base\/disk.img[^]*size: 64MiB/);
  t.match(await must(`vm apply -f ${findExample("build-1.one")}`), "unchanged");
  await must("onevm deploy 1 1 --wait");
  t.match(await must("onevm show 1"), /running[^]*10\.60\.0\.\d+/);
});

t.test("the cluster's errors point at the template's lines", async (t) => {
  const bad = 'NAME = a CPU = 1 MEMORY = 64\nDISK = [ source = "/../etc/shadow",\n  bus = usb ]\nNIC = [ network = nowhere ]';
  for (const command of ["onevm create -", "vm create -f -", "apply -f -"])
    t.match((await run(command, bad)).err, /stdin:2:10: disks\[0].source[^]*stdin:3:3: disks\[0].bus/, command);
  t.match((await run("onevnet create -", "NAME = a\nBRIDGE = br0\nVLAN_ID = 5000")).err, "stdin:3:1: vlan");
});

t.test("shutdown runs SAVE after the guest is down, and delete does not run it", async (t) => {
  for (const verb of ["shutdown", "delete"]) {
    await must("onevm create - --wait", `NAME = Saver CPU = 1 MEMORY = 64 DISK = [ SOURCE = /base.img, SAVE = /${verb}.img ]`);
    t.match((await run(`onevm ${verb} Saver`)).err, "--yes");
    t.match((await run(`onevm ${verb} Saver* --yes`)).err, "not found", "a pattern is not a name");
    jobs.length = 0;
    t.equal(await must(`onevm ${verb} Saver --yes --wait`), "saver: deleted\n");
    t.match(jobs.join(" "), verb === "shutdown" ? /^shutdown .*save-disk/ : /^(?!.*save-disk).*power-off/);
    t.match((await run(`onevm ${verb} Saver --yes`)).err, "not found");
  }
});

t.test("a template can choose Xen", async (t) => {
  const info = store.state.nodes.get(store.state.nodeIdByName.get("n2")!)!.info!;
  info.computePlugin = { family: "xen", features: [] };
  t.teardown(() => void delete info.computePlugin);
  for (const [i, choice] of [
    "HYPERVISOR = xen DISK = [ SOURCE = /a.img, TARGET = sda ]",
    'DISK = [ SOURCE = /a.img, BUS = xen, DRIVER = "tap:aio:" ]',
    "DISK = [ SOURCE = /a.img, TARGET = xvda ]",
    "DISK = [ SOURCE = /a.img, DEV_PREFIX = xvd ]",
    String.raw`DISK = [ SOURCE = /a.img ] REQUIREMENTS = "HYPERVISOR = \"xen\""`,
  ].entries()) {
    t.notMatch((await run("onevm create - --hold", `NAME = xen${i} CPU = 1 MEMORY = 64 ${choice}`)).err, "error", choice);
    t.match((await run(`vm export xen${i}`)).out, /hypervisor: xen[^]*target: vda/);
  }
});

t.test("a NIC on a network takes that network's bridge, and a script counts by its base name", async (t) => {
  const nic = 'NIC = [ NETWORK = "Lab LAN", BRIDGE = br9, TARGET = tap7, SCRIPT = "/etc/qemu-ifup" ]';
  const { err, code } = await run("onevm create - --hold", `NAME = nic CPU = 1 MEMORY = 64 ${nic}`);
  t.equal(code, 0);
  for (const warning of ["NIC/BRIDGE", "NIC/TARGET", /NIC\/SCRIPT.*nic-scripts/]) t.match(err, warning);
  t.match((await run("vm export nic")).out, /network: lab-lan[^]*script: qemu-ifup/);
});

t.test("requirements can name a host by its ID, and CONTEXT the VM's ID and address", async (t) => {
  const lines = String.raw`SCHED_REQUIREMENTS = "ID=\"1\" & CLUSTER_ID=\"100\"" NIC = [ NETWORK = lab-lan ]
    CONTEXT = [ SET_HOSTNAME = "web-$VMID", USER_DATA = "$NIC[IP]" ]`;
  const { out, err } = await run("onevm create - --hold", `NAME = placed CPU = 1 MEMORY = 64 ${lines}`);
  t.match(err, /warning.*CLUSTER_ID/);
  const vm = store.state.vms.get(store.state.vmIdByName.get("placed")!)!;
  t.equal(vm.definition.requirements, 'name = "n1" & true');
  t.match(seedFiles(store.state, "", vm).get("user-data"), /^10\.60\.0\.\d+$/);
  t.match(seedFiles(store.state, "", vm).get("meta-data"), `local-hostname: web-${/\d+/.exec(out)?.[0]}\n`);
});

t.test("an import says why it needs a pool", async (t) => {
  await store.propose(createPool({ id: "q", name: "second", path: "/second", shared: true }), { actor: "test" });
  for (const command of [
    "vm import https://example.org/a.ova",
    "image import a https://example.org/a.img",
    "volume create a --size 1GiB",
  ]) {
    const { err } = await run(command);
    t.match(err, "--pool: is required, because there is more than one shared pool: default, second", command);
    t.notMatch(err, "an image");
  }
});

t.test("hosts and networks", async (t) => {
  t.match(await must("onehost create Host03.example.org"), /^echo roost1\S+ \| roost join --name host03 --token-file -\n$/);
  await must("onehost disable 2");
  t.match(await must("onehost list"), /1 +n1 +1 +50 \/ 400 .* on\n *2 +n2 .* dsbl/);
  t.match((await run("onevm migrate build-1 9")).err, 'host "9" not found');
  const [, id] = /(\d+) +default +outside +fixed +br1/.exec(await must("onevnet list")) ?? [];
  t.equal(await must(`onevnet delete ${id} --yes`), "outside: deleted\n");
});
