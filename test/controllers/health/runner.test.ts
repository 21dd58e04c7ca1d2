/** A check passes only on current observations, and the checks that every cluster gets by default. */
import t from "tap";
import { finishSteps } from "../../../src/base/async/steps.ts";
import { listProblems, runChecks, runEach } from "../../../src/controllers/health/runner.ts";
import type { Problem } from "../../../src/model/health/alert.ts";
import { appliedFindings } from "../../../src/model/health/applied.ts";
import { type Inspection, volumeFindings } from "../../../src/model/health/doctor.ts";
import { MAX_INSPECTION_AGE_MS, type NodeCoverage } from "../../../src/model/health/observations.ts";
import { msg, quote } from "../../../src/model/messages/message.ts";
import type { NodeInfo } from "../../../src/model/node/node.ts";
import { findTargetBlocker } from "../../../src/model/placement/migration-blockers.ts";
import type { View } from "../../../src/model/view.ts";
import type { HistoryEntry, Vm } from "../../../src/model/vm/vm.ts";
import type { Volume } from "../../../src/model/volume/volume.ts";
import { testNode, testPool, testView as createView, testVm } from "../../support/cluster/builders.ts";
import { createCa } from "../../../src/cluster/certificates/ca.ts";
import { exposureHints } from "../../../src/model/health/exposure.ts";
import { CommandLog } from "../../state/log.ts";
import { createNetwork } from "../../support/cluster/commands.ts";

const ca = await createCa({ clusterId: "c", nowMs: 0, serial: new Uint8Array(16).fill(1) });
const testView: typeof createView = (...args) => {
  const view = createView(...args);
  return { ...view, cluster: { ...view.cluster!, caCertificate: ca.certificatePem } };
};

const MINUTE_MS = 60_000;
const POOLS = [testPool("images", true), testPool("local", false)];
const FINE: NodeCoverage = { hypervisorProblem: "", keeperProblem: "", listedPoolIds: ["p-images", "p-local"] };
const pools = POOLS.map(({ id }) => ({ poolId: id, available: true, problem: "", totalBytes: 2 ** 40, freeBytes: 2 ** 40 }));
const createNodes = (...infos: Partial<NodeInfo>[]) =>
  infos.map((info, i) => testNode(`n${i + 1}`, { pools, guardian: "watchdog", ...info }));
const find = (view: View, code: string, nowMs = 0) => listProblems(view, nowMs, null).filter((problem) => problem.code === code);

function judge(
  alert: Partial<Problem>,
  n1: NodeCoverage | string,
  { ageMs = 0, n2 = FINE as NodeCoverage | string, isDown = false } = {},
): string {
  const nodes = createNodes({}, {});
  if (isDown) nodes[0] = { ...nodes[0]!, state: "unreachable" };
  const inspection = {
    atMs: 0,
    clockOffsetMs: 0,
    problems: [],
    nodes: new Map([
      ["n1", n1],
      ["n2", n2],
    ]),
  };
  const report = finishSteps(runChecks({ view: testView(nodes, [], POOLS), nowMs: ageMs, leftOut: null, inspection }));
  return report.judge({ code: "", severity: "error", where: "n1", subject: "", what: "", do: "", ...alert }).is;
}

t.test("a check that finds nothing passes only if what it needs was observed", async (t) => {
  const local = { code: "lost-volume", where: "pool local on n1", storedIn: { pool: "local", node: "n1" } };
  const shared = { code: "lost-volume", where: "pool images", storedIn: { pool: "images" } };
  const unlisted = { ...FINE, listedPoolIds: [] };
  const unchecked = { ...FINE, unchecked: [{ what: "the volumes", problem: "timed out" }] };
  t.equal(judge(local, FINE), "pass");
  t.equal(judge(local, FINE, { n2: "silent" }), "pass");
  t.equal(judge(local, FINE, { ageMs: MAX_INSPECTION_AGE_MS + 1 }), "unknown");
  for (const coverage of ["silent", unlisted, unchecked]) t.equal(judge(local, coverage), "unknown");
  t.equal(judge(shared, unlisted), "pass", "any node can list a shared pool");
  t.equal(judge(shared, unlisted, { n2: "silent" }), "unknown");
  t.equal(judge({ ...local, code: "newer-data" }, FINE, { n2: unchecked }), "unknown");
  t.equal(judge({ code: "orphan-domain" }, { ...FINE, hypervisorProblem: "hangs" }), "unknown");
  t.equal(judge({ code: "clock" }, { ...FINE, hypervisorProblem: "hangs" }), "pass");
  t.equal(judge({ code: "clock" }, unchecked), "pass", "another part has failed");
  t.equal(judge({ code: "pool", about: { kind: "pool", name: "local" } }, unlisted), "unknown");
  t.equal(judge({ code: "storage-disk-smart" }, FINE, { isDown: true }), "unknown");
  t.equal(judge({ code: "network" }, "silent"), "pass", "its report is current");
  t.equal(judge({ code: "network" }, FINE, { isDown: true }), "unknown");
  t.equal(judge({ code: "clock", where: "gone" }, FINE), "pass", "its subject is gone");
});

