/** The review: what the pools' records hold back, and what the state takes over from them. */
import t from "tap";
import { describeDifferences, resolveSkipped } from "../../../src/api/recovery/differences.ts";
import { judgeRecords } from "../../../src/api/recovery/verdicts.ts";
import { nameDeletedVdc } from "../../../src/model/access/vdc-identity.ts";
import { reviewFindings } from "../../../src/model/health/review.ts";
import { listOpenDifferences } from "../../../src/model/recovery/compare.ts";
import { findHold, isReviewClean } from "../../../src/model/recovery/holds.ts";
import { listReachablePlaces } from "../../../src/model/recovery/places.ts";
import type { StoredRecord, VmRecord, VolumeRecord } from "../../../src/model/recovery/records.ts";
import type { VmBackup } from "../../../src/model/backup/backup.ts";
import { sortedRows } from "../../../src/model/resource.ts";
import { createVdc } from "../../support/cluster/commands.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";
import { type CommandLog, diskIn, fencing } from "../log.ts";
import { CHANGES, cluster, finish, listRecords, restore, run, search, stop } from "./support.ts";
import { listHeldTrash } from "../../../src/model/retention/trash.ts";
import type { Command } from "../../../src/state/commands.ts";

const SHARED = { poolId: "p-shared", nodeId: null };
const START = { type: "vm.desire", vmId: "v", action: "start", nodeId: null } as const;

const hold = (log: CommandLog, id = "v"): string | undefined => findHold(log.state, log.vm(id))?.kind;
const show = (log: CommandLog) =>
  describeDifferences(log.state, { ...judgeRecords(log.state), seenAt: Infinity, skipped: [], discard: false }, 0);

/** Reports records that someone has written into the shared pool. */
function plant(log: CommandLog, found: StoredRecord[]): CommandLog {
  log.ok({ type: "recovery.report", poolId: SHARED.poolId, generation: 2, found, missing: [], isComplete: false }, { origin: "n1" });
  return log;
}

/** The records of a VM `w` that was created after the backup. */
function createLater(changes = {}): { vm: VmRecord; disk: VolumeRecord; records: StoredRecord[]; future: CommandLog } {
  const future = cluster("shared");
  future.ok(createVdc("lab"));
  future.running("w", "n3", { vdc: "lab", disks: [{ ...diskIn("shared"), sizeBytes: 512 }], ...changes });
  const records = structuredClone(listRecords(future, SHARED).filter(({ record }) => record.vdc === "lab"));
  const [vm, disk] = records.map(({ record }) => record) as [VmRecord, VolumeRecord];
  return { vm, disk, records, future };
}

t.test("an unchanged VM waits only until the pools have been searched", async (t) => {
  const log = restore(cluster("shared"));
  const [first, ...others] = listReachablePlaces(log.state);
  t.equal(hold(search(log, cluster("shared"), others)), "unsearched", "it may have moved to any of them");
  t.match(log.refused({ type: "recovery.end" }), { code: "review-open" });
  t.equal(hold(search(log, cluster("shared"), [first!])), undefined);
  t.ok(isReviewClean(log.state));
  log.ok({ type: "recovery.end" });
  t.same(reviewFindings(log.state), []);
});

t.test("a VM that was stopped since stays off, unless someone starts it", async (t) => {
  const open = (): CommandLog => search(restore(cluster("shared")), stop(cluster("shared")));
  const log = open();
  t.equal(hold(log), "differs");
  t.same(log.place("v", "n1").ids, [], "the state refuses the scheduler too");
  t.match(show(log), [{ kind: "vm", name: "v", changes: ["stopped"], outcome: "take-over" }]);
  t.match(finish(log).vm("v"), { state: "stopped", desired: { power: "off" } });

  const started = open();
  started.ok(START, { actor: "schedule:mornings" });
  t.equal(hold(started), "differs", "a schedule confirms nothing");
  started.ok(START);
  t.equal(hold(started), undefined);
  t.equal(finish(started).vm("v").desired.power, "on");
});

