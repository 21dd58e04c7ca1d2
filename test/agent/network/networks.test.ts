/** A node's networks follow the cluster's state, and what is wrong with them is told. */
import t from "tap";
import { NetworkReconciler } from "../../../src/agent/network/networks.ts";
import { describeIgnoredForwards, desiredNetworks } from "../../../src/agent/network/reconcile.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { listInfrastructureHosts, MAX_NON_VOTER_HOSTS } from "../../../src/model/network/infrastructure.ts";
import { type Fabric, type NodeNetworks, outboundOnlyFabric } from "../../../src/network/fabric.ts";
import type { Command } from "../../../src/state/commands.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { CommandLog, definition, joining } from "../../state/log.ts";
import { checkNetworkConflicts } from "../../../src/model/network/conflicts.ts";
import { errorWith } from "../../support/messages.ts";
import { testPool } from "../../support/cluster/builders.ts";
import { storageCluster } from "../../support/cluster/storage.ts";
import { MemoryStore } from "../../support/cluster/memory-store.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";
import { createFirewall, createNetwork, createResource, createVdc } from "../../support/cluster/commands.ts";
import { createControllers } from "../../support/cluster/controllers.ts";

const lan = { id: "lan-id", name: "lan", base: "10.0.0.0", size: 250, prefix: 23, mtu: 1_450, sharedWith: ["*"] };
const onLan = { network: "lan", bridge: "", mac: "", model: "virtio" } as const;

t.test("a node's desired networks and rules follow from the cluster state", async (t) => {
  const log = CommandLog.withNodes(2, { bridges: ["roost1"] });
  log.ok(createNetwork(lan));
  log.running("here", "n1", { nics: [onLan] });
  log.running("there", "n2", { nics: [onLan] });
  const wanted = desiredNetworks(log.state, "n1");
  t.match(wanted, {
    networks: [
      {
        number: 1,
        subnet: "10.0.0.0/23",
        gateway: "10.0.1.254",
        own: "10.0.1.253",
        hosts: [
          { name: "here", ip: "10.0.0.1" },
          { name: "there", ip: "10.0.0.2" },
        ],
      },
    ],
    underlay: { own: "n1", others: ["n2"] },
  });
  t.same(wanted.nics, [{ port: "rg0a000001", number: 1, mac: "02:00:0a:00:00:01", ip: "10.0.0.1" }], "rules for its own VMs only");
  log.ok(createFirewall({ name: "x", vms: ["here"], allow: ["tcp/80@app=web"] }));
  const from = () => desiredNetworks(log.state, "n1").nics[0]?.firewall?.policy.inbound.layers[0]?.allow[0]?.peers;
  t.same(from(), [], "nobody has the label yet");
  log.running("client", "n2", { nics: [onLan], labels: { app: "web" } });
  t.same(from(), ["10.0.0.3"], "a label stands for the VMs that have it");
  log.ok(createVdc("other"));
  log.create("intruder", { nics: [onLan], labels: { app: "web" }, vdc: "other" }, "off");
  t.same(from(), ["10.0.0.3"], "but not for those of another tenant, who can give them any label");
  t.same(desiredNetworks(log.state, "gone").networks, [], "a node that is no part of the cluster has none");
  log.ok(createNetwork({ ...lan, id: "office", name: "office", base: "10.1.0.0", lan: { bridge: "br0" } }));
  const problems = await outboundOnlyFabric.apply(desiredNetworks(log.state, "n1"), true);
  t.match([...problems], [["office", /cannot create bridges/]], "a node without rights does not pretend to be on a LAN");
});

t.test("an existing port forward on the web port is ignored and reported", async (t) => {
  const log = CommandLog.withNodes(2, { bridges: ["roost1"] });
  log.ok(createNetwork(lan));
  log.running("web", "n1", { nics: [onLan] });
  log.ok(createResource("port-forward", { name: "tcp-7712", ip: "10.0.0.1", vmId: "web", protocol: "tcp", port: 7_712, vmPort: 443 }));
  Object.assign(log.state.nodes.get("n1")!, { apiAddress: "n1:7710" });
  t.equal(desiredNetworks(log.state, "n1").networks[0]?.forwards, undefined);
  t.match(describeIgnoredForwards(log.state, "n1").get(lan.id), "roost port-forward delete tcp-7712");
  t.match(desiredNetworks(log.state, "n2").networks[0]?.forwards, [{ port: 7_712 }], "one node's ports do not disable it on the others");
});

