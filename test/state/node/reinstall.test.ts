/** A host loses its system disk, is removed, and joins again. */
import t from "tap";
import { removedNodeFindings } from "../../../src/model/health/removed-nodes.ts";
import { listRepairs } from "../../../src/model/health/repairs.ts";
import type { ForeignStorage } from "../../../src/model/node/node.ts";
import { NODE_REFERENCES } from "../../../scripts/tidy/node-references.ts";
import { CommandLog, diskIn, INFO, pool } from "../log.ts";
import { run } from "../volume/copy-steps.ts";
import { setQuota } from "../../support/cluster/commands.ts";
import { diagnose } from "../../support/cluster/diagnose.ts";

const OLD = "n3";
const NEW = "new";
const DISK = { ...diskIn("local"), sizeBytes: 4_096 };

/** n3 runs `web`, and has a snapshot of it, a volume, and a VM in the trash. */
function setUp(): CommandLog {
  const log = CommandLog.withNodes(3);
  log.ok(pool("local", false));
  log.ok({ type: "node.set", nodeId: OLD, labels: { rack: "7" }, zone: "east", partition: null });
  log.running("web", OLD, { disks: [DISK] });
  run(log, { type: "snapshot.create", id: "snap", name: "good", kind: "vm", description: "", sourceId: "web" });
  log.ok({ type: "volume.create", id: "data", name: "data", vdc: "default", pool: "local", nodeId: OLD, sizeBytes: 4_096, format: "raw" });
  log.done("data", "create-volume");
  log.running("old", OLD, { disks: [DISK] });
  log.report("old", { kind: "gone", cause: "shutdown", detail: "" });
  log.ok({ type: "vm.desire", vmId: "old", action: "delete", keepDisks: true, nodeId: null });
  return log;
}

function remove(log: CommandLog, nodeId = OLD): void {
  log.suspect(nodeId);
  log.ok(
    { type: "node.delete", nodeId, dead: true, proof: { kind: "operator", nodeId, user: "root" } },
    { acceptedLosses: listLossIds(log) },
  );
  log.ok({ type: "node.removed", nodeId });
}

function listLossIds({ state }: CommandLog): string[] {
  return [...state.vms.keys(), ...state.volumes.keys()].map((id) => `${OLD}/${id}`);
}

function report(log: CommandLog, nodeId: string, foreign: ForeignStorage | null): void {
  const local = { poolId: "p-local", available: foreign === null, problem: "", totalBytes: 1, freeBytes: 1, ...(foreign && { foreign }) };
  log.hello(nodeId, { pools: [INFO.pools[0]!, local] });
}

function takeOver(log: CommandLog, nodeId: string, found: ForeignStorage): void {
  report(log, nodeId, found);
  log.ok({ type: "pool.take-over", name: "local", nodeId });
  report(log, nodeId, null);
}

const OLD_DISK: ForeignStorage = { use: "none", formerNodeId: OLD };

function listContents({ state }: CommandLog) {
  const volumes = [...state.volumes.values()].map(({ id, file, name, vmId, role }) => JSON.stringify([id, file, name, vmId, role]));
  return {
    volumes: volumes.toSorted(),
    snapshots: [...state.snapshots.values()].map(({ name, disks }) => ({ name, disks })),
    trash: [...state.trash.keys()],
  };
}

function* findPaths(value: unknown, wanted: string, path: string): Iterable<string> {
  if (value === wanted) yield path;
  else if (typeof value === "object" && value !== null)
    for (const [key, item] of Object.entries(value)) yield* findPaths(item, wanted, Array.isArray(value) ? path : `${path}.${key}`);
}

t.test("everything comes back with the storage, and the settings with the name", async (t) => {
  const log = setUp();
  const before = listContents(log);
  t.match(before, { snapshots: [{ name: "good" }], trash: ["old"] });
  remove(log);
  t.match(listContents(log), { snapshots: { length: 0 }, trash: { length: 0 } });
  t.match(removedNodeFindings(log.state), [
    { code: "removed-home", do: "join the host again as n3, then run `roost pool take-over local --node n3`" },
  ]);

  log.join(NEW, { name: OLD });
  t.match(log.state.nodes.get(NEW), { labels: { rack: "7" }, zone: "east" });
  t.equal(log.vm("web").homeNodeId, OLD, "the name proves nothing about the disk");
  takeOver(log, NEW, OLD_DISK);
  t.same(listContents(log), before);
  t.same([log.vm("web").homeNodeId, log.state.trash.get("old")?.vm.homeNodeId, log.state.volumes.get("data")?.nodeId], [NEW, NEW, NEW]);
  t.same(removedNodeFindings(log.state), []);
  log.place("web", NEW);
  log.done("web", "power-on");
  t.match(log.vm("web"), { state: "running", claim: { nodeId: NEW } });

  const fates: Record<string, string> = NODE_REFERENCES;
  const isRecord = (path: string): boolean =>
    /^(?:nodeRemains|history|events|activity|audit|requests|callers)\.|\.(?:name|why|stateWhy|cause)\b/.test(path);
  const left = [...log.state.rows()].flatMap(({ table, row }) =>
    [...findPaths(row, OLD, table)].map((path) => path.replace(/^trash\.vm/, "vms")),
  );
  t.same(
    [...new Set(left)].filter((path) => !isRecord(path) && fates[path] !== "history"),
    [],
  );
});

