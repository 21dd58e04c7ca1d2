import t from "tap";
import { getReplicaLayout } from "../../../src/model/ceph/layout.ts";
import { findCeph } from "../../../src/model/ceph/ceph.ts";
import { formatCrushMap, planCrushMap, readPlacement } from "../../../src/storage/ceph/crush.ts";
import type { CephMaps } from "../../../src/storage/ceph/maps.ts";
import { listOverrides, planOptions } from "../../../src/storage/ceph/options.ts";
import { CENTRAL_CONFIG, type Observation, planCeph } from "../../../src/storage/ceph/plan.ts";
import { EMPTY_STATUS, getReportDelayMs, toCephStatus } from "../../../src/storage/ceph/status.ts";
import { GIB, storageCluster } from "../../support/cluster/storage.ts";

/** Rows, and a healthy Ceph that agrees with them. */
async function convergedCluster(size = 3) {
  const cluster = await storageCluster(size);
  const { state, monitors } = cluster;
  await cluster.report();
  const osds = [...state.cephDisks.keys()].map((uuid, osd) => ({ osd, uuid, up: 1, in: 1, up_from: 5, state: ["exists", "up"] }));
  const pool = {
    pool_name: "roost",
    size: 3,
    min_size: 2,
    flags_names: "hashpspool,nodelete",
    crush_rule: 0,
    pg_num: 128,
    pg_num_target: 128,
    application_metadata: { rbd: {} },
  };
  const config = { ...CENTRAL_CONFIG, nearfull_ratio: "0.85", backfillfull_ratio: "0.9", full_ratio: "0.95" };
  const maps: CephMaps = {
    monitors: [...monitors],
    osdMap: { crush_version: 1, require_osd_release: "pacific", osds, pools: [pool] },
    crush: { buckets: [], rules: [] },
    entities: [],
    config,
    ownOptions: Object.fromEntries(Object.entries(config).map(([name, value]) => [name, [value]])),
    releases: ["pacific"],
  };
  const groups = { num_pg_by_state: [{ name: "active+clean", num: 128 }], num_bytes: 0, total_bytes: 300 * GIB, total_used_raw_bytes: GIB };
  const stats = {
    groups,
    usedBytes: new Map<number, number>(),
    sizeBytes: new Map<number, number>(),
    latencyMs: new Map<number, number>(),
  };
  const summary = {
    health: { checks: {} },
    quorum_names: monitors.map(({ nodeId }) => nodeId),
    monmap: { epoch: 1 },
    osdmap: { epoch: 1 },
  };
  const seen: Observation = {
    summary,
    maps,
    manager: { active_name: "", available: true, num_standby: 2 },
    stats,
    isSettled: true,
    isBlocked: false,
  };
  /** The steps that follow the update of the CRUSH map, each as its kind or command. */
  const plan = (): string[] => {
    maps.crush = planCrushMap(state, maps);
    const names = (text: string): string => text.replaceAll(/[\da-f-]{36}/g, (id) => state.nodes.get(id)?.name ?? id);
    return planCeph(state, findCeph(state)!, seen).map((step) =>
      step.kind === "command" ? names(Object.values(step.words).join(" ")) : step.kind,
    );
  };
  return { ...cluster, seen, maps, stats, summary, osds, plan };
}

await t.test("nothing is planned for a cluster that agrees with its rows, or for OSDs and monitors that they do not name", async (t) => {
  const { state, maps, plan, disk, node } = await convergedCluster(4);
  t.same(plan(), []);
  const before = formatCrushMap(maps.crush);
  state.write({ table: "cephDisks", key: disk("n3")!.id, row: null });
  state.write({ table: "nodes", key: node("n3").id, row: null });
  t.same([plan(), formatCrushMap(maps.crush)], [[], before]);
});

