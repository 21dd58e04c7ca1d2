import t from "tap";
import { asRoostError } from "../../../src/base/errors.ts";
import { runWhatIf } from "../../../src/offline/planfile/run.ts";
import { parseWhatIf } from "../../../src/controllers/placement/what-if-script.ts";
import { whatIf } from "../../../src/controllers/placement/what-if.ts";
import { parsePlanCluster } from "../../../src/offline/planfile/schema.ts";
import { parseClusterText } from "../../../src/offline/planfile/text-format.ts";
import { CommandLog, diskIn, pool } from "../../state/log.ts";
import { buildPlanState } from "../../../src/offline/planfile/to-state.ts";
import { createNetwork, createVdc } from "../../support/cluster/commands.ts";

const CLUSTER = `
node n1 cpus=8 memory=4096 zone=a
node n2 cpus=8 memory=4096 zone=a
node n3 cpus=8 memory=4096 zone=b
vm db cpus=2 memory=2048 node=n1
vm web cpus=1 memory=512 node=n1
vm lone cpus=1 memory=512 node=n1 ha=false
vm big cpus=1 memory=3072 node=n2
policy apart vms=db,big rule=must place=different-nodes
`;

const faults = (run: () => unknown): string[] => {
  try {
    run();
    return [];
  } catch (thrown) {
    const { fault, hint } = asRoostError(thrown);
    return fault.kind === "invalid"
      ? [...fault.violations.map(({ field, message }) => `${field}: ${message}`), ...(hint === undefined ? [] : [hint])]
      : [fault.kind];
  }
};

