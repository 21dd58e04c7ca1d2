/** A second cluster, `west`, that the first knows by an admin's token. There, ann operates only the vdc `east`. */
import type tap from "tap";
import { startOtherCluster } from "../../cloud/other-cluster.ts";
import type { TestCluster } from "../api/cluster.ts";
import { create, LIMITS } from "../api/users.ts";
import { definition } from "../../state/log.ts";

export const ANN = { user: "ann", password: "correct horse battery" };

export async function addDatacenter(t: Pick<typeof tap, "teardown">, home: TestCluster) {
  const west = await startOtherCluster(t);
  await create(west.root, "ann", "", { east: "operator" });
  await west.root.call("UserService", "SetPassword", ANN, LIMITS);
  const vms = Object.entries({ db1: "east", payroll: "default" }).map(([name, vdc]) => ({
    id: west.cluster.server.newId(),
    definition: definition(name, { memoryMib: 128, ...(vdc !== "default" && { vdc }) }),
    hold: false,
    nodeId: null,
    power: "on" as const,
  }));
  await west.cluster.store.propose({ type: "vm.create", vms }, { actor: "test" });
  await west.cluster.settle();
  home.store.state.write({ table: "clouds", key: west.cloud.id, row: west.cloud });
  return west;
}
