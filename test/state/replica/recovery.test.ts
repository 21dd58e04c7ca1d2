/** Disk replicas, after a state restore. */
import t from "tap";
import { markLastSync } from "../../../src/agent/replica/sync-marks.ts";
import { type ReceiverDeps, ReplicaReceiver } from "../../../src/agent/replica/receiver.ts";
import { rebuild } from "../../../src/cluster/persistence/rebuild.ts";
import { Cluster, createMarks } from "./cluster.ts";

t.test("a restored state does not know that the VM has failed over since", async (t) => {
  const cluster = new Cluster();
  const { log } = cluster;
  const copies = cluster.replica.disks.map(({ volumeId }) => volumeId);
  const at = { lastTerm: 1, nowMs: log.nowMs, actor: "user:root" };
  rebuild(log.state, { generation: 2, keepNodeId: "n2", node: null, off: [], why: "restore" }, at);
  log.ok({ type: "replica.assign", vmId: "v", nodeId: "n3" }, { origin: "n2" });
  t.same(cluster.listCopies(), ["n3 making", "n3 making", "n3 ready", "n3 ready"], "no sync writes to the files that it may have run from");
  cluster.sync();
  t.same(
    copies.flatMap((id) => log.state.volumes.get(id) ?? []),
    [],
    "and nothing deletes them",
  );
  t.same(cluster.listCopies(), ["n3 ready", "n3 ready"]);
});

t.test("a state that is older than the replica's files merges their last complete sync, and no other", async (t) => {
  const cluster = new Cluster();
  const { state } = cluster.log;
  const old = cluster.replica;
  const marks = createMarks();
  const merged: number[] = [];
  const increments = { merge: async (_file: string, number: number) => merged.push(number) };
  const pools = async () => new Map([["local", { stat: async () => ({}), marks, increments }]]);
  const store = { view: () => state, read: async () => state, propose: async () => ({}) };
  const receiver = new ReplicaReceiver({ nodeId: "n3", store, pools } as unknown as ReceiverDeps);
  for (let i = 0; i < 11; i++) cluster.sync();
  await receiver.settle("v");
  const last = cluster.replica.point!.number;
  state.write({ table: "diskReplicas", key: "v", row: old });
  await receiver.settle("v");
  t.same(merged, [last, last, last, last]);
  await markLastSync([{ volume: state.volumes.get(old.disks[0]!.volumeId)!, pool: { marks } }], last + 2);
  await t.rejects(receiver.settle("v"), /from different syncs/);
});
