/** The cluster storage in the HA verdict, forecasts, admission and what-if. */
import t from "tap";
import { checkSignalFreeze, forecastOutage } from "../../../src/model/ha/quorum-loss.ts";
import { getToleranceGoal } from "../../../src/model/placement/tolerance.ts";
import { assessStorageFailure } from "../../../src/model/ceph/failures.ts";
import { type CephStatus, findCeph } from "../../../src/model/ceph/ceph.ts";
import { getDataPool, type StoragePolicy } from "../../../src/model/pool/storage-policy.ts";
import type { DiskDefinition, VmDefinition } from "../../../src/model/vm/vm.ts";
import { planWithReserve } from "../../../src/controllers/placement/admission.ts";
import { StrandedVms } from "../../../src/controllers/ha/stranded-vms.ts";
import { createHaEvaluator } from "../../../src/controllers/ha/verdict.ts";
import { parseWhatIf } from "../../../src/controllers/placement/what-if-script.ts";
import { whatIf } from "../../../src/controllers/placement/what-if.ts";
import { checkTolerance } from "../../../src/scheduler/tolerance/tolerance.ts";
import { EMPTY_STATUS } from "../../../src/storage/ceph/status.ts";
import { CommandLog, diskIn, pool } from "../../state/log.ts";
import { createPool } from "../../support/cluster/commands.ts";

const DEGRADED = { groups: { total: 8, clean: 0, degraded: 8, inactive: 0 } };

/** Five voters with monitors, and a disk `dN` on each node `nN` that has a zone in `zones`. */
function cluster(zones: string[] = ["", "", ""]) {
  const pools = ["cluster", "nfs"].map((poolId) => ({ poolId, available: true, problem: "", freeBytes: 2 ** 40, totalBytes: 2 ** 40 }));
  const log = CommandLog.withNodes(5, { actions: ["freeze"], pools });
  const { state } = log;
  for (const { poolId } of pools) log.ok(createPool({ ...pool(poolId, true).spec, id: poolId }));
  state.write({ table: "pools", key: "cluster", row: { ...state.pools.get("cluster")!, kind: "rbd", managed: true } });
  const nodeIds = [...state.nodes.keys()];
  for (const [index, id] of nodeIds.entries())
    state.write({ table: "nodes", key: id, row: { ...state.nodes.get(id)!, role: "voter", zone: zones[index] ?? "" } });
  for (const osdId of zones.keys()) {
    const row = {
      id: `d${osdId + 1}`,
      nodeId: `n${osdId + 1}`,
      device: null,
      sizeBytes: 2 ** 40,
      osdId,
      phase: "active",
      revision: 1,
    } as const;
    state.write({ table: "cephDisks", key: row.id, row });
  }
  const report = (changes: Partial<CephStatus> = {}, down = ""): void => {
    const disks = [...state.cephDisks.keys()].map((id) => ({ id, isUp: id !== down, isIn: true, usedBytes: 0 }));
    const monitors = nodeIds.map((nodeId) => ({ nodeId, address: nodeId }));
    const status = { ...EMPTY_STATUS, quorum: nodeIds, disks, ...changes };
    const rest = {
      fsid: "",
      keys: {},
      keyGeneration: 0,
      network: null,
      profile: "trial",
      isFormed: true,
      poolId: "cluster",
      createdAtMs: 0,
      revision: 1,
    } as const;
    state.write({ table: "ceph", key: "self", row: { ...rest, monitors, status } });
  };
  report();
  const effect = (lost: string, policy?: StoragePolicy) =>
    assessStorageFailure(state, lost.split(" "))([getDataPool(policy)])?.effect ?? "none";
  return { log, state, report, effect };
}

const inCluster = (disk: Partial<DiskDefinition> = {}): Partial<VmDefinition> => ({ disks: [{ ...diskIn("cluster"), ...disk }] });

