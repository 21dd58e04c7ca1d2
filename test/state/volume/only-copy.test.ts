/** No change of a VM, image, network or node takes data away that somebody still needs, or gives them to somebody else. */
import t from "tap";
import { listMissingCopies } from "../../../src/model/image/image.ts";
import type { DiskDefinition, VmDefinition } from "../../../src/model/vm/vm.ts";
import { mentions } from "../../support/messages.ts";
import type { Command } from "../../../src/state/commands.ts";
import { CommandLog, definition, diskIn, pool } from "../log.ts";
import { createNetwork, createVdc, updateResource } from "../../support/cluster/commands.ts";
import { ageTrash } from "../../support/cluster/trash.ts";

const DAY_MS = 86_400_000;
const vda = diskIn("shared");
const vdb = { ...vda, target: "vdb" };
const inPlace = (source: string, target = "vdb"): DiskDefinition => ({ ...vda, target, source, sizeBytes: null, clone: false });
const IMAGE = { id: "i1", pool: "shared", file: "image-gold", vdc: "default", source: "/gold.raw", image: "gold" };

function cluster(nodes = 2): CommandLog {
  const log = CommandLog.withNodes(nodes, { bridges: ["roost1"] });
  log.ok(pool("shared", true));
  log.ok(pool("local", false));
  return log;
}

/** A VM that has run, and is off. */
function used(log: CommandLog, vmId: string, changes: Partial<VmDefinition>): void {
  log.running(vmId, "n1", changes);
  log.ok({ type: "vm.desire", vmId, action: "force-shutdown", nodeId: null });
  log.done(vmId, "power-off");
}

function to(log: CommandLog, vmId: string, changes: Partial<VmDefinition>): Command<"vm.set"> {
  const { definition, nextDefinition = definition } = log.vm(vmId);
  return { type: "vm.set", vmId, definition: { ...nextDefinition, ...changes } };
}

const toTrash = (vmId: string): Command => ({ type: "vm.desire", vmId, action: "delete", nodeId: null, keepDisks: true });

t.test("a new disk does not get the file of a removed one that another VM has now", async (t) => {
  const log = cluster();
  used(log, "v", { disks: [vda, vdb] });
  const { file } = log.volume("v", "vdb");
  log.ok(to(log, "v", { disks: [vda] }));
  log.create("w", { disks: [inPlace(`shared/${file}`)] }, "off");
  log.ok(to(log, "v", { disks: [vda, vdb] }));
  t.not(log.volume("v", "vdb").file, file);
});

t.test("a new disk that replaces a file used in place gets a row, so that it counts", async (t) => {
  const log = cluster();
  log.running("v", "n1", { disks: [vda, inPlace("shared/old.raw")] });
  log.ok(to(log, "v", { disks: [vda, vdb] }));
  t.match([log.volume("v", "vdb"), log.state.volumes.find("byFile", "shared/old.raw").length], [{ state: "planned" }, 1]);
  used(log, "w", { disks: [vda, inPlace("shared/other.raw")] });
  log.ok(to(log, "w", { disks: [vda, vdb] }));
  t.same(
    [log.volume("w", "vdb").vmId, log.state.volumes.find("byFile", "shared/other.raw")],
    ["w", []],
    "a VM that is off has let go of the file at once",
  );
});

t.test("a VM with deletion protection loses no disk, even if the same update removes the protection", async (t) => {
  const log = cluster();
  used(log, "v", { disks: [vda, vdb], protected: true });
  const { protected: _, ...old } = log.vm("v").definition;
  for (const definition of [log.vm("v").definition, old])
    t.match(log.refused({ type: "vm.set", vmId: "v", definition: { ...definition, disks: [vda] } }), {
      code: "deletion-protected",
      reason: mentions("vdb"),
    });
  log.ok({ type: "vm.protect", vmId: "v", protected: false });
  log.ok(to(log, "v", { disks: [vda] }));
});

t.test("a VM's disk is not deleted with it while another VM uses it in place", async (t) => {
  const log = cluster();
  used(log, "v", { disks: [vda] });
  const reference = `shared/${log.volume("v").file}`;
  log.create("w", { disks: [] }, "off");
  log.lend("v", "w");
  const refusal = { reason: mentions(reference, "is in use by w") };
  t.match(log.refused({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null }), refusal);
  log.ok(toTrash("v"));
  t.match(log.refused({ type: "trash.purge", vmIds: ["v"] }), refusal);
  ageTrash(log, 2 * DAY_MS);
  t.ok(log.state.trash.has("v"), "its time is over, and it stays");
  log.ok(to(log, "w", { disks: [] }));
  ageTrash(log, 0);
  t.notOk(log.state.trash.has("v"));
});

t.test("nor does it expire before a VM that used it and went to the trash later", async (t) => {
  const log = cluster();
  used(log, "v", { disks: [vda] });
  used(log, "w", { disks: [vda] });
  log.lend("v", "w");
  log.ok(toTrash("v"));
  ageTrash(log, 2 * DAY_MS);
  log.nowMs += 1_000;
  log.ok(toTrash("w"));
  ageTrash(log, 0);
  t.same([...log.state.trash.keys()], ["v", "w"]);
  for (const ms of [2 * DAY_MS, 0]) ageTrash(log, ms);
  t.equal(log.state.trash.size, 0);
});