t.test("a VM that was deleted since goes to the trash, or leaves the state", async (t) => {
  const inTrash = stop(cluster("shared"));
  inTrash.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null, keepDisks: true });
  const log = finish(search(restore(cluster("shared")), inTrash));
  t.same([log.state.vms.has("v"), log.state.trash.has("v")], [false, true]);

  const purged = stop(cluster("shared"));
  purged.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null });
  purged.done("v", "unconfigure");
  const other = search(restore(cluster("shared")), purged);
  t.equal(hold(other), "differs");
  t.same([finish(other).state.vms.size, other.state.trash.size], [0, 0]);
});

for (const [name, change] of Object.entries(CHANGES))
  t.test(`after a ${name} that the state has missed, the VM gets its newer file`, async (t) => {
    const future = cluster("local");
    const nodeId = change(future);
    const log = search(restore(cluster("local")), future);
    t.equal(hold(log), "differs");
    const { pool, file } = future.volume("v");
    t.match(finish(log).volume("v"), { pool, file });
    t.match(log.vm("v"), { desired: { power: future.vm("v").desired.power }, ...(pool === "local" && { homeNodeId: nodeId }) });
    t.same(listOpenDifferences(log.state), []);
  });

t.test("a newer file on a node that returns after the review still holds the VM back", async (t) => {
  const future = cluster("local");
  const nodeId = CHANGES["migration"]!(future);
  const log = restore(cluster("local"));
  const places = listReachablePlaces(log.state);
  log.suspect(nodeId);
  finish(
    search(
      log,
      future,
      places.filter((place) => place.nodeId !== nodeId),
    ),
  );
  t.equal(log.vm("v").desired.power, "off", "its record has left the old node");
  search(
    log,
    future,
    places.filter((place) => place.nodeId === nodeId),
  );
  t.match(reviewFindings(log.state), [{ code: "newer-records" }]);
  t.match(log.refused(START), { code: "newer-generation" });
  t.equal(finish(log).vm("v").homeNodeId, nodeId);
});

/** Finishes the review while the node with the VM's newer disk is away. Returns a function that brings that node back. */
function finishWithoutNewerDisk(log: CommandLog): () => void {
  const future = cluster("local");
  const nodeId = CHANGES["migration"]!(future);
  const [late, others] = [true, false].map((isLate) => listReachablePlaces(log.state).filter((one) => (one.nodeId === nodeId) === isLate));
  log.suspect(nodeId);
  finish(search(log, future, others));
  return () => void search(log, future, late);
}

t.test("such a record does not displace a disk on which the guest has worked since the recovery", async (t) => {
  const log = restore(cluster("local"));
  const bringBack = finishWithoutNewerDisk(log);
  run(log, { type: "snapshot.rollback", snapshotId: "s", start: false });
  log.ok(START);
  log.place("v", "n2");
  log.done("v", "power-on");
  stop(log);
  const { file } = log.volume("v");
  bringBack();
  t.match(show(log), [{ name: "v", outcome: "blocked" }]);
  t.match([finish(log).vm("v").homeNodeId, log.volume("v").file], ["n2", file]);
});

t.test("nor does it undo a later move to another vdc", async (t) => {
  const log = restore(cluster("local"));
  const bringBack = finishWithoutNewerDisk(log);
  log.ok(createVdc("lab"));
  log.ok({ type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, vdc: "lab" }, move: { userDataIds: {} } });
  bringBack();
  t.equal(finish(log).vm("v").definition.vdc, "lab");
});

t.test("a VM that was created since returns with its name, its number and its vdc, but without secrets", async (t) => {
  const { future, records } = createLater({ context: { password: "hunter2", userData: "#cloud-config\nsecret: hunter2", user: "ada" } });
  t.notMatch(JSON.stringify(records), "hunter2");
  const log = search(restore(cluster("shared")), future);
  t.match(show(log), [{ name: "w", vdc: "lab", changes: ["created"], lacks: ["its user data", "its initial password"] }]);
  const { number, definition } = future.vm("w");
  t.match(finish(log).vm("w"), { number, definition: { name: "w", vdc: "lab", disks: definition.disks, context: { user: "ada" } } });
  t.match(log.volume("w"), { file: future.volume("w").file, vdc: "lab" });
  t.equal(log.state.vdcs.get("lab")?.id, future.state.vdcs.get("lab")!.id);
});

