import t from "tap";
import { type Inspection } from "../../../src/model/health/doctor.ts";
import { buildVmVolumes, type Volume } from "../../../src/model/volume/volume.ts";
import { clockFindings, medianOffsetMs } from "../../../src/model/health/clock-skew.ts";
import type { Alert } from "../../../src/model/health/alert.ts";
import type { Node } from "../../../src/model/node/node.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { quote } from "../../../src/model/messages/message.ts";
import { diskIn } from "../../state/log.ts";
import { testNode, testPool, testView, testVm, testVolumes } from "../../support/cluster/builders.ts";
import { finishSteps } from "../../../src/base/async/steps.ts";
import { diagnose } from "../../support/cluster/diagnose.ts";

function inspection(nodeId: string, changes: Partial<Inspection> = {}): Inspection {
  const nothing = { listedPoolIds: ["p-images", "p-local"], domains: [], registrations: [], volumes: [], missingPools: [], sessions: 0 };
  return { nodeId, hypervisorProblem: "", keeperProblem: "", ...nothing, ...changes };
}

const ID = "00000000-0000-4000-8000-00000000000a";
const VOLUME_ID = "00000000-0000-8000-8000-00000000000b";

/** A VM with a disk, running on n1. */
function withDisk(pool: string, changes: Partial<Vm> = {}): Vm {
  const vm = testVm(ID, { disks: [{ ...diskIn(pool), volumeId: VOLUME_ID }] }, { claim: "n1", home: "n1" });
  return { ...vm, history: [{ state: "running", atMs: 0, nodeId: "n1", generation: 1, why: quote("") }], ...changes };
}

const domain = (generation: number) => ({ vmId: ID, generation, name: "a", state: "running" });
const volume = (poolId: string, name = `vol-${VOLUME_ID}.raw`) => ({ poolId, name, allocatedBytes: 0 });
const nodes = [testNode("n1", {}), testNode("n2", {})];
const shared = testPool("images", true);
const local = testPool("local", false);

function listRows(vm: Vm, content: Partial<Volume> = vm.history.length > 0 ? { writtenSince: 1 } : {}): Volume[] {
  return [...testVolumes(vm, content).volumes.values()];
}

function codes(vms: Vm[], inspections: Inspection[], rows = vms.flatMap((vm) => listRows(vm))): string[] {
  const view = { ...testView(nodes, vms, [shared, local]), volumes: new Map(rows.map((row) => [row.id, row])) };
  return finishSteps(diagnose(view, inspections)).map(({ code, where, subject }) => `${code}: ${where}: ${subject}`);
}

t.test("a healthy cluster has no findings", async (t) => {
  const whole = inspection("n1", {
    domains: [domain(1)],
    registrations: [{ vmId: ID, generation: 1, phase: "live" }],
    volumes: [volume("p-images")],
  });
  t.same(codes([withDisk("images")], [whole, inspection("n2", { volumes: [volume("p-images")] })]), []);
});

t.test("domains and registrations without a claim are found, and so are VMs that should be running", async (t) => {
  const vm = withDisk("images");
  const disk = { volumes: [volume("p-images")] };
  t.same(codes([vm], [inspection("n1", { domains: [domain(2)], ...disk })]), ["orphan-domain: n1: domain a"], "another generation");
  t.same(codes([vm], [inspection("n1", disk)]), [`lost-domain: n1: vm ${ID}`]);
  t.same(
    codes([vm], [inspection("n1", { hypervisorProblem: "down", ...disk })]),
    ["hypervisor: n1: hypervisor"],
    "who cannot say has lost nothing",
  );
  t.same(codes([], [inspection("n2", { registrations: [{ vmId: ID, generation: 1, phase: "live" }] })]), [
    `orphan-registration: n2: vm ${ID}`,
  ]);
});

t.test("the target of a live migration is no orphan", async (t) => {
  const source = withDisk("images");
  const vm = { ...source, migration: { claim: { ...source.claim, nodeId: "n2", generation: 2 } } as NonNullable<Vm["migration"]> };
  const registrations = [{ vmId: ID, generation: 2, phase: "live" }];
  t.same(codes([vm], [inspection("n2", { domains: [domain(2)], registrations, volumes: [volume("p-images")] })]), []);
});

t.test("a shared pool whose mount is unsafe for HA is reported", async (t) => {
  const mount = { type: "nfs", source: "san:/vms", at: "/mnt", options: "rw,vers=3" };
  const pools = [{ poolId: "p-images", available: true, problem: "", totalBytes: 0, freeBytes: 0, mount }];
  const view = testView([testNode("n1", { pools }), testNode("n2", { pools })], [], [shared]);
  t.match(finishSteps(diagnose(view, [])), [{ code: "pool-mount", severity: "error", where: "n1, n2", subject: "pool images" }]);
});

