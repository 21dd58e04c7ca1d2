/** After a restore, the pools are newer than the state. What the state has missed is offered back, and nothing deletes it. */
import t from "tap";
import { checkNewerFiles } from "../../../src/agent/vm/disks/newer-files.ts";
import { createPoolSurveyor, surveyPool } from "../../../src/agent/pool/survey.ts";
import { PoolStalledError } from "../../../src/storage/errors.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { DAY_MS } from "../../../src/base/units.ts";
import { rebuild } from "../../../src/cluster/persistence/rebuild.ts";
import { type Inspection } from "../../../src/model/health/doctor.ts";
import { awaitedSurveyFindings, unsearchedPoolFindings } from "../../../src/model/health/recovery.ts";
import { listRepairs } from "../../../src/model/health/repairs.ts";
import { recoveredVolumeName } from "../../../src/model/volume/newer-data.ts";
import { listNvramDisks } from "../../../src/model/volume/nvram.ts";
import { checkOwner } from "../../../src/storage/ownership.ts";
import { diskFileName, type Volume } from "../../../src/model/volume/volume.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import type { Command } from "../../../src/state/commands.ts";
import type { StoragePool } from "../../../src/storage/pool.ts";
import { listJobCandidates } from "../../../src/controllers/task/candidates.ts";
import { CommandLog, diskIn, fencing, INFO, pool } from "../log.ts";
import { createPool, createVdc } from "../../support/cluster/commands.ts";
import { ageTrash } from "../../support/cluster/trash.ts";
import { finishSteps } from "../../../src/base/async/steps.ts";
import { diagnose } from "../../support/cluster/diagnose.ts";

const POOLS = ["shared", "local"].map((name) => ({ ...INFO.pools[0]!, poolId: `p-${name}`, totalBytes: 2 ** 40, freeBytes: 2 ** 39 }));
const NODE = { pools: POOLS, actions: ["migrate"], tpm: true as const };

/** The VM `v` of a tenant is running on n2, and has the snapshot `s`. */
function cluster(from: string, changes: Partial<VmDefinition> = {}): CommandLog {
  const log = CommandLog.withNodes(3, NODE);
  for (const name of ["shared", "local"]) log.ok(pool(name, name === "shared"));
  log.ok(createVdc("shop"));
  log.running("v", "n2", { vdc: "shop", disks: [diskIn(from)], ...changes });
  run(log, { type: "snapshot.create", id: "s", name: "s", kind: "vm", description: "", sourceId: "v" });
  return log;
}

function begin(log: CommandLog, command: Command): string {
  const taskId = log.ok(command).taskIds![0]!;
  const send = [...listJobCandidates(log.state, log.nowMs)].find(({ task }) => task.id === taskId)!.send!;
  log.ok({ type: "task.dispatch", sends: [send] }, { term: log.term, actor: "orchestrator" });
  return taskId;
}

function run(log: CommandLog, command: Command, result: object = { consistency: "crash", sizes: [512] }): void {
  const taskId = begin(log, command);
  const { path, attempt, nodeId, generation } = log.state.tasks.get(taskId)!.jobs[0]!;
  const answer = { taskId, path, attempt, nodeId: nodeId!, generation, outcome: { ok: true as const }, steps: [], result };
  log.ok({ type: "task.answer", ...answer }, { origin: nodeId! });
}

function stop(log: CommandLog): CommandLog {
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  return log;
}

/** On a host whose clock is behind. */
function restore(log: CommandLog, searched = ["n1", "n2", "n3"]): CommandLog {
  const command = { generation: 2, keepNodeId: "n1", node: null, off: ["n2", "n3"], why: "restore" };
  log.term = rebuild(log.state, command, { lastTerm: 7, nowMs: log.nowMs - 1_000, actor: "user:root" }).position.term;
  log.nowMs += 365 * DAY_MS;
  for (const nodeId of ["n1", "n2", "n3"]) log.hello(nodeId, NODE);
  for (const origin of searched) log.ok({ type: "node.survey", generation: 2, pools: [] }, { origin });
  return log;
}

function inspect(nodeId: string, files: readonly Pick<Volume, "pool" | "file">[]): Inspection[] {
  const volumes = files.map(({ pool: name, file }) => ({ poolId: `p-${name}`, name: file, allocatedBytes: 512, sizeBytes: 512 }));
  return [{ nodeId, volumes, domains: [], hypervisorProblem: "", registrations: [], keeperProblem: "", missingPools: [], sessions: 0 }];
}