t.test("pool servers are found in mounts, and text that is not a host never reaches the rules", async (t) => {
  const log = CommandLog.withNodes(1);
  const pools = [
    ["nas.example.org:/vms", "rw,clientaddr=192.0.2.9,addr=192.0.2.1"],
    ["//smb.example.org/vms", "rw"],
    ["192.0.2.2:6789,192.0.2.3:6789:/", "rw"],
    ["admin@fsid.cephfs=/", "mon_addr=192.0.2.4:6789/192.0.2.5:6789"],
    ["/dev/sda1", "addr=};flush"],
  ].map(([source, options]) => ({ mount: { source, options } }));
  Object.assign(log.state.nodes.get("n1")!.info!, { pools });
  const addresses = [1, 2, 3, 4, 5].map((last) => `192.0.2.${last}`);
  t.same(listInfrastructureHosts(log.state).poolServers, [...addresses, "nas.example.org", "smb.example.org"]);
});

t.test("guests reach neither the storage network nor the monitors of an external Ceph cluster", async (t) => {
  const { state, node, editNode } = await storageCluster(4);
  editNode("n4", { info: { ...node("n4").info!, ceph: { version: "", address: "10.79.0.4", problems: [] } } });
  const settings = { monitors: "[v2:192.0.2.1:3300/0,v1:192.0.2.2:6789],v2:192.0.2.3:3300" };
  state.write({ table: "pools", key: "p-ceph", row: { ...testPool("ceph", true), settings } });
  const { nodes, poolServers } = listInfrastructureHosts(state);
  t.ok(nodes.includes("10.79.0.4"));
  t.same(poolServers, ["192.0.2.1", "192.0.2.2", "192.0.2.3"]);
  state.write({ table: "ceph", key: "self", row: { ...state.ceph.get("self")!, network: "10.79.0.0/24" } });
  t.throws(() => checkNetworkConflicts({ ...lan, base: "10.79.0.0", prefix: 24 }, state, undefined), errorWith("overlaps-storage-network"));
});

t.test("a non-voter can have only a few addresses blocked, and no names", async (t) => {
  const log = CommandLog.withNodes(2);
  const before = listInfrastructureHosts(log.state);
  const addresses = Array.from({ length: 200 }, (_, i) => [`192.0.2.${i}`, `0-${i}.example.org`]).flat();
  const pools = addresses.map((host) => ({ mount: { source: `${host}:/vms`, options: "rw" } }));
  const nonVoter = Object.assign(log.state.nodes.get("n2")!, { role: "non-voter" });
  Object.assign(nonVoter.info!, { addresses, pools });
  const fencing = new Map([["n1", { devices: [{ options: { ip: "192.0.2.1" } }] }]]);
  const { nodes, poolServers } = listInfrastructureHosts(Object.assign(log.state, { fencing }));
  for (const added of [nodes.filter((host) => !before.nodes.includes(host)), poolServers]) {
    t.equal(added.length, MAX_NON_VOTER_HOSTS);
    t.notMatch(added.join(" "), /example/);
    t.notOk(added.includes("192.0.2.1"), "a power device stays a power device");
  }
});