await t.test("with a hard disk, the heartbeat grace is Ceph's own", async (t) => {
  const { state, plan, disk } = await convergedCluster();
  state.write({ table: "cephDisks", key: disk("n1")!.id, row: { ...disk("n1")!, rotational: true } });
  t.match(plan(), [/^config-key set/, "config set global osd_heartbeat_grace 20"]);
});

await t.test("no disk gets a weight that crushtool rejects, whatever size its node has reported", async (t) => {
  const { state, maps, disk } = await convergedCluster();
  state.write({ table: "cephDisks", key: disk("n1")!.id, row: { ...disk("n1")!, sizeBytes: 2 ** 50 } });
  t.match(formatCrushMap(planCrushMap(state, maps)), "item osd.0 weight 100\n");
});

await t.test("a change of zone moves the host, and keeps the ids on which placement depends", async (t) => {
  const { maps, plan, ask, node } = await convergedCluster();
  const setZone = (name: string, zone: string) => ask({ type: "node.set", nodeId: node(name).id, labels: {}, zone, partition: null });
  const listHosts = (): number[] => maps.crush.buckets.filter(({ type_name }) => type_name === "host").map(({ id }) => id);
  plan();
  const before = listHosts();
  for (const name of ["n1", "n2", "n3"]) await setZone(name, name === "n3" ? "b" : "a");
  plan();
  t.match(formatCrushMap(maps.crush), "chooseleaf firstn 0 type host", "two zones cannot hold three replicas apart");
  await setZone("n2", "c");
  plan();
  t.match(formatCrushMap(maps.crush), "chooseleaf firstn 0 type zone");
  t.same(listHosts(), before);
});

await t.test("a policy's replicas are spread over its zones as far as their hosts allow", async (t) => {
  const layout = (hostZones: string, replicas: number): string[] => {
    const hosts = hostZones.split("").map((zone, index) => ({ nodeId: String(index), zone, sizeBytes: 1 }));
    return getReplicaLayout(hosts, { replicas, zones: ["a", "b"] }).map((group) => `${group.replicas} in ${group.zone ?? "any"}`);
  };
  t.same(layout("aabbc", 4), ["2 in a", "2 in b"]);
  t.same(layout("abbbc", 3), ["1 in a", "2 in b"]);
  t.same(layout("abcc", 3), ["3 in any"]);
});

await t.test("a restored state does not undo the zones that were set after it", async (t) => {
  const { state, maps, plan, ask, node, report } = await convergedCluster(4);
  const before = findCeph(state)!;
  const nodes = [...state.nodes.values()];
  for (const [name, zone] of Object.entries({ n1: "a", n2: "a", n3: "b", n4: "c" }))
    await ask({ type: "node.set", nodeId: node(name).id, labels: {}, zone, partition: null });
  plan();
  const zoned = formatCrushMap(maps.crush);
  t.match(zoned, "type zone");
  state.write({ table: "ceph", key: "self", row: before });
  for (const row of nodes) state.write({ table: "nodes", key: row.id, row });
  // The only host of zone c has joined since.
  const added = [...state.cephDisks.values()].find(({ nodeId }) => nodeId === node("n4").id)!;
  state.write({ table: "cephDisks", key: added.id, row: null });
  await ask({
    type: "cluster.recover",
    keepNodeId: node("n1").id,
    node: null,
    generation: state.cluster!.generation + 1,
    off: [],
    why: "",
  });
  state.write({ table: "nodes", key: added.nodeId, row: null });
  t.same(planCeph(state, findCeph(state)!, { maps } as Observation), []);
  await report({}, { placement: readPlacement(state, maps) });
  t.equal(formatCrushMap(planCrushMap(state, maps)), zoned);
  t.equal(findCeph(state)!.restored, undefined);
});

