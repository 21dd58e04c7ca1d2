import t from "tap";
import { canEndTrial } from "../../../src/agent/ceph/config.ts";
import { describeTask } from "../../../src/api/messages/task-description.ts";
import { checkStorageCanSpare } from "../../../src/model/ceph/safety.ts";
import { findCeph, type NewCephDisk } from "../../../src/model/ceph/ceph.ts";
import { storageFindings } from "../../../src/model/health/ceph.ts";
import { errorWith } from "../../support/messages.ts";
import { createDrainController } from "../../../src/controllers/node/drain.ts";
import { GIB, storageCluster } from "../../support/cluster/storage.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";

const DEGRADED = { total: 8, clean: 0, degraded: 8, inactive: 0 };
const BLOCKED = { total: 8, clean: 0, degraded: 4, inactive: 4 };

async function formedCluster(size = 3) {
  const cluster = await storageCluster(size);
  const { ask, disk, state } = cluster;
  await cluster.report();
  const remove = async (name: string, { replacement = null as NewCephDisk | null, acceptsLoss = false } = {}): Promise<string> =>
    (await ask({ type: "ceph.delete-disks", diskIds: [disk(name)!.id], replacement }, { acceptsLoss })).taskIds![0]!;
  const describe = (id: string): string => describeTask(state, state.tasks.get(id)!, 0).waits[0]?.text ?? state.tasks.get(id)!.state;
  return { ...cluster, remove, describe };
}

await t.test("init is done once the disks are up and every node has opened the pool", async (t) => {
  const { state, ask, report, initTaskId, describe, node, editNode, disk } = await formedCluster();
  const { poolId, isFormed } = findCeph(state)!;
  t.same([isFormed, disk("n1")?.phase], [true, "active"]);
  t.match(describe(initTaskId), /^opening the pool on n\d, n\d, n\d$/);
  const pools = [{ poolId, available: true, problem: "", totalBytes: 0, freeBytes: 0 }];
  for (const name of ["n1", "n2", "n3"]) editNode(name, { info: { ...node(name).info!, pools } });
  await report();
  t.equal(describe(initTaskId), "done");

  await report({}, { monitors: [{ nodeId: node("n1").id, address: "fd00::1" }] });
  t.equal(state.pools.get(poolId)?.settings?.["monitors"], "v2:[fd00::1]:3300", "the pool follows the monitors");
  await t.rejects(ask({ type: "resource.delete", kind: "pool", key: poolId }), /belongs to the cluster storage/);
  const spec = { id: poolId, name: "cluster", kind: "rbd", shared: true };
  await t.rejects(ask({ type: "resource.set", kind: "pool", spec }), /belongs to the cluster storage/);
});

await t.test("init can be cancelled only until the monitors have quorum", async (t) => {
  const early = await storageCluster();
  await early.ask({ type: "task.cancel", taskId: early.initTaskId });
  t.same([early.state.ceph.size, early.state.cephDisks.size, early.state.poolIdByName.has("cluster")], [0, 0, false]);
  const late = await formedCluster();
  await t.rejects(late.ask({ type: "task.cancel", taskId: late.initTaskId }), /already formed/);
});

await t.test("a working disk is drained, stopped and purged, with progress and time left", async (t) => {
  const { state, remove, report, disk, describe } = await formedCluster(4);
  const { id } = disk("n4")!;
  const taskId = await remove("n4");
  await report({ recovery: { leftBytes: 4 * GIB, bytesPerSecond: GIB } }, { purged: [disk("n1")!.id] });
  await report({ recovery: { leftBytes: 3 * GIB, bytesPerSecond: GIB } });
  t.ok(disk("n1"), "a report cannot delete a disk that is staying");
  t.match(state.tasks.get(taskId)?.jobs[0]?.progress, { done: GIB, total: 4 * GIB });
  t.equal(describeTask(state, state.tasks.get(taskId)!, 0).waits[0]?.untilMs, 3_000);
  await report({}, { drained: [id] });
  t.equal(disk("n4")?.phase, "lost");
  await report({ unsettled: true }, { purged: [id] });
  t.same([disk("n4"), describe(taskId)], [undefined, "checking the replicas"]);
  await report();
  t.equal(describe(taskId), "done");
});

