/** Every kind of resource that can stop serving has a finding, an alert and a metric when it does. */
import t from "tap";
import { listProblems } from "../../../src/controllers/health/runner.ts";
import { toNode } from "../../../src/api/messages/convert.ts";
import { renderMetrics } from "../../../src/api/metrics.ts";
import { listResourceHealth, type RESOURCE_CHECKS } from "../../../src/controllers/health/resources.ts";
import { doctorService } from "../../../src/api/cluster/doctor.ts";
import { statusService } from "../../../src/api/cluster/status.ts";
import { getStorage } from "../../../src/api/ceph/status.ts";
import type { NodeInfo } from "../../../src/model/node/node.ts";
import { listResources } from "../../../src/model/resource.ts";
import { RESOURCE_KINDS } from "../../../src/model/resources.ts";
import type { RowChange, State } from "../../../src/state/state.ts";
import { testCluster } from "../../support/api/cluster.ts";
import { poolStatus, testPool } from "../../support/cluster/builders.ts";
import { createBalancer, withEdgeNodes } from "../../support/cluster/edges.ts";
import { storageCluster } from "../../support/cluster/storage.ts";
import { createCa } from "../../../src/cluster/certificates/ca.ts";
import { diskIn } from "../../state/log.ts";
import { finishSteps } from "../../../src/base/async/steps.ts";

type Checks = typeof RESOURCE_CHECKS;
type CheckedTable = { [Table in keyof Checks]: Checks[Table] extends string ? never : Table }[keyof Checks];

const NOW_MS = Date.UTC(2030, 0, 1);
const ca = await createCa({ clusterId: "c", nowMs: NOW_MS, serial: new Uint8Array(16).fill(1) });
const BALANCER = { ...createBalancer("one").spec, vms: ["vm0"] };

/** Rows have only the fields that the checks read. */
function put(state: State, table: string, row: object, key = "one"): void {
  (state[table as "vms"] as Map<string, object>).set(key, { id: key, name: key, vdc: "default", ...row });
}

function putEdge(state: State, kind: string, status: object): void {
  put(state, "edges", { kind, nodeId: "n1", ports: [], status: { problem: "", members: {}, ...status } });
}

function reportOnN1(state: State, info: Partial<NodeInfo>): void {
  const node = state.nodes.get("n1")!;
  state.nodes.set("n1", { ...node, info: { ...node.info!, ...info } });
}

const breakEdge = (table: string, kind: string) => (state: State) => {
  put(state, table, { ports: [] });
  putEdge(state, kind, { problem: "it broke" });
};

const failVm = (state: State): void => void state.vms.set("vm0", { ...state.vms.get("vm0")!, state: "failed" });