t.test("which failures block I/O or lose data", async (t) => {
  const { log, effect, report } = cluster();
  t.same(
    ["n1", "n4 n5", "n1 n2", "n1 n2 n3", "n1 n4 n5"].map((lost) => effect(lost)),
    ["none", "none", "blocked", "lost", "blocked"],
  );
  t.same([effect("n1", { replicas: 2 }), effect("n1 n2", { replicas: 2 })], ["blocked", "lost"]);
  log.ok({ type: "setting.set", key: "storage.minReplicas", value: 1 });
  t.same([effect("n1", { replicas: 2 }), effect("n1 n2")], ["none", "none"], "with consent, one replica is enough");
  log.ok({ type: "setting.set", key: "storage.minReplicas", value: 2 });
  report(DEGRADED, "d2");
  t.same([effect("n1"), effect("n2"), effect("n4"), effect("n1 n3")], ["blocked", "none", "none", "lost"], "a disk is down");
  report(DEGRADED);
  t.equal(effect("n1"), "blocked", "a disk is catching up");
  report({ ...DEGRADED, spareNodes: ["n1"] });
  t.equal(effect("n1"), "none", "unless Ceph says that it can spare the node");

  const four = cluster(["", "", "", ""]);
  four.report({}, "d2");
  t.equal(four.effect("n1"), "none", "a failed disk's data has been copied");
  t.equal(cluster(["a", "a", "b", "c"]).effect("n1 n2"), "none", "replicas are spread over three zones");
  t.equal(cluster(["a", "a", "b", "b"]).effect("n1 n2"), "blocked", "but not over two");
});

t.test("the verdict and what-if", async (t) => {
  const { log, state, report } = cluster();
  log.running("web", "n1", inCluster());
  log.running("old", "n1", { disks: [diskIn("nfs")] });
  const judge = (name: string) => createHaEvaluator(state)(log.vm(name));
  t.equal(judge("web").code, "protected");
  const { steps, stranded } = whatIf(state, parseWhatIf("fail n2; fail n1"), []);
  t.same(steps[0]?.notes, []);
  t.match(steps[1]?.notes, [/only 1 of its 3 replicas/]);
  t.same(
    stranded.map(({ vmName }) => vmName),
    ["web"],
  );
  report(DEGRADED, "d2");
  t.match(judge("web"), { code: "storage", reason: /blocks I\/O/ });
  t.equal(judge("old").code, "protected");
  t.match(checkTolerance(state, { nodes: 1, zones: false }), {
    verdict: "overcommitted",
    impossible: [{ kind: "storage", vmIds: ["web"] }],
  });
});

t.test("a node that is cut off from the storage releases only the VMs that need it, and that can restart", async (t) => {
  const { log, state, report } = cluster();
  log.running("web", "n1", inCluster());
  log.running("old", "n1", { disks: [diskIn("nfs")] });
  log.running("pet", "n1", { ...inCluster(), ha: { enabled: false, priority: 0, onQuorumLoss: "stop" } });
  report(DEGRADED, "d2");
  t.same([...new StrandedVms("n1").list(state, 0, true)], [], "the storage would block it anywhere");
  report(DEGRADED, "d1");
  t.same([...new StrandedVms("n1").list(state, 0, true)], [log.vm("web").id]);
  log.ok({ type: "ha.pause", durationMs: 60_000 });
  log.ok({ type: "node.pause", nodeId: "n1", pauseRevision: state.index, durationMs: 60_000 }, { origin: "n1" });
  t.same([...new StrandedVms("n1").list(state, 0, true)], [], "and none while HA is paused");
  log.report("web", { kind: "gone", cause: "stranded", detail: "" });
  t.match(log.vm("web"), { state: "recovering", reason: { code: "cut-off-from-storage" }, failover: { proof: { kind: "release" } } });
});

t.test("it also gives up one that is migrating, which cannot finish while its I/O hangs", async (t) => {
  const { log, state, report } = cluster();
  log.running("web", "n1", inCluster());
  for (const nodeId of ["n1", "n2"])
    log.ok({ type: "node.info", nodeId, info: { ...state.nodes.get(nodeId)!.info!, actions: ["migrate"] } }, { origin: nodeId });
  log.ok({ type: "vm.migrate", vmId: "web", nodeId: "n2", generation: log.vm("web").generation, why: "" });
  report(DEGRADED, "d1");
  t.same([...new StrandedVms("n1").list(state, 0, true)], ["web"]);
});

