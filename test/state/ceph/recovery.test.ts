import t from "tap";
import { findCeph, type MapSource } from "../../../src/model/ceph/ceph.ts";
import { chooseMapSource } from "../../../src/model/ceph/recovery.ts";
import type { Command } from "../../../src/state/commands.ts";
import { storageCluster } from "../../support/cluster/storage.ts";

const REBUILD: Command = { type: "ceph.recover", found: [], rebuilds: true, network: null };

await t.test("the newest maps are chosen, once every node has reported", async (t) => {
  const { state, node, editNode } = await storageCluster(4);
  const choose = (epochs: Record<string, [monitor: number, disk: number] | null>, failed: MapSource[] = []) => {
    for (const [name, pair] of Object.entries(epochs)) {
      const copies = (pair ?? []).map((epoch, index) => ({ diskId: index === 0 ? null : "disk", epoch }));
      const { info } = node(name);
      editNode(name, { info: { ...info!, ceph: { ...info!.ceph!, survey: { rebuiltIn: pair === null ? 6 : 7, copies } } } });
    }
    const rebuild = { nodeIds: Object.keys(epochs).map((name) => node(name).id), startedAtMs: 0, source: null, failed };
    const source = chooseMapSource((id) => state.nodes.get(id)!, { ...findCeph(state)!, rebuiltIn: 7, rebuild });
    return typeof source === "string" ? source : `${state.nodes.get(source.nodeId)!.name} ${source.diskId ?? "monitor"}`;
  };
  t.equal(choose({ n1: [9, 9], n2: null }), "reading the maps on n2", "a report from an earlier rebuild does not count");
  t.equal(choose({ n1: [0, 9], n2: [9, 9], n3: [8, 9] }), "n2 monitor");
  t.equal(choose({ n1: [8, 8], n4: [0, 9], n2: [8, 9] }), "n2 disk");
  t.match(choose({ n1: [8, 8], n4: [0, 9] }), /only n4 has the newest maps; if you trust it, make it a voter/);
  t.match(choose({ n1: [9, 9], n2: [9, 0] }), /cannot read a disk of n2/, "it may have newer maps");
  t.equal(choose({ n1: [9, 9], n4: [99, 9] }), "n1 monitor", "a node that never had a monitor is not believed");
  t.equal(
    choose({ n1: [9, 9], n2: [9, 9] }, [{ nodeId: node("n1").id, diskId: null }]),
    "n2 monitor",
    "a source that has failed is skipped",
  );
});

await t.test("a rebuild needs every node to be accounted for, and consent for the disks that miss it", async (t) => {
  const { state, ask, report, editNode, setCeph, disk } = await storageCluster();
  await t.rejects(ask(REBUILD), /has never formed/);
  await report();
  await t.rejects(ask(REBUILD), /they are responding/);
  await report({ problem: "timed out" });
  await t.rejects(ask(REBUILD), /n1, n2, n3 may be healthy/);
  setCeph("n2", { monitor: "no-store" });
  editNode("n3", { state: "unreachable" });
  await t.rejects(ask(REBUILD, { acceptsLoss: true }), /n3 may still be running a part of the cluster storage/);
  editNode("n3", { state: "fenced" });
  await t.rejects(ask(REBUILD), /give up n3:\/dev\/sdb/);
  await ask(REBUILD, { acceptsLoss: true });
  t.same([disk("n2")!.phase, disk("n3")!.phase, findCeph(state)!.rebuild!.nodeIds.length], ["active", "lost", 2]);
  await t.rejects(report(), /changed after it was inspected/, "the old monitors cannot end it");
});

await t.test("the disks of a removed node can be kept, and are given up only with consent", async (t) => {
  const { state, ask, report, node, editNode, disk } = await storageCluster(4);
  await report();
  const { id, nodeId } = disk("n4")!;
  editNode("n4", { state: "fenced" });
  const found = [{ id, nodeId: node("n1").id, device: "/dev/sdc", sizeBytes: 1 }];
  await t.rejects(ask({ type: "ceph.recover", found, rebuilds: false, network: null }), /n4 may still be using disk/);
  await ask({ type: "node.delete", nodeId, dead: true, proof: null, keepsDisks: true });
  editNode("n4", { state: "removed" });
  await t.rejects(ask({ ...REBUILD, rebuilds: false } as Command), /give up n4:\/dev\/sdb, which was kept/);
  await ask({ type: "ceph.recover", found, rebuilds: false, network: null });
  t.match(state.cephDisks.get(id), { ...found[0], phase: "active" });
});

