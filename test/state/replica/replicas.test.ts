/** Disk replicas in the state and the leader's planner: what a sync commits, when a VM fails over, and what is kept. */
import t from "tap";
import { setImmediate } from "node:timers/promises";
import { InterruptedError } from "../../../src/agent/jobs/handler.ts";
import { type ReceiverDeps, ReplicaReceiver } from "../../../src/agent/replica/receiver.ts";
import { Replicator, type ReplicatorDeps } from "../../../src/agent/replica/replicator.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { toFailover, toVm } from "../../../src/api/messages/convert.ts";
import { localRootIdentity } from "../../../src/api/auth/authenticate.ts";
import { rebuild } from "../../../src/cluster/persistence/rebuild.ts";
import { replicaFindings } from "../../../src/model/health/replicas.ts";
import { getSettings } from "../../../src/model/placement/constraints.ts";
import { checkLossAllowed, computeLossMs, needsSync } from "../../../src/model/replica/replica.ts";
import { POOL_STALLED } from "../../../src/model/task/task.ts";
import { mentions } from "../../support/messages.ts";
import { planDrain } from "../../../src/controllers/node/drain-plan.ts";
import type { Command } from "../../../src/state/commands.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";
import { expiry, fencing, tables } from "../log.ts";
import { acceptAllLosses } from "../../support/cluster/consent.ts";
import { createControllers } from "../../support/cluster/controllers.ts";
import { ageTrash } from "../../support/cluster/trash.ts";
import { Cluster, disk, GIB, HA, NODE, POOLS, createMarks } from "./cluster.ts";

const MINUTE_MS = 60_000;
const failOver = (acceptLoss = false): Command => ({ type: "vm.fail-over", vmId: "v", acceptLoss });
const drain = (nodeId: string): Command => ({ type: "node.drain", nodeId, limitMs: 0, allowRestart: false, parallel: 1 });

t.test("a sync", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  t.same(cluster.listCopies(), ["n3 ready", "n3 ready"]);
  t.equal(log.state.vdcUsage("shop").diskBytes, 2 * GIB, "the copies do not count toward the quota");
  t.match(log.vm("v"), { claim: { deadline: true }, warnings: { length: 0 } });
  t.match(cluster.verdict(), { code: "protected", reason: /replica on n3 after 2m, and lose up to 5m/ });
  const late = cluster.report();
  for (const origin of ["n1", "n3"]) t.equal(log.refused(late, { origin }).kind, "denied", "only the VM's node commits one");
  const events = log.events.length;
  const tasks = log.state.tasks.size;
  cluster.sync();
  t.same([log.events.length, log.state.tasks.size], [events, tasks], "it causes no event and no task");
  t.equal(log.refused(late, { origin: "n2" }).kind, "conflict", "a late report is rejected");

  cluster.plan(5 * MINUTE_MS);
  t.match(cluster.replica, { lateInTerm: 1, isBehind: undefined });
  t.same(cluster.plan(1), ["replica.behind"]);
  t.match(cluster.verdict(), { code: "replica" });
  t.match(replicaFindings(log.state), [{ what: /^v cannot fail over automatically: its replica is older than its max-loss of 5m/ }]);
  cluster.sync();
  t.same(replicaFindings(log.state), []);

  log.ok({ type: "replica.report", vmId: "v", revision: cluster.replica.revision, isLost: true }, { origin: "n2" });
  t.same(cluster.listCopies(), ["n3 making", "n3 making"], "a lost file restarts it with new files");
  const countTrashed = (): number => [...log.state.volumes.values()].filter(({ removed }) => removed !== undefined).length;
  t.equal(countTrashed(), 2, "and the old ones go to the trash");
  cluster.sync();
  log.ok({ type: "replica.report", vmId: "v", revision: cluster.replica.revision, isLost: true }, { origin: "n2" });
  t.equal(countTrashed(), 4, "each time");
});

