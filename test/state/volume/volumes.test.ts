/** Volumes that belong to no VM, and tasks that are about them: who waits for whom. */
import t from "tap";
import { EMPTY_MEMBERSHIP } from "../../../src/model/cluster/membership.ts";
import type { Task } from "../../../src/model/task/task.ts";
import { mentions } from "../../support/messages.ts";
import { applyMembership } from "../../../src/state/apply.ts";
import { acceptAllLosses } from "../../support/cluster/consent.ts";
import { CommandLog, diskIn, pool } from "../log.ts";

const VOLUME = { id: "vol", pool: "shared", file: "base.raw", vdc: "default", source: "/root/base.raw" };
const FACTS = { format: "raw", sizeBytes: 2 ** 20 } as const;

function withPools(nodes = 2): CommandLog {
  const log = CommandLog.withNodes(nodes);
  log.ok(pool("shared", true));
  log.ok(pool("local", false));
  return log;
}

/** What the node says of the volume that it has made. */
function made(log: CommandLog, id = "vol"): void {
  log.sent(id);
  const { id: taskId, jobs } = log.head(id);
  const [job] = jobs;
  const nodeId = job?.nodeId ?? "";
  const key = { taskId, path: "0", attempt: job?.attempt ?? 0 };
  log.ok(
    { type: "task.answer", ...key, nodeId, generation: 0, outcome: { ok: true }, steps: [], result: { volume: FACTS } },
    { origin: nodeId },
  );
}

function imported(log = withPools()): CommandLog {
  log.ok({ type: "volume.import", volume: VOLUME, nodeId: "n2" });
  made(log);
  return log;
}

const fromBase = { ...diskIn("shared"), source: "shared/base.raw", sizeBytes: null };

t.test("an import creates a volume row that the node fills in, and a failure removes the row", async (t) => {
  const log = withPools();
  const { taskIds = [] } = log.ok({ type: "volume.import", volume: VOLUME, nodeId: "n2" });
  t.match(log.state.volumes.get("vol"), { state: "making", sizeBytes: null, nodeId: null });
  t.match(log.state.tasks.get(taskIds[0] ?? ""), { object: { kind: "volume", name: "shared/base.raw" }, targetNodeId: "n2" });
  t.match(log.refused({ type: "volume.import", volume: { ...VOLUME, id: "other" }, nodeId: "n1" }), { kind: "exists" });
  t.match(log.refused({ type: "volume.delete", volumeId: "vol" }), { reason: "volume shared/base.raw is still being created" });
  made(log);
  t.match(log.state.volumes.get("vol"), { state: "ready", ...FACTS });

  log.ok({ type: "volume.import", volume: { ...VOLUME, id: "bad", file: "bad.raw" }, nodeId: "n2" });
  log.sent("bad");
  log.fails("bad");
  t.ok(log.state.volumes.has("bad"), "until it is undone");
  log.send("bad");
  log.answer("bad");
  t.notOk(log.state.volumes.has("bad"));
  log.ok({ type: "volume.import", volume: { ...VOLUME, id: "bad", file: "bad.raw" }, nodeId: "n2" });
  log.ok({ type: "task.cancel", taskId: log.head("bad").id });
  t.notOk(log.state.volumes.has("bad"), "nor is there one of an import that never began");
});

t.test("with local pools, each node may have a file with the same name", async (t) => {
  const log = withPools();
  for (const nodeId of ["n1", "n2"]) log.ok({ type: "volume.import", volume: { ...VOLUME, id: nodeId, pool: "local" }, nodeId });
  t.match(log.refused({ type: "volume.import", volume: { ...VOLUME, id: "again", pool: "local" }, nodeId: "n2" }), { kind: "exists" });
});

t.test("a volume that a VM needs is not deleted", async (t) => {
  const log = imported();
  log.create("v", { disks: [fromBase] });
  t.match(
    log.refused({ type: "volume.delete", volumeId: "vol" }),
    { reason: "volume shared/base.raw is in use by v" },
    "it has yet to be copied",
  );
  log.place("v", "n1");
  log.done("v", "power-on");
  log.create("w", { disks: [{ ...fromBase, clone: false, readonly: true }] }, "off");
  t.match(log.refused({ type: "volume.delete", volumeId: "vol" }), { reason: /in use by w$/ }, "v has its copy, w uses the file itself");
});