await t.test("after a restore, a node takes the zone of its own host in Ceph, unless it was given one since", async (t) => {
  const { state, maps, plan, ask, node, editNode, disk, report } = await convergedCluster(6);
  const setZone = (name: string, zone: string) =>
    ask({ type: "node.set", nodeId: node(name).id, labels: {}, zone, partition: null }, { acceptsLoss: true });
  const zones = { n1: "a", n2: "b", n3: "c", n4: "d", n5: "e", n6: "f" };
  for (const [name, zone] of Object.entries(zones)) await setZone(name, zone);
  plan();
  for (const name of Object.keys(zones)) editNode(name, { zone: "" });
  const generation = state.cluster!.generation + 1;
  await ask({ type: "cluster.recover", keepNodeId: node("n1").id, node: null, generation, off: [], why: "" });
  await setZone("n1", "new");
  // The disk of n3 has been moved into n2, that of n4 is newer than the state, and n5 and n6 have been reinstalled.
  state.write({ table: "cephDisks", key: disk("n3")!.id, row: { ...disk("n3")!, nodeId: node("n2").id } });
  state.write({ table: "cephDisks", key: disk("n4")!.id, row: null });
  for (const name of ["n5", "n6"]) maps.crush.buckets.find((bucket) => bucket.name === node(name).id)!.name = `former-${name}`;
  await setZone("n6", "new");
  await report({}, { placement: readPlacement(state, maps) });
  t.same(Object.fromEntries(Object.keys(zones).map((name) => [name, node(name).zone])), { ...zones, n1: "new", n6: "new" });
});

await t.test("a failed disk keeps its place until its replacement is up, so that its data does not fill its neighbor", async (t) => {
  const { state, maps, osds, plan, ask, report, disk, newDisk } = await convergedCluster();
  const register = (uuid: string, up: number): void => void osds.push({ osd: osds.length, uuid, up, in: 1, up_from: 5 * up, state: [] });
  const neighbors = ["n1", "n2", "n3"].map((name) => newDisk(name, "/dev/sdc"));
  await ask({ type: "ceph.add-disks", disks: neighbors });
  for (const { id } of neighbors) register(id, 1);
  const failed = disk("n3")!.id;
  const show = (...down: string[]) =>
    report({
      disks: [...state.cephDisks.keys()].map((id) => ({ id, isUp: !down.includes(id), isIn: true, usedBytes: 55 * GIB })),
      usedBytes: 330 * GIB,
    });
  await show();
  osds[2]!.up = 0;
  await show(failed);
  const replacement = newDisk("n3", "/dev/sdd");
  await ask({ type: "ceph.delete-disks", diskIds: [failed], replacement });
  register(replacement.id, 0);
  await show(failed, replacement.id);
  t.same(
    plan().filter((step) => !step.startsWith("osd pool")),
    ["osd set-group noout osd.2"],
  );
  t.notMatch(formatCrushMap(maps.crush), "item osd.2 weight 0\n");
  Object.assign(osds.at(-1)!, { up: 1, up_from: 9 });
  await show(failed);
  t.ok(plan().includes("purge-osd"));
  t.match(formatCrushMap(maps.crush), "item osd.2 weight 0\n");
});

await t.test("Ceph's alarm is muted if its manager can load no modules, but not if one fails", async (t) => {
  const { seen, plan } = await convergedCluster();
  const planWith = (count: number, muted = false): string[] => {
    seen.summary.health.checks["MGR_MODULE_ERROR"] = { severity: "HEALTH_ERR", summary: { message: "", count }, muted };
    return plan();
  };
  t.same([planWith(10), planWith(10, true), planWith(1)], [["health mute MGR_MODULE_ERROR"], [], []]);
});

await t.test("a lost OSD is purged only while settled statistics show all data available without it", async (t) => {
  const { seen, stats, osds, plan, ask, report, disk } = await convergedCluster();
  osds[2]!.up = 0;
  await report({ down: [disk("n3")!.id] });
  await ask({ type: "ceph.delete-disks", diskIds: [disk("n3")!.id], replacement: null });
  const planWith = (name: string): string[] => ((stats.groups.num_pg_by_state = [{ name, num: 1 }]), plan());
  for (const name of ["stale+active+clean", "down", "undersized+degraded+peered", "unknown"]) t.same(planWith(name), [], name);
  t.same(planWith("active+undersized+degraded"), ["purge-osd"]);
  seen.isSettled = false;
  t.same(plan(), []);
  Object.assign(seen, { isSettled: true, stats: { ...stats, groups: { ...stats.groups, unfound_objects: 1 } } });
  t.same(plan(), []);
});

