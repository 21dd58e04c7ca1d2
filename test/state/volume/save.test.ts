/** `save`: the jobs between a deleted VM's power-off and its cleanup. */
import t from "tap";
import { groupImageCopies, listMissingCopies } from "../../../src/model/image/image.ts";
import { mayReadVolume } from "../../../src/model/volume/access.ts";
import { checkSave } from "../../../src/model/volume/save.ts";
import { STEPS } from "../../../src/model/task/definitions.ts";
import { isDispatched } from "../../../src/model/task/task.ts";
import type { DiskDefinition } from "../../../src/model/vm/vm.ts";
import { mentions } from "../../support/messages.ts";
import { CommandLog, definition, diskIn, expiry, pool } from "../log.ts";
import { isPrivateFile } from "../../../src/model/volume/owners.ts";

const IMAGE = "local/image-debian";
const toImage: DiskDefinition = { ...diskIn("local"), source: IMAGE, sizeBytes: null, save: IMAGE };

/** The image is on n1 and n2. */
function withImage(): CommandLog {
  const log = CommandLog.withNodes(3);
  log.ok(pool("shared", true));
  log.ok(pool("local", false));
  const volume = { id: "i1", pool: "local", file: "image-debian", vdc: "default", source: "/d", image: "debian", checksum: "old" };
  log.ok({ type: "volume.import", volume, nodeId: "n1" });
  log.done("i1", "copy-image");
  log.ok({ type: "image.copy", volumeId: "i2", name: "debian", nodeId: "n2" });
  log.done("i2", "copy-image");
  return log;
}

function deleteUntilSave(log: CommandLog, keepDisks: boolean): string {
  const [taskId = ""] = log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null, keepDisks }).taskIds ?? [];
  if (log.vm("v").claim !== null) log.done("v", "power-off");
  log.sent("v");
  return taskId;
}

function finishSave(log: CommandLog): void {
  log.sent("v");
  const { id: taskId, jobs } = log.head("v");
  const { path, attempt, nodeId, generation } = jobs.find(isDispatched)!;
  const result = { volume: { format: "qcow2", sizeBytes: 512, checksum: "new" } };
  log.ok(
    { type: "task.answer", taskId, path, attempt, nodeId: nodeId!, generation, outcome: { ok: true }, steps: [], result },
    { origin: nodeId! },
  );
}

const listCopies = (log: CommandLog): string[] =>
  (groupImageCopies(log.state).get("debian") ?? []).map(({ nodeId, checksum }) => `${nodeId} ${checksum}`);

t.test("the saved disk becomes the image's only copy, and the others are fetched again", async (t) => {
  const log = withImage();
  log.running("v", "n2", { disks: [toImage] });
  t.match(log.refused({ type: "image.delete", name: "debian" }), { reason: /in use by v/ });
  const taskId = deleteUntilSave(log, true);
  t.equal(log.vm("v").state, "epilog", "the VM does not enter the trash before it is saved");
  finishSave(log);
  t.equal(log.state.tasks.get(taskId)?.state, "done");
  t.equal(log.state.trash.get("v")?.vm.definition.disks[0]?.save, undefined, "it is not saved a second time");
  t.same(listCopies(log), ["n2 new"]);
  t.same(listMissingCopies(log.state), [{ name: "debian", nodeId: "n1" }]);
  log.ok({ type: "image.copy", volumeId: "i3", name: "debian", nodeId: "n1" });
  t.throws(() => log.send("i3"), "not before the outdated file is deleted");
  log.done("i1", "remove-volume");
  log.done("i3", "copy-image");
  t.same(listCopies(log), ["n2 new", "n1 new"]);
});

t.test("a failed save keeps the VM, and the copy that it may have replaced is dropped", async (t) => {
  const log = withImage();
  log.running("v", "n2", { disks: [toImage] });
  const taskId = deleteUntilSave(log, false);
  log.fails("v", "exhausted", "pool local is full");
  t.match(log.state.tasks.get(taskId), {
    state: "failed",
    error: {
      message: { code: "save-failed", values: { target: "vda", why: "pool local is full" } },
      hint: { code: "save-hint", values: { target: "vda" } },
    },
  });
  t.match(log.vm("v"), { state: "stopped", desired: { deleted: false, power: "off" } });
  t.equal(log.volume("v").state, "ready");
  t.same(listCopies(log), ["n1 old"]);
  const again = { type: "vm.desire", vmId: "v", action: "delete", nodeId: null } as const;
  t.match(log.refused(again), { reason: /it is being copied or deleted/ }, "the pending deletion would remove the saved file");
  log.done("i2", "remove-volume");
  deleteUntilSave(log, false);
  finishSave(log);
  log.done("v", "unconfigure");
  t.notOk(log.state.vms.has("v"));
  t.same(listCopies(log), ["n2 new"]);
});

