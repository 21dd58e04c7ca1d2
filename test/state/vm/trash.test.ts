/** The trash: what is deleted is kept for a while, and is either brought back or removed for good, never both. */
import t from "tap";
import { mentions } from "../../support/messages.ts";
import { CommandLog, diskIn, expiry, pool } from "../log.ts";
import { deleteResource } from "../../support/cluster/commands.ts";
import { ageTrash } from "../../support/cluster/trash.ts";
import { finishSteps } from "../../../src/base/async/steps.ts";
import { diagnose } from "../../support/cluster/diagnose.ts";

const DAY_MS = 86_400_000;

function withVm(where: "shared" | "local" = "shared"): CommandLog {
  const log = CommandLog.withNodes(2);
  log.ok(pool("shared", true));
  log.ok(pool("local", false));
  log.running("v", "n1", { disks: [diskIn(where)], nics: [{ bridge: "br0", mac: "52:54:00:00:00:01", model: "virtio" }] });
  return log;
}

const remove = (log: CommandLog): unknown => log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null, keepDisks: true });
const purge = { type: "trash.purge", vmIds: ["v"] } as const;
const back = { type: "vm.undelete", vmId: "v", name: null } as const;

function trashed(where?: "shared" | "local"): CommandLog {
  const log = withVm(where);
  remove(log);
  log.done("v", "power-off");
  return log;
}

t.test("a deleted VM is stopped and keeps its disks, and an undelete restores it", async (t) => {
  const log = withVm();
  remove(log);
  t.ok(log.state.vms.has("v"), "as long as it runs");
  log.sent("v");
  log.answer("v");
  t.notOk(log.state.vms.has("v"));
  t.notOk(log.state.tasksByObject.has("v"), "nobody deletes its disks");
  t.match([...log.state.tasks.values()].at(-1), { action: "delete", state: "done", vmHistory: Array });
  t.match(log.volume("v"), { vmId: "v" });
  t.match(log.refused(deleteResource("pool", "p-shared")), { code: "pool-has-trash", reason: mentions("v") });
  log.ok(back);
  t.match(log.vm("v"), {
    state: "stopped",
    claim: null,
    desired: { power: "off", deleted: false },
    definition: { nics: [{ mac: "52:54:00:00:00:01" }] },
  });
  t.match(log.refused(back), { kind: "not-found" });
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  log.place("v", "n2");
  log.done("v", "power-on");
  t.equal(log.vm("v").state, "running");
  t.same(log.replayed(3).vms.get("v"), log.vm("v"));
});

t.test("a stopped VM goes to the trash at once, and a VM without disks of its own skips it", async (t) => {
  const log = withVm();
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  remove(log);
  t.ok(log.state.trash.has("v"));
  log.running("bare", "n1");
  log.ok({ type: "vm.desire", vmId: "bare", action: "delete", nodeId: null, keepDisks: true });
  log.done("bare", "unconfigure");
  t.equal(log.state.trash.size, 1);
});

t.test("a VM reaches the trash even if its node fails during the deletion", async (t) => {
  const log = withVm();
  remove(log);
  log.suspect("n1");
  log.ok(expiry("n1", log.term), { term: log.term });
  t.ok(log.state.trash.has("v"));
  log.ok(purge);
  t.equal(log.vm("v").homeNodeId, "n2", "its disks are deleted by a node that reaches them");
  log.done("v", "unconfigure");
  t.notOk(log.state.vms.has("v"));
  t.equal(log.state.volumes.size, 0);
});

t.test("of a purge and an undelete, the first in the log wins", async (t) => {
  const kept = trashed();
  kept.ok(back);
  kept.ok({ type: "trash.expire", items: [{ kind: "vm", id: "v" }] });
  t.equal(kept.vm("v").state, "stopped", "the leader did not know yet");
  t.match(kept.refused(purge), { kind: "not-found" });

  const gone = trashed("local");
  gone.ok(purge);
  t.match(gone.refused(back), { kind: "not-found" });
  gone.suspect("n1");
  t.equal(gone.vm("v").homeNodeId, "n1", "nobody else has its disks");
  gone.create("other", { name: "v" });
  gone.ok({ type: "node.alive", nodeId: "n1" }, { term: gone.term });
  gone.done("v", "unconfigure");
  t.same([...gone.state.vms.keys()], ["other"], "one of that name was made meanwhile");
});

t.test("expiry uses the current value of trash.keepMs", async (t) => {
  const log = trashed();
  ageTrash(log, DAY_MS - 1);
  t.ok(log.state.trash.has("v"));
  log.ok({ type: "setting.set", key: "trash.keepMs", value: 2 * DAY_MS });
  ageTrash(log, 1);
  t.ok(log.state.trash.has("v"));
  ageTrash(log, DAY_MS);
  t.notOk(log.state.trash.has("v"));
  t.equal(log.head("v").action, "delete");
});

t.test("a full pool reports how much space emptying the trash would free", async (t) => {
  const log = trashed();
  const pools = [{ poolId: "p-shared", available: true, problem: "", totalBytes: 100, freeBytes: 1 }];
  log.hello("n1", { pools });
  const full = finishSteps(diagnose(log.state, [])).find(({ code }) => code === "pool-room");
  t.match(full, { subject: "pool shared", do: /^run `roost trash empty` to reclaim up to 1 B/ });
});

t.test("a file that a VM in the trash uses in place cannot be deleted", async (t) => {
  const log = withVm();
  const source = { id: "iso", pool: "shared", file: "tools.iso", vdc: "default", source: "/root/tools.iso" };
  log.ok({ type: "volume.import", volume: source, nodeId: "n1" });
  log.sent("iso");
  log.answer("iso");
  const cdrom = { ...diskIn("shared"), source: "shared/tools.iso", clone: false, readonly: true, target: "sda" };
  log.running("w", "n1", { disks: [diskIn("shared"), cdrom] });
  log.ok({ type: "vm.desire", vmId: "w", action: "delete", nodeId: null, keepDisks: true });
  log.done("w", "power-off");
  t.ok(log.state.trash.has("w"));
  t.match(log.refused({ type: "volume.delete", volumeId: "iso" }), { reason: "volume shared/tools.iso is in use by w" });
});

t.test("an undelete says what to do if the name or address has been taken", async (t) => {
  const log = trashed();
  log.create("w", { name: "v" });
  t.match(log.refused(back), { kind: "exists", what: "vm" });
  log.ok({ ...back, name: "old" });
  t.equal(log.vm("v").definition.name, "old");

  const rival = trashed();
  rival.create("w", { nics: [{ bridge: "br0", mac: "52:54:00:00:00:01", model: "virtio" }] });
  t.match(rival.refused(back), { code: "mac-in-use", reason: mentions("w") });
});
