/** Whatever is stored knows a volume by its ID, so neither a disk's name nor a file's can lead it to other data. */
import t from "tap";
import type { DiskDefinition } from "../../../src/model/vm/vm.ts";
import { findDiskVolume } from "../../../src/model/volume/expected-file.ts";
import type { Volume } from "../../../src/model/volume/volume.ts";
import { previewDestruction } from "../../../src/state/apply.ts";
import type { Command } from "../../../src/state/commands.ts";
import { createVdc } from "../../support/cluster/commands.ts";
import { acceptAllLosses } from "../../support/cluster/consent.ts";
import { type CommandLog, diskIn } from "../log.ts";
import { change, cluster, rollback, run, snapshot, stop } from "./copy-steps.ts";
import { getSourceId } from "../../../src/model/volume/sources.ts";

const inPlace = (source: string, changes: Partial<DiskDefinition> = {}): DiskDefinition => ({
  ...diskIn(source.split("/")[0]!),
  target: "vdb",
  source,
  clone: false,
  sizeBytes: null,
  ...changes,
});
const attach = (volumeId: string, vmId = "v"): Command => ({ type: "volume.attach", volumeId, vmId, bus: "virtio", readonly: false });
const detach = (volumeId: string): Command => ({ type: "volume.detach", volumeId });
const listDisks = (log: CommandLog): string[] =>
  log
    .vm("v")
    .definition.disks.map(({ target, volumeId = "", source }) =>
      `${target} ${log.state.volumes.get(volumeId)?.name ?? source ?? ""}`.trim(),
    );

function preview(log: CommandLog, command: Command): string[] {
  const envelope = { requestId: "", origin: "n1", atMs: log.nowMs, actor: "user:test", term: 0, command };
  return previewDestruction(log.state, envelope).losses.map(({ action }) => action);
}

function importFile(log: CommandLog, id: string, file: string, fields: { vdc?: string; image?: string } = {}): void {
  log.ok({ type: "volume.import", volume: { id, pool: "shared", file, source: "/srv/f", vdc: "default", ...fields }, nodeId: "n1" });
  log.done(id, "copy-image");
}

function remove(log: CommandLog, volumeId: string): void {
  log.ok({ type: "volume.delete", volumeId });
  log.done(volumeId, log.head(volumeId).jobs[0]!.name);
}

/** The stopped VM `v` has the volume `data` as vdb, and the snapshot `s` with it. Since then, `data` has been detached. */
function afterDetaching(): { log: CommandLog; data: Volume } {
  const log = cluster("shared");
  stop(log);
  for (const id of ["data", "tmp"]) {
    const place = { id, name: id, pool: "shared", file: `${id}.raw`, nodeId: null, sizeBytes: 512, format: "raw", vdc: "shop" } as const;
    const row: Volume = { ...place, role: { kind: "standalone" }, vmId: null, state: "ready", source: "", createdAtMs: 0, revision: 0 };
    log.state.write({ table: "volumes", key: id, row });
  }
  log.ok(attach("data"));
  run(log, snapshot("s"));
  log.ok(detach("data"));
  return { log, data: log.state.volumes.get("data")! };
}

t.test("a rollback finds a volume under another target, and its undo puts it back there", async (t) => {
  const { log, data } = afterDetaching();
  for (const id of ["tmp", "data"]) log.ok(attach(id));
  t.notMatch(preview(log, rollback("s")).join(), /detach disk vdc/);
  run(log, rollback("s"));
  t.same(listDisks(log), ["vda", "vdb data"]);
  t.not(log.state.volumes.get("data")!.file, data.file);
  run(log, rollback([...log.state.snapshots.values()].find(({ inTrash }) => inTrash)!.id));
  t.same(listDisks(log), ["vda", "vdb tmp", "vdc data"]);
});

t.test("a rollback takes back a volume that no other VM has had since, and keeps its newer content", async (t) => {
  const { log, data } = afterDetaching();
  t.match(preview(log, rollback("s")).join(), /the current content of volume data/);
  run(log, rollback("s"));
  t.same(listDisks(log), ["vda", "vdb data"]);
  t.match(log.state.volumes.get("data"), { vmId: "v", role: { kind: "standalone" }, generation: data.generation! + 1 });
  const undo = [...log.state.snapshots.values()].find(({ source }) => source.id === "data")!;
  t.equal(log.state.volumes.get(undo.disks[0]!.volumeId)?.file, data.file);
});

