/** The findings about the cluster storage: one for each cause. ROOST_GOLDEN=write rewrites test/golden/cli/storage-show.txt. */
import t from "tap";
import { listProblems } from "../../../src/controllers/health/runner.ts";
import { startApi } from "../../../src/api/server.ts";
import { clusterStorageService } from "../../../src/api/ceph/ceph.ts";
import { alertService } from "../../../src/api/cluster/alert.ts";
import { statusService } from "../../../src/api/cluster/status.ts";
import { usageService } from "../../../src/api/cluster/usage.ts";
import { runProgram } from "../../../src/cli/program.ts";
import { assessStorage } from "../../../src/model/health/ceph.ts";
import { checkCanTakeOut, computeUsableBytes, measureSafeCapacity } from "../../../src/model/ceph/capacity.ts";
import { type CephStatus, findCeph } from "../../../src/model/ceph/ceph.ts";
import { findStorageWait } from "../../../src/model/ceph/progress.ts";
import { TOO_FULL_TO_START } from "../../../src/model/ceph/safety.ts";
import { cliHost, LATER_MS } from "../../support/api/cli.ts";
import { golden, transcript } from "../../support/api/golden.ts";
import { GIB, storageCluster } from "../../support/cluster/storage.ts";
import { finishSteps } from "../../../src/base/async/steps.ts";
import { diagnose } from "../../support/cluster/diagnose.ts";

const HOUR_MS = 3_600_000;
const DEGRADED = { total: 8, clean: 0, degraded: 8, inactive: 0 };
const RECOVERY = { leftBytes: 6 * GIB, bytesPerSecond: 50 * 2 ** 20 };
const DRAINED = {
  actor: "",
  beganMs: 0,
  limitMs: 0,
  allowRestart: false,
  parallel: 1,
  done: true,
  accepted: [],
  blocked: [],
  evicted: [],
  restarting: [],
};
const checks = (...codes: string[]) => codes.map((code) => ({ code, severity: "warning" as const, message: `about ${code}` }));
const NODE_DOWN_CHECKS = checks("MON_DOWN", "OSD_DOWN", "OSD_HOST_DOWN", "PG_DEGRADED", "SLOW_OPS", "OSD_SLOW_PING_TIME_BACK");

async function formed(size = 3) {
  const cluster = await storageCluster(size);
  const { state, node, editNode, disk, report, store } = cluster;
  await cluster.addKeys();
  const pools = [{ poolId: findCeph(state)!.poolId, available: true, problem: "", totalBytes: 95 * GIB, freeBytes: GIB }];
  for (const { name, info } of state.nodes.values()) editNode(name, { info: { ...info!, pools } });
  await report({}, { registered: [...state.cephDisks.keys()].map((diskId, osdId) => ({ diskId, osdId })) });
  const assess = (afterMs = HOUR_MS) => assessStorage(state, store.nowMs + afterMs)!;
  return {
    ...cluster,
    assess,
    found: (afterMs?: number) => assess(afterMs).findings.map(({ code, where }) => `${code} ${where}`),
    /** What Ceph reports once the node's daemons are gone. */
    lose: (name: string, changes: Partial<CephStatus<string>> = {}) =>
      report({
        down: [disk(name)!.id],
        quorum: cluster.monitors.map(({ nodeId }) => nodeId).filter((id) => id !== node(name).id),
        groups: DEGRADED,
        checks: NODE_DOWN_CHECKS,
        ...changes,
      }),
    fill: (gib: number, changes: Partial<CephStatus<string>> = {}) =>
      report({
        usedBytes: size * gib * GIB,
        disks: [...state.cephDisks.keys()].map((id) => ({ id, isUp: true, isIn: true, usedBytes: gib * GIB })),
        ...changes,
      }),
  };
}

t.test("a host holds at most one replica", (t) => {
  t.equal(computeUsableBytes([100, 100, 100], 0.95), 95);
  t.equal(computeUsableBytes([1_000, 100, 100], 0.95), 95, "the large host cannot help");
  t.equal(computeUsableBytes([1_000, 100, 100, 100, 100], 0.95), 190, "400 for the two other replicas");
  t.equal(computeUsableBytes([], 0.95), 0);
  t.end();
});

