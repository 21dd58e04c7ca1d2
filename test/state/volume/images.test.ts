/** Images: volumes with a name that the whole cluster knows. */
import t from "tap";
import { imageSources, groupImageCopies, listMissingCopies } from "../../../src/model/image/image.ts";
import { tryImageCopies } from "../../../src/agent/transfer/volumes.ts";
import { notFound, unavailable } from "../../../src/base/errors.ts";
import type { Node } from "../../../src/model/node/node.ts";
import { mentions } from "../../support/messages.ts";
import { orchestrate, RoundRobin } from "../../../src/controllers/task/orchestrate.ts";
import { CommandLog, diskIn, pool } from "../log.ts";

const IMAGE = {
  id: "i1",
  pool: "shared",
  file: "image-debian",
  vdc: "default",
  source: "https://example.org/debian.qcow2",
  image: "debian",
};

function withPools(nodes = 2): CommandLog {
  const log = CommandLog.withNodes(nodes);
  log.ok(pool("shared", true));
  log.ok(pool("local", false));
  return log;
}

t.test("two imports of one name: the second is refused, also into another pool or on another node", async (t) => {
  const log = withPools();
  log.ok({ type: "volume.import", volume: { ...IMAGE, pool: "local" }, nodeId: "n1" });
  for (const [where, nodeId] of [
    ["shared", "n1"],
    ["local", "n2"],
  ] as const) {
    const volume = { ...IMAGE, id: "i2", pool: where };
    t.match(log.refused({ type: "volume.import", volume, nodeId }), { kind: "exists", what: "image", name: "debian" });
  }
  t.same([...imageSources(log.state, "default")], [["debian", "local/image-debian"]], "VMs can be made from it already, and wait for it");
});

t.test("a VM's own definition file may name an image that has since been deleted or replaced", (t) => {
  const log = withPools();
  t.same([...imageSources(log.state, "default", ["local/image-debian", "local/disk.raw", null])], [["debian", "local/image-debian"]]);
  log.ok({ type: "volume.import", volume: IMAGE, nodeId: "n1" });
  t.equal(imageSources(log.state, "default", ["local/image-debian"]).get("debian"), "local/image-debian");
  t.end();
});

t.test("an import that fails leaves no image", async (t) => {
  const log = withPools();
  log.ok({ type: "volume.import", volume: IMAGE, nodeId: "n1" });
  log.ok({ type: "task.cancel", taskId: log.head("i1").id });
  t.equal(groupImageCopies(log.state).size, 0);
  log.ok({ type: "volume.import", volume: { ...IMAGE, id: "i2" }, nodeId: "n1" });
});

t.test("an import that is cancelled in the queue has its upload deleted", async (t) => {
  const log = withPools();
  const source = "upload:abc/512";
  log.ok({ type: "volume.import", volume: { ...IMAGE, source }, nodeId: "n2" });
  log.ok({ type: "task.cancel", taskId: log.head("i1").id });
  const [cleanup] = log.state.volumes.values();
  t.match(cleanup, { state: "deleting", pool: "shared", role: { staged: [{ source }] } });
  t.match(log.head(cleanup!.id), { action: "delete-volume", targetNodeId: "n2" });
  t.equal(groupImageCopies(log.state).size, 0);
  log.done(cleanup!.id, "remove-volume");
  log.ok({ type: "volume.import", volume: { ...IMAGE, id: "i2", source }, nodeId: "n2" });
  log.done("i2", "copy-image");
  t.same([...log.state.volumes.keys()], ["i2"], "a job that has run needs no cleanup");
});

t.test("an image cannot be deleted while a VM is being created from it, but can afterward", async (t) => {
  const log = withPools();
  log.ok({ type: "volume.import", volume: IMAGE, nodeId: "n1" });
  log.done("i1", "copy-image");
  log.create("v", { disks: [{ ...diskIn("shared"), source: "shared/image-debian", sizeBytes: null }] });
  t.match(log.refused({ type: "image.delete", name: "debian" }), { reason: "image debian is in use by v" });
  log.place("v", "n1");
  log.done("v", "power-on");
  const { taskIds = [] } = log.ok({ type: "image.delete", name: "debian" });
  t.equal(taskIds.length, 1);
  t.equal(imageSources(log.state, "default").size, 0, "nothing new is made from it");
  t.throws(() => log.create("w", { disks: [{ ...diskIn("shared"), source: "shared/image-debian", sizeBytes: null }] }), /is being deleted/);
  t.match(log.refused({ type: "image.delete", name: "ubuntu" }), { kind: "not-found", what: "image" });
});