t.test("finishing leaves alone what the admin has not seen", async (t) => {
  const log = search(restore(cluster("shared")), cluster("shared"));
  const seenAt = log.state.index;
  finish(plant(log, createLater().records), { seenAt });
  t.notOk(log.state.vms.has("w"));
  t.ok(finish(log).state.vms.has("w"));
});

t.test("a VM does not start without a firewall that it had, unless the admin consents", async (t) => {
  const { vm, records } = createLater();
  vm.firewalls = ["web"];
  const log = plant(search(restore(cluster("shared")), cluster("shared")), records);
  t.match(show(log), [{ lacks: ["firewall web"] }]);
  t.equal(hold(finish(log), "w"), "firewalls");
  t.equal(hold(finish(log, { withoutFirewalls: true }), "w"), undefined);
});

/** Each would give the VM `w` what belongs to `v`, or to a host. */
const FORGERIES: Record<string, (later: ReturnType<typeof createLater>, victim: CommandLog) => void> = {
  "a path as its file": ({ disk }) => void (disk.file = "../../etc/shadow"),
  "another VM's file": ({ disk }, victim) => void (disk.file = victim.volume("v").file),
  "another VM's volume": ({ vm }, victim) => void (vm.config.definition.disks[0]!.volumeId = victim.volume("v").id),
  "a name that is none": ({ vm }) => void (vm.config.definition.name = "w\u001B[2J"),
  "a vdc that is none": ({ vm }) => void (vm.vdc = "../shop"),
};

for (const [what, forge] of Object.entries(FORGERIES))
  t.test(`a record with ${what} is blocked`, async (t) => {
    const log = search(restore(cluster("shared")), cluster("shared"));
    const before = log.volume("v");
    const later = createLater();
    forge(later, log);
    plant(log, later.records);
    t.match(show(log), [{ outcome: "blocked" }]);
    finish(log, judgeRecords(log.state));
    t.same([log.state.vms.has("w"), log.volume("v")], [false, before]);
    t.same(listOpenDifferences(finish(log, { ...judgeRecords(log.state), discard: true }).state), []);
    t.same(log.volume("v"), before);
  });

t.test("a record's XML does not reach the host", async (t) => {
  const { vm, records } = createLater();
  vm.config.hardware = "<domain><devices><emulator>/tmp/evil</emulator><filesystem><source dir='/'/></filesystem></devices></domain>";
  const log = plant(search(restore(cluster("shared")), cluster("shared")), records);
  t.match(finish(log, judgeRecords(log.state)).vm("w"), { hardware: undefined, desired: { power: "off" } });
});

t.test("a record gets no secret, bridge, script or backup of somebody else's", async (t) => {
  const open = (): CommandLog => restore(cluster("shared", { context: { password: "hunter2" } }));
  const { vm, records } = createLater();
  const nic = { bridge: "br0", mac: "02:00:00:00:00:01", model: "virtio" } as const;
  vm.config.definition.nics = [nic];
  t.match(show(plant(open(), records)), [{ lacks: [`its NIC on bridge br0 (${nic.mac})`] }]);
  for (const { record } of records) record.vdc = "default";
  vm.config.definition.nics = [{ ...nic, script: "/tmp/evil" }];
  t.same(finish(plant(open(), records), { discard: true }).vm("w").definition.nics, []);

  const restoring = createLater();
  restoring.disk.backing = { backupId: "b1", disk: "vda" };
  t.match(show(plant(open(), restoring.records)), [{ obstacle: /backup b1, which its vdc does not have/ }]);

  const [{ stamp }] = records as [StoredRecord];
  const config = { definition: { ...vm.config.definition, disks: [], nics: [], context: {} } };
  const template = { kind: "snapshot", id: "t", vdc: "lab", name: "t", type: "template", source: { id: "v", name: "v" } } as const;
  const record = { ...template, config, disks: [], consistency: null, createdBy: "" };
  const log = finish(plant(open(), [{ stamp, poolName: "shared", record }]), { discard: true });
  t.same(log.state.snapshots.get("t")!.config!.definition.context, {});
});

