/** The part of its disks that each sync copies although it has not changed. */
import t from "tap";
import { HOUR_MS } from "../../../src/base/units.ts";
import { getRefreshedPart } from "../../../src/model/replica/replica.ts";
import { Cluster, HA } from "./cluster.ts";

t.test("the syncs of a VM that runs only by day refresh all of its disks, without a gap", async (t) => {
  const cluster = new Cluster({ ha: { ...HA, maxLoss: "1h", replicaNode: "n3" } });
  let covered = 0;
  let gaps = 0;
  for (let sync = 0; sync <= 28 * 24; sync++) {
    cluster.log.nowMs += sync % 8 === 0 ? 17 * HOUR_MS : HOUR_MS;
    const { from, to } = getRefreshedPart(cluster.replica.point!);
    if (Math.abs(from - (covered % 1)) > 1e-9) gaps++;
    covered += to - from;
    cluster.sync();
  }
  t.same([gaps, covered.toFixed(4)], [0, "1.0000"]);
});