t.test("networks follow the state, and a failure is reported and retried", async (t) => {
  const store = new MemoryStore("n1");
  const founding = { clusterId: "c", name: "c", caCertificate: "", caKey: "", node: joining("n1"), level: PROGRAM_LEVEL };
  await store.propose({ type: "cluster.init", ...founding, network: lan }, { actor: "test" });
  const applied: NodeNetworks[] = [];
  let problem = "nft is missing";
  let hostChanged = (): void => {};
  let onApply = (): void => {};
  const fabric: Fabric = {
    mode: "bridged",
    watch: async (changed) => void (hostChanged = () => changed("rules")),
    apply: async (wanted) => {
      applied.push(wanted);
      onApply();
      return new Map(problem === "" ? [] : wanted.networks.map(({ id }) => [id, problem]));
    },
  };
  const timers: { afterMs: number; run: () => void }[] = [];
  const clock = {
    monotonicMs: () => 0,
    wallMs: () => 0,
    after: (afterMs: number, run: () => void) => {
      timers.push({ afterMs, run });
      return () => {};
    },
  };
  const lookUp = (): Promise<string[]> => Promise.resolve(["192.0.2.1", "192.0.2.2"]);
  const networks = new NetworkReconciler({ nodeId: "n1", store, fabric, resolve: lookUp, clock, log: silentLogger });
  let changes = 0;
  let heard = (): void => {};
  networks.onChange(() => {
    changes++;
    heard();
  });
  await networks.start(createControllers(t, clock, store));
  t.same(networks.statuses(), [{ networkId: "lan-id", mode: "bridged", problem: "nft is missing" }]);
  t.same(networks.bridges(), [], "no VM comes here like this");

  problem = "";
  const mended = new Promise<void>((resolve) => (heard = resolve));
  timers.at(-1)?.run();
  await mended;
  t.same(networks.bridges(), ["roost1"]);
  t.equal(changes, 2);

  problem = "the DHCP server ended";
  const ill = new Promise<void>((resolve) => (heard = resolve));
  hostChanged();
  await ill;
  t.match(networks.problems(), ["network lan: the DHCP server ended"]);
  t.same(networks.bridges(), ["roost1"], "VMs still come here");
  problem = "";

  const more = new Promise<void>((resolve) => (heard = resolve));
  await store.propose(createNetwork({ ...lan, id: "x", name: "x", base: "10.1.0.0" }), { actor: "test" });
  await more;
  t.same(networks.bridges(), ["roost1", "roost2"]);
  t.match(applied.at(-1)?.restricted, [{ group: "nodes", addresses: ["192.0.2.1", "192.0.2.2"] }], "a name stands for all its addresses");

  // This clock never runs the periodic resync, so each change must wake the reconciler itself.
  const web = { id: "web", definition: definition("web", { nics: [onLan] }), hold: true, nodeId: null, power: "off" } as const;
  const forward = { name: "ssh", protocol: "tcp", port: 2_222, vmPort: 22, ip: "10.0.0.1", vmId: "web" };
  const firewall = { name: "web", vms: ["web"], labels: {}, allow: [] };
  const apply = async (command: Command): Promise<unknown> => {
    const reconciled = new Promise<void>((resolve) => (onApply = resolve));
    await store.propose(command, { actor: "test" });
    await reconciled;
    return applied.at(-1)?.networks[0]?.forwards?.map(({ filter }) => filter?.layers[0]?.allow ?? null) ?? [];
  };
  await apply({ type: "vm.create", vms: [web] });
  t.same(await apply({ type: "resource.create", kind: "port-forward", spec: forward }), [null], "open to all");
  t.same(await apply({ type: "resource.create", kind: "firewall", spec: firewall }), [[]], "closed by the firewall");
  t.same(await apply({ type: "resource.delete", kind: "firewall", key: "web" }), [null]);
  t.same(await apply({ type: "resource.delete", kind: "port-forward", key: "ssh" }), []);
  await networks.stop();
  await networks.remove();
  t.same(applied.at(-1)?.networks, []);
});

t.test("frequent changes do not postpone the periodic check of the host", async (t) => {
  const store = new MemoryStore("n1");
  const founding = { clusterId: "c", name: "c", caCertificate: "", caKey: "", node: joining("n1"), level: PROGRAM_LEVEL };
  await store.propose({ type: "cluster.init", ...founding, network: lan }, { actor: "test" });
  let checks = 0;
  const fabric: Fabric = { mode: "bridged", apply: async (_, fullResync) => ((checks += Number(fullResync)), new Map()) };
  const clock = new ManualClock();
  const networks = new NetworkReconciler({ nodeId: "n1", store, fabric, resolve: async () => ["192.0.2.1"], clock, log: silentLogger });
  await networks.start(createControllers(t, clock, store));
  for (let i = 0; i < 7; i++) {
    clock.advance(10_000);
    await store.propose(createFirewall({ name: `f${i}`, vms: ["web"], allow: ["tcp/80"] }), { actor: "test" });
    await networks.applied();
  }
  t.equal(checks, 3, "at the start, and every 30 seconds");
  await networks.stop();
});

t.test("a LAN link is reported once it has stayed down, or up", async (t) => {
  const store = new MemoryStore("n1");
  const founding = { clusterId: "c", name: "c", caCertificate: "", caKey: "", node: joining("n1"), level: PROGRAM_LEVEL };
  await store.propose({ type: "cluster.init", ...founding, network: { ...lan, lan: { bridge: "br0" } } }, { actor: "test" });
  let passes = 0;
  const fabric: Fabric = { mode: "bridged", apply: async () => (passes++, new Map()) };
  const clock = new ManualClock();
  let link: string | null = null;
  const deps = { nodeId: "n1", store, fabric, resolve: async () => ["192.0.2.1"], checkLink: () => link, clock, log: silentLogger };
  const networks = new NetworkReconciler(deps);
  await networks.start(createControllers(t, clock, store));
  const reported: string[] = [];
  networks.onChange(() => reported.push(`${clock.monotonicMs() - startMs} ${networks.statuses()[0]?.isLinkDown ?? false}`));
  const startMs = clock.monotonicMs();
  for (const sign of "--+---++-+++") {
    link = sign === "+" ? null : "br0 is down";
    clock.advance(1_000);
    await new Promise(setImmediate);
  }
  t.same(reported, ["6000 true", "12000 false"]);
  t.equal(passes, 2, "the host is checked as soon as its link is back");
  await networks.stop();
});