t.test("a record cannot use up the cluster's generations", async (t) => {
  const { records } = createLater();
  for (const { stamp } of records) stamp.generation = 2 ** 17 - 1;
  t.same(listOpenDifferences(plant(restore(cluster("shared")), records).state), []);
});

t.test("a node cannot hold a VM back from a pool that the VM does not use", async (t) => {
  const log = cluster("shared");
  const found = listRecords(stop(cluster("shared")), SHARED).map((one) => ({ ...one, stamp: { ...one.stamp, clusterId: "other" } }));
  log.ok({ type: "recovery.report", poolId: "p-local", generation: 1, found, missing: [], isComplete: false }, { origin: "n3" });
  t.equal(hold(log), undefined);
});

t.test("an admin can decline a record", async (t) => {
  const log = search(restore(cluster("shared")), createLater().future);
  t.throws(() => resolveSkipped(log.state, ["x"]), /not found/);
  finish(log, { skipped: resolveSkipped(log.state, ["w"]) });
  t.same([log.state.vms.has("w"), log.state.vdcs.has("lab"), listOpenDifferences(log.state)], [false, false, []]);
});

t.test("a VM that was stopped since stays off, even if its node is accounted for only after the review", async (t) => {
  const log = restore(cluster("shared"), ["n3"], ["n1", "n3"]);
  finish(search(log, stop(cluster("shared"))));
  log.ok(fencing("n2"));
  t.match(log.vm("v"), { state: "stopped", claim: null });
});

t.test("a first boot since the backup is taken over", async (t) => {
  const { future } = createLater();
  const log = cluster("shared");
  log.ok(createVdc("lab"));
  log.create("w", { vdc: "lab", disks: [{ ...diskIn("shared"), sizeBytes: 512 }] }, "off");
  t.equal(log.volume("w").state, "planned");
  t.equal(finish(search(restore(log), future)).volume("w").state, "ready");
});

t.test("a VM that may have run on a node that is down does not start on new disks", async (t) => {
  const log = cluster("shared");
  log.create("w", { disks: [diskIn("local")] });
  restore(log, ["n2", "n3"], ["n1", "n2"]);
  t.notOk(isReviewClean(search(log, cluster("shared")).state));
  t.match(finish(log).vm("w"), { state: "stopped", desired: { power: "off" } });
});

t.test("in a pool without records, the trash does not expire, and a replaced disk does not boot", async (t) => {
  const report = (log: CommandLog, missing: Command<"recovery.report">["missing"]): void =>
    void log.ok({ type: "recovery.report", poolId: SHARED.poolId, generation: 2, found: [], missing, isComplete: true }, { origin: "n1" });
  const trashed = stop(cluster("shared"));
  trashed.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null, keepDisks: true });
  report(restore(trashed), [{ name: "vm-v", absence: "unrecorded" }]);
  t.same(listHeldTrash(finish(trashed, { discard: true }).state), [{ kind: "vm", id: "v" }]);

  const future = cluster("shared");
  CHANGES["rollback"]!(future);
  const log = restore(stop(cluster("shared")));
  report(log, [{ name: `volume-${log.volume("v").id}`, absence: "replaced", file: future.volume("v").file }]);
  finish(search(log, stop(cluster("shared"))));
  t.match(log.refused(START), { code: "newer-generation", reason: /may be out of date/ });
});

t.test("a VM that has moved to another vdc since takes its backups along", async (t) => {
  const future = cluster("shared");
  const past = cluster("shared");
  for (const log of [future, past]) log.ok(createVdc("lab"));
  future.ok({ type: "vm.set", vmId: "v", definition: { ...future.vm("v").definition, vdc: "lab" }, move: { userDataIds: {} } });
  const log = search(restore(past), future);
  storeBackup(log.state, log.vm("v"), { id: "scanned", atMs: 1 });
  finish(log);
  t.same([log.vm("v").definition.vdc, log.state.vmBackups.get("scanned")!.vdc], ["lab", "lab"]);
});

