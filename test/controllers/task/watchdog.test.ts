/** A task without progress raises a finding, which ends when it moves or ends. */
import t from "tap";
import { ProgressWatch } from "../../../src/controllers/task/watchdog.ts";
import type { Command } from "../../../src/state/commands.ts";
import { diskIn } from "../../state/log.ts";
import { cluster, dispatch, request, stop, task } from "../../state/volume/copy-steps.ts";
import { storeBackup } from "../../support/fakes/stored-backups.ts";
import { taskFindings } from "../../../src/model/health/tasks.ts";

function setUp(pool = "shared") {
  const log = cluster(pool);
  storeBackup(log.state, log.vm("v"), { id: "aaaaaaaaaaaa", atMs: 1 });
  const { storeId } = log.state.vmBackups.get("aaaaaaaaaaaa")!;
  let watch = new ProgressWatch();
  let nowMs = 0;
  let count = 0;
  const check = (): void => {
    for (const command of watch.check(log.state, nowMs)) log.ok(command, { term: log.term, actor: "orchestrator" });
  };
  /** Returns what `roost doctor` and the alerts then say about stalled tasks. */
  const wait = (minutes: number): string[] => {
    check();
    nowMs += minutes * 60_000;
    check();
    return taskFindings(log.state).flatMap(({ code, subject, what }) => (code === "task-stalled" ? `${subject}: ${what}` : []));
  };
  const backUp = (vmId = "v"): string =>
    request(log, { type: "backup.create", vmId, backupId: `bbbbbbbbbbb${count++}`, storeId, description: "" });
  const advance = (taskId: string, done: number): void => {
    const progress: Command<"task.progress">["progress"] = { what: "backing up", done, total: null, unit: "bytes" };
    log.ok({ type: "task.progress", taskId, path: "0", attempt: 1, nodeId: "n2", steps: [], progress }, { origin: "n2" });
  };
  return { log, wait, backUp, advance, changeLeader: () => void (watch = new ProgressWatch()) };
}

t.test("a job that says nothing loses its slot, and is reported until it moves or ends", async (t) => {
  const { log, wait, backUp, advance, changeLeader } = setUp();
  const id = backUp();
  dispatch(log, id);
  t.same([wait(4), log.state.slots.size], [[], 1]);
  const stalled = [`task ${id} (backup of v): it has made no progress for at least 5m: job perform-backup is running on n2`];
  t.same([wait(1), log.state.slots.size], [stalled, 0]);
  changeLeader();
  t.same(wait(1), stalled, "a new leader knows no better");
  advance(id, 1);
  t.same(wait(4), []);
  t.same(wait(60), stalled);
  t.equal(task(log, id).state, "running", "its node is up, so it may yet finish");
  log.ok({ type: "task.cancel", taskId: id });
  t.same(wait(0), []);
});

t.test("tasks that wait for their turn or for a slot are not stalled", async (t) => {
  const { log, wait, backUp, advance } = setUp();
  for (const name of ["w", "x"]) log.running(name, "n2", { disks: [diskIn("shared")] });
  const running = [backUp("v"), backUp("w")];
  for (const id of running) dispatch(log, id);
  backUp("v");
  backUp("x");
  for (let done = 1; done <= 3; done++) {
    for (const id of running) advance(id, done);
    t.same(wait(4), []);
  }
});

t.test("a migration that hangs is reported, and not the backup that waits for it", async (t) => {
  const { log, wait, backUp } = setUp();
  const id = request(log, { type: "vm.migrate", vmId: "v", nodeId: "n1", generation: log.vm("v").generation, why: "" });
  backUp();
  t.same(
    wait(5).map((text) => text.split(":")[0]),
    [`task ${id} (migrate of v)`],
  );
});

t.test("the backup of local disks fails if their node stays down", async (t) => {
  const { log, wait, backUp } = setUp("local");
  stop(log);
  log.suspect("n2");
  const id = backUp();
  t.match(wait(5), [/it is waiting for n2, which is unreachable$/]);
  t.equal(wait(9).length, 1);
  t.same(wait(1), []);
  t.match(task(log, id), { state: "failed", error: { message: { code: "node-stayed-down" } } });
  t.match(Object.values(log.state.vmBackupStatus.get("v")!.failures!), [{ taskId: id }]);
});