t.test("statements are applied in sequence, each with its moves", async (t) => {
  const { json } = runWhatIf(CLUSTER, "fail n1; add 2 web; drain n2");
  t.same(
    json.steps.map(({ text, moves }) => [text, moves.map(({ vmName, from, to }) => `${vmName} ${from ?? "-"}>${to ?? "-"}`)]),
    [
      // HA recovers db on n3 (apart from big, and 2048 + 3072 > 4096 on n2 anyway) and web; lone has no deadline: nobody may take it over.
      ["fail n1", ["db n1>n3", "web n1>n3", "lone n1>-"]],
      // n2 scores ((1 + 1)/8 + (3072 + 512)/4096)/2 = 0.5625, n3 ((3 + 1)/8 + (2560 + 512)/4096)/2 = 0.625; then n2 0.6875.
      ["add 2 web", ["web-1 ->n2", "web-2 ->n3"]],
      // big is too large for n3: 2048 + 2 × 512 are taken there.
      ["drain n2", ["web-1 n2>n3"]],
    ],
  );
  t.match(json.steps[2]?.notes, [/^big cannot be migrated: .*n3: not enough memory \(needs 3 GiB/, "n2: 1 VM out of 2 cannot be migrated"]);
  t.match(json.stranded, [{ vmName: "lone", state: "unknown", underHa: false, from: "n1" }]);
  t.same(json.ha, { failed: 2, recovered: 2 });
  t.match(
    json.nodes.map(({ before, after }) => [after.nodeName, after.state, before.memoryMib, after.memoryMib]),
    [
      ["n1", "fenced", 3_072, 512],
      ["n2", "draining", 3_072, 3_072],
      ["n3", "ready", 0, 3_584],
    ],
  );
});

t.test("added copies of a VM get their own addresses and disks", async (t) => {
  const log = CommandLog.withNodes(2, { bridges: ["roost1"] });
  log.ok(pool("shared", true));
  log.ok(createNetwork({ id: "n", name: "lan", base: "10.0.0.0", size: 250, prefix: 23, mtu: 1_450 }));
  for (const [key, node] of log.state.nodes) log.state.write({ table: "nodes", key, row: { ...node, role: "voter" } });
  log.running("web", "n1", { disks: [diskIn("shared")], nics: [{ network: "lan", bridge: "", mac: "", model: "virtio" }] });
  const { steps } = whatIf(log.state, parseWhatIf("add 2 web"), []);
  t.match(steps[0]?.moves.map(({ vmName }) => vmName).toSorted(), ["web-1", "web-2"]);
});

t.test("added copies of a VM count toward its vdc's quota", async (t) => {
  const log = CommandLog.withNodes(2);
  log.ok(createVdc("shop", { vms: 2 }));
  for (const [key, node] of log.state.nodes) log.state.write({ table: "nodes", key, row: { ...node, role: "voter" } });
  log.running("web", "n1", { vdc: "shop" });
  t.equal(whatIf(log.state, parseWhatIf("add 1 web"), []).steps[0]?.moves.length, 1);
  t.same(
    faults(() => whatIf(log.state, parseWhatIf("add 2 web"), [])),
    ["exhausted"],
  );
});

t.test("a loss of HA protection is reported with its reasons", async (t) => {
  const { json } = runWhatIf(CLUSTER, "fail zone a");
  t.same(json.ha, { failed: 3, recovered: 2 });
  t.match(json.stranded, [
    { vmName: "lone" },
    { vmName: "big", state: "recovering", underHa: true, from: "n2", reasons: [{ code: "node-not-ready" }, { code: "memory" }] },
  ]);
});

t.test("each kind of statement gives the expected moves", async (t) => {
  const moves = (script: string): string[] =>
    runWhatIf(CLUSTER, script).json.steps.flatMap((step) => [
      ...step.moves.map(({ vmName, from, to }) => `${vmName} ${from ?? "-"}>${to ?? "-"}`),
      ...step.notes,
    ]);
  t.same(moves("remove db"), []);
  t.equal(runWhatIf(CLUSTER, "remove db").json.nodes[0]?.after.memoryMib, 1_024);
  t.same(moves("stop web; start web"), ["web n1>-", "web ->n3"], "(0 + 1)/8 and 512/4096 are the least on n3");
  t.same(moves("resize web memory=2GiB"), ["web n1>n3"], "n1 has 4096 − 3072 + 512 = 1536 for it");
  t.same(moves("resize web cpus=2"), []);
  t.same(moves("disable n3; add 1 db"), []);
  t.match(runWhatIf(CLUSTER, "disable n3; add 1 db").json.stranded, [
    { vmName: "db-1", from: null, reasons: [{ code: "node-not-ready" }, { code: "memory" }] },
  ]);
  t.same(moves("disable n3; add 1 db; enable n3"), ["db-1 ->n3"]);
  t.same(moves("set scheduler.memoryRatio 2; disable n3; add 1 db"), ["db-1 ->n2"], "by balance");
  // big cannot join db on n1 while both must be apart.
  t.match(moves("set scheduler.memoryRatio 4; disable n3; drain n2"), [/^big cannot be migrated/, /1 VM out of 1/]);
  t.same(moves("set scheduler.memoryRatio 4; disable policy apart; disable n3; drain n2"), ["big n2>n1"]);
});

t.test("a what-if drain uses the same planner as a real one", async (t) => {
  const nodes = `
node n1 cpus=8 memory=4096
node n2 cpus=8 memory=4096 accelerated=false
node n3 cpus=8 memory=1024
`;
  const drain = (vms: string, script = "drain n1"): string[] =>
    runWhatIf(`${nodes}${vms}`, script).json.steps.flatMap(({ moves, notes }) => [
      ...moves.map(({ vmName, from, to }) => `${vmName} ${from ?? "-"}>${to ?? "-"}`),
      ...notes,
    ]);
  t.same(drain("vm small cpus=1 memory=512 node=n1"), ["small n1>n3"], "n2 has more room, but it emulates guests");
  t.match(drain("vm large cpus=1 memory=2048 node=n1"), [
    /^large cannot be migrated: .*n2: node uses emulation, but the VM was started with hardware/,
    /1 VM out of 1/,
  ]);
  t.match(drain("vm own cpus=1 memory=512 node=n1 localPools=default"), ["own n1>n3", /^migrating own copies .*local disks/]);
  const full = "vm big cpus=1 memory=3072 node=n1\nvm grown cpus=1 memory=512 node=n1";
  t.match(
    drain(full, "resize grown memory=2GiB"),
    [/^grown cannot be migrated: .*n2: node uses emulation/],
    "it does not fit on n1 any more",
  );
  const arriving = drain("vm one cpus=1 memory=512 node=n3", "disable n1; disable n2; add 1 one; enable n1; drain n3");
  t.same(arriving, ["one-1 ->n3", "one n3>n1", "one-1 n3>n1"], "a VM that has just been placed is waited for");
});

t.test("a what-if does not modify the state", async (t) => {
  const { state } = buildPlanState(parsePlanCluster(parseClusterText(CLUSTER)), null);
  const before = JSON.stringify([...state.rows()]);
  whatIf(state, parseWhatIf("fail n1; drain n2; set scheduler.cpuRatio 1; remove web"), []);
  t.equal(JSON.stringify([...state.rows()]), before);
  t.equal(state.index, 1);
});

t.test("a definition from a file can be the model for added VMs", async (t) => {
  const { state } = buildPlanState(parsePlanCluster(parseClusterText(CLUSTER)), null);
  const model = { ...state.vms.get("web")!.definition, name: "cache", memoryMib: 64 };
  const { steps } = whatIf(state, parseWhatIf("add 2 cache"), [model]);
  t.same(
    steps[0]?.moves.map(({ vmName }) => vmName),
    ["cache-1", "cache-2"],
  );
});

t.test("errors give their position", async (t) => {
  t.same(
    faults(() => parseWhatIf("fail n1; ad 20 web; add x web\nresize v; set a")),
    [
      'column 10: unknown statement "ad" (did you mean "add"?); expected one of fail, drain, disable, enable, add, remove, stop, start, resize, set',
      'column 21: "add x web": expected add COUNT VM (copies of an existing VM, or of a definition in the file), with COUNT from 1 to 10000',
      'column 31: "resize v": expected resize VM cpus=N memory=SIZE',
      'column 41: "set a": expected set KEY VALUE',
      "write a scenario such as 'fail n1; add 20 web; drain n2'",
    ],
  );
  t.same(
    faults(() => runWhatIf(CLUSTER, "drain n2; fail n9")),
    ['column 11: "fail n9": node "n9" not found', "did you mean n1?"],
  );
  t.match(
    faults(() => runWhatIf(CLUSTER, " set scheduler.cpuRato 1")),
    [/^column 2: scheduler.cpuRato: expected one of/],
  );
  t.match(
    faults(() => runWhatIf(CLUSTER, "fail zone x")),
    [/^column 1: "fail zone x": zone "x" not found/],
  );
});

t.test("without quorum, nothing fails over, and the HA VMs of the remaining nodes stop", async (t) => {
  const cluster = `${CLUSTER.replaceAll(/zone=\w/g, "$& voter=true")}vm last cpus=1 memory=64 node=n3\n`;
  t.match(runWhatIf(cluster, "fail n1").json, { losesQuorum: false, ha: { failed: 2, recovered: 2 } });
  for (const script of ["fail zone a; add 1 web", "fail n1; fail n2; add 1 web"]) {
    const { json } = runWhatIf(cluster, script);
    t.match(json, { losesQuorum: true, ha: { failed: 4, recovered: 0 } }, script);
    t.match(json.steps.at(-2)!.notes, [/would lose quorum/, /last would be killed/]);
    t.match(json.steps.at(-1), { notes: [/would be refused/] });
    t.equal(json.stranded.length, 5);
  }
});