t.test("formation is quiet, unless it is stuck", async (t) => {
  const { state, store, node } = await storageCluster();
  t.same(assessStorage(state, store.nowMs), { health: "forming", summary: "The cluster storage is being set up", findings: [] });
  const missingPools = [{ poolId: findCeph(state)!.poolId, available: false, problem: "timeout", totalBytes: 0, freeBytes: 0 }];
  const empty = { domains: [], hypervisorProblem: "", registrations: [], keeperProblem: "", volumes: [], sessions: 0 };
  t.same(finishSteps(diagnose(state, [{ ...empty, nodeId: node("n1").id, missingPools }])), []);
  t.match(assessStorage(state, store.nowMs + HOUR_MS), { health: "error", findings: [{ code: "storage-unavailable" }] });
});

t.test("a failed node is one finding, which says how the data heals", async (t) => {
  const three = await formed();
  t.same(three.assess(), { health: "ok", summary: "The cluster storage is healthy", findings: [] });
  three.editNode("n3", { state: "fenced" });
  await three.lose("n3");
  t.same(three.found(), ["storage-degraded cluster"]);
  t.match(three.assess().findings[0]!.what, /^node n3 is fenced; .*cannot be restored, because only 2 nodes have a working disk$/);

  const { editNode, lose, assess, found, state } = await formed(4);
  editNode("n3", { state: "unreachable" });
  await lose("n3");
  t.match(assess().findings[0]!.what, /after 10 minutes/);
  const disks = findCeph(state)!.status!.disks.map((disk) => ({ ...disk, isIn: disk.isUp }));
  await lose("n3", { disks, recovery: RECOVERY });
  t.match(assess().findings[0]!.what, /6 GiB left at 50 MiB\/s, about 2m\)/);
  await lose("n3", { disks, groups: { ...DEGRADED, clean: 8, degraded: 0 } });
  t.same(found(), [], "only the alert about the node remains");
});

t.test("maintenance is quiet, and so is catching up afterward", async (t) => {
  const { editNode, lose, report, assess, found, setCeph } = await formed();
  editNode("n2", { state: "unreachable", drain: DRAINED });
  setCeph("n2", { version: "19.2.1" });
  await lose("n2", { checks: [...NODE_DOWN_CHECKS, ...checks("OSD_FLAGS")] });
  t.same(assess(), { health: "ok", summary: "The cluster storage is running without n2", findings: [] });
  editNode("n2", { state: "ready", drain: undefined as never });
  setCeph("n2", { version: "18.2.8" });
  await report({ groups: DEGRADED, recovery: RECOVERY });
  t.same(found(1_000), []);
  t.same(found(), ["storage-degraded cluster"], "unless it takes long");
});

t.test("trouble on a running node", async (t) => {
  const { report, disk, node, lose, setCeph, found, assess } = await formed();
  const { id } = disk("n2")!;
  await lose("n2");
  t.same(found(), ["storage-offline n2"]);
  setCeph("n2", { problems: [{ daemon: id, message: "Input/output error" }] });
  await report({ down: [id], groups: DEGRADED, checks: checks("OSD_DOWN", "PG_DEGRADED", "RECENT_CRASH") });
  t.same(found(), ["storage-disk-down n2"]);
  t.match(assess().findings[0], { what: /^Input\/output error; /, do: /`roost storage disk replace n2 osd\.1 NEW_DEVICE`/ });
  await report();
  t.same(found(), ["storage-daemon n2"]);
  setCeph("n2", { problems: [{ daemon: "mon", message: "no space left" }] });
  await report({ quorum: [node("n1").id, node("n3").id], checks: checks("MON_DOWN") });
  t.same(found(), ["storage-monitor n2"]);
  setCeph("n2", { problems: [] });
  const disks = ["n1", "n2", "n3"].map((name) => ({ id: disk(name)!.id, isUp: true, isIn: true, usedBytes: 0 }));
  await report({ disks: disks.map((one) => ({ ...one, ...(one.id === id && { slowMs: 400 }) })), checks: checks("SLOW_OPS") });
  t.same(found(), ["storage-disk-slow n2"]);
  await report();
  setCeph("n2", { smart: { [id]: ["pending sectors: 8"] } });
  t.same(found(), ["storage-disk-smart n2"]);
  setCeph("n2", { crashes: { [id]: 3 }, problems: [{ daemon: id, message: "it has crashed" }] });
  t.match(assess().findings[0]!.what, /^it has crashed; it stays in service, because fewer than 3 nodes/);
});