t.test("a node that does not respond is one gap, and a check that throws is a finding", async (t) => {
  const inspection = { atMs: 0, clockOffsetMs: 0, problems: [], nodes: new Map([["n1", FINE]]) };
  const report = finishSteps(runChecks({ view: testView(createNodes({}, {}), [], POOLS), nowMs: 0, leftOut: null, inspection }));
  t.match(report.listGaps(), { length: 1, 0: { location: "n2", reason: "n2 has not been inspected" } });
  t.match(finishSteps(runEach(["{"], (text) => JSON.parse(text) as [])), [{ code: "unchecked", what: "it has hit a bug" }]);
});

const entry = (state: Vm["state"], minute: number, why = quote("")): HistoryEntry => ({
  state,
  atMs: minute * MINUTE_MS,
  nodeId: null,
  generation: 1,
  why,
});
const withVm = (changes: Partial<Vm>): View => testView(createNodes({}), [{ ...testVm("web", {}), ...changes }], POOLS);

t.test("a VM that stays down is reported, however often it is tried, until it runs", async (t) => {
  const history = [entry("pending", 0), entry("boot", 2), entry("pending", 3, quote("no disk"))];
  const view = withVm({ state: "pending", stateSinceMs: 3 * MINUTE_MS, failures: 1, history });
  t.same(find(view, "vm-down", MINUTE_MS), []);
  const found = find(view, "vm-down", 3 * MINUTE_MS);
  t.match(found, [{ what: "no disk" }]);
  const judgeIn = (state: Vm["state"]) =>
    finishSteps(runChecks({ view: withVm({ state, stateSinceMs: 0 }), nowMs: 0, leftOut: null, inspection: null })).judge(found[0]!).is;
  t.same([judgeIn("boot"), judgeIn("running")], ["unknown", "pass"]);
});

t.test("a VM that keeps crashing is reported for an hour, and one that stays off after a crash at once", async (t) => {
  const why = msg("crashed", { detail: "" });
  const history = [0, 10, 20].flatMap((minute) => [entry("pending", minute, why), entry("running", minute)]);
  t.same(find(withVm({ state: "running", history: history.slice(2) }), "vm-crashed", 21 * MINUTE_MS), []);
  t.match(find(withVm({ state: "running", history }), "vm-crashed", 21 * MINUTE_MS), [{ what: "3 times" }]);
  t.same(find(withVm({ state: "running", history }), "vm-crashed", 61 * MINUTE_MS), []);
  t.match(find(withVm({ state: "stopped", history: [entry("stopped", 0, why)] }), "vm-crashed"), [{ do: "roost vm start web" }]);
});

t.test("a VM that a crash has left off is reported until someone starts or stops it", async (t) => {
  const log = CommandLog.withNodes(1);
  log.create("web", {}, "off");
  log.state.write({ table: "vms", key: "web", row: { ...log.vm("web"), history: [entry("stopped", 0, msg("crashed", { detail: "" }))] } });
  const laterMs = 30 * 24 * 60 * MINUTE_MS;
  t.match(find(log.state, "vm-crashed", laterMs), [{ do: "roost vm stop web" }]);
  const stop = () => log.ok({ type: "vm.desire", vmId: "web", action: "shutdown", nodeId: null });
  stop();
  t.same(find(log.state, "vm-crashed", laterMs), []);
  const stopped = log.vm("web");
  stop();
  t.equal(log.vm("web"), stopped, "a repeated request writes nothing");
});

t.test("unencrypted traffic between nodes on the internet is reported, until someone has decided", async (t) => {
  const log = CommandLog.withNodes(2);
  log.ok(createNetwork({ id: "net", name: "net", base: "10.9.0.0", size: 250, prefix: 24, mtu: 1450 }));
  const findAt = (peerAddress: string) => {
    log.state.write({ table: "nodes", key: "n2", row: { ...log.state.nodes.get("n2")!, peerAddress } });
    return exposureHints(log.state).filter(({ code }) => code === "network-unencrypted");
  };
  for (const address of ["10.1.0.2:7711", "100.64.0.2:7711", "[fd00::2]:7711", "n2.example.org:7711"]) t.same(findAt(address), [], address);
  for (const address of ["[2a00::2]:7711", "172.32.0.2:7711"]) t.match(findAt(address), [{ what: /n2 has a public address/ }], address);
  log.ok({ type: "setting.set", key: "network.encryption", value: "none" });
  t.same(findAt("172.32.0.2:7711"), []);
});