t.test("an image in local pools is kept on two nodes, and copied to others when a VM there needs it", async (t) => {
  const log = withPools(3);
  const copy = (volumeId: string, nodeId: string) => log.ok({ type: "image.copy", volumeId, name: "debian", nodeId });
  log.ok({ type: "volume.import", volume: { ...IMAGE, pool: "local" }, nodeId: "n1" });
  t.same(listMissingCopies(log.state), [], "not before it is whole");
  log.done("i1", "copy-image");
  t.same(listMissingCopies(log.state), [{ name: "debian", nodeId: "n2" }]);
  copy("i2", "n2");
  t.match(log.state.volumes.get("i2"), { state: "making", copy: true, nodeId: "n2", source: IMAGE.source, image: "debian" });
  t.equal(log.head("i2").action, "copy-image", "lists of tasks show it as a copy, not as a second import");
  t.same(copy("other", "n2").ids, ["i2"], "asked twice, made once");
  t.same(listMissingCopies(log.state), []);

  log.create("v", { disks: [{ ...diskIn("local"), source: "local/image-debian", sizeBytes: null }] });
  t.same(
    log.head("v").uses?.map(({ id }) => id),
    ["i1"],
    "no start waits for a copy on another node, which may be dead",
  );
  log.place("v", "n3");
  t.same(listMissingCopies(log.state), [{ name: "debian", nodeId: "n3" }]);
  copy("i3", "n3");
  for (const id of ["i2", "i3"]) log.done(id, "copy-image");
  log.done("v", "power-on");
  t.equal(log.ok({ type: "image.delete", name: "debian" }).taskIds?.length, 3, "all copies go together");
  t.same(listMissingCopies(log.state), [], "and none comes back");
});

t.test("starts that wait for the copy of their image hold no slot", async (t) => {
  const log = withPools(3);
  log.ok({ type: "volume.import", volume: { ...IMAGE, pool: "local" }, nodeId: "n1" });
  log.done("i1", "copy-image");
  for (const id of ["v", "w"]) {
    log.create(id, { disks: [{ ...diskIn("local"), source: "local/image-debian", sizeBytes: null }] });
    log.place(id, "n3");
  }
  log.send("v");
  log.ok({ type: "image.copy", volumeId: "i3", name: "debian", nodeId: "n3" });
  log.send("i3");
  t.equal(log.state.slots.size, 0);
  t.throws(() => log.send("w"), /nothing of w can be sent/);
  log.answer("i3");
  t.equal(log.sent("w"), "configure");
});

t.test("the image of a running VM's new CD is copied to its node", (t) => {
  const log = withPools(3);
  log.ok({ type: "volume.import", volume: { ...IMAGE, pool: "local" }, nodeId: "n1" });
  log.done("i1", "copy-image");
  log.ok({ type: "image.copy", volumeId: "i2", name: "debian", nodeId: "n2" });
  log.done("i2", "copy-image");
  log.running("v", "n3");
  const cd = {
    ...diskIn("local"),
    source: "local/image-debian",
    clone: false,
    sizeBytes: null,
    device: "cdrom",
    bus: "ide",
    target: "hda",
  } as const;
  log.ok({ type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, disks: [{ ...cd, readonly: true }] } });
  log.send("v");
  t.same(listMissingCopies(log.state), [{ name: "debian", nodeId: "n3" }]);
  t.end();
});

t.test("a VM's disk becomes an image while the VM is off; the VM's next start and its deletion wait until the copy is whole", (t) => {
  const log = withPools();
  const captureOf = (file: string) =>
    ({ type: "volume.import", volume: { ...IMAGE, vdc: "web", source: `volume:shared/${file} disk vda of vm v` }, nodeId: "n1" }) as const;
  t.match(log.refused(captureOf("none.raw")), { kind: "not-found", name: "shared/none.raw" });
  log.create("v", { disks: [{ ...diskIn("shared"), format: "raw", target: "vda" }] }, "off");
  const capture = captureOf(log.volume("v").file);
  t.match(log.refused(capture), { code: "volume-not-ready", reason: mentions("planned") });
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  log.place("v", "n1");
  log.done("v", "power-on");
  t.match(log.refused(capture), { code: "volume-writable", reason: mentions("v", "shared/vol-") });
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.done("v", "power-off");

  log.ok(capture);
  t.match(log.state.volumes.get("i1"), { state: "making", image: "debian", vdc: "web", sizeBytes: 1 });
  log.ok({ type: "vm.desire", vmId: "v", action: "start", nodeId: null });
  log.place("v", "n2");
  t.throws(() => log.send("v"), /nothing of v can be sent/, "the node does not open the disk");
  log.done("i1", "copy-image");
  log.done("v", "power-on");
  t.end();
});