await t.test("a restored state needs a new consent to give up a disk, which may be back in service", async (t) => {
  const { state, ask, node, disk } = await storageCluster(4);
  state.write({ table: "cephDisks", key: disk("n4")!.id, row: { ...disk("n4")!, phase: "lost", acceptsLoss: true } });
  await ask({ type: "cluster.recover", generation: 2, keepNodeId: node("n1").id, node: null, off: [], why: "restore" });
  t.match(disk("n4"), { phase: "lost", acceptsLoss: undefined });
});

await t.test("a restored state needs a new consent to wipe a disk", async (t) => {
  const { state, ask, node, disk } = await storageCluster(4);
  state.write({ table: "cephDisks", key: disk("n4")!.id, row: { ...disk("n4")!, phase: "adding", wipe: ["ext4 1234"] } });
  await ask({ type: "cluster.recover", generation: 2, keepNodeId: node("n1").id, node: null, off: [], why: "restore" });
  t.match(disk("n4"), { phase: "adding", wipe: undefined });
});

await t.test("no cancellation brings back a disk that a rebuild has given up, or pretends to", async (t) => {
  const { state, ask, report, editNode, setCeph, disk } = await storageCluster(4);
  await report();
  const removal = await ask({ type: "ceph.delete-disks", diskIds: [disk("n3")!.id], replacement: null });
  await report({ problem: "timed out" });
  setCeph("n2", { monitor: "no-store" });
  editNode("n3", { state: "fenced" });
  const recovery = await ask(REBUILD, { acceptsLoss: true });
  for (const { taskIds } of [removal, recovery])
    await t.rejects(ask({ type: "task.cancel", taskId: taskIds![0]! }), /can no longer be cancelled/);
  t.equal(disk("n3")!.phase, "lost");
  await ask(REBUILD, { acceptsLoss: true });
  const open = [...state.tasks.values()].filter(({ action, endedAtMs }) => action === "recover-storage" && endedAtMs === null);
  t.equal(open.length, 1, "another recovery replaces it, so that they do not fill the queue");
});

await t.test("a dead node's disks are not given up while the statistics are outdated", async (t) => {
  const { ask, report, node, editNode, disk } = await storageCluster(4);
  await report();
  editNode("n4", { state: "fenced" });
  const remove = () => ask({ type: "node.delete", nodeId: node("n4").id, dead: true, proof: null });
  await report({ down: [disk("n4")!.id], unsettled: true });
  await t.rejects(remove(), /not yet known whether/);
  await report({ down: [disk("n4")!.id] });
  await t.resolves(remove());
});

await t.test("right after a disk has failed, its removal is refused without calling the data unavailable", async (t) => {
  const { ask, report, disk } = await storageCluster(4);
  await report();
  const { id } = disk("n4")!;
  const remove = () => ask({ type: "ceph.delete-disks", diskIds: [id], replacement: null });
  const groups = { total: 8, clean: 4, degraded: 0, inactive: 4 };
  await report({ down: [id], groups, unsettled: true });
  await t.rejects(remove(), { message: /because Ceph is still checking the replicas/, hint: /try again in a few seconds/ });
  for (const changes of [{}, { unsettled: true, blocked: true }] as const) {
    await report({ down: [id], groups, ...changes });
    await t.rejects(remove(), { message: /because some data is unavailable/, hint: /bring the failed disks or nodes back/ });
  }
});

await t.test("right after a node has failed, its removal advises to wait, and not to accept a loss", async (t) => {
  const { ask, report, node, editNode, disk } = await storageCluster(4);
  await report();
  editNode("n4", { state: "fenced" });
  const remove = () => ask({ type: "node.delete", nodeId: node("n4").id, dead: true, proof: null });
  const peering = { down: [disk("n4")!.id], groups: { total: 8, clean: 4, degraded: 0, inactive: 4 }, unsettled: true as const };
  await report(peering);
  await t.rejects(remove(), { message: /because Ceph is still checking the replicas/, hint: /^try again in a few seconds$/ });
  await report({ ...peering, blocked: true });
  await t.rejects(remove(), { message: /because some data is unavailable/, hint: /bring it or the other failed nodes back/ });
});