await t.test("a removal that would leave too few nodes or too little space is refused", async (t) => {
  const { remove, report, newDisk, disk } = await formedCluster(4);
  await report({ usedBytes: 300 * GIB });
  await t.rejects(remove("n4"), errorWith("storage-too-small", "255 GiB", "300 GiB"));
  await report({ down: [disk("n1")!.id] });
  await t.rejects(remove("n4"), errorWith("too-few-storage-hosts", "2 nodes"));
  await report({ usedBytes: 150 * GIB });
  await remove("n4");
  await t.rejects(remove("n3"), errorWith("too-few-storage-hosts", "2 nodes"), "also right after another removal");
  await t.rejects(remove("n3", { replacement: newDisk("n3", "/dev/sdc", 10 * GIB) }), errorWith("storage-too-small"));
  await t.resolves(remove("n3", { replacement: newDisk("n3", "/dev/sdc") }));
});

await t.test("on three nodes, a failed disk is replaced unless it may hold the last copy", async (t) => {
  const { remove, report, newDisk, disk } = await formedCluster();
  const down = [disk("n2")!.id, disk("n3")!.id];
  await report({ down, groups: BLOCKED });
  await t.rejects(remove("n3"), /may hold the last copy/);
  await report({ down, groups: DEGRADED, checks: [{ code: "OBJECT_UNFOUND", severity: "warning", message: "" }] });
  await t.rejects(remove("n3"), /may hold the last copy/);
  await remove("n2", { acceptsLoss: true });
  t.match(disk("n2"), { phase: "lost", acceptsLoss: true });
  await report({ down, groups: DEGRADED });
  await remove("n3", { replacement: newDisk("n3", "/dev/sdc") });
  t.same([disk("n3")?.phase, disk("n3")?.acceptsLoss, disk("n3", "/dev/sdc")?.phase], ["lost", undefined, "adding"]);
});

await t.test("cancelling a replacement keeps the old disk, and a report from before is refused", async (t) => {
  const { state, ask, remove, report, newDisk, disk, describe } = await formedCluster();
  const taskId = await remove("n3", { replacement: newDisk("n3", "/dev/sdc") });
  const { revision } = findCeph(state)!;
  await ask({ type: "task.cancel", taskId });
  t.same([describe(taskId), disk("n3")?.phase, disk("n3", "/dev/sdc")?.phase], ["cancelled", "active", "draining"]);
  await t.rejects(report({}, { revision, drained: [disk("n3")!.id] }), errorWith("storage-changed"));
});

await t.test("an empty storage can be deleted, which ends its tasks", async (t) => {
  const { state, ask, describe, initTaskId } = await formedCluster();
  await ask({ type: "ceph.delete" });
  t.same([state.ceph.size, state.cephDisks.size, state.poolIdByName.has("cluster"), describe(initTaskId)], [0, 0, false, "cancelled"]);
});

await t.test("after a state restore, only a search of the storage proves that it is empty", async (t) => {
  const { state, store, ask, editNode } = await formedCluster();
  const { generation } = state.cluster!;
  state.write({ table: "ceph", key: "self", row: { ...findCeph(state)!, isRecovered: true } });
  await t.rejects(ask({ type: "ceph.delete" }), /no node could search/);
  await store.propose({ type: "node.survey", generation, unknownCount: 2 }, { actor: `node:${store.origin}` });
  await t.rejects(ask({ type: "ceph.delete" }), /give up 2 volumes/);
  editNode("n2", { survey: { generation, unknownCount: 0 } });
  await t.resolves(ask({ type: "ceph.delete" }));
});