/** What `roost doctor --fix` does. */
function fix(log: CommandLog, inspections: Inspection[]): void {
  for (const repair of listRepairs(log.state, inspections)) {
    if (repair.kind !== "adopt") continue;
    const { pool: name, name: file, nodeId, sizeBytes } = repair.file;
    log.ok({ type: "volume.adopt-orphan", pool: name, file, nodeId, sizeBytes });
  }
}

const findNamed = (log: CommandLog, name: string): Volume => [...log.state.volumes.values()].find((volume) => volume.name === name)!;

t.test("a file that was created since becomes a volume, and not trash", async (t) => {
  const log = restore(cluster("shared"));
  const inspections = inspect("n1", [{ pool: "shared", file: `vol-${"1".repeat(36)}.raw` }]);
  t.match(listRepairs(log.state, inspections), [{ description: /^Register .* as volume recovered-11111111$/ }]);
  fix(log, inspections);
  t.match(findNamed(log, "recovered-11111111"), { state: "ready", removed: undefined });
  t.same(listRepairs(log.state, inspections), []);
});

t.test("an unfinished deletion is not repeated, because it may have been cancelled", async (t) => {
  const log = cluster("shared");
  fix(log, inspect("n1", [{ pool: "shared", file: `vol-${"1".repeat(36)}.raw` }]));
  const volumeId = [...log.state.volumes.values()].find(({ removed }) => removed !== undefined)!.id;
  const taskId = log.ok({ type: "volume.delete", volumeId, ifInTrash: true }).taskIds![0]!;
  restore(log);
  t.equal(log.state.tasks.get(taskId)?.state, "failed");
  t.match(log.state.volumes.get(volumeId), { state: "ready", removed: {} });
});

t.test("a take-over is not repeated, because the storage may have another owner by now", async (t) => {
  const log = cluster("shared");
  log.state.write({ table: "pools", key: "p-shared", row: { ...log.state.pools.get("p-shared")!, takeOver: { nodeId: "n1", index: 9 } } });
  t.same(restore(log).state.pools.get("p-shared")?.takeOver, { nodeId: "n1", index: 0 });
});

t.test("what was in the trash does not expire, but what is deleted later does", async (t) => {
  const log = stop(cluster("shared"));
  run(log, { type: "snapshot.rollback", snapshotId: "s", start: false });
  log.running("w", "n2", { disks: [diskIn("shared")] });
  log.ok({ type: "vm.desire", vmId: "w", action: "force-shutdown", nodeId: null });
  log.done("w", "power-off");
  log.ok({ type: "vm.desire", vmId: "w", action: "delete", nodeId: null, keepDisks: true });
  fix(log, inspect("n1", [{ pool: "shared", file: `vol-${"1".repeat(36)}.raw` }]));
  const volumeId = [...log.state.volumes.values()].find(({ removed }) => removed !== undefined)!.id;

  restore(log);
  log.ok({ type: "retention.release" });
  ageTrash(log, 365 * DAY_MS);
  t.match(
    finishSteps(diagnose(log.state, [])).find(({ code }) => code === "held-trash")?.what,
    /VM w, snapshot .*before-t.* volume shared\/vol-1/,
  );
  log.ok({ type: "volume.undelete", volumeId });
  t.ok(log.state.volumes.get(volumeId)!.generation! > 2 ** 32, "marks of later attachments do not lock it out");
  t.match(log.refused({ type: "volume.delete", volumeId, ifInTrash: true }), { code: "not-in-trash" });
  log.ok({ type: "volume.trash", volumeId });
  ageTrash(log, DAY_MS);
  t.equal(log.state.volumes.get(volumeId)?.state, "deleting");
});

t.test("the files of a copy that was running are not cleaned up, because it may have finished", async (t) => {
  const log = stop(cluster("local"));
  begin(log, { type: "snapshot.rollback", snapshotId: "s", start: false });
  restore(log);
  t.same(
    [...log.state.volumes.values()].filter(({ state }) => state !== "ready"),
    [],
  );
});