t.test("a failover, the node's return, and a second failover", async (t) => {
  const cluster = new Cluster({ firmware: "uefi" });
  const { log } = cluster;
  const before = cluster.listFiles();
  const copies = cluster.replica.disks.map(({ volumeId }) => log.state.volumes.get(volumeId)!.file);
  t.match(log.refused(failOver(true)), { code: "source-healthy" });
  cluster.fail("n2", 4 * MINUTE_MS);
  t.equal(log.refused(cluster.promotion(), { origin: "n3" }).kind, "denied", "the replica's node cannot decide");
  t.same(cluster.plan(2 * MINUTE_MS - 1), []);
  t.same(cluster.plan(1), ["vm.fail-over"], "the wait does not count as loss");
  t.equal(log.refused(cluster.promotion(), { origin: "n1" }).kind, "denied");
  log.ok(cluster.promotion(), { origin: "n3" });
  t.same(cluster.listFiles(), copies);
  t.match(log.events.at(-1), {
    kind: "failover.replica",
    message: {
      code: "sequence",
      values: { parts: [{ code: "switched-to-replica", values: { lossMs: 244_000 } }, { code: "old-disks-trashed" }] },
    },
  });
  t.equal(toFailover(log.state, log.vm("v"), getSettings(log.state))?.lossMs, 244_000);
  log.place("v", "n3");
  log.done("v", "power-on");

  const listKept = () => [...log.state.volumes.values()].filter(({ removed }) => removed?.byFailover === true);
  t.same(new Set(listKept().map(({ nodeId, file }) => `${nodeId} ${file}`)), new Set(before.map((file) => `n2 ${file}`)));
  const areKept = (): boolean => listKept().every(({ state }) => state === "ready");
  ageTrash(log, 3 * 86_400_000);
  t.ok(areKept(), "the old disks do not expire while their node is down");
  log.hello("n2", NODE);
  ageTrash(log, 86_400_000 - 1);
  t.ok(areKept(), "their time counts from its return");
  log.ok({ type: "node.enable", nodeId: "n1", enabled: false });
  cluster.plan();
  cluster.sync();
  t.same(cluster.listCopies(), Array(3).fill("n2 ready"), "replication reverses");
  cluster.fail("n3", 1_000);
  log.ok(failOver());
  log.ok(cluster.promotion(), { origin: "n2" });
  t.equal(new Set([...listKept().map(({ file }) => file), ...cluster.listFiles()]).size, 9, "no file is used twice");
  t.equal(tables(log.replayed(7)), tables(log.state));
});

t.test("a node that returns in time loses nothing", async (t) => {
  const cluster = new Cluster();
  const files = cluster.listFiles();
  cluster.fail("n2", 1_000);
  cluster.log.ok(failOver());
  const promotion = cluster.promotion();
  cluster.log.hello("n2", NODE);
  t.equal(cluster.log.refused(promotion, { origin: "n3" }).kind, "conflict");
  t.same(cluster.plan(3 * MINUTE_MS), []);
  t.same(cluster.listFiles(), files);
});

t.test("the pool of a stopped VM fails", async (t) => {
  const cluster = new Cluster();
  cluster.stop();
  cluster.sync();
  cluster.losePool("n2");
  t.match(replicaFindings(cluster.log.state), [{ code: "unreadable-disk", do: /`roost vm failover v`, or repair/ }]);
});

t.test("a start on a pool that has just failed does not hold up the failover", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  cluster.stop();
  cluster.sync();
  cluster.failStart(POOL_STALLED);
  cluster.losePool("n2");
  t.ok(cluster.plan(10 * MINUTE_MS).includes("vm.fail-over"), "the VM has not run since the last sync");
  log.ok(cluster.promotion(), { origin: "n3" });
  t.equal(log.vm("v").homeNodeId, "n3");
});

t.test("a disk that may be out of date fails the start, but is not called lost", async (t) => {
  const cluster = new Cluster();
  cluster.stop();
  cluster.sync();
  cluster.failStart("disk-outdated");
  t.equal(cluster.log.vm("v").state, "failed");
  t.equal(cluster.replica.sourceLost, undefined);
});

t.test("a missing disk is recreated only with consent, and is never synced over its replica", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  cluster.stop();
  cluster.sync();
  cluster.failStart("disk-lost");
  const copies = cluster.replica.point!.disks.map(({ volumeId }) => volumeId);
  const replace: Command = { type: "vm.replace-disks", vmId: "v", targets: ["vda", "vdb"] };
  t.match(log.refused(replace), { code: "data-loss", acceptLoss: /^\w{8}$/ });

  log.ok(replace, { acceptedLosses: acceptAllLosses(log.state, replace) });
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  log.place("v", "n2");
  log.done("v", "power-on");
  t.notOk(
    cluster.replica.disks.some(({ volumeId }) => copies.includes(volumeId)),
    "the next sync writes to new files",
  );
  cluster.sync();
  t.match(
    copies.map((id) => log.state.volumes.get(id)),
    ["vda", "vdb"].map((target) => ({ name: `v-${target}-replica`, state: "ready", removed: Object })),
    "the old ones go to the trash",
  );
});