t.test("blocked I/O never suggests replacing the last copy", async (t) => {
  const { report, disk, editNode, assess, found } = await formed();
  const groups = { total: 8, clean: 0, degraded: 0, inactive: 8 };
  await report({ groups, unsettled: true });
  t.same(found(), [], "peering after a change");
  await report({ groups, unsettled: true, blocked: true });
  t.same(found(), ["storage-blocked cluster"], "a disk that keeps failing does not hide it");
  editNode("n3", { state: "fenced" });
  await report({ groups, down: [disk("n2")!.id, disk("n3")!.id] });
  t.same(found(), ["storage-blocked cluster", "storage-disk-down n2"]);
  t.notMatch(JSON.stringify(assess()), /disk replace|node delete/);
  await report({ groups, problem: "timed out", down: [disk("n2")!.id] });
  t.same(found(), ["storage-unavailable cluster"]);
  for (const name of ["n1", "n2"]) editNode(name, { state: "unreachable" });
  t.match(assess(), { health: "unknown", findings: [{ code: "storage-stale" }] });
});

t.test("a coordinator that gets no answer does not prove that Ceph is down", async (t) => {
  const cluster = await formed();
  const { report, setCeph, assess, found } = cluster;
  const listStates = async () =>
    (await clusterStorageService.GetStorage({ consistency: "CONSISTENCY_STALE" }, cluster.as())).storage!.monitors!.map(
      ({ state }) => state,
    );
  await report({ problem: "the Ceph client is not installed" });
  t.same(await listStates(), ["unknown", "unknown", "unknown"]);
  for (const name of ["n1", "n2"]) setCeph(name, { monitor: "in-quorum" });
  setCeph("n3", { monitor: "running" });
  t.same([await listStates(), found()], [["up", "up", "down"], ["storage-stale cluster"]]);
  t.match(assess().findings[0]!.what, /^Ceph has quorum according to n1, n2, but .*client is not installed/);
  t.notMatch(JSON.stringify(assess()), /storage recover/);
});

t.test("zones that are too small for a replica are a finding", async (t) => {
  const { state, ask, node, disk, fill, found } = await formed(4);
  state.write({ table: "cephDisks", key: disk("n4")!.id, row: { ...disk("n4")!, sizeBytes: 20 * GIB } });
  await fill(0, { usedBytes: 90 * GIB });
  for (const [name, zone] of Object.entries({ n1: "a", n2: "a", n3: "b", n4: "c" }))
    await ask({ type: "node.set", nodeId: node(name).id, labels: {}, zone, partition: null });
  t.same(found(), ["storage-headroom cluster", "storage-zones cluster"]);
});

t.test("space", async (t) => {
  const { fill, found, state, store } = await formed(4);
  // Three of four disks hold 3 × 85 GiB. The warning comes at 90% of that, which is 57.4 GiB on each of four.
  await fill(57);
  t.same(found(), []);
  await fill(58);
  t.same(found(), ["storage-headroom cluster"]);
  await fill(80);
  t.same(found(), ["storage-nearly-full cluster"]);
  await fill(95, { checks: checks("OSD_FULL", "POOL_FULL", "SLOW_OPS") });
  const codes = listProblems(state, store.nowMs + HOUR_MS, null).map(({ code }) => code);
  t.same(
    codes.filter((code) => /^(storage|pool)/.test(code)),
    ["storage-full"],
  );
  const three = await formed();
  await three.fill(79);
  t.same(three.found(), [], "three nodes need no space to heal");
});