await t.test("monitors follow the voters, one at a time and without losing quorum", async (t) => {
  const { maps, summary, plan, editNode, node } = await convergedCluster(4);
  const planMonitors = (): string[] => plan().filter((step) => step.startsWith("mon "));
  editNode("n3", { role: "non-voter" });
  editNode("n4", { role: "voter" });
  t.same(plan(), [], "a working monitor waits for its successor");
  maps.monitors.push({ nodeId: node("n4").id, address: "10.0.0.4" });
  t.same(planMonitors(), [], "being in the map is not enough");
  summary.quorum_names.push(node("n4").id);
  t.same(planMonitors(), ["mon rm n3"]);
  editNode("n2", { info: { ...node("n2").info!, ceph: { version: "", address: "10.0.9.2", problems: [] } } });
  summary.quorum_names = ["n1", "n3", "n4"].map((name) => node(name).id);
  t.same(planMonitors(), ["mon rm n2"], "the one that is down goes first");
  maps.monitors.pop();
  editNode("n2", { info: { ...node("n2").info!, ceph: { version: "", address: null, problems: [] } } });
  editNode("n4", { role: "non-voter" });
  summary.quorum_names = ["n1", "n2", "n3"].map((name) => node(name).id);
  t.same(planMonitors(), [], "a demoted node keeps the third monitor");
  editNode("n3", { removing: { atMs: 0, actor: "" } });
  t.same(planMonitors(), ["mon rm n3"]);
  summary.quorum_names = ["n1", "n3"].map((name) => node(name).id);
  t.same(planMonitors(), [], "one of the remaining two is down");
});

await t.test("a new release is required only once every daemon is running it", async (t) => {
  const { maps, osds, plan } = await convergedCluster();
  maps.releases = ["pacific", "reef"];
  t.same(plan(), []);
  maps.releases = ["reef"];
  t.same(plan(), ["osd require-osd-release reef"]);
  osds[0]!.up = 0;
  t.same(plan(), []);
});

await t.test("a failed disk may be marked out only while the others have space for its replicas", async (t) => {
  const { state, osds, plan, report } = await convergedCluster(4);
  const fail = (gib: number) =>
    report({
      disks: [...state.cephDisks.keys()].map((id, osd) => ({ id, isUp: osd !== 3, isIn: true, usedBytes: osd === 3 ? 0 : gib * GIB })),
    });
  osds[3]!.up = 0;
  // 4 × 63 GiB on three disks are 84%, and 4 × 64 GiB are 85.3%.
  await fail(63);
  t.same(plan(), []);
  await fail(64);
  t.same(plan(), ["osd set-group noout osd.3"]);
  osds[3]!.state.push("noout");
  await fail(63);
  t.same(plan(), ["osd unset-group noout osd.3"]);
});

await t.test("a single replica serves I/O only with consent, which also covers the manager's pool", async (t) => {
  const { maps, plan, ask } = await convergedCluster();
  const [pool] = maps.osdMap.pools;
  maps.osdMap.pools.push(
    { ...pool!, pool_name: "roost.2", size: 2, min_size: 1 },
    { ...pool!, pool_name: ".mgr", application_metadata: { mgr: {} } },
    { ...pool!, pool_name: "foreign" },
  );
  t.same(plan(), ["osd pool set roost.2 min_size 2"]);
  await ask({ type: "setting.set", key: "storage.minReplicas", value: 1 });
  t.same(plan(), ["osd pool set roost min_size 1", "osd pool set .mgr min_size 1"]);
});