t.test("the replica leaves a node whose pool has failed, once it is too old", async (t) => {
  const cluster = new Cluster();
  cluster.change({ ha: HA });
  cluster.losePool("n3");
  t.same(cluster.plan(MINUTE_MS), []);
  t.same([cluster.plan(5 * MINUTE_MS), cluster.plan()], [["replica.behind"], ["replica.assign"]]);
  t.match(cluster.replica, { nodeId: "n1", point: { nodeId: "n3" } });
});

t.test("no failover without a proof", async (t) => {
  const cluster = new Cluster({ ha: { ...HA, onQuorumLoss: "keep" } });
  cluster.fail("n2", 1_000);
  t.same(cluster.plan(3 * MINUTE_MS), []);
  t.match(cluster.log.refused(failOver(true)), { code: "vm-may-be-running" });
  cluster.log.ok(fencing("n2"));
  t.equal(computeLossMs(cluster.replica, Infinity), 3 * MINUTE_MS + 5_000, "it may have run until the fence");
  t.same(cluster.plan(2 * MINUTE_MS), ["vm.fail-over"]);
});

t.test("a larger loss needs an operator", async (t) => {
  const cluster = new Cluster();
  cluster.fail("n2", 6 * MINUTE_MS);
  t.same(cluster.plan(10 * MINUTE_MS), ["replica.behind"]);
  t.match(cluster.log.refused(failOver()), { reason: /lacks 6m4s of writes/ });
  cluster.change({ ha: { enabled: null, priority: 0, onQuorumLoss: "stop" } });
  t.same(cluster.listCopies(), ["n3 ready", "n3 ready"], "turning it off does not delete what may be the only copy");
  cluster.log.ok(failOver(true));
  cluster.log.ok(cluster.promotion(), { origin: "n3" });
  t.match(cluster.log.vm("v"), { homeNodeId: "n3", failover: { lossMs: 6 * MINUTE_MS + 4_000 } });
});

t.test("the loss includes what a partitioned VM writes until its claim ends", async (t) => {
  const cluster = new Cluster({ ha: { ...HA, maxLoss: "15s" } });
  const { log } = cluster;
  t.match(cluster.verdict(), { code: "protected" });
  log.ok({ type: "settings.profile", profile: "relaxed", values: { "ha.claimMs": 20_000, "ha.marginMs": 1_100 } });
  t.match(cluster.verdict(), { code: "replica", reason: /at least 40s/ });
  t.match(replicaFindings(log.state), [{ what: /at least 40s/ }]);
  log.nowMs += 2_000;
  log.ok({ type: "node.suspect", nodeId: "n2", silentMs: 2_000 });
  log.nowMs += MINUTE_MS;
  log.ok(fencing("n2"));
  t.equal(computeLossMs(cluster.replica, log.nowMs), 20_000);
  t.same(cluster.plan(10 * MINUTE_MS), ["replica.behind"]);
});

t.test("no automatic failover to a node without capacity", async (t) => {
  const cluster = new Cluster();
  cluster.log.hello("n3", { ...NODE, memoryMib: 16 });
  t.match(cluster.verdict(), { code: "placement" });
  cluster.fail("n2", 1_000);
  t.same(cluster.plan(3 * MINUTE_MS), []);
});

