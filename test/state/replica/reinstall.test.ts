/** A replica's node loses its system disk, and its pool comes back with the reinstalled host. */
import t from "tap";
import { createVdc } from "../../support/cluster/commands.ts";
import { checkLossAllowed, computeLossMs } from "../../../src/model/replica/replica.ts";
import type { CommandLog } from "../log.ts";
import { Cluster, createMarks, NODE, POOLS } from "./cluster.ts";
import { ReplicaNode } from "./replica-node.ts";

function removeNode(log: CommandLog): void {
  log.suspect("n3");
  const lossIds = [...log.state.volumes.keys()].map((id) => `n3/${id}`);
  log.ok(
    { type: "node.delete", nodeId: "n3", dead: true, proof: { kind: "operator", nodeId: "n3", user: "root" } },
    { acceptedLosses: lossIds },
  );
  log.ok({ type: "node.removed", nodeId: "n3" });
}

function takeOverPool(log: CommandLog): void {
  log.join("heir");
  const foreign = { use: "none", formerNodeId: "n3" } as const;
  log.hello("heir", { ...NODE, pools: POOLS.map((one) => (one.poolId === "p-local" ? { ...one, available: false, foreign } : one)) });
  log.ok({ type: "pool.take-over", name: "local", nodeId: "heir" });
  log.hello("heir", NODE);
}

t.test(
  "a replica that returns with a reinstalled node belongs to its VM's present vdc, and its next sync compares the disks",
  async (t) => {
    const cluster = new Cluster();
    const { log } = cluster;
    const { checkpoint } = cluster.replica.point!;
    removeNode(log);
    log.ok(createVdc("dev"));
    log.ok({ type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, vdc: "dev" }, move: { userDataIds: {} } });
    takeOverPool(log);
    const { point } = cluster.replica;
    t.same(
      point!.disks.map(({ volumeId }) => log.state.volumes.get(volumeId)!.vdc),
      ["dev", "dev"],
    );
    t.not(point!.checkpoint, checkpoint);
  },
);

const HOUR_MS = 3_600_000;

/** Syncs 2 to 4 follow in hourly steps. The pool that returns is as it was when its node had marked sync `marked`, and staged the next. */
async function returnPool(marked: number): Promise<{ cluster: Cluster; heir: ReplicaNode; files: string[] }> {
  const cluster = new Cluster();
  const { log } = cluster;
  const records = new Map();
  for (let number = 2; number <= 4; number++) {
    log.nowMs += HOUR_MS;
    cluster.sync();
    if (number <= marked) await new ReplicaNode(log, "n3", createMarks("n3", records)).receiver.settle("v");
  }
  const files = cluster.replica.point!.disks.map(({ volumeId }) => log.state.volumes.get(volumeId)!.file);
  removeNode(log);
  takeOverPool(log);
  const heir = new ReplicaNode(log, "heir", createMarks("heir", records));
  for (const file of files) heir.files.set(file, { merged: marked - 1, staged: [marked, marked + 1] });
  return { cluster, heir, files };
}

for (const marked of [2, 3])
  t.test(`a replica that returns with sync ${marked} of 4 does not understate its loss, and merges that sync`, async (t) => {
    const { cluster, heir, files } = await returnPool(marked);
    const { log } = cluster;
    const isUnderstated = (): boolean => computeLossMs(cluster.replica, log.nowMs)! < (4 - marked) * HOUR_MS;
    t.notOk(isUnderstated(), "before its node has looked at it");
    await heir.receiver.settle("v");
    await heir.receiver.settle("v");
    t.notOk(isUnderstated());
    t.match(checkLossAllowed(log.state, log.vm("v"), cluster.replica, log.nowMs), /more than its max-loss/);
    for (const file of files) t.equal(heir.files.get(file)!.merged, marked);
    cluster.sync();
    t.equal(cluster.replica.point!.number, marked + 1, "the next increment does not take the place of that sync's");
  });

t.test("a replica that returns with its last sync gets its date back", async (t) => {
  const { cluster, heir } = await returnPool(4);
  const { log } = cluster;
  await heir.receiver.settle("v");
  t.equal(checkLossAllowed(log.state, log.vm("v"), cluster.replica, log.nowMs), null);
});
