/** What rows remember of disks: whose data may be the only copy, and what it takes to give them up. */
import t from "tap";
import { isDispatched } from "../../../src/model/task/task.ts";
import { mentions } from "../../support/messages.ts";
import { CommandLog, diskIn, expiry, pool } from "../log.ts";

function cluster(): CommandLog {
  const log = CommandLog.withNodes(2);
  log.ok(pool("shared", true));
  log.create("v", { disks: [diskIn("shared"), { ...diskIn("shared"), target: "vdb", source: "shared/x.raw", clone: false }] });
  return log;
}

/** The agent of the VM's node is about to start its guest. */
function begin(log: CommandLog): void {
  while (log.sent("v") !== "power-on") log.answer("v");
  const { id: taskId, jobs } = log.head("v");
  const job = jobs.find(isDispatched);
  if (job === undefined || job.nodeId === null) throw new Error("no job is sent");
  const { path, attempt, nodeId } = job;
  log.ok({ type: "task.begin", taskId, path, attempt, nodeId, run: "run" }, { origin: nodeId });
}

t.test("a disk counts as written once a start begins, unless that start is undone", (t) => {
  const log = cluster();
  log.place("v", "n1");
  t.same(log.content("v"), {});
  begin(log);
  const first = log.vm("v").generation;
  t.same(log.content("v"), { vda: first }, "its own disk; a source used in place is nobody's to make");
  log.fails("v");
  while (log.vm("v").claim !== null) log.done("v", log.sent("v"));
  t.same(log.content("v"), {}, "undone: the volume was taken back, and the next start makes another");

  log.nowMs += 60_000;
  log.place("v", "n1");
  begin(log);
  log.suspect("n1");
  log.expire("n1");
  const second = log.vm("v").generation;
  t.same(log.content("v"), { vda: second }, "its node died during the start: the guest may have run");
  log.place("v", "n2");
  begin(log);
  log.fails("v");
  while (log.vm("v").claim !== null) log.done("v", log.sent("v"));
  t.same(log.content("v"), { vda: second }, "an undone start takes nothing from the ones before");
  t.same(log.replayed(7).vms.get("v"), log.vm("v"));
  t.end();
});

t.test("a lost disk stops the retries at once, and can be replaced with a new one", (t) => {
  const log = cluster();
  const replace = { type: "vm.replace-disks", vmId: "v", targets: ["vda"] } as const;
  log.place("v", "n1");
  begin(log);
  log.answer("v");
  t.match(log.refused(replace), {
    kind: "precondition",
    code: "vm-not-stopped",
    reason: mentions("v", "running, so its disks are in use"),
  });
  log.ok(expiry("n1", log.term), { term: log.term });
  log.place("v", "n2");
  log.sent("v");
  log.answer("v", { ok: false, error: { code: "disk-lost", message: "disk vda is lost", hint: "bring it back" } });
  while (log.vm("v").claim !== null) log.done("v", log.sent("v"));
  t.match(log.vm("v"), {
    state: "failed",
    reason: { code: "sequence", values: { parts: [{ code: "quote", values: { text: "disk vda is lost" } }, "bring it back"] } },
  });

  t.match(log.refused({ ...replace, targets: ["vda", "vdb"] }), {
    kind: "invalid",
    violations: [{ message: "VM v does not own a disk named vdb" }],
  });
  log.ok(replace);
  t.same(log.content("v"), { vda: "given up" });
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  log.place("v", "n2");
  t.same(log.content("v"), { vda: "given up" }, "until a start gets as far as a guest");
  begin(log);
  t.same(log.content("v"), { vda: log.vm("v").generation });
  t.end();
});
