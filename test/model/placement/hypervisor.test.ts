/** A cluster with two hypervisors. The Xen nodes are the empty ones, where every wrong decision would put a VM. */
import t from "tap";
import { planDrain } from "../../../src/controllers/node/drain-plan.ts";
import { exportPlanFile } from "../../../src/controllers/placement/export-planfile.ts";
import type { NodeInfo } from "../../../src/model/node/node.ts";
import { checkPlacement } from "../../../src/model/placement/constraints.ts";
import { deriveDefinition } from "../../../src/model/vm/inheritance.ts";
import { createViewValidator } from "../../../src/model/vm/validate-in-cluster.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { runWhatIf } from "../../../src/offline/planfile/run.ts";
import { planPlacements } from "../../../src/scheduler/plan.ts";
import { rebalance } from "../../../src/scheduler/rebalance.ts";
import { checkTolerance } from "../../../src/scheduler/tolerance/tolerance.ts";
import { CommandLog, definition, diskIn, expiry, fencing, INFO, pool } from "../../state/log.ts";
import { createPool } from "../../support/cluster/commands.ts";

const XEN = { hypervisor: "xen" };
const HA = { ha: { enabled: true, priority: 0, onQuorumLoss: "stop" } } as const;
const XEN_NODE: Partial<NodeInfo> = {
  driver: "script",
  computePlugin: { family: "xen", features: ["reboot"] },
  keeperCannotKill: true,
  memoryMib: 65_536,
};

/** n1 and n2 run QEMU, and n3 and n4 Xen. */
function createCluster(): CommandLog {
  const log = CommandLog.withNodes(4, { actions: ["migrate"] });
  for (const id of ["n3", "n4"]) log.hello(id, XEN_NODE);
  log.ok(pool("shared", true));
  return log;
}

t.test("VMs are placed only on their own hypervisor", async (t) => {
  const log = createCluster();
  const ids = Array.from({ length: 12 }, (_, i) => `v${i}`);
  for (const [i, id] of ids.entries()) log.create(id, i % 4 === 0 ? XEN : {});
  for (const mode of ["one-by-one", "batch"] as const)
    for (const kind of ["start", "recover"] as const) {
      const { placements, rejections } = planPlacements(log.state, { vms: ids, mode, kind, scoring: null }, "s");
      const onXen = placements.filter(({ nodeId }) => nodeId > "n2").map(({ vmId }) => vmId);
      t.same(onXen.toSorted(), ["v0", "v4", "v8"]);
      // Of the 9 others, 2 × 4 fit.
      t.match(rejections, [{ reasons: [{ code: "memory" }, { code: "hypervisor", nodes: 2 }] }]);
    }
  log.apply({ type: "vm.place", placements: [{ vmId: "v1", nodeId: "n3", generation: 0 }], rejections: [] });
  t.equal(log.vm("v1").claim, null, "the applier checks it too");
  t.match(deriveDefinition(log.vm("v0").definition, { purpose: "template" }), XEN, "clones and templates keep it");
});

t.test("the other hypervisor's free memory is of no use", async (t) => {
  const log = createCluster();
  for (const [id, node] of Object.entries({ a: "n1", b: "n2" })) log.running(id, node, { ...HA, memoryMib: 3_072 });
  t.not(checkTolerance(log.state, { nodes: 1, zones: false }).verdict, "protected");
  t.same(rebalance(log.state).steps, []);
  t.notMatch(JSON.stringify(planDrain(log.state, log.state.nodes.get("n1")!, { allowRestart: true, accepted: [] })), /"n[34]"/);
  log.running("x", "n3", { ...HA, ...XEN });
  const { steps } = runWhatIf(exportPlanFile(log.state, { history: false }), "fail n1; drain n3").json;
  t.same(
    steps.flatMap(({ moves }) => moves.filter(({ to }) => to).map(({ vmName, to }) => `${vmName} ${to}`)).filter((move) => move !== "x n4"),
    [],
  );
});

