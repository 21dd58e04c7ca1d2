/** The link monitors of several nodes, over one state. */
import t from "tap";
import type { LinkProbe } from "../../../src/agent/ceph/link-probe.ts";
import { LinkMonitor } from "../../../src/agent/ceph/links.ts";
import { silentLogger as log } from "../../../src/base/log.ts";
import { findCeph } from "../../../src/model/ceph/ceph.ts";
import { isIsolated, planIsolation, withIsolatedPools } from "../../../src/model/ceph/links.ts";
import { linkFindings, packetLossFindings } from "../../../src/model/health/ceph-links.ts";
import { storageCluster } from "../../support/cluster/storage.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";

const DEGRADED = { total: 8, clean: 0, degraded: 8, inactive: 0 };

/** @param fault what the probes of a bad link find */
async function network(size = 3, fault: LinkProbe = { state: "down", hasLoss: false }) {
  const cluster = await storageCluster(size);
  const { state, store, node, editNode, report } = cluster;
  await report();
  const clock = new ManualClock();
  const names = Array.from({ length: size }, (_, index) => `n${index + 1}`);
  let broken: string[] = [];
  const monitors = names.map((name, index) => {
    const probeLink = async (address: string): Promise<LinkProbe> =>
      broken.some((link) => link.includes(String(index + 1)) && link.includes(address.at(-1)!)) ? fault : { state: "up", hasLoss: false };
    return { name, monitor: new LinkMonitor({ nodeId: node(name).id, store, clock, log, probeLink }) };
  });
  /** Returns the nodes that are isolated in the end, and those that have released their VMs at any time. @param links such as `12` */
  const run = async (seconds: number, ...links: string[]): Promise<{ isolated: string[]; stranded: string[] }> => {
    broken = links;
    const stranded = new Set<string>();
    for (let elapsed = 0; elapsed < seconds; elapsed += 2) {
      clock.advance(2_000);
      for (const { name, monitor } of monitors) {
        await monitor.check();
        const { info } = node(name);
        const { version, address, problems } = info!.ceph!;
        editNode(name, { info: { ...info!, ceph: { version, address, problems, ...monitor.describe() } } });
        if (monitor.isStranded()) stranded.add(name);
      }
    }
    return { isolated: names.filter((name) => isIsolated(state, node(name).id)), stranded: [...stranded] };
  };
  const lose = (name: string, more = {}) => report({ down: [cluster.disk(name)!.id], groups: DEGRADED, ...more });
  return { ...cluster, run, lose, explain: () => linkFindings(state)[0]?.what };
}

const NOBODY = { isolated: [], stranded: [] };

await t.test("a node without links releases its VMs only once the storage has gone on without it", async (t) => {
  const { run, lose, state, node } = await network();
  t.same(await run(4, "12", "13"), NOBODY);
  t.same(await run(60, "12", "13"), { isolated: ["n1"], stranded: [] });
  for (const doubt of [{ problem: "timed out" }, { unsettled: true }, { groups: { ...DEGRADED, inactive: 1 } }]) {
    await lose("n1", doubt);
    t.same((await run(4, "12", "13")).stranded, []);
  }
  await lose("n1");
  t.same(await run(2, "12", "13"), { isolated: ["n1"], stranded: ["n1"] });
  const pools = [{ poolId: findCeph(state)!.poolId, available: true, problem: "", totalBytes: 1, freeBytes: 1 }];
  t.match(withIsolatedPools(state, { ...node("n1").info!, pools }).pools, [{ available: false }], "no VM is placed there again");
});

await t.test("nobody leaves if the rest could not serve I/O", async (t) => {
  const { run, lose, explain } = await network();
  t.same(await run(120, "12", "13", "23"), NOBODY);
  t.same(await run(10), NOBODY);
  await lose("n3");
  t.same(await run(120, "12"), NOBODY);
  t.match(explain(), /^there is no connection between n1 and n2; n2 cannot be taken out of service, because .* only 1 of its 3 replicas/);
});