/** For each kind, a way in which a resource named `one` stops serving. The compiler asks for a line for each kind. */
const FAILURES: Record<CheckedTable, (state: State) => void> = {
  pools(state) {
    put(state, "pools", { ...testPool("one", true), id: "one" });
    reportOnN1(state, { pools: [{ poolId: "one", available: false, problem: "it is not mounted", totalBytes: 0, freeBytes: 0 }] });
  },
  policies(state) {
    put(state, "policies", {
      enabled: true,
      strength: "must",
      members: ["vm0"],
      memberLabels: {},
      target: { kind: "nodes", nodeIds: ["n2"], labels: {} },
    });
  },
  networks(state) {
    put(state, "networks", { number: 2 });
    reportOnN1(state, { networks: [{ networkId: "one", mode: "bridged", problem: "br0 is down", isLinkDown: true }] });
  },
  loadBalancers(state) {
    put(state, "loadBalancers", BALANCER);
    putEdge(state, "load-balancer", { members: { vm0: "unhealthy" } });
  },
  floatingIps(state) {
    put(state, "floatingIps", { target: { vmId: "vm0" } });
    failVm(state);
  },
  portForwards(state) {
    put(state, "portForwards", { vmId: "vm0" });
    failVm(state);
  },
  certificates: (state) => put(state, "certificates", { issued: { startsAtMs: 0, expiresAtMs: NOW_MS + 1_000 } }),
  natGateways: breakEdge("natGateways", "nat-gateway"),
  vpns: breakEdge("vpns", "vpn"),
  clusterAddresses: breakEdge("clusterAddresses", "cluster-address"),
  vpnPeers(state) {
    put(state, "vpnPeers", { vpnId: "one", subnets: ["192.0.2.0/24"] });
    putEdge(state, "vpn", {});
  },
  services: (state) => put(state, "services", { power: "on", counts: { web: 1 }, roles: [{ name: "web", after: [] }], refusal: "quota" }),
  backupStores: (state) =>
    put(state, "backupStores", { address: { kind: "s3" }, secrets: {}, failures: { read: { message: "no", hint: "" } } }),
  backupSchedules(state) {
    const vm = state.vms.get("vm0")!;
    state.vms.set("vm0", { ...vm, homeNodeId: "n1", definition: { ...vm.definition, disks: [diskIn("vms")] } });
    put(state, "backupStores", { address: { kind: "s3" }, secrets: {} }, "nas");
    put(state, "backupSchedules", { crons: { backup: "0 2 * * *" }, timeZone: "UTC", vmIds: ["vm0"], createdAtMs: 0 });
  },
  schedules(state) {
    put(state, "schedules", { lastRun: { id: "run", atMs: NOW_MS } });
    state.scheduleRuns.set("run", { failures: [{ target: "", message: "it broke" }] } as never);
  },
  clouds: (state) => put(state, "clouds", { problem: "it broke" }),
  receivers: (state) => put(state, "receivers", { problem: "connection refused" }),
  hostDevices(state) {
    put(state, "hostDevices", { match: ["pci:10de:2204"], vdcs: [] });
    reportOnN1(state, {
      deviceGroups: [{ members: [{ address: "0000:01:00.0", id: "pci:10de:2204" }], problem: "it is in use" }],
    } as NodeInfo);
  },
};

for (const [table, fail] of Object.entries(FAILURES))
  t.test(`${table}: a failure raises an alert and shows in the metric`, async (t) => {
    const log = withEdgeNodes(1);
    log.running("vm0", "n1");
    log.state.write({ table: "cluster", key: "self", row: { ...log.state.cluster!, caCertificate: ca.certificatePem } });
    const isReported = (): boolean => listProblems(log.state, NOW_MS, null).some(({ subject }) => subject.endsWith(" one"));
    t.notOk(isReported());
    fail(log.state);
    t.ok(isReported());
    t.match(
      finishSteps(listResourceHealth(log.state, NOW_MS)).filter(({ name }) => name === "one"),
      [{ health: /^(?:warning|error)$/ }],
    );
  });

t.test("a port forward that a firewall blocks is not healthy", async (t) => {
  const log = withEdgeNodes(1);
  log.running("vm0", "n1");
  put(log.state, "firewalls", { vms: ["vm0"], labels: {}, allow: ["tcp/80"] });
  put(log.state, "leases", { networkId: "net", vmId: "vm0" }, "10.200.0.9");
  reportOnN1(log.state, { networks: [{ networkId: "net", mode: "bridged", problem: "" }] });
  for (const vmPort of [22, 80])
    put(log.state, "portForwards", { vmId: "vm0", ip: "10.200.0.9", protocol: "tcp", port: vmPort, vmPort }, `to${vmPort}`);
  t.match(
    finishSteps(listResourceHealth(log.state, NOW_MS)).filter(({ kind }) => kind === "port-forward"),
    [{ findings: [{ what: "a firewall of vm0 blocks tcp/22" }] }, { health: "ok" }],
  );
});

t.test("what no reachable node has reported is unknown", async (t) => {
  const { state } = withEdgeNodes(2);
  put(state, "pools", { ...testPool("one", true), id: "one" });
  put(state, "networks", { number: 2 });
  put(state, "hostDevices", { match: ["pci:10de:2204"], vdcs: [] });
  const listHealth = (): string[] =>
    finishSteps(listResourceHealth(state, NOW_MS)).flatMap(({ name, health }) => (name === "one" ? health : []));
  t.same(listHealth(), ["unknown", "unknown", "unknown"]);
  reportOnN1(state, {
    pools: [{ ...poolStatus("one", true), poolId: "one" }],
    networks: [{ networkId: "one", mode: "bridged", problem: "" }],
    deviceGroups: [{ members: [{ address: "0000:01:00.0", id: "pci:10de:2204" }], problem: "" }],
  } as NodeInfo);
  t.same(listHealth(), ["ok", "ok", "ok"]);
  state.nodes.set("n1", { ...state.nodes.get("n1")!, state: "unreachable" });
  t.same(listHealth(), ["unknown", "unknown", "unknown"]);
});

