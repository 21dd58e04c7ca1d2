/** A replica's node loses its system disk, and its pool comes back with the reinstalled host. */
import t from "tap";
import { createVdc } from "../../support/cluster/commands.ts";
import { Cluster, NODE, POOLS } from "./cluster.ts";

t.test(
  "a replica that returns with a reinstalled node belongs to its VM's present vdc, and its next sync compares the disks",
  async (t) => {
    const cluster = new Cluster();
    const { log } = cluster;
    const { checkpoint } = cluster.replica.point!;
    log.suspect("n3");
    const lossIds = [...log.state.volumes.keys()].map((id) => `n3/${id}`);
    log.ok(
      { type: "node.delete", nodeId: "n3", dead: true, proof: { kind: "operator", nodeId: "n3", user: "root" } },
      { acceptedLosses: lossIds },
    );
    log.ok({ type: "node.removed", nodeId: "n3" });
    log.ok(createVdc("dev"));
    log.ok({ type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, vdc: "dev" }, move: { userDataIds: {} } });
    log.join("heir");
    const foreign = { use: "none", formerNodeId: "n3" } as const;
    log.hello("heir", { ...NODE, pools: POOLS.map((one) => (one.poolId === "p-local" ? { ...one, available: false, foreign } : one)) });
    log.ok({ type: "pool.take-over", name: "local", nodeId: "heir" });
    log.hello("heir", NODE);
    const { point } = cluster.replica;
    t.same(
      point!.disks.map(({ volumeId }) => log.state.volumes.get(volumeId)!.vdc),
      ["dev", "dev"],
    );
    t.not(point!.checkpoint, checkpoint);
  },
);