t.test("the VM is kept if its node fails during the save, or claims success without a result", async (t) => {
  for (const end of ["failure", "lie"]) {
    const log = withImage();
    log.running("v", "n2", { disks: [{ ...diskIn("shared"), save: "shared/kept.raw" }] });
    const taskId = deleteUntilSave(log, true);
    if (end === "lie") log.answer("v");
    else {
      log.suspect("n2");
      log.ok(expiry("n2", log.term), { term: log.term });
    }
    t.equal(log.state.tasks.get(taskId)?.state, "failed", end);
    t.equal(log.vm("v").state, "stopped");
  }
});

t.test("a file that the node may have published before it failed is private, and the save can be repeated", async (t) => {
  const log = withImage();
  log.running("v", "n2", { disks: [{ ...diskIn("shared"), save: "shared/kept.raw" }] });
  const taskId = deleteUntilSave(log, true);
  const { path, attempt } = log.head("v").jobs.find(isDispatched)!;
  const steps = [{ atMs: 1, name: STEPS.copyFinished, detail: "" }];
  t.ok(isPrivateFile(log.state, "shared/kept.raw", "other"), "also before it has a row");
  log.ok({ type: "task.progress", taskId, path, attempt, nodeId: "n2", steps, progress: null }, { origin: "n2" });
  log.suspect("n2");
  log.ok(expiry("n2", log.term), { term: log.term });
  t.match(log.vm("v"), { state: "stopped", definition: { disks: [{ save: "shared/kept.raw" }] } });
  t.match(log.state.volumes.find("byFile", "shared/kept.raw"), [{ role: { kind: "standalone" }, lastVmId: "v" }]);
  t.equal(checkSave(log.state, log.vm("v"), log.vm("v").definition.disks[0]!, "n1"), null);
});

/** The VM has migrated from n1, which has the source of its disk, to n2. */
function afterMigration(): CommandLog {
  const log = withImage();
  for (const nodeId of ["n1", "n2"]) log.hello(nodeId, { actions: ["migrate"] });
  const file = "local/etch/disk.img";
  log.running("v", "n1", { disks: [{ ...diskIn("shared"), source: file, sizeBytes: null, save: file }] });
  const { generation } = log.vm("v");
  log.ok({ type: "vm.migrate", vmId: "v", nodeId: "n2", generation, why: "" });
  const observed = { kind: "handed-over", generation: log.vm("v").migration!.claim.generation } as const;
  log.ok({ type: "vm.report", vmId: "v", nodeId: "n1", generation, observed }, { origin: "n1" });
  log.report("v", { kind: "running" });
  return log;
}

t.test("a source that was put into a local pool by hand is replaced only on its own node", async (t) => {
  const log = afterMigration();
  const check = (nodeId: string) => checkSave(log.state, log.vm("v"), log.vm("v").definition.disks[0]!, nodeId)?.message;
  t.match(check("n2"), /stored on node n1, which the VM has left/);
  t.equal(check("n1"), undefined);
});

t.test("after a migration, the node that has the source saves the disk, and may read it only meanwhile", async (t) => {
  const log = afterMigration();
  const listReaders = (): string[] => ["n1", "n3"].filter((nodeId) => mayReadVolume(log.state, nodeId, log.volume("v")));
  t.same(listReaders(), []);
  const taskId = deleteUntilSave(log, false);
  t.match(log.head("v").jobs.find(isDispatched), { name: "save-disk", nodeId: "n1" });
  t.same(listReaders(), ["n1"]);
  t.notOk(mayReadVolume(log.state, "n1", { ...log.volume("v"), vmId: "other" }));
  t.notOk(mayReadVolume(log.state, "n1", { ...log.volume("v"), id: "another disk of that VM" }));
  finishSave(log);
  t.same(listReaders(), []);
  log.done("v", "unconfigure");
  t.equal(log.state.tasks.get(taskId)?.state, "done");
});

t.test("the VM is kept if the node that has the source is down, or fails before it gets the job", async (t) => {
  const request = { type: "vm.desire", vmId: "v", action: "delete", nodeId: null } as const;
  const early = afterMigration();
  early.expire("n1");
  t.match(early.refused(request), { code: "node-unreachable", reason: mentions("n1", "fenced") });

  const late = afterMigration();
  late.ok(request);
  late.done("v", "power-off");
  late.expire("n1");
  t.match(late.vm("v"), { state: "stopped", desired: { deleted: false } });

  const meanwhile = afterMigration();
  meanwhile.ok(request);
  meanwhile.send("v");
  meanwhile.expire("n1");
  meanwhile.answer("v");
  t.match(meanwhile.vm("v"), { state: "stopped", desired: { deleted: false } }, "also while the VM is being powered off");
});