t.test("a store is healthy only once it has been seen and read, and a silent receiver never is", async (t) => {
  const { state } = withEdgeNodes(1);
  const store = { address: { kind: "dir", path: "/mnt" }, secrets: {}, vdcs: [] };
  const getHealth = (wanted: string) => finishSteps(listResourceHealth(state, NOW_MS)).find(({ kind }) => kind === wanted)?.health;
  put(state, "receivers", {});
  t.equal(getHealth("receiver"), "unchecked");
  put(state, "backupStores", { ...store, scannedAtMs: 1 });
  t.equal(getHealth("backup-store"), "unknown");
  reportOnN1(state, { backupStores: [{ storeId: "one", problem: "" }] });
  t.equal(getHealth("backup-store"), "ok");
  put(state, "backupStores", store);
  t.equal(getHealth("backup-store"), "unknown");
});

t.test("a load balancer without a healthy member is in the doctor, the status and the metrics at once", async (t) => {
  const cluster = await testCluster();
  const { state } = cluster.store;
  const [nodeId = ""] = cluster.nodeIds;
  put(state, "loadBalancers", BALANCER);
  put(state, "edges", { kind: "load-balancer", nodeId, ports: [], status: { problem: "", members: {} } });
  t.match((await doctorService.Diagnose({}, cluster.as())).findings, [{ code: "degraded", subject: "load balancer one" }]);
  t.match(await statusService.GetStatus({ consistency: "CONSISTENCY_LINEARIZABLE" }, cluster.as()), {
    health: "warning",
    problems: ["1 load balancer with problems"],
  });
  const metrics = await renderMetrics({
    view: state,
    nodeId,
    nowMs: NOW_MS,
    leadership: { leading: true, term: 1, silentMs: 0 },
    usage: { node: () => null, vms: () => [] },
    process: { cpuSeconds: 0, memoryBytes: 0, startedSeconds: 0 },
  });
  t.match(metrics, 'roost_resource_health{kind="load-balancer",name="one",vdc="default",health="warning"} 1');
});

t.test("no message shows what an unreachable node last measured", async (t) => {
  const log = withEdgeNodes(2);
  const { state } = log;
  log.ok(createBalancer("one"));
  putEdge(state, "load-balancer", { members: { old: "draining" } });
  const pool = testPool("vms", false);
  state.write({ table: "pools", key: pool.id, row: pool } satisfies RowChange);
  reportOnN1(state, {
    freeMemoryMib: 77_777,
    values: { temperature: "77777" },
    pools: [{ ...poolStatus("vms", true), freeBytes: 77_777 }],
    networks: [{ networkId: "net", mode: "bridged", problem: "77777" }],
  });
  const render = (): string =>
    JSON.stringify([
      toNode(state, state.nodes.get("n1")!, null, true),
      RESOURCE_KINDS.map((kind) => listResources(kind, state).map((row) => kind.toMessage(row, state))),
    ]);
  t.match(render(), /77777.*"active"/);
  state.nodes.set("n1", { ...state.nodes.get("n1")!, state: "unreachable", parkedMs: 60_000 });
  t.notMatch(render(), /77777|"active"|draining/);
  t.match(render(), "unknown, because the node is unreachable");
  t.match(finishSteps(listResourceHealth(state, NOW_MS)).at(-1), { name: "one", health: "unknown" });
});

t.test("the storage of hosts that are off is not shown as up", async (t) => {
  const cluster = await storageCluster();
  await cluster.report();
  const listStates = async (): Promise<string> => {
    const { storage } = await getStorage({ consistency: "CONSISTENCY_LINEARIZABLE" }, cluster.as());
    return [...storage!.monitors!, ...storage!.disks!].map(({ state }) => state).join(" ");
  };
  t.equal(await listStates(), "up up up up up up");
  cluster.editNode("n3", { state: "unreachable" });
  t.equal(await listStates(), "up up unknown up up unknown");
  await cluster.ask({ type: "cluster.recover", keepNodeId: cluster.node("n1").id, node: null, generation: 9, off: [], why: "restore" });
  t.equal(await listStates(), "unknown unknown unknown unknown unknown unknown");
});