t.test("lost TPM state is found, but not lost UEFI variables, which the next start recreates", async (t) => {
  const stopped = withDisk("images", { state: "stopped", claim: null });
  const vm: Vm = { ...stopped, definition: { ...stopped.definition, firmware: "uefi", tpm: true } };
  const disk = volume("p-images");
  t.same(codes([vm], [inspection("n1", { volumes: [disk] })]), [`lost-volume: pool images: vm ${ID}`]);
  t.same(codes([vm], [inspection("n1", { volumes: [disk, volume("p-images", `vm-${ID}-tpm.raw`)] })]), []);
});

t.test("orphaned and lost volumes are found, but not in a pool that could not be listed", async (t) => {
  const vm = withDisk("images");
  const runs = { domains: [domain(1)] };
  t.same(codes([vm], [inspection("n1", runs)]), [`lost-volume: pool images: vm ${ID}`]);
  const missing = [{ poolId: "p-images", available: false, problem: "not mounted", totalBytes: 0, freeBytes: 0 }];
  t.same(codes([vm], [inspection("n1", { ...runs, listedPoolIds: [], missingPools: missing })]), ["pool: n1: pool images"]);
  t.same(codes([vm], [inspection("n2", { listedPoolIds: [] })]), [], "nor by a node that has not opened the pool, such as a witness");
  const stopped = withDisk("images", { state: "stopped", claim: null });
  t.same(codes([stopped], [inspection("n1", { volumes: [volume("p-images")] })]), [], "a stopped VM keeps its disks");
  t.same(codes([{ ...stopped, history: [] }], [inspection("n1")]), [], "one that never ran has none");
  t.match(codes([stopped], [inspection("n1")]), [/^lost-volume/]);
  t.same(
    codes([stopped], [inspection("n1")], listRows(stopped, { isGivenUp: true })),
    [],
    "a disk that was given up is recreated at the next start",
  );
  const name = volume("p-images").name;
  t.same(codes([], [inspection("n1", { volumes: [volume("p-images")] }), inspection("n2", { volumes: [volume("p-images")] })]), [
    `orphan-volume: pool images: volume ${name}`,
  ]);
  // A node's own disk is looked for where the VM is at home.
  const own = withDisk("local");
  t.same(codes([own], [inspection("n1", { ...runs, volumes: [volume("p-local")] }), inspection("n2")]), []);
  t.same(codes([own], [inspection("n1", runs), inspection("n2", { volumes: [volume("p-local")] })]), [
    `orphan-volume: pool local on n2: volume ${name}`,
    `lost-volume: pool local on n1: vm ${ID}`,
  ]);
});

t.test("a lost disk is found while its VM cannot start, and before the first start of a copy", async (t) => {
  for (const state of ["stopped", "pending", "recovering", "failed"] as const) {
    const find = (changes: Partial<Vm>, content?: Partial<Volume>) => {
      const vm = withDisk("images", { state, claim: null, ...changes });
      return codes([vm], [inspection("n1")], listRows(vm, content));
    };
    t.same(find({}), [`lost-volume: pool images: vm ${ID}`], state);
    t.same(find({ history: [] }, { writtenSince: 0 }), [`lost-volume: pool images: vm ${ID}`], state);
    t.same(find({ history: [] }), [], state);
  }
});

t.test("a disk that is known to be lost is still reported while its VM is starting", async (t) => {
  const vm = withDisk("images", { state: "prolog" });
  const volumes = new Map(buildVmVolumes(vm, 0, 0).map((row) => [row.id, row]));
  const view = { ...testView(nodes, [vm], [shared]), volumes };
  t.same(finishSteps(diagnose(view, [inspection("n1")])), []);
  const alerts = new Map([["a", { code: "lost-volume", about: { kind: "vm", name: ID } } as Alert]]);
  t.match(finishSteps(diagnose({ ...view, alerts }, [inspection("n1")])), [{ code: "lost-volume" }]);
});

t.test("a network that a node could not create is reported", async (t) => {
  const problems = ["", "dnsmasq is not installed", "this node has no bridge br0; make it"];
  const three = problems.map((problem, i) => testNode(`n${i + 1}`, { networks: [{ networkId: "id", mode: "bridged", problem }] }));
  const network = {
    id: "id",
    name: "lan",
    number: 1,
    base: "10.0.0.0",
    size: 9,
    prefix: 24,
    mtu: 1_450,
    sharedWith: [],
    createdAtMs: 0,
    revision: 1,
  };
  const found = finishSteps(diagnose({ ...testView(three, [], []), networks: new Map([["id", network]]) }, []));
  t.same(
    found.map(({ where, subject, what, do: help }) => [where, subject, what, help]),
    [
      ["n2", "network lan", "dnsmasq is not installed", "run `roost doctor --host` on n2 to see what is missing"],
      ["n3", "network lan", "this node has no bridge br0; make it", "run `roost doctor --host` on n3 to see what is missing"],
    ],
  );
  const onLan = new Map([["id", { ...network, lan: { bridge: "br7" } }]]);
  const told = (others: Node[]): number =>
    finishSteps(diagnose({ ...testView([three[2]!, ...others], [], []), networks: onLan }, [])).length;
  t.same([told([]), told([testNode("n4", { bridges: ["br7"] })])], [1, 0], "a LAN that reaches only some nodes is no fault");
});