t.test("added and removed disks", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  cluster.stop();
  cluster.sync();
  t.notOk(needsSync(cluster.replica), "a stopped VM is synced once");
  t.same(cluster.plan(60 * MINUTE_MS), []);
  cluster.change({ disks: [log.vm("v").definition.disks[0]!, disk("vdc")] });
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  log.place("v", "n2");
  log.done("v", "power-on");
  t.equal(computeLossMs(cluster.replica, log.nowMs + 1_000), 1_000, "the age counts from the start");
  t.same(cluster.listCopies(), ["n3 making", "n3 ready", "n3 ready"], "the old point stays complete");
  const uncommitted = log.state.volumes.get(cluster.replica.disks[1]!.volumeId)!.file;
  cluster.fail("n2", 1_000);
  t.match(log.refused(failOver()), { reason: /vdc was added/ });
  log.ok(failOver(true));
  log.ok(cluster.promotion(), { origin: "n3" });
  t.notOk(cluster.listFiles().includes(uncommitted), "a file that no sync has committed is never used");
  t.match(log.content("v"), { vdc: "given up" });
  t.same(cluster.listCopies(), ["n3 deleting"], "the copy of vdb is in the trash instead");
});

t.test("a replica leaves a node that is no longer in its VM's partition, even a named one", async (t) => {
  const cluster = new Cluster();
  const { state } = cluster.log;
  state.write({ table: "nodes", key: "n3", row: { ...state.nodes.get("n3")!, partition: "other" } });
  cluster.plan();
  t.equal(cluster.replica.nodeId, "n1");
  t.match(toVm(state, cluster.log.vm("v"), localRootIdentity(state, "n1")).replica, { problem: /replica-node is ignored/ });
});

t.test("the replica follows its VM", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  cluster.change({ ha: { ...HA, replicaNode: "n1" } });
  cluster.plan();
  t.same(cluster.listCopies(), ["n1 making", "n1 making", "n3 ready", "n3 ready"], "the old replica stays until the new one is complete");
  cluster.sync();
  t.same(cluster.listCopies(), ["n1 ready", "n1 ready"]);
  const listTrashed = () => [...log.state.volumes.values()].filter(({ name, removed }) => name?.endsWith("-replica") && removed);
  t.equal(listTrashed().length, 2, "and then goes to the trash");

  log.ok({ type: "vm.migrate", vmId: "v", nodeId: "n1", generation: log.vm("v").claim!.generation, why: "" });
  log.report("v", { kind: "handed-over", generation: log.vm("v").migration!.claim.generation });
  t.match(toVm(log.state, log.vm("v"), localRootIdentity(log.state, "n1")).replica, { state: "pending" }, "migrated to the replica's node");
  cluster.plan();
  t.equal(cluster.replica.nodeId, "n2");
  cluster.change({ ha: { enabled: null, priority: 0, onQuorumLoss: "stop" } });
  t.notMatch(cluster.listCopies().join(), /ready|making/, "turned off");
  t.equal(log.state.diskReplicas.size, 0);
});

t.test("a deleted VM", async (t) => {
  const cluster = new Cluster();
  cluster.fail("n2", 1_000);
  cluster.log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null, keepDisks: true });
  t.same([cluster.log.state.trash.size, cluster.plan(3 * MINUTE_MS), cluster.listCopies()], [1, [], ["n3 ready", "n3 ready"]]);
  cluster.log.ok({ type: "trash.purge", vmIds: ["v"] });
  t.same(cluster.listCopies(), ["n3 deleting", "n3 deleting"]);
});

t.test("a VM that goes to the trash no longer fails over", async (t) => {
  const cluster = new Cluster();
  cluster.fail("n2", 1_000);
  cluster.log.ok(failOver());
  cluster.log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null, keepDisks: true });
  t.same([cluster.log.state.trash.size, cluster.replica.failover], [1, undefined]);
});

t.test("the replica may be the only copy while the VM's node is down", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  cluster.fail("n2", 1_000);
  t.match(log.refused({ type: "node.delete", nodeId: "n3", dead: false, proof: null }), {
    code: "only-copy",
    reason: mentions("the disk replica of VM v"),
  });
  t.match(log.apply({ type: "node.delete", nodeId: "n2", dead: true, proof: null }).outcome, { hint: /roost vm failover v/ });
  log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null, keepVolumes: true });
  t.same(cluster.listCopies(), [], "the copies of volumes that outlive their VM are not deleted");
  t.match(
    log.events.findLast(({ kind }) => kind === "vm.replica"),
    { message: { code: "replica-kept", values: { file: "local/vol-4eaa8501-de27-840b-85f3-1b0bc51a6798.raw", node: "n3" } } },
  );
});

