/** A volume's storage policy is checked when it is created, follows it into copies, and never changes. */
import t from "tap";
import { listDataPools, type StoragePolicy } from "../../../src/model/pool/storage-policy.ts";
import { inheritVolumeIds, isPartlyThin } from "../../../src/model/volume/volume.ts";
import type { Command } from "../../../src/state/commands.ts";
import { listJobCandidates } from "../../../src/controllers/task/candidates.ts";
import { CommandLog, diskIn, INFO, pool } from "../log.ts";
import { deriveDefinition } from "../../../src/model/vm/inheritance.ts";

const POOLS = ["cluster", "local"].map((name) => ({ ...INFO.pools[0]!, poolId: `p-${name}` }));

/** n1 and n2 are in zone east, and n3 is in zone west. */
function cluster(): CommandLog {
  const log = CommandLog.withNodes(3, { pools: POOLS });
  log.ok({ type: "setting.set", key: "storage.minReplicas", value: 1 });
  log.ok(pool("local", false));
  log.ok(pool("cluster", true));
  log.state.write({ table: "pools", key: "p-cluster", row: { ...log.state.pools.get("p-cluster")!, managed: true } });
  for (const [nodeId, zone] of Object.entries({ n1: "east", n2: "east", n3: "west" })) {
    log.state.write({ table: "nodes", key: nodeId, row: { ...log.state.nodes.get(nodeId)!, zone } });
    const row = { id: nodeId, nodeId, device: null, sizeBytes: 2 ** 32, osdId: 0, phase: "active", revision: 1 } as const;
    log.state.write({ table: "cephDisks", key: nodeId, row });
  }
  return log;
}

function create(policy: StoragePolicy, poolName = "cluster"): Command {
  return {
    type: "volume.create",
    id: "data",
    name: "data",
    vdc: "default",
    pool: poolName,
    nodeId: "n1",
    sizeBytes: 512,
    format: "raw",
    policy,
  };
}

const reason = (log: CommandLog, command: Command): string => JSON.stringify(log.refused(command));

await t.test("a policy that the disks cannot satisfy is refused", async (t) => {
  const log = cluster();
  t.match(reason(log, create({ replicas: 1 })), "expected 2 to 5");
  t.match(reason(log, create({ replicas: 4 })), "4 replicas need 4 nodes with storage disks, but the cluster has 3");
  t.match(reason(log, create({ zones: ["east"] })), "3 replicas need 3 nodes with storage disks, but east has 2");
  t.match(reason(log, create({ zones: ["east", "north"] })), /no node in zone .*north/);
  t.match(reason(log, create({ thick: true }, "local")), "pool local has no storage policies");
  t.throws(() => log.create("v", { disks: [{ ...diskIn("cluster"), policy: { replicas: 4 } }] }));

  log.ok(create({ replicas: 2, zones: ["east", "west"] }));
  t.same(
    listDataPools(log.state).map(({ name }) => name),
    ["roost", "roost.2.east.west"],
  );
});

await t.test("a disk keeps its policy, and its copies inherit it", async (t) => {
  const log = cluster();
  const policy: StoragePolicy = { replicas: 2, thick: true };
  log.running("v", "n2", { disks: [{ ...diskIn("cluster"), policy }] });
  t.same(log.volume("v").policy, policy);
  t.same(deriveDefinition(log.vm("v").definition, { purpose: "template" }).disks[0]?.policy, policy, "a clone of the VM");

  const change = (wanted: object): Command => {
    return { type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, disks: [{ ...diskIn("cluster"), ...wanted }] } };
  };
  t.match(reason(log, change({ policy: { thick: true } })), "cannot be changed");
  log.ok(change({}));
  t.same([log.vm("v").definition.disks[0]?.policy, log.vm("v").nextDefinition], [policy, undefined], "a definition may omit it");
  const { definition } = log.vm("v");
  t.same(
    inheritVolumeIds({ ...definition, disks: [diskIn("cluster")] }, definition.disks).disks[0]?.policy,
    policy,
    "`roost apply` sees no change",
  );

  const clone = (name: string, fields: object): StoragePolicy | undefined => {
    const [id = ""] = log.ok({ type: "volume.clone", volumeId: log.volume("v").id, name, ...fields }).ids ?? [];
    return log.state.volumes.get(id)?.policy;
  };
  t.same(clone("same", {}), policy);
  t.same(clone("other", { policy: {} }), {});
  log.ok({ type: "snapshot.create", id: "s", name: "s", kind: "vm", description: "", sourceId: "v" });
  t.same([...log.state.volumes.values()].find(({ role }) => role.kind === "snapshot")?.policy, { replicas: 2 }, "snapshots are thin");
});