t.test("an empty or another disk at the same path brings nothing back, and the old one still can", async (t) => {
  const log = setUp();
  remove(log);
  log.join(NEW, { name: OLD });
  const others: ForeignStorage[] = [{ use: "none", isUnmarked: true }, { use: "none" }, { use: "none", formerNodeId: "stranger" }];
  for (const found of others) {
    // The old disk was there when the first request was made.
    report(log, NEW, OLD_DISK);
    log.ok({ type: "pool.take-over", name: "local", nodeId: NEW });
    takeOver(log, NEW, found);
    t.same([log.vm("web").homeNodeId, log.state.volumes.has("data")], [OLD, false]);
  }
  takeOver(log, "n2", OLD_DISK);
  t.same([log.vm("web").homeNodeId, log.state.volumes.get("data")?.nodeId], ["n2", "n2"], "in any host");
});

t.test("a name that was taken meanwhile stays with its new volume, and a VM that was deleted stays deleted", async (t) => {
  const log = setUp();
  const { id } = log.volume("web");
  remove(log);
  log.ok({ type: "volume.create", id: "other", name: "data", vdc: "default", pool: "local", nodeId: "n1", sizeBytes: 512, format: "raw" });
  log.ok({ type: "vm.desire", vmId: "web", action: "delete", nodeId: null });
  log.join(NEW, { name: OLD });
  takeOver(log, NEW, OLD_DISK);
  t.match(log.state.volumes.get("data")?.name, /^data-recovered-\d+$/);
  t.same([log.state.vms.has("web"), log.state.volumes.has(id)], [false, false]);
});

t.test("`doctor --fix` gives a file back to its stranded VM, and says why it leaves another alone", async (t) => {
  const log = setUp();
  log.running("db", "n1", { disks: [DISK] });
  remove(log);
  log.join(NEW, { name: OLD });
  report(log, NEW, null);
  const files = [log.volume("web").file, log.volume("db").file];
  const volumes = files.map((name) => ({ poolId: "p-local", name, allocatedBytes: 1, sizeBytes: 4_096 }));
  const nothing = { domains: [], hypervisorProblem: "", registrations: [], keeperProblem: "", missingPools: [], sessions: 0 };
  const inspections = [{ ...nothing, nodeId: NEW, volumes }];
  t.match(listRepairs(log.state, inspections), { length: 1, 0: { description: /back to VM web/ } });
  const steps = diagnose(log.state, inspections);
  let step = steps.next();
  while (step.done !== true) step = steps.next();
  t.match(step.value.find(({ subject }) => subject === `volume ${files[1]}`)?.do, "`roost doctor --fix` leaves it alone");
  log.ok({ type: "volume.adopt-orphan", pool: "local", file: files[0]!, nodeId: NEW, sizeBytes: 4_096 });
  t.equal(log.vm("web").homeNodeId, NEW);
});

t.test("a join under the name of a node that is down says how to reinstall it", async (t) => {
  const log = setUp();
  log.suspect(OLD);
  t.throws(() => log.join(NEW, { name: OLD }));
  const node = { id: NEW, name: OLD, zone: "", labels: {}, apiAddress: "x:1", peerAddress: "x:2", level: INFO.level };
  t.match(JSON.stringify(log.apply({ type: "node.join", tokenId: `t-${NEW}`, secretHash: "hash", node })), "roost node delete n3 --dead");
});

t.test("a named volume comes back although it was detached meanwhile", async (t) => {
  const log = setUp();
  log.ok({ type: "volume.attach", volumeId: "data", vmId: "web", bus: "virtio", readonly: false });
  remove(log);
  log.ok({ type: "vm.desire", vmId: "web", action: "delete", nodeId: null });
  t.notOk(log.state.volumes.has("data"));
  log.join(NEW, { name: OLD });
  takeOver(log, NEW, OLD_DISK);
  t.match(log.state.volumes.get("data"), { name: "data", nodeId: NEW, vmId: null });
});

t.test("a VM whose disks are given up starts on the successor", async (t) => {
  const log = setUp();
  remove(log);
  log.join(NEW, { name: OLD });
  log.ok({ type: "vm.replace-disks", vmId: "web", targets: ["vda"] });
  t.equal(log.vm("web").homeNodeId, NEW);
});

t.test("an adopted VM that has never run does not wait for the removed node", async (t) => {
  const log = setUp();
  log.state.write({ table: "vms", key: "web", row: { ...log.vm("web"), definedOn: OLD } });
  remove(log);
  log.join(NEW, { name: OLD });
  takeOver(log, NEW, OLD_DISK);
  log.place("web", NEW);
  t.equal(log.vm("web").claim?.nodeId, NEW);
});

t.test("two hosts that are reinstalled together both return to their policy", async (t) => {
  const log = CommandLog.withNodes(4);
  const target = { kind: "nodes" as const, nodeIds: ["n2", OLD] };
  const row = { id: "p", name: "p", enabled: true, members: [], strength: "must-not" as const, weight: 0, target, revision: 1 };
  log.state.write({ table: "policies", key: "p", row });
  remove(log, "n2");
  remove(log);
  log.join("new2", { name: "n2" });
  log.join(NEW, { name: OLD });
  t.match(log.state.policies.get("p")?.target, { nodeIds: ["new2", NEW] });
});

t.test("the default vdc is the same one after its first change", async (t) => {
  const log = setUp();
  const before = listContents(log);
  remove(log);
  log.ok(setQuota("default", { vms: 10 }));
  log.join(NEW, { name: OLD });
  takeOver(log, NEW, OLD_DISK);
  t.same(listContents(log), before);
});