t.test("a volume that was attached elsewhere in the meantime", async (t) => {
  const cluster = new Cluster();
  cluster.stop();
  cluster.sync();
  const { disks } = cluster.log.vm("v").definition;
  cluster.change({ disks: disks.slice(0, 1) });
  cluster.change({ disks });
  cluster.fail("n2", 1_000);
  t.match(cluster.log.refused(failOver()), { reason: /vdb was added/ });
});

t.test("a suspended VM would lose its memory", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  log.ok({ type: "vm.suspend", vmId: "v" });
  log.send("v");
  log.report("v", { kind: "saved" });
  cluster.sync();
  cluster.fail("n2", 1_000);
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  t.same(cluster.plan(3 * MINUTE_MS), []);
  t.match(log.refused(failOver()), { reason: /saved memory/ });
  log.ok(failOver(true));
  log.ok(cluster.promotion(), { origin: "n3" });
  t.equal(log.vm("v").memoryImage, undefined);
});

t.test("each attempt to sync has its own revision, so that a delayed request cannot discard the files of the next", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  cluster.stop();
  const clock = new ManualClock();
  const revisions: number[] = [];
  const store = {
    view: () => log.state,
    read: async () => log.state,
    subscribe: () => () => {},
    propose: async (command: Command) => log.ok(command, { origin: "n2" }),
  };
  const captureVm = async (): Promise<never> => {
    revisions.push(cluster.replica.revision);
    throw new InterruptedError("the replica's node is not responding");
  };
  new Replicator({ nodeId: "n2", store, captureVm, newId: () => "c", clock, log: silentLogger } as unknown as ReplicatorDeps).start(
    createControllers(t, clock),
  );
  for (let i = 0; i < 20 && revisions.length < 2; i++) {
    clock.advance(2 * MINUTE_MS);
    await setImmediate();
  }
  t.equal(new Set(revisions).size, 2);
});

t.test("a VM fails over while its node stays up only if its pool has failed and QEMU cannot read the disk either", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  const clock = new ManualClock();
  const disk = { target: "vda", isUnreadable: false };
  const deps = {
    nodeId: "n2",
    store: { view: () => log.state, subscribe: () => () => {}, propose: async (command: Command) => log.ok(command, { origin: "n2" }) },
    pools: async () => new Map([["local", { status: async () => ({ available: false }) }]]),
    hypervisor: { detachedDisks: async () => [disk] },
    reportInfo: async () => {},
    clock,
    log: silentLogger,
  };
  new Replicator(deps as unknown as ReplicatorDeps).start(createControllers(t, clock));
  const probe = (): Promise<void> => (clock.advance(3_000), setImmediate());
  cluster.losePool("n2");
  await probe();
  t.equal(log.vm("v").state, "running");
  disk.isUnreadable = true;
  await probe();
  t.notOk(cluster.plan().includes("vm.fail-over"), "not before the node has ended the VM");
  log.done("v", "power-off");
  t.ok(cluster.plan().includes("vm.fail-over"));
  log.ok(cluster.promotion(), { origin: "n3" });
  t.match(log.vm("v"), { homeNodeId: "n3", failover: { fromNodeId: "n2", proof: { kind: "release" } } });
});

t.test("a shared disk would be newer than the replica", async (t) => {
  const cluster = new Cluster({ disks: [disk("vda"), { ...disk("vdb"), pool: "shared" }] });
  t.match(cluster.verdict(), { code: "local-disk", reason: /vdb is in a shared pool/ });
  cluster.fail("n2", 1_000);
  t.same(cluster.plan(3 * MINUTE_MS), []);
});

