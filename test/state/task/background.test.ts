/** The background lane: a long job blocks no other task of its VM, and follows the VM to another node. */
import t from "tap";
import type { Job, Task } from "../../../src/model/task/task.ts";
import { quote } from "../../../src/model/messages/message.ts";
import type { Command } from "../../../src/state/commands.ts";
import { enqueue } from "../../../src/state/task/queue.ts";
import { Transaction } from "../../../src/state/transaction.ts";
import { listJobCandidates } from "../../../src/controllers/task/candidates.ts";
import { CommandLog } from "../log.ts";

const RESULT = { atMs: 0, consistency: "crash", sizeBytes: 1, addedBytes: 1 };

/** VM `v` is running on n1, where its backup has been sent. */
function setUp() {
  const log = CommandLog.withNodes(3, { actions: ["migrate"] });
  log.running("v", "n1");
  const addBackup = (): string => {
    const tx = new Transaction(log.state, { requestId: "", origin: "n1", atMs: log.nowMs, actor: "test", term: 1 }, log.state);
    const { id } = enqueue(tx, { action: "backup", vm: log.vm("v"), cause: quote("test"), connection: "vault" });
    for (const change of tx.changes()) log.state.write(change);
    return id;
  };
  const id = addBackup();
  const task = (): Task => log.state.tasks.get(id)!;
  const job = (): Job => task().jobs[0]!;
  /** Dispatches the background jobs that are ready, and returns their nodes. */
  const dispatch = (): string[] => {
    const sends = [...listJobCandidates(log.state, log.nowMs)].filter((one) => one.task.action === "backup").map(({ send }) => send);
    t.same(log.ok({ type: "task.dispatch", sends }, { term: log.term, actor: "orchestrator" }), {});
    return sends.map(({ nodeId }) => nodeId);
  };
  const answer = ({ path, attempt, nodeId, generation }: Job, result: object = RESULT): [Command, { origin: string }] => [
    { type: "task.answer", taskId: id, path, attempt, nodeId: nodeId!, generation, outcome: { ok: true }, steps: [], result },
    { origin: nodeId! },
  ];
  const desire = (action: Command<"vm.desire">["action"]): void => void log.ok({ type: "vm.desire", vmId: "v", action, nodeId: null });
  t.same(dispatch(), ["n1"]);
  return { log, task, job, addBackup, dispatch, answer, desire };
}

t.test("other tasks of the VM overtake it, and the next background task waits", async (t) => {
  const { log, task, job, addBackup, dispatch, answer, desire } = setUp();
  addBackup();
  for (const action of ["pause", "unpause"] as const) {
    desire(action);
    log.done("v", action);
  }
  desire("force-shutdown");
  log.done("v", "power-off");
  t.equal(log.vm("v").state, "stopped");
  t.match(job(), { state: "sent", attempt: 1 });
  t.same(dispatch(), []);
  log.ok(...answer(job()));
  t.equal(task().state, "done");
  t.same(dispatch(), ["n1"], "a stopped VM's job goes to its home node");
});

t.test("it follows a live migration at the handover, and the old node's answer is refused", async (t) => {
  const { log, task, job, dispatch, answer } = setUp();
  const first = job();
  log.ok({ type: "vm.migrate", vmId: "v", nodeId: "n2", generation: first.generation, why: "" });
  t.equal(job(), first, "the migration may still fail");
  log.report("v", { kind: "handed-over", generation: first.generation + 1 });
  t.match(log.refused(...answer(first)), { kind: "precondition" });
  t.same(dispatch(), [], "until the guest runs there");
  log.report("v", { kind: "running" });
  t.same(dispatch(), ["n2"]);
  t.match(job(), { attempt: 2, generation: first.generation + 1 });
  log.ok(...answer(job()));
  t.equal(task().state, "done");
});

t.test("it follows a failover without delaying it, and resumes once the VM is running", async (t) => {
  const { log, task, job, dispatch, answer } = setUp();
  log.suspect("n1");
  log.expire("n1");
  t.match(job(), { state: "waiting", slot: null });
  log.place("v", "n3");
  t.same(dispatch(), [], "the pool's fence has not been applied yet");
  log.done("v", "power-on");
  t.same(dispatch(), ["n3"]);
  log.ok(...answer(job()));
  t.equal(task().state, "done");
});

t.test("a job that is cancelled between two nodes is undone on the next one", async (t) => {
  const { log, task, job, dispatch, answer } = setUp();
  log.expire("n1");
  log.ok({ type: "task.cancel", taskId: task().id });
  log.place("v", "n2");
  log.done("v", "power-on");
  t.same(dispatch(), ["n2"]);
  t.equal(job().state, "undo-sent");
  log.ok(...answer(job()));
  t.equal(task().state, "cancelled");
});

t.test("deleting the VM cancels it, and does not wait for it", async (t) => {
  const { log, task, job, desire } = setUp();
  desire("delete");
  t.equal(task().state, "rolling-back");
  log.done("v", "unconfigure");
  t.equal(task().state, "cancelled");
  t.match(job(), { state: "failed", error: { message: { code: "vm-was-deleted" } } }, "it does not claim to be undone");
  t.same([log.state.tasksByObject.size, log.state.slots.size], [0, 0]);
});

t.test("an oversized result fails the job and is not stored", async (t) => {
  const { log, job, answer } = setUp();
  log.ok(...answer(job(), { ...RESULT, padding: "x".repeat(20_000) }));
  t.match(job(), {
    state: "undo-waiting",
    result: undefined,
    error: {
      message: {
        code: "invalid-result",
        values: { problem: { code: "error", values: { $errorText: "result: expected at most 16384 characters of JSON" } } },
      },
    },
  });
});