t.test("a node is not removed with a volume that is attached to a VM in the trash", async (t) => {
  const log = cluster(3);
  log.running("v", "n2", { disks: [diskIn("local")] });
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");
  const volume = log.volume("v");
  log.state.write({ table: "volumes", key: volume.id, row: { ...volume, name: "data", nodeId: "n2", role: { kind: "standalone" } } });
  log.ok(toTrash("v"));
  t.match(log.refused({ type: "node.delete", nodeId: "n2", dead: false, proof: null }), { reason: mentions("volume data") });
});

t.test("an image is not deleted before a new disk of an old VM was copied from it", async (t) => {
  const log = cluster();
  log.ok({ type: "volume.import", volume: IMAGE, nodeId: "n1" });
  log.done("i1", "copy-image");
  used(log, "v", { disks: [vda] });
  log.ok(to(log, "v", { disks: [vda, { ...vdb, source: "shared/image-gold" }] }));
  t.match(log.refused({ type: "image.delete", name: "gold" }), { reason: "image gold is in use by v" });
});

t.test("an image is not deleted before the node of a VM that needs it has a copy", async (t) => {
  const log = cluster();
  log.ok({ type: "volume.import", volume: { ...IMAGE, pool: "local" }, nodeId: "n1" });
  log.done("i1", "copy-image");
  log.create("v", { disks: [{ ...diskIn("local"), source: "local/image-gold" }] });
  log.place("v", "n2");
  t.match(log.refused({ type: "image.delete", name: "gold" }), { reason: "image gold is in use by v" });
});

t.test("the node of a running VM gets the image from which its new disk is copied", async (t) => {
  const log = cluster(3);
  log.ok({ type: "volume.import", volume: { ...IMAGE, pool: "local" }, nodeId: "n1" });
  log.done("i1", "copy-image");
  log.running("v", "n3", { disks: [vda] });
  log.ok(to(log, "v", { disks: [vda, { ...vdb, source: "local/image-gold" }] }));
  log.sent("v");
  t.same(listMissingCopies(log.state)[0], { name: "gold", nodeId: "n3" });
});

t.test("a tenant's image does not get a name that VMs of other vdcs copy from", async (t) => {
  const log = cluster();
  for (const name of ["thief", "shop"]) log.ok(createVdc(name));
  log.ok({ type: "volume.import", volume: { ...IMAGE, vdc: "thief" }, nodeId: "n1" });
  log.create("v", { vdc: "thief", disks: [{ ...vda, source: "shared/image-gold" }] }, "off");
  log.ok({ type: "task.cancel", taskId: log.head("i1").id });
  const again = (vdc: string): Command => ({ type: "volume.import", volume: { ...IMAGE, id: "i2", vdc }, nodeId: "n1" });
  t.match(log.refused(again("shop")), { code: "used-by-other-vdc", reason: mentions("shared/image-gold") });
  log.ok(again("default"));
});

t.test("a node is not removed with the only whole copy of an image", async (t) => {
  const log = cluster(4);
  const remove = (nodeId: string): Command => ({ type: "node.delete", nodeId, dead: false, proof: null });
  log.ok({ type: "volume.import", volume: { ...IMAGE, pool: "local" }, nodeId: "n2" });
  log.done("i1", "copy-image");
  log.ok({ type: "image.copy", volumeId: "i2", name: "gold", nodeId: "n3" });
  t.match(log.refused(remove("n2")), { code: "only-copy", reason: mentions("n2", "image gold") });
  log.done("i2", "copy-image");
  log.ok(remove("n2"));
  t.match(log.refused(remove("n3")), { code: "only-copy", reason: mentions("n3", "image gold") }, "n2 is leaving");
});

t.test("a VM can be undeleted even if its address has left the network's range", async (t) => {
  const log = cluster();
  const lan = createNetwork({ id: "lan", name: "lan", base: "10.0.0.0", size: 250, prefix: 23, mtu: 1_450 });
  log.ok(lan);
  used(log, "v", { disks: [vda], nics: [{ network: "lan", ip: "10.0.0.200", bridge: "", mac: "", model: "virtio" }] });
  log.ok(toTrash("v"));
  log.ok(updateResource("network", { ...lan.spec, size: 100 }));
  log.ok({ type: "vm.undelete", vmId: "v", name: null });
  t.match(log.vm("v").definition.nics, [{ ip: "10.0.0.1" }]);
});

t.test("a VM cannot be adopted again while it is in the trash, whose expiry would delete the new one", async (t) => {
  const log = cluster();
  const vm = { id: "v", definition: definition("old", { disks: [inPlace("shared/old.raw", "vda")] }), hardware: "<domain/>" };
  const adoption: Command = { type: "vm.create", vms: [{ ...vm, hold: false, nodeId: "n1", power: "off" }] };
  log.ok(adoption);
  log.ok(to(log, "v", { disks: [...vm.definition.disks, vdb] }));
  log.ok(toTrash("v"));
  t.ok(log.state.trash.has("v"));
  t.match(log.refused(adoption), { code: "vm-in-trash", reason: mentions("old") });
});