t.test("a new file becomes a private volume", async (t) => {
  const log = withImage();
  log.running("v", "n3", { disks: [{ ...diskIn("local"), save: "local/kept.raw" }] });
  deleteUntilSave(log, true);
  finishSave(log);
  t.match(log.state.volumes.find("byFile", "local/kept.raw"), [
    { nodeId: "n3", state: "ready", role: { kind: "standalone" }, lastVmId: "v" },
  ]);
});

t.test("what must not be overwritten", async (t) => {
  const log = withImage();
  const create = (...disks: DiskDefinition[]) =>
    log.refused({
      type: "vm.create",
      vms: disks.map((disk, i) => ({
        id: `w${i}`,
        definition: definition(`w${i}`, { disks: [disk] }),
        hold: false,
        nodeId: null,
        power: "off",
      })),
    });
  t.match(create({ ...diskIn("local"), save: IMAGE }), { reason: /already exists, and is not the disk's source/ });
  t.match(create({ ...diskIn("local"), save: "local/image-next" }), { reason: /reserves that name/ });
  t.match(create(toImage, toImage), { violations: [{ message: /only one disk/ }] });
  log.running("v", "n2", { disks: [toImage] });
  t.match(create(toImage), { reason: /saved to, by VM v/ });
  log.create("reader", { disks: [{ ...diskIn("local"), source: IMAGE, sizeBytes: null, clone: false, readonly: true }] }, "off");
  t.match(log.refused({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null }), {
    reason: /used in place, or saved to, by VM reader/,
  });
  t.equal(log.vm("v").state, "running", "it is not even powered off");
});

t.test("a save can be cancelled", async (t) => {
  const log = withImage();
  log.running("v", "n2", { disks: [toImage] });
  const taskId = deleteUntilSave(log, false);
  log.ok({ type: "task.cancel", taskId });
  t.equal(log.state.tasks.get(taskId)?.state, "cancelled");
  t.match(log.vm("v"), { state: "stopped", desired: { deleted: false } });
});

t.test("a change to `save` counts even if the VM has not restarted", async (t) => {
  const log = withImage();
  const { save: _, ...unsaved } = toImage;
  log.running("v", "n2", { disks: [unsaved] });
  const { definition: present } = log.vm("v");
  log.ok({ type: "vm.set", vmId: "v", definition: { ...present, memoryMib: 64, disks: [{ ...present.disks[0]!, save: IMAGE }] } });
  deleteUntilSave(log, true);
  t.equal(log.vm("v").definition.disks[0]?.save, IMAGE);
});

t.test("a copy on a failed node is no reason to drop the only reachable one", async (t) => {
  const log = withImage();
  log.running("v", "n2", { disks: [toImage] });
  log.expire("n1");
  deleteUntilSave(log, false);
  log.fails("v", "exhausted", "pool local is full");
  t.match(listCopies(log), [/^n1/, /^n2/]);
});

t.test("a VM is not deleted while the only node that can save it is down", async (t) => {
  const log = withImage();
  log.running("v", "n2", { disks: [toImage] });
  log.expire("n2");
  t.match(log.refused({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null }), {
    code: "node-unreachable",
    reason: mentions("n2", "fenced"),
  });
});

t.test("the source of a disk that was added after a migration is on the later node", async (t) => {
  const log = withImage();
  for (const nodeId of ["n1", "n2"]) log.hello(nodeId, { actions: ["migrate"] });
  const file = "local/etch/disk.img";
  log.running("v", "n1", { disks: [diskIn("shared")] });
  const migrate = (from: string, nodeId: string): void => {
    const { generation } = log.vm("v");
    log.ok({ type: "vm.migrate", vmId: "v", nodeId, generation, why: "" });
    const observed = { kind: "handed-over", generation: log.vm("v").migration!.claim.generation } as const;
    log.ok({ type: "vm.report", vmId: "v", nodeId: from, generation, observed }, { origin: from });
    log.report("v", { kind: "running" });
  };
  migrate("n1", "n2");
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  const { definition } = log.vm("v");
  const added = { ...diskIn("shared"), target: "vdb", source: file, sizeBytes: null, save: file };
  log.ok({ type: "vm.set", vmId: "v", definition: { ...definition, disks: [...definition.disks, added] } });
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  log.place("v", "n2");
  while (log.sent("v") !== "power-on") log.answer("v");
  const { id: taskId, jobs } = log.head("v");
  const { path, attempt } = jobs.find(({ name }) => name === "power-on")!;
  log.ok({ type: "task.begin", taskId, path, attempt, nodeId: "n2", run: "1" }, { origin: "n2" });
  log.answer("v");
  const check = (nodeId: string) => checkSave(log.state, log.vm("v"), log.vm("v").definition.disks[1]!, nodeId)?.message;
  t.equal(check("n2"), undefined);
  migrate("n2", "n1");
  t.match(check("n1"), /stored on node n2, which the VM has left/);
});