for (const fate of ["attached elsewhere", "used elsewhere", "deleted"])
  t.test(`a volume that was ${fate} is followed by one that also outlives the VM`, async (t) => {
    const { log, data } = afterDetaching();
    log.create("other", { vdc: "shop", disks: [] }, "off");
    if (fate === "deleted") remove(log, "data");
    else log.ok(attach("data", "other"));
    if (fate === "used elsewhere") log.ok(detach("data"));
    const name = fate === "deleted" ? "data" : "data-copy";
    t.match(preview(log, rollback("s")).join(), `attach a new volume, ${name}, as vdb`);
    run(log, rollback("s"));
    t.same(listDisks(log), ["vda", `vdb ${name}`]);
    t.match(log.volume("v", "vdb"), { role: { kind: "standalone" }, vmId: "v" });
    t.equal(log.state.volumes.get("data")?.file, fate === "deleted" ? undefined : data.file, "the original is untouched");
  });

for (const disk of [inPlace("shared/f.raw"), inPlace("shared/f.raw", { target: "sda", bus: "sata", device: "cdrom", readonly: true })])
  t.test(`a rollback does not give a ${disk.device} the file that has taken its name`, async (t) => {
    const log = cluster("shared");
    stop(log);
    importFile(log, "first", "f.raw");
    const { disks } = log.vm("v").definition;
    change(log, { disks: [...disks, disk] });
    run(log, snapshot("s"));
    change(log, { disks });
    remove(log, "first");
    importFile(log, "second", "f.raw");
    t.match(preview(log, rollback("s")).join(), `leave out disk ${disk.target}, because shared/f.raw is no longer available`);
    run(log, rollback("s"));
    t.same(listDisks(log), ["vda"]);
  });

t.test("a disk is not saved over the file that has taken the name of its source", async (t) => {
  const log = cluster("shared");
  importFile(log, "first", "f.raw");
  log.running("w", "n1", { disks: [{ ...diskIn("shared"), source: "shared/f.raw" }] });
  remove(log, "first");
  importFile(log, "second", "f.raw");
  const { definition } = log.vm("w");
  const disks = [{ ...definition.disks[0]!, save: "shared/f.raw" }];
  t.match(log.refused({ type: "vm.set", vmId: "w", definition: { ...definition, disks } }), { code: "save-refused" });
});

t.test("the name of an image whose import has failed waits for a file that its VMs may use", async (t) => {
  const log = cluster("shared");
  log.ok(createVdc("other"));
  const volume = { id: "first", pool: "shared", file: "image-os", image: "os", source: "/srv/f", vdc: "default" };
  const [taskId = ""] = log.ok({ type: "volume.import", volume, nodeId: "n1" }).taskIds!;
  log.create("w", { vdc: "shop", disks: [{ ...diskIn("shared"), source: "shared/image-os" }] }, "off");
  log.ok({ type: "task.cancel", taskId });
  t.throws(() => importFile(log, "private", "image-os", { image: "os", vdc: "other" }), /used-by-other-vdc/);
  importFile(log, "second", "image-os", { image: "os" });
  t.match(log.refused({ type: "image.delete", name: "os" }), { reason: "image os is in use by w" });
});

t.test("files of one name in a local pool are different volumes on different nodes", async (t) => {
  const log = cluster("shared");
  const disk = inPlace("local/db.raw");
  log.ok(createVdc("other"));
  const create = (id: string, vdc: string, nodeId: string | null): Command => {
    const definition = { ...log.vm("v").definition, name: id, vdc, nics: [], disks: [disk] };
    return { type: "vm.create", vms: [{ id, definition, hold: false, nodeId, power: "on" }] };
  };
  for (const [id, vdc, nodeId] of [
    ["a", "shop", "n1"],
    ["b", "other", "n3"],
  ] as const) {
    log.ok(create(id, vdc, nodeId));
    log.place(id, nodeId);
    t.match(findDiskVolume(log.state, log.vm(id), log.vm(id).definition.disks[0]!), { nodeId, writerVdc: vdc });
  }
  for (const nodeId of ["n1", null]) t.match(log.refused(create("c", "shop", nodeId)), { code: "device-in-use" });
});

