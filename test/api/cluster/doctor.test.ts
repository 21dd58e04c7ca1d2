import t from "tap";
import { dryRun } from "../../../src/api/dry-run.ts";
import { doctorService } from "../../../src/api/cluster/doctor.ts";
import { reflinkHints } from "../../../src/model/health/repairs.ts";
import { poolStatus, testNode, testPool, testView } from "../../support/cluster/builders.ts";
import type { Volume } from "../../../src/model/volume/volume.ts";
import { errorWith } from "../../support/messages.ts";
import { nodeInfo, testCluster } from "../../support/api/cluster.ts";
import { createPool } from "../../support/cluster/commands.ts";

t.test("the doctor offers repairs, and applies only those that were confirmed", async (t) => {
  const cluster = await testCluster();
  const { store, nodeIds } = cluster;
  const [nodeId = ""] = nodeIds;
  await store.propose(createPool({ id: "p", name: "vms", shared: false }), { actor: "test" });
  await store.propose({ type: "node.info", nodeId, info: nodeInfo() }, { actor: "test" });
  const files = ["1", "2"].map((digit) => `vol-${digit.repeat(36)}.qcow2`);
  cluster.inspections.set(nodeId, {
    nodeId,
    domains: [],
    hypervisorProblem: "",
    registrations: [],
    keeperProblem: "",
    missingPools: [],
    sessions: 0,
    volumes: files.map((name) => ({ poolId: "p", name, allocatedBytes: 512, sizeBytes: 1_024 })),
    leftovers: [{ kind: "scratch", id: "p", bytes: 2 ** 20 }],
  });
  const removed: unknown[] = [];
  cluster.server.subsystems.vms.removeLeftover = (leftover) => Promise.resolve(void removed.push(leftover));

  const { findings, repairs } = await doctorService.Diagnose({}, cluster.as());
  t.match(findings, [{ code: "orphan-volume" }, { code: "orphan-volume" }, { code: "scratch-files", message: /1 MiB/ }]);
  t.match(repairs, [
    { description: /^Delete the unused scratch files in pool vms/ },
    { description: /to the trash, which deletes it after/ },
  ]);
  const ids = (repairs ?? []).slice(0, 2).map(({ id }) => id ?? "");
  t.match(await doctorService.Repair({ repairs: ids }, cluster.as()), { repairs: { length: 2, 0: { error: /^$/ }, 1: { error: /^$/ } } });
  t.same(removed, [{ kind: "scratch", id: "p" }]);
  t.match([...store.view().volumes.values()], { length: 1, 0: { file: files[0], nodeId, sizeBytes: 1_024, removed: Object } });

  const adopt = (file: string) =>
    store.propose({ type: "volume.adopt-orphan", pool: "vms", file, nodeId, sizeBytes: 0 }, { actor: "test" });
  await t.rejects(adopt(files[0]!), errorWith("not-an-orphan"));
  await t.rejects(adopt("../base.qcow2"), /not the name of a disk file/);
});

t.test("XFS or btrfs is recommended for pools with VM disks and without reflinks", async (t) => {
  const recommend = (reflink: boolean, vmId: string | null) => {
    const view = testView([testNode("n1", { pools: [{ ...poolStatus("vms", true), reflink }] })], [], [testPool("vms", false)]);
    return reflinkHints({
      ...view,
      volumes: new Map([["v", { role: { kind: "disk" }, pool: "vms", vmId } as Volume]]) as typeof view.volumes,
    });
  };
  t.match(recommend(false, "web"), [{ code: "no-reflink", do: /XFS or btrfs/ }]);
  t.same([...recommend(true, "web"), ...recommend(false, null)], []);
});

t.test("other work runs between the connections to the nodes", async (t) => {
  const cluster = await testCluster(3);
  const { dialer } = cluster.server;
  const { inspect } = dialer;
  const events: string[] = [];
  dialer.inspect = (...args) => {
    events.push("connect");
    setImmediate(() => events.push("other work"));
    return inspect(...args);
  };
  await doctorService.Diagnose({}, cluster.as());
  t.same(events.slice(0, 3), ["connect", "other work", "connect"]);
});

t.test("a dry run of a repair inspects the other nodes", async (t) => {
  const cluster = await testCluster(3);
  const result = await dryRun(cluster.as(), "Repair", doctorService.Repair, { repairs: [] });
  t.same([result.response, result.skipped], [{ repairs: [] }, []]);
});

t.test("an unexpected error while asking a node is a finding, and does not end the process", async (t) => {
  const cluster = await testCluster(3);
  cluster.server.dialer.readClock = () => {
    throw new Error("unexpected");
  };
  const { findings } = await doctorService.Diagnose({}, cluster.as());
  t.match(
    findings?.find(({ code }) => code === "unchecked"),
    { subject: "the clock", message: "could not be checked: unexpected" },
  );
});

t.test("the doctor reports the problems of the cluster itself", async (t) => {
  const cluster = await testCluster();
  const info = { ...nodeInfo(), watchdogMs: 600_000 };
  await cluster.store.propose({ type: "node.info", nodeId: cluster.nodeIds[0]!, info }, { actor: "test" });
  t.match((await doctorService.Diagnose({}, cluster.as())).findings, [{ title: "A watchdog timeout is too long for HA" }]);
});

t.test("the doctor does not call an alert resolved that it could not check", async (t) => {
  const cluster = await testCluster();
  const { store, nodeIds } = cluster;
  const where = store.view().nodes.get(nodeIds[0]!)!.name;
  const problem = { code: "detached-disk", severity: "error", where, subject: "vm db", what: "", do: "" } as const;
  await store.propose({ type: "alert.change", begin: [{ id: "a", problem }], end: [] }, { actor: "test" });
  t.same((await doctorService.Diagnose({}, cluster.as())).resolvedAlerts, ["a"]);
  const inspection = await cluster.server.subsystems.vms.inspect();
  cluster.inspections.set(nodeIds[0]!, { ...inspection, hypervisorProblem: "timed out" });
  t.same((await doctorService.Diagnose({}, cluster.as())).resolvedAlerts, []);
});

t.test("a node cannot break the inspection with a flood of pools", async (t) => {
  const cluster = await testCluster();
  await cluster.store.propose(createPool({ id: "p", name: "vms", shared: false }), { actor: "test" });
  const missingPools = Array.from({ length: 200_000 }, (_, i) => ({ ...poolStatus("vms", false), poolId: i % 2 === 0 ? "p" : `p${i}` }));
  cluster.inspections.set(cluster.nodeIds[0]!, { ...(await cluster.server.subsystems.vms.inspect()), missingPools });
  t.match((await doctorService.Diagnose({}, cluster.as())).findings, { length: 1, 0: { subject: "pool vms" } });
});