/** Each gives the disk of `v` another file, and returns the node that has it. */
const CHANGES: Record<string, (log: CommandLog) => string> = {
  rollback: (log) => (run(stop(log), { type: "snapshot.rollback", snapshotId: "s", start: false }), "n2"),
  move: (log) => (run(stop(log), { type: "vm.move-disks", vmId: "v", pool: "shared" }, { copied: ["vda"] }), "n2"),
  "live move"(log) {
    run(log, { type: "vm.move-disks", vmId: "v", pool: "shared" }, {});
    log.report("v", { kind: "disks-switched", targets: ["vda"] });
    return "n2";
  },
  migration: (log) => (run(stop(log), { type: "vm.rehome", vmId: "v", nodeId: "n3" }, { copied: ["vda"] }), "n3"),
};

t.test("a VM does not follow a disk to a node where a file that it uses in place is another one", async (t) => {
  const log = stop(
    cluster("local", { disks: [diskIn("local"), { ...diskIn("local"), target: "vdb", source: "local/data.raw", clone: false }] }),
  );
  const other: Volume = { ...log.volume("v"), id: "other", file: "other", vmId: null, nodeId: "n3", role: { kind: "standalone" } };
  log.state.write({ table: "volumes", key: other.id, row: other });
  const attach = { type: "volume.attach", volumeId: other.id, vmId: "v", bus: "virtio", readonly: false, insteadOf: "vda" } as const;
  t.match(log.refused(attach), { code: "volume-not-attachable" });
});

for (const [name, change] of Object.entries(CHANGES))
  t.test(`after a ${name} that the state has missed, the VM gets its newer file back`, async (t) => {
    const future = cluster("local");
    const nodeId = change(future);
    const { pool: poolName, file } = future.volume("v");
    const log = restore(stop(cluster("local")));
    const old = log.volume("v");
    const storage = { pool: log.state.pools.get(`p-${poolName}`), list: async () => [{ name: file }], stat: async () => ({}) };
    const check = (): Promise<unknown> => checkNewerFiles(log.state, log.vm("v"), [storage as unknown as StoragePool]);
    const command = `roost volume attach ${recoveredVolumeName(file)} v --instead-of vda`;
    t.match(await check(), { reason: /disk vda of VM v may be out of date/, hint: command });
    const inspections = inspect(nodeId, [{ pool: poolName, file }]);
    t.match(finishSteps(diagnose(log.state, inspections)).find(({ code }) => code === "newer-data")?.do, command);

    fix(log, inspections);
    t.equal(await check(), null);
    const volumeId = findNamed(log, recoveredVolumeName(file)).id;
    const attach = { type: "volume.attach", volumeId, vmId: "v", bus: "virtio", readonly: false } as const;
    t.match(log.refused({ ...attach, insteadOf: "vdz" }), { kind: "invalid" });
    log.ok({ ...attach, insteadOf: "vda" });
    t.match(log.volume("v"), { pool: poolName, file });
    t.match(log.vm("v"), { homeNodeId: nodeId, definition: { disks: [{ pool: poolName }] } });
    t.match(findNamed(log, "v-vda-replaced"), { pool: "local", file: old.file, nodeId: "n2", vdc: "shop", removed: undefined });
  });

t.test("so does its TPM, which may hold the keys of the newer disk", async (t) => {
  const future = stop(cluster("shared", { tpm: true }));
  run(future, { type: "snapshot.rollback", snapshotId: "s", start: false }, { consistency: "crash", sizes: [512, 512] });
  const findTpmFile = (log: CommandLog): string => diskFileName(log.state, "v", listNvramDisks(log.vm("v").definition)[0]!);
  const file = findTpmFile(future);
  const log = restore(stop(cluster("shared", { tpm: true })));
  const old = findTpmFile(log);
  const inspections = inspect("n1", [{ pool: "shared", file }]);
  t.match(finishSteps(diagnose(log.state, inspections)).find(({ code }) => code === "newer-data")?.do, "v --instead-of tpm");
  fix(log, inspections);
  const volumeId = findNamed(log, recoveredVolumeName(file)).id;
  log.ok({ type: "volume.attach", volumeId, vmId: "v", bus: "virtio", readonly: false, insteadOf: "tpm" });
  t.same([findTpmFile(log), findNamed(log, "v-tpm-replaced").file], [file, old]);
});