await t.test("a thick volume that grows under a running guest is known to be partly thin", async (t) => {
  const log = cluster();
  const thick = { disks: [{ ...diskIn("cluster"), policy: { thick: true as const } }] };
  log.running("live", "n2", thick);
  log.create("idle", thick, "off");
  for (const id of ["live", "idle"]) log.ok({ type: "volume.resize", volumeId: log.volume(id).id, sizeBytes: 2 ** 20 });
  t.notOk(isPartlyThin(log.volume("live")), "it has not grown yet");
  log.done("live", "reconfigure");
  t.same([isPartlyThin(log.volume("live")), isPartlyThin(log.volume("idle"))], [true, false]);
  t.notOk(isPartlyThin({ ...log.volume("live"), file: "copy.raw" }), "a copy is allocated again");
});

/** Runs the one job of a copy. */
function copy(log: CommandLog, command: Command): void {
  const [taskId = ""] = log.ok(command).taskIds ?? [];
  const { send } = [...listJobCandidates(log.state, log.nowMs)].find(({ task }) => task.id === taskId)!;
  log.ok({ type: "task.dispatch", sends: [send!] }, { term: log.term, actor: "orchestrator" });
  const { path, attempt, nodeId, generation } = log.state.tasks.get(taskId)!.jobs[0]!;
  const report = { outcome: { ok: true as const }, result: { consistency: "crash", sizes: [512] }, steps: [] };
  log.ok({ type: "task.answer", taskId, path, attempt, nodeId: nodeId!, generation, ...report }, { origin: nodeId! });
}

await t.test("a policy from another pool is checked when it enters the cluster storage", async (t) => {
  const log = cluster();
  log.running("v", "n2", { disks: [{ ...diskIn("local"), policy: { replicas: 1 } }] });
  const move: Command = { type: "vm.move-disks", vmId: "v", pool: "cluster" };
  t.match(reason(log, move), "expected 2 to 5", "by a live move");
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  t.match(reason(log, move), "expected 2 to 5", "by a move of a stopped VM");
});

await t.test("the limit of data pools also holds within one command", async (t) => {
  const log = cluster();
  const orders = [
    ["east", "west"],
    ["west", "east"],
    ["east", "east", "west"],
    ["west", "west", "east"],
  ];
  const policies = orders.flatMap((zones) => [2, 3].map((replicas) => ({ replicas, zones })));
  const disks = policies.map((policy, i) => ({ ...diskIn("cluster"), target: `vd${"abcdefgh"[i]}`, policy }));
  t.throws(() => log.create("v", { disks }), /limit of 8/);
});

await t.test("after a rollback, each row has the policy of its file", async (t) => {
  const log = cluster();
  const policy = { replicas: 2, zones: ["east"] };
  log.running("v", "n2", { disks: [{ ...diskIn("cluster"), policy }] });
  copy(log, { type: "snapshot.create", id: "s", name: "s", kind: "vm", description: "", sourceId: "v" });
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  const { file } = log.volume("v");
  log.state.write({ table: "cephDisks", key: "n1", row: null });
  copy(log, { type: "snapshot.rollback", snapshotId: "s", start: false });
  t.same([...log.state.volumes.values()].find((row) => row.file === file)?.policy, policy, "the old file in the trash");
  t.equal(log.volume("v").policy, undefined, "the new file, for which the zone had too few nodes");
});