await t.test("a trial ends once it has no file left, and the nodes have the memory", async (t) => {
  const { state, report, disk, editNode } = await formedCluster();
  state.write({ table: "ceph", key: "self", row: { ...findCeph(state)!, profile: "trial" } });
  const canEnd = (memoryMib: number): boolean => {
    for (const { name, info } of state.nodes.values()) editNode(name, { info: { ...info!, memoryMib } });
    return canEndTrial(state, findCeph(state)!);
  };
  t.same([canEnd(4_096), canEnd(8_192)], [false, true]);
  state.write({ table: "cephDisks", key: disk("n1")!.id, row: { ...disk("n1")!, device: null } });
  t.equal(canEnd(8_192), false);
  await report({}, { endsTrial: true });
  t.equal(findCeph(state)!.profile, "production");
});

await t.test("a device cannot be added twice", async (t) => {
  const { ask, newDisk } = await formedCluster();
  await t.rejects(ask({ type: "ceph.add-disks", disks: [newDisk("n1", "/dev/sdb")] }), errorWith("disk-in-storage", "n1:/dev/sdb"));
  await t.rejects(
    ask({ type: "ceph.add-disks", disks: [newDisk("n1", "/dev/sdc"), newDisk("n1", "/dev/sdc")] }),
    errorWith("disk-in-storage"),
  );
});

await t.test("node removal", async (t) => {
  const { ask, node, editNode, report, disk } = await formedCluster();
  const remove = (dead: boolean) => ask({ type: "node.delete", nodeId: node("n3").id, dead, proof: null });
  await t.rejects(remove(false), errorWith("node-has-storage-disks", "n3"));
  editNode("n3", { state: "fenced" });
  await report({ spareNodes: [] });
  await t.rejects(remove(true), errorWith("storage-at-risk"), "its disks are still needed if only its agent has failed");
  await report({ down: [disk("n3")!.id], groups: BLOCKED });
  await t.rejects(remove(true), errorWith("may-hold-last-copy"));
  await report({ down: [disk("n3")!.id], groups: DEGRADED, spareNodes: [] });
  const { taskIds: [taskId = ""] = [] } = await remove(true);
  t.equal(disk("n3")?.phase, "lost");
  await t.rejects(ask({ type: "task.cancel", taskId }), /can no longer be cancelled/);
});

await t.test("the storage spares one node at a time, and does not trust a report from before a restart", async (t) => {
  const { store, state, ask, node, editNode, report } = await formedCluster();
  const drains = createDrainController(store, { clock: new ManualClock(), nodeId: node("n1").id });
  const check = (name: string): string | null => checkStorageCanSpare(state, node(name).id);
  for (const name of ["n2", "n3"]) await ask({ type: "node.drain", nodeId: node(name).id, limitMs: 0, allowRestart: false, parallel: 1 });
  await reconcileAll(drains, store.term);
  t.same([node("n2").state, node("n3").state], ["maintenance", "draining"]);
  t.match(check("n3"), /n2 is in maintenance/);

  const { id: nodeId, info, apiAddress, peerAddress } = node("n2");
  store.origin = nodeId;
  await ask({ type: "node.hello", nodeId, run: "next", info: info!, parkRevision: 0, apiAddress, peerAddress });
  store.origin = node("n1").id;
  await ask({ type: "node.undrain", nodeId, why: "" });
  await reconcileAll(drains, store.term);
  t.match([node("n3").state, check("n3")], ["draining", /checking its replicas/]);
  await report();
  await reconcileAll(drains, store.term);
  t.equal(node("n3").state, "maintenance");

  await ask({ type: "node.undrain", nodeId: node("n3").id, why: "" });
  for (const name of ["n2", "n3"]) editNode(name, { info: { ...node(name).info!, notReady: { why: "", blind: false, leaving: true } } });
  t.same([check("n2") === null, check("n3") === null], [true, false], "of two hosts that shut down together, one goes first");
});