t.test("a VM does not start while its own pool cannot be searched for newer files", async (t) => {
  const log = restore(stop(cluster("local")));
  const check = (name: string): Promise<unknown> => {
    const storage = { pool: log.state.pools.get(`p-${name}`), list: () => Promise.reject(new Error("EIO")) };
    return checkNewerFiles(log.state, log.vm("v"), [storage as unknown as StoragePool]);
  };
  await t.rejects(check("local"), /EIO/);
  t.equal(await check("shared"), null);
});

t.test("a VM waits until the other nodes have searched their local pools, and does not start if one has a newer file", async (t) => {
  const future = cluster("local");
  const origin = CHANGES["migration"]!(future);
  const log = restore(stop(cluster("local")), ["n1", "n2"]);
  const check = (): Promise<unknown> => checkNewerFiles(log.state, log.vm("v"), []);
  t.type(await check().catch((error: unknown) => error), PoolStalledError, "the wait uses up no restart attempt");
  const storage = { pool: log.state.pools.get("p-local"), list: async () => [{ name: future.volume("v").file }] };
  const survey = await surveyPool({ view: () => log.state }, origin, storage as unknown as StoragePool);
  log.ok({ type: "node.survey", generation: 2, pools: [survey] }, { origin });
  t.match(await check(), { reason: /disk vda of VM v may be out of date: .* on n3 replaced it/ });
  log.suspect(origin);
  log.ok(fencing(origin));
  t.match(await check(), { hint: /^bring node n3 back.*`roost node delete n3 --dead`/ });
});

t.test("the operator is told which node's search is awaited, and how to go on without it", async (t) => {
  const log = restore(cluster("local"), ["n1", "n2"]);
  log.ok({ type: "node.survey", generation: 2, pools: [], failed: { poolIds: [], isAwaited: true } }, { origin: "n3" });
  t.match(await checkNewerFiles(log.state, log.vm("v"), []).catch((error: unknown) => error), { message: /node n3/, hint: /power n3 off/ });
  t.match(awaitedSurveyFindings(log.state), [{ where: "n3", do: /power n3 off/ }]);
  log.suspect("n3");
  t.same(awaitedSurveyFindings(log.state), []);
  t.equal(await checkNewerFiles(log.state, log.vm("v"), []), null);
});

t.test("a VM waits a while for a local pool that could not be searched, and then there is a warning", async (t) => {
  const log = restore(stop(cluster("local")), ["n1", "n2"]);
  const host = { nowMs: 0, isBroken: true };
  const list = (): Promise<never[]> => (host.isBroken ? Promise.reject(unavailable("pool-unavailable", "EIO")) : Promise.resolve([]));
  const surveyor = createPoolSurveyor({
    nodeId: "n3",
    store: { view: () => log.state, propose: async (command: Command) => log.ok(command, { origin: "n3" }) },
    pools: async () => new Map([...log.state.pools.values()].map((row) => [row.name, { pool: row, list }])),
    mayHaveData: (id: string) => id === log.state.poolIdByName.get("local"),
    clock: { monotonicMs: () => host.nowMs },
    log: { debug() {} },
  } as never);
  const surveyAndCheck = async (): Promise<unknown> => {
    await surveyor.reconcile(null as never, 2);
    return await checkNewerFiles(log.state, log.vm("v"), []).catch((error: unknown) => error);
  };
  const listWarnings = (): string[] => unsearchedPoolFindings(log.state).map(({ subject }) => subject);
  t.type(await surveyAndCheck(), PoolStalledError);
  host.nowMs += 120_000;
  t.equal(await surveyAndCheck(), null);
  t.same(listWarnings(), ["pool local"], "but not about a pool that the node never had");
  host.isBroken = false;
  await surveyAndCheck();
  t.same(listWarnings(), []);
  host.isBroken = true;
  t.same([await surveyAndCheck(), listWarnings()], [null, []], "a pool that was searched once stays so");
});