t.test("a VM that has lost its SAN is released only after another node has had the pool for a while", async (t) => {
  const { log, state } = cluster();
  for (const name of ["web", "idle"]) log.running(name, "n1", { disks: [diskIn("nfs")] });
  log.report("web", { kind: "paused", trouble: { cause: "io-error", disks: ["vda"] } });
  const stranded = new StrandedVms("n1");
  const listAt = (seconds: number, lostOn: RegExp): string[] => {
    for (const node of state.nodes.values()) {
      const pools = node.info!.pools.map((status) => ({ ...status, available: !lostOn.test(node.id) }));
      state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info!, pools } } });
    }
    return [...stranded.list(state, seconds * 1_000, false)];
  };
  t.same([listAt(0, /n1/), listAt(60, /n1/)], [[], []], "a mount may have pending writes");
  state.write({ table: "pools", key: "nfs", row: { ...state.pools.get("nfs")!, kind: "lvm" } });
  t.same([listAt(100, /n2/), listAt(160, /n2/)], [[], []], "a bad sector");
  t.same([listAt(200, /n1/), listAt(210, /n/), listAt(290, /n/)], [[], [], []], "the SAN fails, and n1 notices first");
  t.same([listAt(300, /n1/), listAt(329, /n1/)], [[], []], "it returns, and n1 may notice last");
  t.same(listAt(330, /n1/), [log.vm("web").id]);
});

t.test("a guest that has had no I/O error keeps running when the check of its pool fails", async (t) => {
  const { log, state } = cluster();
  log.running("nvme", "n1", { disks: [{ ...diskIn("nfs"), bus: "nvme" }] });
  log.running("idle", "n1", { disks: [diskIn("nfs")] });
  const node = state.nodes.get("n1")!;
  const pools = node.info!.pools.map((status) => ({ ...status, available: false }));
  state.write({ table: "nodes", key: "n1", row: { ...node, info: { ...node.info!, pools } } });
  state.write({ table: "pools", key: "nfs", row: { ...state.pools.get("nfs")!, kind: "lvm" } });
  const stranded = new StrandedVms("n1");
  stranded.list(state, 0, false);
  t.same([...stranded.list(state, 30_000, false)], []);
});

t.test("a guest whose LUN has become another volume is stopped at once, although it can restart nowhere", async (t) => {
  const { log, state } = cluster();
  log.running("erp", "n1", { disks: [diskIn("nfs")], ha: { enabled: false, priority: 0, onQuorumLoss: "stop" } });
  log.running("other", "n1", inCluster());
  state.write({ table: "pools", key: "nfs", row: { ...state.pools.get("nfs")!, kind: "iscsi-san", lunId: "naa.6001" } });
  t.same([...new StrandedVms("n1").list(state, 0, false)], []);
  t.same([...new StrandedVms("n1").list(state, 0, false, new Set(["nfs"]))], ["erp"], "the node needs no quorum to report it first");
});

t.test("admission looks at the layout, not at a temporary degradation", async (t) => {
  const { log, state, report } = cluster();
  log.create("web", inCluster());
  const admit = (tolerate: number) => {
    log.ok({ type: "setting.set", key: "ha.tolerate", value: tolerate });
    t.equal(getToleranceGoal(state.cluster!.settings).nodes, tolerate);
    return planWithReserve(state, { vms: ["web"], mode: "batch", kind: "start", scoring: null }, "seed").plan;
  };
  report(DEGRADED, "d2");
  t.equal(admit(1).placements.length, 1);
  t.match(JSON.stringify(admit(2).rejections), /if n1 and n2 failed, the cluster storage would have too few replicas/);
});

t.test("an outage of the cluster network", async (t) => {
  const { log, state } = cluster();
  log.ok({ type: "setting.set", key: "ha.onQuorumLoss", value: "freeze" });
  const vms: Record<string, Partial<VmDefinition>> = {
    plain: inCluster(),
    mixed: { disks: [diskIn("cluster"), { ...diskIn("nfs"), target: "vdb" }] },
    shareable: inCluster({ shareable: true }),
    watchdog: { ...inCluster(), watchdog: true },
    nfs: { disks: [diskIn("nfs")] },
  };
  const rows = Object.entries(vms).map(([name, definition]) => {
    log.create(name);
    return { ...log.vm(name), definition: { ...log.vm(name).definition, ...definition } };
  });
  const outcomes = () => rows.map((vm) => forecastOutage(state, vm, "n1").outcome);
  t.same(
    rows.filter((vm) => checkSignalFreeze(state, vm) === null).map(({ id }) => id),
    ["plain"],
  );
  t.same(outcomes(), ["resumes", "restarts", "restarts", "restarts", "depends"]);
  state.write({ table: "ceph", key: "self", row: { ...findCeph(state)!, network: "10.1.0.0/24" } });
  t.same(outcomes(), ["resumes", "depends", "resumes", "resumes", "depends"]);
});