t.test(
  "the row of a file that roost does not manage lasts as long as a definition refers to it, and its file is never deleted",
  async (t) => {
    const log = cluster("shared");
    stop(log);
    const { disks } = log.vm("v").definition;
    change(log, { disks: [...disks, inPlace("shared/f.raw")] });
    const volumeId = log.vm("v").definition.disks[1]!.sourceId!;
    run(log, snapshot("s"));
    change(log, { disks });
    t.match(log.refused({ type: "volume.delete", volumeId }), { code: "unmanaged-volume" });
    log.ok({ type: "snapshot.delete", snapshotId: "s" });
    t.notOk(log.state.volumes.has(volumeId));
  },
);

t.test("UEFI and TPM state has its rows from the start, and a TPM that returns has its file", async (t) => {
  const log = cluster("shared", { firmware: "uefi", tpm: true });
  const listState = (vmId: string): Volume[] => [...log.state.volumes.values()].filter(({ id }) => id.startsWith(`${vmId}-`));
  log.create("new", { vdc: "shop", firmware: "uefi", disks: [diskIn("shared")] }, "off");
  t.match(listState("new"), [{ file: "vm-new-nvram.raw", state: "planned" }]);
  t.match(listState("v"), [
    { file: "vm-v-nvram.raw", state: "ready" },
    { file: "vm-v-tpm.raw", writtenSince: Number },
  ]);
  stop(log);
  const { tpm: _, ...definition } = log.vm("v").definition;
  const removal: Command = { type: "vm.set", vmId: "v", definition };
  log.ok(removal, { acceptedLosses: acceptAllLosses(log.state, removal) });
  change(log, { tpm: true });
  t.match(listState("v")[1], { file: "vm-v-tpm.raw", isGivenUp: true, writtenSince: undefined });
  for (const source of ["shared/vm-v-tpm.raw", "shared/vm-v-nvram.raw"])
    t.throws(() => log.create("thief", { vdc: "shop", disks: [inPlace(source)] }, "off"), /UEFI or TPM state/);
});

t.test("a VM that names a volume in a local pool starts on the node that has it", async (t) => {
  const log = cluster("shared");
  log.ok({ type: "volume.import", volume: { id: "f", pool: "local", file: "f.raw", source: "/srv/f", vdc: "default" }, nodeId: "n3" });
  log.done("f", "copy-image");
  log.create("w", { disks: [{ ...diskIn("shared"), source: "local/f.raw" }] });
  t.equal(log.vm("w").desired.nodeId, "n3");
});

t.test("a volume that gets another file no longer stands for its namesake on another node", async (t) => {
  const log = cluster("shared");
  for (const nodeId of ["n1", "n3"]) {
    log.ok({ type: "volume.import", volume: { id: nodeId, pool: "local", file: "f.raw", source: "/srv/f", vdc: "default" }, nodeId });
    log.done(nodeId, "copy-image");
  }
  const listIds = (): string[] => ["n1", "n3"].map((id) => getSourceId(log.state.volumes.get(id)!));
  t.same(listIds(), ["n1", "n1"]);
  run(log, { type: "snapshot.create", id: "s", name: "s", kind: "volume", description: "", sourceId: "n1" });
  run(log, rollback("s"));
  t.same(
    listIds().map((id) => id === "n1"),
    [false, true],
  );
});

t.test("an import that fails leaves the file of that name as it was", async (t) => {
  const log = cluster("shared", { boot: { kernel: "shared/vmlinuz.raw", initrd: null, cmdline: "" } });
  const [before] = log.state.volumes.find("byFile", "shared/vmlinuz.raw");
  const volume = { id: "f", pool: "shared", file: "vmlinuz.raw", source: "/srv/f", vdc: "default" };
  log.ok({ type: "task.cancel", taskId: log.ok({ type: "volume.import", volume, nodeId: "n1" }).taskIds![0]! });
  t.same(log.state.volumes.find("byFile", "shared/vmlinuz.raw"), [before]);
});

t.test("an import is not the hand-placed file of that name that a snapshot remembers", async (t) => {
  const log = cluster("shared");
  stop(log);
  const { disks } = log.vm("v").definition;
  change(log, { disks: [...disks, inPlace("shared/f.raw")] });
  run(log, snapshot("s"));
  change(log, { disks });
  importFile(log, "f", "f.raw");
  run(log, rollback("s"));
  t.same(listDisks(log), ["vda"]);
});