/** Runs the surveyor of n3, which has the file in this pool, and limits the pool to `nodeIds`. Returns how often it borrowed the pool. */
async function surveyLimitedPool(log: CommandLog, { pool: name, file }: Volume, nodeIds: string[]): Promise<number> {
  const row = { ...log.state.pools.get(`p-${name}`)!, nodeIds };
  log.state.write({ table: "pools", key: row.id, row });
  const storage = { pool: row, list: async () => [{ name: file }] };
  let borrowed = 0;
  const surveyor = createPoolSurveyor({
    nodeId: "n3",
    store: { view: () => log.state, propose: async (command: Command) => log.ok(command, { origin: "n3" }) },
    pools: async () => new Map(nodeIds.includes("n3") ? [[name, storage]] : []),
    mayHaveData: (id: string) => id === row.id,
    borrow(_: unknown, work: (storage: unknown) => unknown) {
      borrowed++;
      return work(storage);
    },
    clock: { monotonicMs: () => 0 },
    log: { debug() {} },
  } as never);
  await surveyor.reconcile(null as never, 2);
  await surveyor.reconcile(null as never, 2);
  return borrowed;
}

t.test("a node searches a local pool that it has had, although the restored state leaves it out", async (t) => {
  const future = cluster("local");
  CHANGES["migration"]!(future);
  const log = restore(stop(cluster("local")), ["n1", "n2"]);
  t.equal(await surveyLimitedPool(log, future.volume("v"), ["n1", "n2"]), 1);
  t.match(await checkNewerFiles(log.state, log.vm("v"), []), {
    reason: /on n3 replaced it/,
    hint: /^add node n3 with `roost pool set local/,
  });
});

t.test("a shared pool that leaves the VM's node out is searched by the others", async (t) => {
  const future = cluster("local");
  CHANGES["move"]!(future);
  const log = restore(stop(cluster("local")), ["n1", "n2"]);
  await surveyLimitedPool(log, future.volume("v"), ["n3"]);
  t.match(await checkNewerFiles(log.state, log.vm("v"), []), { reason: /on n3 replaced it/, hint: /^register the file/ });
});

t.test("a pool that is taken over after a restore may have newer data, unless it is a copy of an available one", async (t) => {
  const takeOverCopy = async (originalPoolId: string, isRestoredAfter = false): Promise<unknown[]> => {
    const log = stop(cluster("shared"));
    if (!isRestoredAfter) restore(log);
    log.ok(createPool({ id: "p-copy", name: "copy", kind: "lvm", shared: true, settings: { device: "3600a098038303099" } }));
    const row = log.state.pools.get("p-copy")!;
    const { text: problem, ...foreign } = checkOwner(row, { poolId: originalPoolId, wwid: "3600a098038303053" }, { nodeId: "n1" }, "it")!;
    const status = { ...POOLS[0]!, poolId: row.id, available: false, problem, foreign };
    log.ok({ type: "node.info", nodeId: "n1", info: { ...INFO, ...NODE, pools: [...POOLS, status] } }, { origin: "n1" });
    log.ok({ type: "pool.take-over", name: "copy", nodeId: "n1" });
    if (isRestoredAfter) restore(log);
    const { file } = log.volume("v");
    const storage = { pool: row, list: async () => [{ name: file }], stat: async () => ({}) };
    const objection = await checkNewerFiles(log.state, log.vm("v"), [storage as unknown as StoragePool]);
    return [objection !== null, listRepairs(log.state, inspect("n1", [{ pool: "copy", file }]))[0]?.finding.code];
  };
  t.same(await takeOverCopy("p-shared"), [false, "orphan-volume"]);
  t.same(await takeOverCopy("p-forgotten"), [true, "newer-data"]);
  t.same(await takeOverCopy("p-shared", true), [true, "newer-data"], "the VM may have been moved to it since");
});

t.test("a guest that ran through the restore does not start from its old file", async (t) => {
  const future = cluster("local");
  CHANGES["live move"]!(future);
  const { pool: name, file } = future.volume("v");
  const log = cluster("local");
  const command = { generation: 2, keepNodeId: "n1", node: null, off: ["n3"], why: "restore" };
  log.term = rebuild(log.state, command, { lastTerm: 7, nowMs: log.nowMs, actor: "user:root" }).position.term;
  log.nowMs += DAY_MS;
  for (const origin of ["n1", "n2", "n3"]) {
    log.hello(origin, NODE);
    log.ok({ type: "node.survey", generation: 2, pools: [] }, { origin });
  }
  log.report("v", { kind: "running" });
  stop(log);
  const storage = { pool: log.state.pools.get(`p-${name}`), list: async () => [{ name: file }], stat: async () => ({}) };
  t.match(await checkNewerFiles(log.state, log.vm("v"), [storage as unknown as StoragePool]), { reason: /may be out of date/ });
});