t.test("a VM that the keeper cannot stop fails over only after a fence", async (t) => {
  const log = createCluster();
  log.running("x", "n3", { ...HA, ...XEN, disks: [diskIn("shared")] });
  t.equal(log.vm("x").claim?.deadline, false);
  log.suspect("n3");
  log.apply(expiry("n3", log.term), { term: log.term });
  t.match(log.vm("x"), { state: "unknown", claim: { nodeId: "n3" } });
  log.ok(fencing("n3"));
  const { placements } = planPlacements(log.state, { vms: ["x"], mode: "batch", kind: "recover", scoring: null }, "s");
  t.match([log.vm("x").state, placements], ["recovering", [{ nodeId: "n4" }]]);
});

t.test("a definition that the plugin cannot run is refused", async (t) => {
  const log = createCluster();
  log.ok(createPool({ id: "p-ceph", name: "ceph", shared: true, kind: "rbd" }));
  const validate = (changes: Partial<VmDefinition>, nodeId = ""): string =>
    createViewValidator(log.state, log.state.nodes.get(nodeId) ?? null)(definition("v", changes))[0]?.message ?? "";
  t.equal(validate({ ...XEN, disks: [diskIn("shared")] }), "");
  t.match(validate({ hypervisor: "bhyve" }), /^no node runs bhyve.*`--hypervisor qemu` or `--hypervisor xen`/);
  t.match(validate({}, "n3"), /^node n3 does not run qemu.*`--hypervisor xen`$/);
  const needs: Record<string, Partial<VmDefinition>> = {
    "firmware, tpm": { firmware: "uefi", tpm: true },
    watchdog: { watchdog: true },
    "cpu-share": { cpuShare: 0.5 },
    "emulated-disks": { disks: [{ ...diskIn("shared"), bus: "sata" }] },
    "network-disks": { disks: [diskIn("ceph")] },
    "shared-qcow2": { disks: [{ ...diskIn("shared"), format: "qcow2" }] },
    "io-limits": { disks: [{ ...diskIn("shared"), limits: { iops: 100 } }] },
    replication: { ha: { ...HA.ha, maxLoss: "5m" } },
  };
  for (const [features, changes] of Object.entries(needs)) {
    t.match(validate({ ...XEN, ...changes }), `its xen plugin does not support ${features};`);
    t.equal(validate(changes), "");
  }
  log.create("dog", { ...XEN, watchdog: true });
  log.hello("n4", { ...XEN_NODE, computePlugin: { family: "xen", features: ["watchdog"] } });
  const [n3, n4] = ["n3", "n4"].map((id) => checkPlacement(log.state, log.vm("dog"), log.state.nodes.get(id)!));
  t.match([n3, n4], [{ code: "hypervisor" }, null], "each node has its own features");
});

t.test("what the plugin cannot do to a VM is refused before a task starts", async (t) => {
  const log = createCluster();
  log.ok(pool("local", false));
  log.ok(createPool({ id: "p-ceph", name: "ceph", shared: true, kind: "rbd" }));
  log.hello("n3", { ...XEN_NODE, pools: [...INFO.pools, { ...INFO.pools[0]!, poolId: "p-ceph" }] });
  log.running("x", "n3", { ...XEN, disks: [diskIn("shared")] });
  const desire = (action: "pause" | "restart" | "force-restart" | "force-shutdown") =>
    ({ type: "vm.desire", vmId: "x", action, nodeId: null }) as const;
  const snapshot = { type: "snapshot.create", id: "s", name: "s", kind: "vm", description: "", sourceId: "x" } as const;
  const move = (to: string) => ({ type: "vm.move-disks", vmId: "x", pool: to }) as const;
  for (const command of [desire("pause"), desire("force-restart"), snapshot, move("local")])
    t.match(log.refused(command), { code: "hypervisor-unsupported", reason: /while it is running on n3, because the xen plugin/ });
  log.ok(desire("restart"));
  log.ok(desire("force-shutdown"));
  log.report("x", { kind: "gone", cause: "destroyed", detail: "" });
  t.match(log.refused(move("ceph")), { reason: /does not support network-disks/ });
  const vms = [{ id: "copy", definition: definition("copy", { disks: [diskIn("local")] }) }];
  const clone = log.refused({ type: "vm.clone", from: { kind: "vm", id: "x" }, vms, nodeId: null, start: true });
  t.match(clone, { reason: /would tie the VM to n3: node runs xen, but the VM is for qemu/ });
  log.ok(snapshot);
});