t.test("it also gets those that were made in a vdc that the restored state lacks", async (t) => {
  const future = cluster("shared");
  future.ok(createVdc("lab"));
  future.ok({ type: "vm.set", vmId: "v", definition: { ...future.vm("v").definition, vdc: "lab" }, move: { userDataIds: {} } });
  const log = search(restore(cluster("shared")), future);
  storeBackup(log.state, log.vm("v"), { id: "scanned", atMs: 1, vdc: nameDeletedVdc("lab"), isFound: true });
  t.equal(finish(log).state.vmBackups.get("scanned")!.vdc, "lab");
});

t.test("what names a VM follows it, although two VMs have exchanged their names since", async (t) => {
  const past = cluster("shared");
  const future = cluster("shared");
  for (const log of [past, future]) log.running("w", "n3", { vdc: "shop", disks: [{ ...diskIn("shared"), sizeBytes: 512 }] });
  for (const [vmId, name] of [
    ["v", "old"],
    ["w", "v"],
    ["v", "w"],
  ] as const)
    future.ok({ type: "vm.set", vmId, definition: { ...future.vm(vmId).definition, name } });
  const log = search(restore(past), future);
  for (const name of ["v", "w"]) {
    const row = { name: `of-${name}`, vms: [name], labels: {}, inbound: [], outbound: [], revision: 1 };
    log.state.write({ table: "firewalls", key: row.name, row: row as never });
  }
  finish(log);
  t.same(
    ["of-v", "of-w"].map((name) => log.state.firewalls.get(name)!.vms),
    [["w"], ["v"]],
  );
});

t.test("a VM that was created since gets the backups of another vdc only if its newest one agrees", async (t) => {
  /** @param vdcs those of its backups, oldest first */
  const review = (vdcs: string[], row: Partial<VmBackup> = { isFound: true }): CommandLog => {
    const { records, future } = createLater();
    const log = plant(search(restore(cluster("shared")), cluster("shared")), records);
    for (const [i, vdc] of vdcs.entries()) storeBackup(log.state, future.vm("w"), { ...row, id: `b${i}`, atMs: i, vdc });
    return finish(log);
  };
  const listVdcs = ({ state }: CommandLog): string[] => sortedRows(state.vmBackups).map(({ vdc }) => vdc);
  t.same(listVdcs(review(["shop", nameDeletedVdc("lab")])), ["lab", "lab"]);
  t.same(listVdcs(review([nameDeletedVdc("lab"), "shop"])), ["lab", "disputed:shop"]);
  t.same(listVdcs(review(["shop"], {})), ["shop"], "a forged record cannot hide what the state has of a deleted VM");

  const log = review(["shop"]);
  log.ok({ type: "vm.desire", vmId: "w", action: "force-shutdown", nodeId: null });
  for (const vdc of ["shop", "lab"]) {
    log.ok({ type: "vm.set", vmId: "w", definition: { ...log.vm("w").definition, vdc }, move: { userDataIds: {} } });
    t.same(listVdcs(log), [vdc], "whoever may move the VM back and forth decides");
  }
});

t.test("a VM that has moved to another vdc since takes its replica along", async (t) => {
  const future = cluster("shared");
  const past = cluster("shared");
  for (const log of [future, past]) log.ok(createVdc("lab"));
  future.ok({ type: "vm.set", vmId: "v", definition: { ...future.vm("v").definition, vdc: "lab" }, move: { userDataIds: {} } });
  const log = search(restore(past), future);
  const replica = { id: "r", pool: "local", file: "r.raw", nodeId: "n3", vmId: null, role: { kind: "replica", ownerId: "v" } } as const;
  log.state.write({ table: "volumes", key: "r", row: { ...log.volume("v"), ...replica } });
  t.equal(finish(log).state.volumes.get("r")?.vdc, "lab");
});