await t.test("a flapping link isolates one side once, and kills nothing", async (t) => {
  const { run, lose, explain } = await network();
  t.same(await run(16, "12"), { isolated: ["n2"], stranded: [] });
  await lose("n2");
  for (let flaps = 0; flaps < 5; flaps++) {
    t.same(await run(40), { isolated: ["n2"], stranded: [] });
    t.same(await run(16, "12"), { isolated: ["n2"], stranded: [] });
  }
  t.same(await run(64), NOBODY);
  t.equal(explain(), undefined);
});

await t.test("an isolated node returns at once if the storage needs it", async (t) => {
  const { run, state, node, editNode } = await network();
  await run(20, "12");
  t.same((await run(20, "12", "13")).isolated, ["n1"], "the fault turns out to be on the other side");
  editNode("n3", { state: "unreachable" });
  t.notOk(isIsolated(state, node("n1").id));
});

await t.test("of the two sides, a node without storage daemons leaves", async (t) => {
  const { run, state, disk, report } = await network(5);
  state.write({ table: "cephDisks", key: disk("n4")!.id, row: null });
  await report();
  t.same(await run(40, "45"), { isolated: ["n4"], stranded: ["n4"] });
});

await t.test("one node's word takes out no other node", async (t) => {
  const { state, node, editNode } = await network(5);
  const { info } = node("n1");
  editNode("n1", { info: { ...info!, ceph: { ...info!.ceph!, unreachable: [node("n5").id] } } });
  t.match(planIsolation(state).nodes, [{ name: "n1" }]);
});

await t.test("the last node to see an isolated one again does not end the isolation", async (t) => {
  const { run, lose, state, node, editNode, explain } = await network();
  await run(20, "12", "13");
  await lose("n1");
  await run(2);
  const { info } = node("n3");
  editNode("n3", { info: { ...info!, ceph: { ...info!.ceph!, unreachable: [node("n1").id] } } });
  t.same(planIsolation(state), { nodes: [], obstacle: null });
  t.same((await run(30)).isolated, ["n1"]);
  t.match(explain(), "have not been stable");
  t.same(await run(32), NOBODY);
});

await t.test("an isolation that blocks the storage after all ends, and is not repeated at once", async (t) => {
  const { run, lose } = await network();
  t.same((await run(16, "12")).isolated, ["n2"]);
  await lose("n2", { problem: "timed out" });
  t.same(await run(70, "12"), NOBODY);
  t.same(await run(120, "12"), NOBODY);
});

await t.test("a disk that has handed over its replicas does not end an isolation", async (t) => {
  const { run, report, disk, state } = await network(5);
  const show = (down: string[], groups = {}) => {
    const disks = [...state.cephDisks.keys()].map((id) => ({ id, isUp: !down.includes(id), isIn: id !== disk("n4")!.id, usedBytes: 0 }));
    return report({ disks, ...groups });
  };
  await show([disk("n4")!.id]);
  t.same((await run(16, "15")).isolated, ["n5"]);
  await show([disk("n4")!.id, disk("n5")!.id], { groups: DEGRADED });
  t.same((await run(16, "15")).isolated, ["n5"]);
});

await t.test("a node with a wrong MTU leaves, and the finding says why", async (t) => {
  const { run, explain } = await network(3, { state: "drops-large-packets", hasLoss: false });
  t.same((await run(16, "13", "23")).isolated, ["n3"]);
  t.match(explain(), /^only small packets pass between n1 and n3, and between n2 and n3, which usually means an MTU mismatch/);
});

await t.test("packet loss is a finding until it has stopped for a while, and isolates nobody", async (t) => {
  const { run, state } = await network(3, { state: "up", hasLoss: true });
  const explain = () => packetLossFindings(state)[0]?.what;
  await run(6, "12");
  t.equal(explain(), undefined, "a few lost packets are normal");
  t.same(await run(30, "12"), NOBODY);
  await run(118);
  t.match(explain(), /^packets are lost between n1 and n2/);
  await run(2);
  t.equal(explain(), undefined);
});