await t.test("roost changes its own options, and reports those of an administrator", async (t) => {
  const maps = { config: { full_ratio: "0.95" }, ownOptions: {} } as unknown as CephMaps;
  const apply = (wanted: Record<string, string>, steps = Infinity): void => {
    for (const { prefix, name, value, val, ratio } of planOptions(maps, wanted).slice(0, steps)) {
      if (prefix === "config-key set") maps.ownOptions = JSON.parse(val as string) as CephMaps["ownOptions"];
      else if (prefix === "config rm") delete maps.config[name as string];
      else maps.config[(name as string | undefined) ?? "full_ratio"] = Number(value ?? ratio).toFixed(6);
    }
  };
  apply({ full_ratio: "0.81", a: "1", b: "1" });
  apply({ full_ratio: "0.81", a: "2", b: "1" }, 1);
  maps.config["b"] = "7";
  const wanted = { full_ratio: "0.9", a: "3", b: "3" };
  for (let round = 0; round < 2; round++) apply(wanted);
  t.same(maps.config, { full_ratio: "0.900000", a: "3.000000", b: "7" }, "also after an interrupted round");
  t.same([planOptions(maps, wanted), listOverrides(maps)], [[], ["b is 7 instead of 3"]]);
  delete maps.config["b"];
  apply({ full_ratio: "0.9", b: "3" });
  t.same([maps.config, listOverrides(maps)], [{ full_ratio: "0.900000", b: "3.000000" }, []]);
});

await t.test("placement groups grow with the disks", async (t) => {
  t.same((await convergedCluster(8)).plan(), ["osd pool set roost pg_num 256"]);
});

await t.test("the status ignores small changes, delays numbers, and names slow disks", async (t) => {
  const { state, seen, stats, osds } = await convergedCluster();
  const getStatus = () => toCephStatus(state, seen, EMPTY_STATUS, []);
  const before = getStatus();
  stats.groups.total_used_raw_bytes += 2 ** 20;
  t.same(getStatus(), before);
  stats.groups.total_used_raw_bytes += 10 * GIB;
  t.equal(getReportDelayMs(before, getStatus()), 30_000);
  stats.latencyMs = new Map([0, 1, 2].map((id) => [id, id === 1 ? 420 : 3]));
  t.same(
    getStatus().disks.flatMap(({ id, slowMs }) => (slowMs === undefined ? [] : [[id, slowMs]])),
    [[osds[1]!.uuid, 400]],
  );
  osds[0]!.up = 0;
  t.equal(getReportDelayMs(before, getStatus()), 0);
});

await t.test("managers without their Python modules are no problem", async (t) => {
  const { state, seen } = await convergedCluster();
  const check = { severity: "HEALTH_WARN", summary: { message: "10 mgr modules have failed dependencies" } };
  seen.summary.health.checks = { MGR_MODULE_DEPENDENCY: check };
  t.same(toCephStatus(state, seen, EMPTY_STATUS, []).checks, []);
});

await t.test("a disk that keeps crashing is taken out only if the others can take over", async (t) => {
  const crash = ({ node, disk, editNode }: Awaited<ReturnType<typeof convergedCluster>>, name: string, count: number): void => {
    const { info } = node(name);
    editNode(name, { info: { ...info!, ceph: { ...info!.ceph!, crashes: { [disk(name)!.id]: count } } } });
  };
  const three = await convergedCluster();
  crash(three, "n3", 3);
  t.same(three.plan(), [], "no other node could store its replicas");

  const four = await convergedCluster(4);
  crash(four, "n4", 2);
  t.same(four.plan(), []);
  crash(four, "n4", 3);
  t.same(four.plan(), ["osd out 3"]);
  await four.report({ down: [four.disk("n1")!.id] });
  t.notMatch(four.plan().join(), "osd out", "another disk is down");
  await four.report({ usedBytes: 280 * GIB });
  t.same(four.plan(), [], "280 GiB would fill three disks to 93%");
  await four.report();
  crash(four, "n1", 3);
  t.same(four.plan(), [], "two disks crash");
});