t.test("a live migration keeps the replica, and a drain moves it before its node may stop", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  cluster.change({ ha: HA });
  const planStep = (nodeId: string) => planDrain(log.state, log.state.nodes.get(nodeId)!, { allowRestart: false, accepted: [] })[0]!;
  // n3 would be the better target, because it is empty.
  log.running("other", "n1", { memoryMib: 1_024 });
  log.ok({ type: "vm.migrate", ...planStep("n2").move!, why: "" });
  log.report("v", { kind: "handed-over", generation: log.vm("v").migration!.claim.generation });
  log.report("v", { kind: "running" });
  t.same([log.vm("v").homeNodeId, checkLossAllowed(log.state, log.vm("v"), cluster.replica, null)], ["n1", null]);
  t.same(cluster.listCopies(), ["n3 ready", "n3 ready"], "no new copy is made");

  const finish: Command = { type: "node.drain-report", nodeId: "n3", done: true, blocked: [], restarted: [] };
  log.ok(drain("n3"));
  t.same([cluster.plan(), cluster.replica.nodeId], [["replica.assign"], "n2"]);
  t.match(log.refused(finish), { reason: /v would be unable to fail over until its disk replica has been copied from n3/ });
  cluster.sync();
  log.ok(finish);
  const [step] = planDrain(log.state, log.state.nodes.get("n1")!, { allowRestart: false, accepted: [] }).filter(({ vm }) => vm.id === "v");
  t.match(step, { action: "blocked", costs: [{ cause: "failover", status: "refused" }] }, "only the replica's node is left");
});

t.test("a replica does not leave for a full pool, and returns to its old files when the drain is cancelled", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  cluster.change({ ha: HA });
  const { disks } = cluster.replica;
  log.hello("n1", { ...NODE, pools: POOLS.map((one) => ({ ...one, freeBytes: 0 })) });
  log.ok(drain("n3"));
  t.same(cluster.plan(), []);
  log.hello("n1", NODE);
  t.same([cluster.plan(), cluster.replica.nodeId], [["replica.assign"], "n1"]);
  log.ok({ type: "node.undrain", nodeId: "n3", why: "" });
  cluster.plan();
  t.match(cluster.replica, { nodeId: "n3", disks });
});

t.test("a drain of the replica's node gives way to the failover", async (t) => {
  const cluster = new Cluster();
  cluster.log.ok(drain("n3"));
  cluster.fail("n2", 1_000);
  t.same([cluster.plan(60 * MINUTE_MS), cluster.plan()], [["node.undrain"], ["vm.fail-over"]]);
});

t.test("a VM that a drain has stopped does not fail over without its last writes", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  log.ok({ ...drain("n2"), accepted: ["downtime", "failover"] } as Command);
  log.ok({ type: "node.evict", nodeId: "n2", vmId: "v" });
  log.done("v", "wait-for-power-off");
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  cluster.fail("n2", 1_000);
  t.same(cluster.plan(60 * MINUTE_MS), []);
});

t.test("a parked node's VM writes until the park ends", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  log.ok({ type: "node.park", nodeId: "n2", durationMs: 60 * MINUTE_MS }, { origin: "n2" });
  const lastHeartbeatMs = log.nowMs;
  log.ok({ type: "node.suspect", nodeId: "n2", silentMs: 1_500 });
  log.nowMs += 60 * MINUTE_MS;
  log.ok({ ...expiry("n2", 1), lastHeartbeatMs }, { term: 1 });
  t.match(log.refused(failOver()), { code: "failover-blocked" });
});

t.test("an old outage does not date a failure after a recovery", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  log.ok({ type: "node.suspect", nodeId: "n2", silentMs: 1_500 });
  log.ok({ type: "node.alive", nodeId: "n2" });
  log.nowMs += MINUTE_MS;
  cluster.sync();
  log.nowMs += 60 * MINUTE_MS;
  const recovery = { generation: 2, keepNodeId: "n3", node: null, off: ["n1", "n2"], why: "recover" };
  rebuild(log.state, recovery, { lastTerm: 1, nowMs: log.nowMs, actor: "user:root" });
  t.ok(computeLossMs(cluster.replica, log.nowMs)! >= 60 * MINUTE_MS);
});

t.test("a stopped VM loses no writes if its host is switched on late", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  log.nowMs += MINUTE_MS;
  log.ok({ type: "cluster.shutdown", limitMs: MINUTE_MS });
  cluster.stop();
  log.ok({ type: "cluster.off" });
  log.ok({ type: "node.suspect", nodeId: "n2", silentMs: 1_500 });
  log.nowMs += 5 * MINUTE_MS;
  log.ok({ type: "cluster.start" });
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  t.same(cluster.plan(), []);
});

t.test("without a guardian, a VM may have written until the fence", async (t) => {
  const { log } = new Cluster();
  log.hello("n2", { ...NODE, guardian: null });
  log.ok({ type: "node.suspect", nodeId: "n2", silentMs: 1_500 });
  log.nowMs += 60 * MINUTE_MS;
  log.ok(fencing("n2"));
  t.match(log.refused(failOver()), { code: "failover-blocked" });
});