t.test("a deletion and the starts of VMs that have their own copies do not wait for each other", async (t) => {
  const log = imported();
  for (const id of ["a", "b"]) {
    log.running(id, "n1", { disks: [fromBase] });
    log.ok({ type: "vm.desire", vmId: id, action: "force-shutdown", nodeId: null });
    log.done(id, "power-off");
    log.ok({ type: "vm.desire", vmId: id, action: "start", nodeId: null });
    log.place(id, "n1");
  }
  const due = (): string[] => [...log.state.tasksDue].map((id) => (log.state.tasks.get(id) as Task).object.id).toSorted();
  log.ok({ type: "volume.delete", volumeId: "vol" });
  t.same(due(), ["a", "b", "vol"]);
  log.sent("vol");
  log.answer("vol");
  t.notOk(log.state.volumes.has("vol"));
});

t.test("a deletion is reassigned to another node if it has not been dispatched", async (t) => {
  const log = imported(withPools(3));
  log.ok({ type: "volume.delete", volumeId: "vol" });
  t.equal(log.head("vol").targetNodeId, "n1");
  log.suspect("n1");
  t.equal(log.head("vol").targetNodeId, "n2");
  log.send("vol");
  log.suspect("n2");
  t.equal(log.head("vol").targetNodeId, "n2", "sent, it may still come late, and would delete what has that name by then");
});

t.test("each disk of a VM has a row, from its creation to its deletion", async (t) => {
  const log = imported();
  const rows = (): string[] =>
    [...log.state.volumes.values()]
      .filter(({ id }) => id !== "vol")
      .map(({ id, file, vmId, state }) => `${file.replace(id, "ID")} ${vmId} ${state}`)
      .toReversed();
  const cdrom = { ...fromBase, source: "shared/tools.iso", clone: false, readonly: true, target: "sda" };
  log.create("v", { disks: [fromBase, cdrom] });
  t.same(rows(), ["vol-ID.raw v planned", "tools.iso null ready"]);
  t.equal(log.volume("v").sizeBytes, FACTS.sizeBytes, "that of what it is copied from");
  log.place("v", "n1");
  log.done("v", "configure");
  t.match(rows(), [/ready/, /ready/]);
  log.sent("v");
  log.fails("v");
  log.done("v", "configure");
  t.match(log.vm("v"), { state: "pending", claim: null });
  t.match(rows(), [/planned/, /ready/], "taken back");
  log.create("w", { disks: [cdrom] }, "off");
  t.equal(rows().length, 2, "a file has one row, however many use it");
  t.match(log.refused({ type: "volume.delete", volumeId: log.volume("v").id }), {
    code: "volume-attached",
    reason: mentions("volume shared/vol-", "v"),
  });
  log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null });
  if (log.state.vms.has("v")) log.done("v", "unconfigure");
  t.same(rows(), ["tools.iso null ready"], "w still has it");
  log.ok({ type: "vm.desire", vmId: "w", action: "delete", nodeId: null });
  t.same(rows(), []);
});

t.test("removing a node removes the volumes of its local pools, without waiting for it", async (t) => {
  const log = withPools(3);
  applyMembership(log.state, { ...EMPTY_MEMBERSHIP, voters: [1, 2] }, { index: log.state.index + 1, term: 1 });
  log.ok({ type: "volume.import", volume: { ...VOLUME, pool: "local" }, nodeId: "n3" });
  made(log);
  log.ok({ type: "volume.import", volume: { ...VOLUME, id: "late", file: "late.raw" }, nodeId: "n3" });
  log.sent("late");
  log.suspect("n3");
  const removal = { type: "node.delete", nodeId: "n3", dead: true } as const;
  const confirmed = { ...removal, proof: { kind: "operator", nodeId: "n3", user: "root" } } as const;
  t.match(log.refused(confirmed), { code: "data-loss", reason: mentions("give up the only copy of volume local/base.raw") });
  log.ok(confirmed, { acceptedLosses: acceptAllLosses(log.state, confirmed) });
  log.ok({ type: "node.removed", nodeId: "n3" });
  t.same([...log.state.volumes.keys()], []);
  t.same([...log.state.tasksByObject.keys()], []);
});
