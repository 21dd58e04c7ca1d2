/** Work that needs only shared storage runs on any node that can do it. */
import t from "tap";
import { listJobCandidates } from "../../../src/controllers/task/candidates.ts";
import { findReaderNodeId } from "../../../src/model/task/worker.ts";
import type { Command } from "../../../src/state/commands.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";
import { type CommandLog, pool, fencing } from "../log.ts";
import { answer, clone, cluster, desire, dispatch, POOLS, request, rollback, run, snapshot, stop, task } from "../volume/copy-steps.ts";

const ALL_POOLS = [...POOLS, { ...POOLS[0]!, poolId: "p-other" }];

/** `v` was last running on n2, and has the snapshot `s1`. */
function stopped(poolName = "shared"): CommandLog {
  const log = cluster(poolName);
  log.ok(pool("other", true));
  for (const id of ["n1", "n2", "n3"]) log.hello(id, { pools: ALL_POOLS });
  stop(log);
  run(log, snapshot("s1"));
  return log;
}

function backup(log: CommandLog): Command {
  storeBackup(log.state, log.vm("v"), { id: "aaaaaaaaaaaa", atMs: 1 });
  const { storeId } = log.state.vmBackups.get("aaaaaaaaaaaa")!;
  return { type: "backup.create", vmId: "v", backupId: "bbbbbbbbbbbb", storeId, description: "" };
}

const findNode = (log: CommandLog, id: string): string | undefined =>
  [...listJobCandidates(log.state, log.nowMs)].find((one) => one.task.id === id)?.send.nodeId;

const WORK: Record<string, (log: CommandLog) => Command> = {
  backup,
  snapshot: () => snapshot("s2"),
  clone: (log) => clone(log, "w"),
  rollback: () => rollback("s1"),
  move: () => ({ type: "vm.move-disks", vmId: "v", pool: "other" }),
  check: () => ({ type: "task.start", vmId: "v", job: "check-disks", params: {} }),
};

for (const [name, command] of Object.entries(WORK)) {
  t.test(`a stopped VM's ${name} does not need its last node`, async (t) => {
    for (const when of ["before the request", "after the request", "after the dispatch"]) {
      const log = stopped();
      if (when === "before the request") log.suspect("n2");
      const id = request(log, command(log));
      if (when === "after the dispatch") dispatch(log, id);
      if (when !== "before the request") log.suspect("n2");
      t.equal(findNode(log, id), "n1", `it fails ${when}`);
      dispatch(log, id);
      log.ok(fencing("n2"));
      log.hello("n2", { pools: ALL_POOLS });
      t.match(task(log, id).jobs[0], { state: "sent", nodeId: "n1" }, "neither its fence nor its return disturbs the job");
      log.suspect("n1");
      t.equal(findNode(log, id), "n2", "the job moves again");
    }
  });
}

t.test("a rollback that has moved completes, and the first attempt's files are deleted", async (t) => {
  const log = stopped();
  const id = request(log, rollback("s1"));
  dispatch(log, id);
  log.suspect("n2");
  dispatch(log, id);
  answer(log, id);
  t.equal(task(log, id).state, "done");
  const deletions = [...log.state.tasks.values()].filter(({ action }) => action === "delete-volume");
  t.same(
    deletions.map((one) => findNode(log, one.id)),
    ["n1"],
  );
});

t.test("the other node must reach the pools, and is found as soon as one does", async (t) => {
  const log = stopped();
  for (const id of ["n1", "n3"]) log.hello(id, { pools: [] });
  const id = request(log, snapshot("s2"));
  log.suspect("n2");
  t.equal(findNode(log, id), undefined);
  log.hello("n3", { pools: POOLS });
  t.equal(findNode(log, id), "n3");
  t.equal(findReaderNodeId(log.state, log.vm("v")), "n3", "an export goes there too");
});

t.test("local disks, and those of a VM that may be running, stay with their node", async (t) => {
  for (const log of [stopped("local"), cluster("shared")]) {
    const id = request(log, backup(log));
    log.suspect("n2");
    t.same([findNode(log, id), findReaderNodeId(log.state, log.vm("v"))], [undefined, "n2"]);
  }
});

t.test("a backup returns to its VM when that starts", async (t) => {
  const log = stopped();
  log.suspect("n2");
  const id = request(log, backup(log));
  dispatch(log, id);
  log.ok(desire("start"));
  log.place("v", "n3");
  log.done("v", "power-on");
  t.equal(findNode(log, id), "n3");
});

t.test("a VM that no node can start is backed up like a stopped one", async (t) => {
  const log = stopped();
  log.ok(desire("start"));
  const id = request(log, backup(log));
  t.equal(findNode(log, id), undefined, "not while it is about to start");
  const pendingReasons = [{ code: "memory" as const, nodes: 3, detail: "" }];
  log.state.write({ table: "vms", key: "v", row: { ...log.vm("v"), pendingReasons } });
  t.equal(findNode(log, id), "n2");
});

t.test("a backup holds no slot while its VM migrates, or is busy with other work", async (t) => {
  const log = cluster("shared");
  log.ok({ type: "vm.migrate", vmId: "v", nodeId: "n1", generation: log.vm("v").generation, why: "" });
  const id = request(log, backup(log));
  t.equal(findNode(log, id), undefined);
  log.report("v", { kind: "handed-over", generation: log.vm("v").generation });
  log.report("v", { kind: "running" });
  // More often than an interruption may happen.
  for (let i = 0; i < 8; i++, log.nowMs += 60_000) {
    dispatch(log, id);
    answer(log, id, "vm-busy");
  }
  t.same([task(log, id).jobs[0]!.state, log.state.slots.size], ["waiting", 0]);
});

t.test("a rollback does not wait for a backup that never answers", async (t) => {
  const log = stopped();
  const backupId = request(log, backup(log));
  dispatch(log, backupId);
  const id = request(log, rollback("s1"));
  t.same([task(log, backupId).state, findNode(log, id)], ["cancelled", "n2"]);
});

t.test("a forced stop does not wait for the slots of other jobs", async (t) => {
  const log = cluster("shared");
  log.ok({ type: "setting.set", key: "openSession", value: 1 });
  log.create("w");
  log.place("w", "n2");
  log.send("w");
  t.doesNotThrow(() => stop(log));
});