t.test("on three nodes, a disk's replicas must fit on the other disks of its node", async (t) => {
  const { state, ask, newDisk, disk, report, assess, setCeph } = await formed();
  await ask({ type: "ceph.add-disks", disks: ["n1", "n2", "n3"].map((name) => newDisk(name, "/dev/sdc")) });
  const { id } = disk("n3")!;
  const fill = (gib: number, { own = gib, isUp = true } = {}) => {
    const disks = [...state.cephDisks.keys()].map((one) => ({
      id: one,
      isUp: isUp || one !== id,
      isIn: true,
      usedBytes: (one === id ? own : gib) * GIB,
    }));
    return report({ usedBytes: 6 * gib * GIB, disks });
  };
  await fill(30);
  t.match([measureSafeCapacity(state), checkCanTakeOut(state, [id])], [{ safeBytes: 85 * GIB, worstFailure: /^disk / }, null]);
  t.match(checkCanTakeOut(state, [id, disk("n3", "/dev/sdc")!.id]), /fewer than 3/);
  await fill(30, { own: 35 });
  t.equal(measureSafeCapacity(state).safeBytes, 75 * GIB, "uneven disks count like the fullest");
  await fill(55);
  t.match(assess().findings, [{ code: "storage-headroom", what: /holds 110 GiB; above 85 GiB/ }]);
  await fill(55, { isUp: false });
  t.match(assess().findings, [{ code: "storage-disk-down", what: /cannot be restored, because another disk would be 11\d% full/ }]);
  await t.rejects(ask({ type: "ceph.delete-disks", diskIds: [id], replacement: null }), /another disk 11\d% full/);

  setCeph("n3", { problems: [{ daemon: id, message: TOO_FULL_TO_START }] });
  await fill(55, { own: 98, isUp: false });
  t.match(assess().findings, [{ code: "storage-disk-full", what: /^it is full/, do: /^enlarge \/dev\/sdb/ }]);
});

t.test("the consent to a single replica is a warning", async (t) => {
  const { ask, found } = await formed();
  await ask({ type: "setting.set", key: "storage.minReplicas", value: 1 });
  t.same(found(), ["storage-single-replica cluster"]);
});

t.test("setup and other checks", async (t) => {
  const { report, setCeph, monitors, found, assess } = await formed();
  setCeph("n3", { version: "19.2.1" });
  await report({}, { monitors: monitors.slice(0, 2) });
  t.same(found(), ["storage-few-monitors cluster", "storage-versions cluster"]);
  for (const version of ["21.2.0", ""]) {
    setCeph("n3", { version });
    t.match([assess().health, found()], ["warning", { 1: "storage-unsupported cluster" }], `version "${version}" only warns`);
  }
  setCeph("n3", { version: "18.2.1" });
  await report({ checks: checks("MON_CLOCK_SKEW") });
  t.equal(assess().summary, "The clocks of the storage monitors differ");
  await report({ checks: checks("OSD_SLOW_PING_TIME_BACK", "OSD_SLOW_PING_TIME_FRONT", "BRAND_NEW") });
  t.match(assess().findings, { length: 2, 1: { what: "Ceph reports: about BRAND_NEW" } });
  const [weak, allowed] = checks("AUTH_INSECURE_SERVICE_TICKETS", "AUTH_INSECURE_KEYS_ALLOWED");
  await report({ checks: [{ ...weak!, severity: "error" }, allowed!] });
  t.match(assess(), { health: "error", summary: /weak type of key/, findings: { length: 1 } });
  await report({ checks: checks("BRAND_NEW").map((check) => ({ ...check, muted: true })) });
  t.same(found(), [], "`ceph health mute`");
  await report({ checks: checks("MGR_DOWN") });
  t.same(found(), ["storage-stale cluster"]);
});