t.test("the first node with an image reports its checksum, against which copies are verified", (t) => {
  const log = withPools();
  log.ok({ type: "volume.import", volume: { ...IMAGE, pool: "local" }, nodeId: "n1" });
  log.sent("i1");
  const { id: taskId, jobs } = log.head("i1");
  const { path, attempt, generation } = jobs[0]!;
  const facts = { format: "raw", sizeBytes: 5, checksum: "ab".repeat(32) } as const;
  const job = { taskId, path, attempt, nodeId: "n1", generation };
  log.ok({ type: "task.answer", ...job, outcome: { ok: true }, steps: [], result: { volume: facts } }, { origin: "n1" });
  log.ok({ type: "image.copy", volumeId: "i2", name: "debian", nodeId: "n2" });
  t.match(log.state.volumes.get("i2"), { copy: true, checksum: facts.checksum });
  log.sent("i2");
  const copying = log.head("i2");
  const forged = { volume: { ...facts, checksum: "cd".repeat(32) } };
  const answer = { ...job, taskId: copying.id, path: copying.jobs[0]!.path, nodeId: "n2", outcome: { ok: true }, steps: [] } as const;
  log.ok({ type: "task.answer", ...answer, steps: [], result: forged }, { origin: "n2" });
  t.match(log.state.volumes.get("i2"), { state: "ready", checksum: facts.checksum }, "a node cannot redefine the image through its copy");
  t.end();
});

/** Completes the job that creates the volume, as the node that it was sent to. */
function answerCopy(log: CommandLog, id: string, volume: object): void {
  log.sent(id);
  const { id: taskId, jobs } = log.head(id);
  const { path, attempt, generation, nodeId } = jobs[0]!;
  const job = { taskId, path, attempt, nodeId: nodeId!, generation };
  const result = { volume: { format: "raw", sizeBytes: 5, ...volume } };
  log.ok({ type: "task.answer", ...job, outcome: { ok: true }, steps: [], result }, { origin: nodeId! });
}

t.test("a node cannot point the row of its copy at another file", async (t) => {
  const log = withPools();
  log.ok({ type: "volume.import", volume: { ...IMAGE, pool: "local" }, nodeId: "n1" });
  answerCopy(log, "i1", {});
  log.ok({ type: "image.copy", volumeId: "i2", name: "debian", nodeId: "n2" });
  answerCopy(log, "i2", { file: "vol-victim.raw", nodeId: "n1" });
  t.match(log.state.volumes.get("i2"), { state: "ready", file: IMAGE.file, nodeId: "n2" });
});

t.test("a node cannot cancel a quota with a negative size", async (t) => {
  const log = withPools();
  log.ok({ type: "volume.import", volume: { ...IMAGE, pool: "local" }, nodeId: "n1" });
  answerCopy(log, "i1", { sizeBytes: -(2 ** 52) });
  t.equal(log.state.volumes.get("i1")?.sizeBytes, 0);
});

t.test("a non-voter's copy of an image without a checksum is the last resort", async (t) => {
  const log = withPools(3);
  const editNode = (id: string, changes: Partial<Node>): void =>
    log.state.write({ table: "nodes", key: id, row: { ...log.state.nodes.get(id)!, ...changes } });
  editNode("n2", { role: "non-voter" });
  log.ok({ type: "volume.import", volume: { ...IMAGE, pool: "local" }, nodeId: "n1" });
  answerCopy(log, "i1", {});
  log.ok({ type: "image.copy", volumeId: "a-first", name: "debian", nodeId: "n2" });
  answerCopy(log, "a-first", { checksum: "cd".repeat(32) });
  log.ok({ type: "image.copy", volumeId: "i3", name: "debian", nodeId: "n3" });
  const wanted = log.state.volumes.get("i3")!;
  t.equal(wanted.checksum, undefined);
  const findSource = (): Promise<string> => tryImageCopies(log.state, wanted, async (_copy, node) => node.id);
  t.equal(await findSource(), "n1");
  const failOnN1 = (error: Error): Promise<string> =>
    tryImageCopies(log.state, wanted, (_copy, { id }) => (id === "n1" ? Promise.reject(error) : Promise.resolve(id)));
  await t.rejects(failOnN1(unavailable("unreachable", "a hiccup")), /a hiccup/);
  t.equal(await failOnN1(notFound("volume", "i1")), "n2", "the original is gone");
  editNode("n1", { state: "unreachable" });
  t.equal(await findSource(), "n2");
});

t.test("a pool converts one image at a time, but does not wait for a failed node", async (t) => {
  const log = withPools();
  const start = (id: string, source: string, nodeId: string, where = "shared"): void =>
    void log.ok({ type: "volume.import", volume: { ...IMAGE, id, image: id, file: id, source, pool: where }, nodeId });
  const listNext = (): string[] =>
    orchestrate(log.state, { inFlight: [], roundRobin: new RoundRobin(), atMs: Infinity, max: 9 })
      .map(({ taskId }) => log.state.tasks.get(taskId)!.object.id)
      .toSorted();
  start("first", "/a.vmdk", "n1");
  start("second", "upload:b/1", "n2");
  start("plain", IMAGE.source, "n2");
  start("local", "/c.vhdx", "n2", "local");
  t.same(listNext(), ["first", "local", "plain"]);
  log.ok(
    { type: "task.dispatch", sends: orchestrate(log.state, { inFlight: [], roundRobin: new RoundRobin(), atMs: Infinity, max: 9 }) },
    { term: log.term },
  );
  t.same(listNext(), []);
  log.suspect("n1");
  t.same(listNext(), ["second"]);
});
