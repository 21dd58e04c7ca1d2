/** A real OSD that keeps crashing. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { findCeph } from "../../../src/model/ceph/ceph.ts";
import { countCrashes } from "../../../src/model/ceph/crashes.ts";
import { assessStorage } from "../../../src/model/health/ceph.ts";
import { GIB } from "../../support/cluster/storage.ts";
import { cephMissing } from "../../support/real/ceph.ts";
import { startLocalCluster } from "./local-cluster.ts";

t.setTimeout(600_000);
await t.test("its crashes are counted, and the other disk of its node takes over", { skip: cephMissing }, async (t) => {
  const { state, store, ask, newDisk, hosts, until } = await startLocalCluster(t);
  const added = { ...newDisk("n3", "", 2 * GIB), device: null };
  await ask({ type: "ceph.add-disks", disks: [added] });
  const getDisk = () => findCeph(state)!.status?.disks.find(({ id }) => id === added.id);
  const isClean = (): boolean => {
    const { groups, unsettled, disks } = findCeph(state)!.status ?? {};
    return disks?.filter(({ isUp }) => isUp).length === 4 && unsettled !== true && groups!.total > 0 && groups!.clean === groups!.total;
  };
  for (let crashes = 1; crashes <= 3; crashes++) {
    await until("a healthy storage", isClean);
    t.equal(getDisk()?.isIn, true);
    const { pid } = JSON.parse(readFileSync(join(hosts[2]!.dataDir, "services", `roost-ceph-osd-${added.id}`), "utf8")) as { pid: number };
    process.kill(pid, "SIGSEGV");
    await until("the crash to be counted", () => countCrashes(state, state.cephDisks.get(added.id)!) === crashes);
    await until("Ceph to notice", () => !isClean());
  }
  await until("three replicas without it", () => getDisk()?.isIn === false && isClean());
  t.match(assessStorage(state, store.nowMs + 3_600_000)!.findings[0], {
    code: "storage-disk-out",
    what: "it has crashed 3 times in the last hour; it has been taken out",
  });
});