t.test("a leader whose clock is behind does not take an old replica for a current one", async (t) => {
  const cluster = new Cluster();
  cluster.log.nowMs += 120 * MINUTE_MS;
  cluster.sync();
  cluster.plan(20 * MINUTE_MS);
  cluster.plan(-60 * MINUTE_MS);
  t.match(cluster.verdict(), { code: "replica" });
  cluster.fail("n2", 0);
  t.same(cluster.plan(3 * MINUTE_MS), []);
  t.match(cluster.log.refused(failOver()), { reason: /clock is wrong/ });
  cluster.log.ok(failOver(true));
});

t.test("a file of the replica that goes missing is noticed although no sync is due", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  cluster.stop();
  cluster.sync();
  const clock = new ManualClock();
  let file: object | null = {};
  const pools = async () => new Map([["local", { stat: async () => file, marks: createMarks(), increments: { merge: async () => {} } }]]);
  for (const nodeId of ["n2", "n3"]) {
    const propose = async (command: Command) => log.ok(command, { origin: nodeId });
    const store = { view: () => log.state, read: async () => log.state, subscribe: () => () => {}, propose };
    const receiver = new ReplicaReceiver({ nodeId, store, pools } as unknown as ReceiverDeps);
    const deps = { nodeId, store, receiver, captureVm: async () => ({ isLost: true }), newId: () => "c", clock, log: silentLogger };
    new Replicator(deps as unknown as ReplicatorDeps).start(createControllers(t, clock));
  }
  const pass = async (): Promise<void> => {
    for (let i = 0; i < 70 && cluster.replica.point !== null; i++) {
      clock.advance(1_000);
      await setImmediate();
    }
  };
  await pass();
  t.ok(cluster.replica.point?.isCurrent);
  file = null;
  await pass();
  t.same(cluster.listCopies(), ["n3 making", "n3 making"]);
});

for (const [vdc, writes, source] of [
  ["default", true, null],
  ["shop", true, null],
  ["shop", false, "shared/base.raw"],
  ["default", false, null],
] as const)
  t.test(
    `a disk without a replica starts from ${source ?? "nothing"} if vdc ${vdc} ${writes ? "writes" : "wrote"} to its source`,
    async (t) => {
      const cluster = new Cluster();
      const { log } = cluster;
      const copy = { ...disk("vdc"), source: "shared/base.raw", clone: true };
      cluster.stop();
      cluster.change({ disks: [log.vm("v").definition.disks[0]!, copy] });
      log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
      log.place("v", "n2");
      log.done("v", "power-on");
      log.state.write({ table: "volumes", key: log.volume("v", "vdc").id, row: { ...log.volume("v", "vdc"), writtenSince: 1 } });
      const file = log.state.volumes.find("byFile", "shared/base.raw")[0]!;
      if (writes) log.create("db", { vdc, disks: [{ ...copy, pool: "shared", sizeBytes: null, clone: false }] }, "off");
      else log.state.write({ table: "volumes", key: file.id, row: { ...file, writerVdc: vdc } });
      cluster.fail("n2", 1_000);
      log.ok(failOver(true));
      log.ok(cluster.promotion(), { origin: "n3" });
      t.hasStrict(log.vm("v").definition.disks[1], { source, sizeBytes: GIB });
    },
  );

t.test("if a file of the replica is missing, the others get the last sync before they go to the trash", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  const [missing, remaining] = cluster.replica.disks.map(({ volumeId }) => log.state.volumes.get(volumeId)!.file);
  const merged: string[] = [];
  const increments = { merge: async (file: string) => merged.push(file) };
  const pools = async () =>
    new Map([["local", { stat: async (file: string) => (file === missing ? null : {}), marks: createMarks(), increments }]]);
  const store = { view: () => log.state, read: async () => log.state, subscribe: () => () => {} };
  const receiver = new ReplicaReceiver({ nodeId: "n3", store, pools } as unknown as ReceiverDeps);
  const request = { vmId: "v", revision: cluster.replica.revision, disks: [] };
  t.same(await receiver.receive("n2", request, new AbortController().signal), { isLost: true });
  t.same(merged, [remaining]);
});
