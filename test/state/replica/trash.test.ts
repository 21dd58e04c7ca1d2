/** A file that has been part of a replica can be used only once it holds one complete sync. */
import t from "tap";
import { toSyncOwner } from "../../../src/agent/replica/sync-marks.ts";
import { createMarkSweeper } from "../../../src/agent/vm/disks/orphaned-marks.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { findOrphanedFiles, type Inspection } from "../../../src/model/health/doctor.ts";
import { expectVolume } from "../../../src/model/volume/expected-file.ts";
import { type Volume, volumeReference } from "../../../src/model/volume/volume.ts";
import type { Command } from "../../../src/state/commands.ts";
import { openVolume } from "../../../src/storage/open-volume.ts";
import { acceptAllLosses } from "../../support/cluster/consent.ts";
import { Cluster, disk, HA } from "./cluster.ts";
import { ReplicaNode } from "./replica-node.ts";

const undelete = ({ id }: Volume): Command => ({ type: "volume.undelete", volumeId: id });

/** The replica's node has merged sync 1. Sync 2 is committed, and sync 3 is only staged. */
async function setUp(): Promise<{ cluster: Cluster; node: ReplicaNode; copies: Volume[] }> {
  const cluster = new Cluster({}, 2 ** 40);
  const node = new ReplicaNode(cluster.log, "n3");
  await node.receiver.settle("v");
  cluster.sync();
  const copies = cluster.replica.disks.map(({ volumeId }) => cluster.log.state.volumes.get(volumeId)!);
  for (const { file } of copies) node.files.set(file, { merged: 1, staged: [2, 3] });
  return { cluster, node, copies };
}

function turnOff({ log }: Cluster): void {
  const { maxLoss: _, ...ha } = HA;
  const command: Command = { type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, ha } };
  log.ok(command, { acceptedLosses: acceptAllLosses(log.state, command) });
}

t.test("a replica that goes to the trash before its node has merged the last sync comes back with that sync", async (t) => {
  const { cluster, node, copies } = await setUp();
  const { log } = cluster;
  turnOff(cluster);
  const trashed = log.state.volumes.get(copies[0]!.id)!;
  const refusal = { code: "volume-not-ready", reason: /node n3 has yet to merge/ };
  t.match(log.refused(undelete(trashed)), refusal);
  t.match(log.refused({ type: "volume.clone", volumeId: trashed.id, name: "copy" }), refusal);
  log.running("rescue", "n3", { vdc: "shop", disks: [] });
  t.match(log.refused({ type: "volume.attach", volumeId: trashed.id, vmId: "rescue", bus: "virtio", readonly: false }), refusal);
  for (const clone of [true, false])
    t.throws(() => log.create("other", { vdc: "shop", disks: [{ ...disk("vda"), source: volumeReference(trashed), clone }] }), /to merge/);
  await t.rejects(openVolume(node.pool, expectVolume(trashed), { exclusive: false }), /not been merged/);
  log.ok({ type: "replica.merged", volumeId: trashed.id }, { origin: "n2" });
  t.match(log.refused(undelete(trashed)), refusal, "no other node can vouch for the file");

  for (const copy of copies) {
    t.ok(await node.receiver.mergeReleased(copy));
    t.same(node.files.get(copy.file), { merged: 2, staged: [] });
    log.ok(undelete(copy));
  }
});

t.test("a file that is missing stays unusable, in case it is put back", async (t) => {
  const { cluster, node, copies } = await setUp();
  turnOff(cluster);
  node.missing.add(copies[0]!.file);
  t.notOk(await node.receiver.mergeReleased(copies[0]!));
  t.match(cluster.log.refused(undelete(copies[0]!)), { code: "volume-not-ready" });
});

t.test("a file in a pool that has failed does not hold the others back", async (t) => {
  const { cluster, node, copies } = await setUp();
  const { log } = cluster;
  turnOff(cluster);
  const [healthy, lost] = copies.map(({ id }) => log.state.volumes.get(id)!) as [Volume, Volume];
  log.state.write({ table: "volumes", key: lost.id, row: { ...lost, pool: "failed" } });
  t.ok(await node.receiver.mergeReleased(healthy));
  t.same(node.files.get(healthy.file), { merged: 2, staged: [] });
});

t.test("the sweeper keeps the marks of a replica's files for as long as those exist", async (t) => {
  const { cluster, node, copies } = await setUp();
  const files = copies.map(({ file }) => file);
  const removed: string[] = [];
  const marks = {
    list: async () => files.map((file) => ({ owner: toSyncOwner(file), generation: 1 })),
    read: async () => ({ nodeId: "n3" }),
    remove: async (owner: string) => void removed.push(owner),
  };
  const pool = { ...node.pool, marks, list: async () => [{ name: files[0] }] };
  const deps = { store: { read: async () => cluster.log.state }, listPools: async () => [pool], log: silentLogger };
  await reconcileAll(createMarkSweeper(deps as never), 1);
  t.same(removed, [toSyncOwner(files[1]!)]);
});

t.test("an orphan with an increment beside it gets the last sync that its node has marked", async (t) => {
  const { cluster, node, copies } = await setUp();
  const { log } = cluster;
  const { file } = copies[0]!;
  await node.receiver.settle("v");
  // The merge was interrupted, and the cluster has forgotten the replica.
  node.files.set(file, { merged: 1, staged: [2] });
  log.state.write({ table: "volumes", key: copies[0]!.id, row: null });
  const volumes = [file, `${file}.sync0`].map((name) => ({ poolId: "p-local", name, allocatedBytes: 1 }));
  const [orphan] = findOrphanedFiles(log.state, [{ nodeId: "n3", volumes } as Inspection]);
  const { hasIncrement } = orphan!;
  const [id] = log.ok({ type: "volume.adopt-orphan", pool: "local", file, nodeId: "n3", sizeBytes: 0, hasIncrement }).ids!;
  const adopted = log.state.volumes.get(id!)!;
  t.match(log.refused(undelete(adopted)), { code: "volume-not-ready" });
  await node.receiver.mergeReleased(adopted);
  t.same(node.files.get(file), { merged: 2, staged: [] });
  log.ok(undelete(adopted));
});