await t.test("a power cut is a task until the storage is clean", async (t) => {
  const { state, ask, report, disk, describe } = await formedCluster();
  await ask({ type: "cluster.outage", boots: {} });
  const { id } = [...state.tasks.values()].find(({ action }) => action === "restart-storage")!;
  t.equal(describe(id), "checking the replicas", "the status from before the power cut does not count");
  await report({ down: [disk("n2")!.id], groups: DEGRADED });
  t.equal(describe(id), "starting n2:/dev/sdb");
  await report();
  t.equal(describe(id), "done");
});

await t.test("a new disk may have the path of the failed one that it replaces, but not of a working one", async (t) => {
  const { ask, report, disk, newDisk, state } = await storageCluster();
  await report();
  const { id } = disk("n2")!;
  const replacement = newDisk("n2", "/dev/sdb");
  await t.rejects(ask({ type: "ceph.delete-disks", diskIds: [id], replacement }), /already part of the cluster storage/);
  await report({ down: [id] });
  await ask({ type: "ceph.delete-disks", diskIds: [id], replacement });
  t.same([state.cephDisks.get(id)?.phase, state.cephDisks.get(replacement.id)?.phase], ["lost", "adding"]);
});

await t.test("neither a dead node's removal nor a new zone may fill the other disks", async (t) => {
  const { state, ask, report, node, editNode, disk } = await formedCluster(5);
  await report({ usedBytes: 360 * GIB });
  for (const [index, zone] of ["a", "a", "b", "b", "c"].entries())
    await ask({ type: "node.set", nodeId: node(`n${index + 1}`).id, labels: {}, zone, partition: null });
  t.match(findCeph(state)!.layouts, { roost: [{ across: "host" }] }, "zone c could not hold a whole replica");
  editNode("n5", { state: "fenced" });
  await report({ usedBytes: 360 * GIB, down: [disk("n5")!.id], groups: DEGRADED });
  await t.rejects(ask({ type: "node.delete", nodeId: node("n5").id, dead: true, proof: null }), errorWith("storage-too-small", "91% full"));
});

await t.test("withdrawing a replacement that has not started is checked like the removal of the old disk", async (t) => {
  for (const hasFailed of [false, true]) {
    const { ask, remove, report, newDisk, disk, node, editNode } = await formedCluster(4);
    const old = disk("n4")!.id;
    const show = (...down: string[]) => report({ usedBytes: 300 * GIB, down: hasFailed ? [old, ...down] : down });
    const removeDisk = (id: string, replacement: NewCephDisk | null = null) =>
      ask({ type: "ceph.delete-disks", diskIds: [id], replacement });
    const tooSmall = errorWith("storage-too-small");
    await show();
    const first = newDisk("n4", "/dev/sdc");
    const firstTaskId = await remove("n4", { replacement: first });
    await show(first.id);
    await t.rejects(removeDisk(first.id), tooSmall);
    await t.rejects(removeDisk(first.id, newDisk("n4", "/dev/sdd", 10 * GIB)), tooSmall);

    const second = newDisk("n4", "/dev/sdd");
    const { taskIds: [secondTaskId = ""] = [] } = await removeDisk(first.id, second);
    await report({ usedBytes: 300 * GIB, down: [first.id, second.id] }, { purged: [first.id] });
    await t.rejects(ask({ type: "task.cancel", taskId: secondTaskId }), tooSmall);
    editNode("n4", { state: "fenced" });
    await report({ usedBytes: 300 * GIB, down: [old, second.id] });
    await t.rejects(ask({ type: "node.delete", nodeId: node("n4").id, dead: true, proof: null }), tooSmall);
    await ask({ type: "task.cancel", taskId: firstTaskId });
    t.equal(disk("n4")!.phase, "active");
    await t.resolves(removeDisk(second.id));
  }
});

await t.test("on three nodes, the storage stays degraded while a failed disk is being removed", async (t) => {
  const { state, report, remove, disk } = await formedCluster();
  await report({ down: [disk("n3")!.id], groups: DEGRADED });
  await remove("n3");
  t.match(storageFindings(state, Number.MAX_SAFE_INTEGER), [{ code: "storage-degraded" }]);
});