t.test("a VM that no other node has the memory for is reported, although no capacity is reserved", async (t) => {
  const vms = [{ ...testVm("big", { memoryMib: 4_096 }, { claim: "n1" }), underHa: true }];
  const withSpare = (memoryMib: number) => testView(createNodes({ memoryMib: 8_192 }, { memoryMib }, { memoryMib }), vms, POOLS);
  t.match(find(withSpare(2_048), "room"), [{ severity: "warning", what: "big could not fail over" }]);
  t.same(find(withSpare(8_192), "room"), []);
  const full = withSpare(2_048);
  const nodes = new Map([...full.nodes].map(([id, node]) => [id, id === "n1" ? node : { ...node, state: "disabled" as const }]));
  const alerts = new Map([["a", { code: "room" }]]) as unknown as View["alerts"];
  t.same(
    [full.alerts, alerts].map((open) => find({ ...full, nodes, alerts: open }, "room").length),
    [0, 1],
    "disabling the others does not resolve it",
  );
});

t.test("cloned hosts are reported, and no migration between those with one UUID is planned", async (t) => {
  const has = (kind: "uuid" | "initiator", digest: string, origin?: string) => ({
    actions: ["migrate"],
    identities: [{ kind, digest, ...(origin && { origin }) }],
  });
  const vm = testVm("web", {}, { claim: "n1" });
  const view = testView(createNodes(has("uuid", "a"), has("uuid", "a"), has("uuid", "b")), [vm], POOLS);
  t.match(find(view, "host-clone"), [{ what: "n1, n2 have the same host UUID", do: "host_uuid" }]);
  t.match(
    ["n2", "n3"].map((id) => findTargetBlocker(view, vm, view.nodes.get(id)!)),
    [{ detail: "same host UUID" }, null],
  );
  const count = (...origins: string[]) =>
    find(testView(createNodes(...origins.map((origin) => has("initiator", "a", origin))), [], POOLS), "host-clone").length;
  t.same([count("x", "y"), count("x", "x")], [1, 0], "containers may share the file");
});

t.test("a host that lacks what the others have, or has a smaller MTU in their subnet, is reported", async (t) => {
  const link = (mtu: number, subnet = "10.0.0.0/24") => ({ link: { subnet, mtu } });
  const nodes = createNodes({ tpm: true, ...link(9_000) }, { tpm: true, ...link(1_500) }, link(1_400, "10.0.1.0/24"));
  t.same(
    find(testView(nodes, [], POOLS), "host-differs").map(({ where, subject }) => `${where} ${subject}`),
    ["n2 MTU", "n3 TPM support"],
  );
});

const inspect = (changes: Partial<Inspection>): Inspection[] => [
  { nodeId: "n1", ...FINE, domains: [], registrations: [], volumes: [], missingPools: [], sessions: 0, ...changes },
];

t.test("the files of snapshots, images and the trash must exist too", async (t) => {
  const file = "vol-00000000-0000-8000-8000-00000000000b.raw";
  const base = { id: "v", pool: "images", file, nodeId: null, vmId: null, state: "ready" };
  for (const [changes, remedy] of [
    [{ role: { kind: "snapshot", ownerId: "s" } }, "roost snapshot delete s"],
    [{ role: { kind: "imported" }, image: "debian" }, "roost image delete debian"],
    [{ role: { kind: "disk" }, removed: { vm: "web", atMs: 0 } }, "roost volume delete v --now"],
  ] as const) {
    const snapshots = new Map([
      ["s", { id: "s", kind: "snapshot", name: "before", source: { kind: "vm", name: "web" } }],
    ]) as unknown as View["snapshots"];
    const view = { ...testView(createNodes({}), [], POOLS), snapshots, volumes: new Map([["v", { ...base, ...changes } as Volume]]) };
    t.match(volumeFindings(view, inspect({})), [{ code: "lost-detached-volume", do: remedy }]);
    t.same(volumeFindings(view, inspect({ volumes: [{ poolId: "p-images", name: file, allocatedBytes: 1 }] })), []);
  }
});

t.test("an imported file must exist under the name that its user gave it, also in a pool without files", async (t) => {
  const row = { id: "v", pool: "images", file: "cd.raw", nodeId: null, vmId: null, state: "ready", role: { kind: "imported" } } as Volume;
  const view = testView(createNodes({}), [], POOLS);
  const pools = new Map([...view.pools].map(([id, pool]) => [id, { ...pool, kind: "rbd" as const }]));
  t.match(volumeFindings({ ...view, pools, volumes: new Map([["v", row]]) }, inspect({})), [{ code: "lost-detached-volume" }]);
});

t.test("a firewall is not in force on a node that has only an earlier revision", async (t) => {
  const firewalls = new Map([["web", { name: "web", revision: 7 }]]) as unknown as View["firewalls"];
  const view = { ...testView(createNodes({}), [testVm("web", {}, { claim: "n1" })], POOLS), firewalls };
  const check = (revision: number) => appliedFindings(view, inspect({ applied: [{ id: "firewalls", revision }] }));
  t.match(check(6), [{ code: "not-applied", where: "n1", subject: "firewall web" }]);
  t.same(check(7), []);
});