t.test("VMs with the same MAC address are reported", async (t) => {
  const vm = (id: string, bridge: string): Vm =>
    testVm(id, { name: id, nics: [{ bridge, mac: "52:54:00:00:00:01", model: "virtio" }] }, {});
  const found = (vms: Vm[]): unknown[] =>
    finishSteps(diagnose(testView(nodes, vms, []), [])).map(({ severity, where, what }) => [severity, where, what]);
  t.same(found([vm("a", "br0")]), []);
  t.match(found([vm("a", "br0"), vm("b", "br0"), vm("c", "br1")]), [
    ["error", "bridge br0, br1", /52:54:00:00:00:01 is also used by b, c/],
  ]);
  t.match(found([vm("a", "br0"), vm("c", "br1")]), [["warning", "bridge br0, br1", /also used by c/]], "they may never meet");
});

t.test("a node whose clock differs from the others is reported", async (t) => {
  const clocks = (...ahead: number[]) => ahead.map((aheadMs, i) => ({ node: `n${i + 1}`, aheadMs, boundMs: 600 }));
  const told = (...ahead: number[]): string[] =>
    clockFindings(clocks(...ahead)).map(({ severity, where, what }) => `${severity} ${where} ${what.split(";")[0]}`);
  t.same(told(0, 900, -2_400), [], "within what can be measured");
  t.same(told(0, 864_000_400, 300), ["error n2 it is 10d ahead of the other nodes"]);
  t.same(told(0, -90_000, -90_100), ["error n1 it is 1m30s ahead of the other nodes"], "it may be the asker's own");
  t.same(medianOffsetMs(clocks(0, -90_000, -90_100)), -90_000, "the certificates are judged by the others' clock then");
  t.same(told(0, 5_000), ["warning n2 it is 5s ahead of n1"], "of two nobody knows which");
  t.same(told(0), []);
});

t.test("a file's owner is determined by its row, not by its name", async (t) => {
  const vm = withDisk("images");
  const file = "vm-deleted-long-ago-vda.raw";
  const rows = buildVmVolumes(vm, 0, 0).map((row) => ({ ...row, file }));
  const files = [file, `vm-${ID}-nvram.raw`, "base.raw", "vol-data.raw"].map((name) => volume("p-images", name));
  t.same(codes([vm], [inspection("n1", { domains: [domain(1)], volumes: files })], rows), []);
  t.same(codes([vm], [inspection("n1", { domains: [domain(1)], volumes: [...files, volume("p-images", `vm-${ID}-vda.raw`)] })], rows), [
    `orphan-volume: pool images: volume vm-${ID}-vda.raw`,
  ]);
});

t.test("full pools are reported, a shared one once, and so are guests that a disk error paused", (t) => {
  const status = (poolId: string, freeBytes: number) => ({ poolId, available: true, problem: "", totalBytes: 100, freeBytes });
  const full = nodes.map((node) => ({
    ...node,
    info: { ...node.info!, pools: [status("p-images", 15), status("p-local", node.name === "n1" ? 50 : 3)] },
  }));
  const stopped = withDisk("images", {
    state: "paused",
    diskTrouble: { cause: "no-space", disks: ["vda"] },
    reason: quote("pool images is full"),
  });
  const pools = [
    { ...shared, id: "p-images" },
    { ...local, id: "p-local" },
  ];
  const found = finishSteps(diagnose(testView(full, [stopped], pools), [])).map(({ code, severity, where, subject, do: help }) => [
    code,
    severity,
    where,
    subject,
    help,
  ]);
  const room = "delete unused VMs and images, or grow the pool's storage";
  t.same(found, [
    ["pool-room", "warning", "cluster", "pool images", room],
    ["pool-room", "error", "n2", "pool local", room],
    ["disk-trouble", "error", "n1", `vm ${ID}`, "free up space in the pool; the VM then resumes automatically"],
  ]);
  t.end();
});

t.test("a lost volume is found although no VM has it attached", async (t) => {
  const [disk] = buildVmVolumes(withDisk("local"), 0, 0);
  const row = { ...disk!, role: { kind: "standalone" }, name: "data", vmId: null, nodeId: "n1", state: "ready" } as const;
  t.same(codes([], [inspection("n1")], [row]), ["lost-detached-volume: pool local on n1: volume data"]);
  t.same(codes([], [inspection("n1", { volumes: [volume("p-local")] })], [row]), []);
  const emptied = inspection("n1", { volumes: [{ ...volume("p-local"), sizeBytes: 0, allocatedBytes: 0 }] });
  t.same(codes([], [emptied], [row]), ["lost-detached-volume: pool local on n1: volume data"]);
  t.same(codes([], [inspection("n2")], [row]), [], "its node was not inspected");
  t.same(codes([], [inspection("n1")], [{ ...row, state: "making" }]), []);
});