t.test("the CLI, alerts and metrics show it, but not to tenants", async (t) => {
  const cluster = await formed(4);
  const { server, store, editNode, fill, lose, state } = cluster;
  server.nowMs = () => LATER_MS + HOUR_MS;
  const host = await cliHost(2);
  const socketPath = `${host.folder}/storage.sock`;
  const api = await startApi(server, { socketPath, tls: null });
  t.teardown(() => api.close(0).then(() => host.close()));
  let text = await transcript(host, ["storage show"]);
  const remote = { ...host, run: (words: string[]) => host.run(words, { env: { ROOST_SOCKET: socketPath } }) };
  await fill(30);
  text += await transcript(remote, ["storage show"]);

  editNode("n3", { state: "fenced" });
  const disks = findCeph(state)!.status!.disks.map((disk, index) => ({ ...disk, isUp: index !== 2, isIn: index !== 2 }));
  await lose("n3", { disks, usedBytes: 90 * GIB });
  const begin = cluster.assess().findings.map((problem) => ({ id: "a", problem }));
  await store.propose({ type: "alert.change", begin, end: [] }, { actor: "leader" });
  await lose("n3", { disks, usedBytes: 114 * GIB, recovery: RECOVERY });
  golden(t, "storage-show", text + (await transcript(remote, ["storage show", "status"])));

  const consistency = "CONSISTENCY_STALE";
  t.match(await alertService.ListAlerts({ all: false, consistency }, cluster.as()), { alerts: [{ message: /6 GiB left/ }] });
  const metrics = (await usageService.GetMetrics({ node: "" }, cluster.as())).text!.split("\n");
  for (const line of [
    'roost_storage_health{health="warning"} 1',
    'roost_storage_disk_up{node="n3",device="/dev/sdb",osd="2"} 0',
    "roost_storage_degraded_ratio 1",
    "roost_storage_monitors_up 2",
  ])
    t.ok(metrics.includes(line), line);
  const tenant = { ...cluster.as().identity, grants: { role: null, vdcs: { shop: "admin" } } } as never;
  t.match(await statusService.GetStatus({ consistency }, cluster.as(tenant)), { storageHealth: /^$/, alertCount: 0, health: "ok" });
});

t.test("`roost storage ceph` runs Ceph's CLI with the directory that has the admin key", async (t) => {
  const ran: (readonly string[])[] = [];
  const io = { out() {}, err() {}, env: { ROOST_DATA: "/data" }, signal: new AbortController().signal };
  const run = (directories: Record<string, string[]>): Promise<number> =>
    runProgram(["storage", "ceph", "--", "osd", "df", "-f", "json"], {
      io: { ...io, run: async (command: readonly string[]) => (ran.push(command), 22) } as never,
      handlers: {} as never,
      listDir: async (path) => directories[path] ?? [],
    });
  t.not(await run({}), 0);
  t.equal(await run({ "/data/ceph": ["old", "new"], "/data/ceph/new": ["admin.keyring"] }), 22);
  t.same(ran, [["ceph", "--conf", "/data/ceph/new/ceph.conf", "osd", "df", "-f", "json"]]);
});

t.test("replicas on two nodes are a finding, even if Ceph calls them clean", async (t) => {
  const { state, ask, report, disk, newDisk, assess } = await formed();
  const failed = disk("n1")!.id;
  const old = disk("n3")!.id;
  await ask({ type: "ceph.delete-disks", diskIds: [old], replacement: newDisk("n3", "/dev/sdc") });
  await report({ down: [failed] });
  await ask({ type: "ceph.delete-disks", diskIds: [failed], replacement: null });
  await report({ down: [failed] }, { purged: [failed] });
  await report();
  t.match(assess().findings, [{ code: "storage-degraded", what: /only 2 nodes have a working disk/, do: /roost storage disk add/ }]);
  const wait = findStorageWait({ nodes: state.nodes, cephDisks: state.cephDisks, ceph: findCeph(state)! }, "remove-disks", {
    added: [],
    removed: [old],
  });
  t.match(wait, /^keeping n3:.dev.sdb until three nodes have a disk/);
});
